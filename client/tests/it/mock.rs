//! A mock gRPC server that hands each call to the test. The test answers in any order.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use h2::server::SendResponse;
use h2::{RecvStream, SendStream};
use http::{HeaderMap, HeaderValue, Request, Response};
use prost::Message;
use stanchion_client::grpc::Method;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, mpsc};

/// Size of the gRPC message header.
const HEAD_BYTES: usize = 5;
/// Limit for the concurrent calls of a connection, as with `--max-concurrent-streams`.
pub(crate) const STREAMS_MAX: u32 = 100;

pub(crate) struct Server {
    address: SocketAddr,
    calls: mpsc::UnboundedReceiver<Call>,
    disconnect: Arc<Notify>,
    accepted: Arc<AtomicUsize>,
}

impl Server {
    /// Starts a server on a free port.
    pub(crate) async fn start() -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (sender, calls) = mpsc::unbounded_channel();
        let disconnect = Arc::new(Notify::new());
        let accepted = Arc::new(AtomicUsize::new(0));
        let (ending, counted) = (disconnect.clone(), accepted.clone());
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                counted.fetch_add(1, Ordering::Relaxed);
                tokio::spawn(serve(socket, sender.clone(), ending.clone()));
            }
        });
        Server { address, calls, disconnect, accepted }
    }

    /// Returns the number of connections since the start.
    pub(crate) fn accepted(&self) -> usize {
        self.accepted.load(Ordering::Relaxed)
    }

    pub(crate) fn endpoint(&self) -> String {
        self.address.to_string()
    }

    /// Returns the next call, which must use this method.
    pub(crate) async fn next(&mut self, method: Method) -> Call {
        let call = self.calls.recv().await.unwrap();
        assert_eq!(call.path, method.path());
        call
    }

    /// Closes all connections.
    pub(crate) fn disconnect(&self) {
        self.disconnect.notify_waiters();
    }
}

async fn serve(socket: TcpStream, calls: mpsc::UnboundedSender<Call>, disconnect: Arc<Notify>) {
    let mut connection = h2::server::Builder::new()
        .max_concurrent_streams(STREAMS_MAX)
        .handshake::<_, Bytes>(socket)
        .await
        .unwrap();
    let disconnected = disconnect.notified();
    let accepted = async {
        while let Some(Ok((request, respond))) = connection.accept().await {
            // The test may have ended.
            let _ = calls.send(Call::new(request, respond));
        }
    };
    tokio::select! {
        () = accepted => {}
        () = disconnected => {}
    }
}

/// A call that a client has sent.
pub(crate) struct Call {
    path: String,
    requests: RecvStream,
    received: BytesMut,
    respond: SendResponse<Bytes>,
    answers: Option<SendStream<Bytes>>,
}

impl Call {
    fn new(request: Request<RecvStream>, respond: SendResponse<Bytes>) -> Call {
        let path = request.uri().path().to_owned();
        Call { path, requests: request.into_body(), received: BytesMut::new(), respond, answers: None }
    }

    /// Returns the client's next message.
    pub(crate) async fn request<M: Message + Default>(&mut self) -> M {
        loop {
            if self.received.len() >= HEAD_BYTES {
                let length = (&self.received[1..]).get_u32() as usize;
                if self.received.len() >= HEAD_BYTES + length {
                    self.received.advance(HEAD_BYTES);
                    return M::decode(self.received.split_to(length)).unwrap();
                }
            }
            let data = self.requests.data().await.unwrap().unwrap();
            self.requests.flow_control().release_capacity(data.len()).unwrap();
            self.received.extend_from_slice(&data);
        }
    }

    /// Sends one message and leaves the call open.
    pub(crate) fn send(&mut self, answer: &impl Message) {
        let answers = self.answers.get_or_insert_with(|| {
            let mut head = Response::new(());
            head.headers_mut().insert("content-type", HeaderValue::from_static("application/grpc"));
            self.respond.send_response(head, false).unwrap()
        });
        let mut frame = BytesMut::new();
        frame.put_u8(0);
        frame.put_u32(u32::try_from(answer.encoded_len()).unwrap());
        answer.encode(&mut frame).unwrap();
        answers.send_data(frame.freeze(), false).unwrap();
    }

    /// Ends a call with an error.
    pub(crate) fn refuse(mut self, code: &'static str, message: &'static str) {
        let mut head = Response::new(());
        head.headers_mut().insert("content-type", HeaderValue::from_static("application/grpc"));
        head.headers_mut().insert("grpc-status", HeaderValue::from_static(code));
        head.headers_mut().insert("grpc-message", HeaderValue::from_static(message));
        self.respond.send_response(head, true).unwrap();
    }

    /// Sends the only message of a call and ends the call successfully.
    pub(crate) fn answer(mut self, answer: &impl Message) {
        self.send(answer);
        self.end();
    }

    /// Ends a call with messages successfully.
    pub(crate) fn end(self) {
        let status = HeaderMap::from_iter([("grpc-status".parse().unwrap(), HeaderValue::from_static("0"))]);
        self.answers.unwrap().send_trailers(status).unwrap();
    }
}
