//! A request of one message with its handler. The message types are hidden, so that the code around the
//! handlers is compiled once, not once per method.

use std::any::Any;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::calls::admission::Call;
use crate::{Front, Outbound, Raw};
use stanchion_member::Encoded;
use stanchion_member::refusal::RpcError;

/// Future of a handler.
pub(crate) type Serving<T> = Pin<Box<dyn Future<Output = Result<T, RpcError>> + Send>>;

/// Handler of a method. `In` is its request or its stream of requests.
pub(crate) type Serve<In, Out> = fn(Arc<Front>, Call, In) -> Serving<Out>;

/// A request that has arrived, or the reason why it cannot be read.
pub(crate) type Arrived<Out> = Result<Box<dyn Request<Out>>, Status>;

/// A decoded request that can be served. `Out` is the response or the stream of responses.
pub(crate) trait Request<Out>: Send + Sync {
    /// The message, for the audit log.
    fn message(&self) -> &(dyn Any + Sync);

    /// The encoded message.
    fn bytes(&self) -> &Bytes;

    /// Calls the handler.
    fn serve(self: Box<Self>, front: Arc<Front>, call: Call) -> Serving<Out>;
}

struct Typed<Req, Out> {
    request: Raw<Req>,
    serve: Serve<Raw<Req>, Out>,
}

/// Hides the type of a request.
pub(crate) fn request<Req: Message + 'static, Out: 'static>(
    request: Raw<Req>,
    serve: Serve<Raw<Req>, Out>,
) -> Box<dyn Request<Out>> {
    Box::new(Typed { request, serve })
}

impl<Req: Message + 'static, Out> Request<Out> for Typed<Req, Out> {
    fn message(&self) -> &(dyn Any + Sync) {
        &self.request.message
    }

    fn bytes(&self) -> &Bytes {
        &self.request.bytes
    }

    fn serve(self: Box<Self>, front: Arc<Front>, call: Call) -> Serving<Out> {
        (self.serve)(front, call, self.request)
    }
}

/// Hides the type of a response.
pub(crate) fn response<M>(response: Encoded<M>) -> Encoded<()> {
    response.untyped()
}

/// Hides the type of a stream's responses.
pub(crate) fn responses<M: 'static>(responses: Outbound<M>) -> Outbound<()> {
    Box::pin(responses.map(|answer| answer.map(response)))
}

/// Takes the responses of a stream from the task that [produces](produced) them.
pub(crate) type Responder<M> = mpsc::Sender<Result<Encoded<M>, Status>>;

/// Returns the responses of a task on `runtime`, which may be `ahead` of its client by that many. The task ends with the stream.
pub(crate) fn produced<M: 'static, F>(
    runtime: &Handle,
    ahead: usize,
    task: impl FnOnce(Responder<M>) -> F,
) -> Outbound<M>
where
    F: Future<Output = Result<(), RpcError>> + Send + 'static,
{
    let (responder, responses) = mpsc::channel(ahead);
    let task = task(responder.clone());
    runtime.spawn(async move {
        tokio::select! {
            () = responder.closed() => {}
            ended = task => if let Err(refusal) = ended {
                // Fails if the client no longer listens.
                let _ = responder.send(Err(refusal.into())).await;
            },
        }
    });
    Box::pin(ReceiverStream::new(responses))
}
