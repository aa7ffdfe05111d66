//! Gets single answers from the substitute for a call that runs at this member.

use std::pin::{Pin, pin};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::{Either, select};
use http_body_util::{BodyExt as _, Full, Limited};
use stanchion_member::refusal::{DAMAGED, NOT_SERVING_YET, RpcError, TIMEOUT};
use stanchion_member::{Budget, Caller, Encoded};
use tonic::Code;
use tonic::body::Body;

use super::table::{Class, Policy};
use super::tunnel::{TXN, framed, send, status_of, tunnel};
use crate::Front;
use crate::calls::admission::Call;
use crate::calls::codec::PREFIX_LEN;
use crate::connection::origin::Origin;

/// Largest response to a repeated request, in bytes. All waiting calls get theirs at once.
const REPEATED_BYTES: usize = 64 << 10;

/// A unary request in the name of a client.
pub(crate) struct Step<'a> {
    pub(crate) front: &'a Arc<Front>,
    pub(crate) origin: &'a Origin,
    pub(crate) caller: &'a Caller,
    pub(crate) path: &'static str,
    pub(crate) request: Bytes,
}

type Outcome<M> = Result<Encoded<M>, RpcError>;

impl Step<'_> {
    /// Runs a request that may run twice: `here`, and also at the substitute as soon as the member is sick. The first answer counts,
    /// but a sick member does not trust its own refusal.
    pub(crate) async fn at_both<M>(&self, here: Pin<&mut impl Future<Output = Outcome<M>>>) -> Outcome<M> {
        let (forwarding, substitute) =
            (&self.front.forwarding, |policy: Policy| policy.relays_from(Class::Queue));
        if !forwarding.applies_to(self.origin) {
            return here.await;
        }
        let there = async {
            let substitute = forwarding.find(substitute).await;
            let answer = Box::pin(self.at(substitute, REPEATED_BYTES)).await?;
            // This member may still answer after a failure of the substitute.
            (!answer.as_ref().is_err_and(|refusal| refusal.code == Code::Unavailable)).then_some(answer)
        };
        match select(here, pin!(there)).await {
            Either::Left((Err(refusal), mut there)) => tokio::select! {
                biased;
                () = forwarding.until(|policy| substitute(policy).is_none()) => Err(refusal),
                answer = &mut there => answer.unwrap_or(Err(refusal)),
            },
            Either::Left((answer, _)) | Either::Right((Some(answer), _)) => answer,
            Either::Right((None, here)) => here.await,
        }
    }

    /// Runs a write: at the substitute of a sick member, or else `here`.
    pub(crate) async fn once<M>(&self, here: impl Future<Output = Outcome<M>>) -> Outcome<M> {
        match self.reachable(self.front.forwarding.policy().relays_from(Class::Queue)).await {
            Some(substitute) => {
                self.at(substitute, self.front.limits.max_message_bytes()).await.unwrap_or(Err(TIMEOUT))
            }
            None => here.await,
        }
    }

    /// Repeats a read or a transaction at the substitute if `refusal` is for a damaged row. It must have had no effect.
    pub(crate) async fn after_damage<M>(self, refusal: RpcError) -> Outcome<M> {
        let (policy, limits) = (self.front.forwarding.policy(), &self.front.limits);
        let is_damage = refusal.code == Code::Unavailable && refusal.message.starts_with(&*DAMAGED.message);
        if !is_damage || policy.refuses_keys() {
            return Err(refusal);
        }
        let (unsent, unanswered) =
            if self.path == TXN { (NOT_SERVING_YET, TIMEOUT) } else { (refusal.clone(), refusal) };
        let substitute = self.reachable(policy.substitute).await.ok_or(unsent)?;
        let limit = Budget(limits.client_memory).requests().max(limits.max_message_bytes());
        self.at(substitute, limit).await.ok_or(unanswered)?
    }

    async fn reachable(&self, substitute: Option<u64>) -> Option<u64> {
        let substitute = substitute.filter(|_| self.front.forwarding.applies_to(self.origin))?;
        tunnel(self.front, self.origin, substitute).await.map(|_| substitute)
    }

    /// Returns `None` without a response, or if that has over `limit` bytes.
    pub(super) async fn at<M>(&self, substitute: u64, limit: usize) -> Option<Outcome<M>> {
        let Step { front, origin, caller, path, request } = self;
        front.metrics.server.forwarded_calls.inc();
        let body = Body::new(Full::new(framed(request)?));
        let (response, _tunnel) = send(front, origin, caller, substitute, path, body).await?;
        let (head, body) = response.into_parts();
        let body = Limited::new(body, limit).collect().await.ok()?;
        let status = status_of(body.trailers().cloned().unwrap_or(head.headers))?;
        if status.code() != Code::Ok {
            return Some(Err(RpcError { code: status.code(), message: status.message().to_owned().into() }));
        }
        let body = body.to_bytes();
        let message = Encoded::from_parts(body.slice_ref(body.get(PREFIX_LEN..)?), Vec::new());
        Some(Ok(front.flows.transfers.until_sent(origin, message)))
    }
}

impl Call {
    pub(crate) fn step<'a>(&'a self, front: &'a Arc<Front>, path: &'static str, request: Bytes) -> Step<'a> {
        Step { front, origin: &self.requester.origin, caller: &self.caller, path, request }
    }
}
