//! Admission of requests that are no gRPC calls, such as those of the v2 API, the console and the standby.
//!
//! An [`HttpService`](crate::HttpService) receives an [`Entrance`] with each request, and exchanges it for a [`Pass`].
//! The exchange checks the permission and begins the audit record with the same code as for a call. Only a pass makes
//! changes for a client.

use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use http::{Extensions, HeaderMap, StatusCode};
use prost::Message;
use stanchion_api::raft_request::RequestKind;
use stanchion_api::{etcdserverpb as pb, quota};
use stanchion_member::flows::Usage;
use stanchion_member::refusal::RpcError;
use stanchion_member::{Caller, Identity};
use stanchion_observe::audit::{Effect, Facts, Pending};
use tonic::Code;
use tonic::body::Body;

use crate::calls::admission::token_caller;
use crate::calls::codec::Kind;
use crate::calls::permissions::Need;
use crate::calls::reserved::writes_of;
use crate::calls::upload::{BodyError, Upload};
use crate::connection::origin::Origin;
use crate::connection::transfers::RECHECK;
use crate::flows::{LARGE, Requester, Resource, micros};
use crate::methods::{Handler, Method, by_path};
use crate::{Front, calls};

/// The connection of a request that is not admitted yet.
#[derive(Clone)]
pub struct Entrance {
    front: Arc<Front>,
    certified: Caller,
    origin: Origin,
    /// Prefix of the keys that the request's service has reserved.
    own_keys: Option<&'static [u8]>,
}

impl fmt::Debug for Entrance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Entrance").field("origin", &self.origin).finish_non_exhaustive()
    }
}

impl Entrance {
    pub(crate) fn new(
        front: Arc<Front>,
        extensions: &Extensions,
        own_keys: Option<&'static [u8]>,
    ) -> Entrance {
        let certified = front.certified_caller(extensions);
        Entrance { front, certified, origin: Origin::of(extensions), own_keys }
    }

    /// Returns the user of the client's certificate with `--client-cert-auth`, and otherwise [`Caller::Anonymous`].
    #[must_use]
    pub fn certified(&self) -> &Caller {
        &self.certified
    }

    /// Returns the caller of a request: by its token, or else by its certificate.
    #[must_use]
    pub fn caller(&self, headers: &HeaderMap) -> Caller {
        match token_caller(headers) {
            Caller::Anonymous => self.certified.clone(),
            caller => caller,
        }
    }

    /// Receives the body of a request, of at most `limit` bytes. A large one waits for its turn.
    ///
    /// # Errors
    /// [`BodyError`].
    pub async fn receive(&self, body: Body, limit: usize) -> Result<Bytes, BodyError> {
        let requester = self.requester(&self.certified, b"");
        Ok(Upload::new(&self.front, &requester).whole(body, limit).await?.0)
    }

    /// Waits for the client's turn, and returns whether a password matches a stored hash.
    ///
    /// # Errors
    /// The client's queue is full.
    pub async fn verify_password(&self, password: String, stored: Bytes) -> Result<bool, RpcError> {
        self.front.verify_in_turn(&self.requester(&self.certified, b""), password, stored).await
    }

    fn requester(&self, caller: &Caller, key: &[u8]) -> Requester {
        self.front.requester(self.origin.clone(), caller, key)
    }

    /// Admits a request. `caller` is an error if the service has found its credentials invalid. `facts` describes the
    /// request if the audit log records its `effect`. Refused requests are recorded, too.
    ///
    /// # Errors
    /// The caller lacks the permission, or the audit log takes no lines.
    pub async fn admit(
        &self,
        caller: Result<Caller, RpcError>,
        need: Need,
        effect: Effect,
        facts: impl FnOnce() -> Facts,
    ) -> Result<Pass, RpcError> {
        let front = &self.front;
        let (caller, permitted) = match caller {
            Ok(caller) => {
                let permitted = front.permit(need, &caller).await;
                (caller, permitted)
            }
            Err(refusal) => (Caller::Anonymous, Err(refusal)),
        };
        let line = match front.audit_of(effect) {
            Some(audit) => front.begin_line(audit, facts(), &caller, &self.origin).await?,
            None => None,
        };
        let pass =
            Pass { entrance: self.clone(), caller, line, code: Code::Cancelled, revision: 0, counted: None };
        match permitted {
            Ok(()) => Ok(pass),
            Err(refusal) => {
                pass.end(refusal.code);
                Err(refusal)
            }
        }
    }
}

/// An admitted request. Dropping it completes its audit record: as cancelled, unless it has [ended](Self::end).
#[derive(Debug)]
pub struct Pass {
    entrance: Entrance,
    caller: Caller,
    line: Option<Pending>,
    code: Code,
    /// Revision of its write, or 0.
    revision: i64,
    /// Its sender, start and traffic, after [`count`](Self::count).
    counted: Option<(Requester, Instant, Usage)>,
}

/// The parts of a `TxnResponse` that tell whether a write took effect.
#[derive(Clone, Copy, PartialEq, Message)]
struct Outcome {
    #[prost(message, optional, tag = "1")]
    header: Option<pb::ResponseHeader>,
    #[prost(bool, tag = "2")]
    succeeded: bool,
}

impl Pass {
    /// Returns the caller with its current permissions, or `None` while access control is disabled.
    ///
    /// # Errors
    /// The caller's token has become invalid.
    pub fn identity(&self) -> Result<Option<Identity>, RpcError> {
        self.entrance.front.backend.identify(&self.caller)
    }

    /// Makes the request count as traffic for `key`, with a body of `bytes`. Waits for the client's rate, unless the request
    /// deletes. Services need this for reads and writes that are no [calls](Self::call).
    ///
    /// # Errors
    /// The client is far above its rate.
    pub async fn count(&mut self, key: &[u8], bytes: usize, deletes: bool) -> Result<(), RpcError> {
        let usage = Usage { requests: 1, received_bytes: bytes as u64, ..Usage::default() };
        let requester = self.entrance.requester(&self.caller, key);
        let (requester, ..) = self.counted.insert((requester, Instant::now(), usage));
        let flows = &self.entrance.front.flows;
        if !deletes && let Some(delay) = flows.delay(requester, bytes)? {
            delay.wait().await;
        }
        if !deletes {
            flows.charge(requester, bytes as u64);
        }
        Ok(())
    }

    /// Runs `read`, which builds the body of a response from the keys of `range`, when there is a processor for it. Without
    /// a range, the read is short. A body cannot be sent in pieces, so a long read waits while the memory is overdrawn.
    ///
    /// # Errors
    /// Those of `read`.
    pub async fn read(
        &mut self,
        range: Option<&pb::RangeRequest>,
        read: impl Future<Output = Result<Bytes, RpcError>>,
    ) -> Result<Bytes, RpcError> {
        let (front, requester) = (&self.entrance.front, self.requester());
        let (store, transfers) = (front.backend.reader()?, &front.flows.transfers);
        let work = range.map_or(0, |range| store.work(range));
        let _processor = loop {
            if work < LARGE {
                break None;
            }
            let processor = front.flows.take_processor(Resource::Reads, &requester, work).await;
            if !transfers.is_overdrawn() {
                break Some(processor);
            }
            drop(processor);
            tokio::time::sleep(RECHECK).await;
        };
        let body = transfers.until_part_sent(&requester.origin, read.await?);
        front.flows.charge(&requester, body.len() as u64);
        if let Some((.., usage)) = &mut self.counted {
            usage.sent_bytes += body.len() as u64;
        }
        Ok(body)
    }

    fn requester(&self) -> Requester {
        self.counted
            .as_ref()
            .map_or_else(|| self.entrance.requester(&self.caller, b""), |(requester, ..)| requester.clone())
    }

    /// Makes a unary call for the client, with the checks and the audit record of the gRPC method at `path`. These records
    /// replace that of the request. Returns the encoded response.
    ///
    /// # Errors
    /// Those of the method.
    pub async fn call(&mut self, path: &str, request: &impl Message) -> Result<Bytes, RpcError> {
        let Some(Method { route, handler: Handler::Unary(handler), .. }) = by_path(path) else {
            return Err(RpcError::unknown(format_args!("{path} is no unary method")));
        };
        let refusal = |status: tonic::Status| RpcError {
            code: status.code(),
            message: status.message().to_owned().into(),
        };
        let request = (handler.decode)(request.encode_to_vec().into(), Kind::Unary).map_err(refusal)?;
        self.line = None;
        let Entrance { front, origin, .. } = &self.entrance;
        let metadata = HeaderMap::new();
        let call_info = front.call_of(&metadata, self.caller.clone(), origin.clone(), None);
        let answer = calls::unary(front.clone(), *route, call_info, None, request).await;
        answer.map_err(refusal)?.into_bytes()
    }

    /// Proposes a transaction that may write the service's reserved keys. For all other keys that it writes, `identity`
    /// needs the permission. The service checks the permissions to read. Returns the revision, or `None` if a compare
    /// has failed.
    ///
    /// # Errors
    /// Those of a transaction. `AUTH_OLD_REVISION` or `USER_EMPTY` if [`identity`](Self::identity) has changed since.
    pub async fn write(
        &mut self,
        identity: Option<&Identity>,
        txn: &pb::TxnRequest,
    ) -> Result<Option<i64>, RpcError> {
        let Entrance { front, own_keys, .. } = &self.entrance;
        let is_own = |key: &[u8]| own_keys.is_some_and(|prefix| key.starts_with(prefix));
        writes_of(txn, &|key, range_end| {
            if is_own(key) && (range_end.is_empty() || is_own(range_end)) {
                return Ok(());
            }
            front.reserved.check_range(key, range_end)?;
            identity.map_or(Ok(()), |identity| identity.check_write(key, range_end))
        })?;
        front.check_quota(quota::txn_cost(txn)).await?;
        let proposer = identity.map_or(Caller::Anonymous, |identity| Caller::Checked(identity.revision));
        let (requester, request) = (self.requester(), txn.encode_to_vec().into());
        let applied = front.write_in_turn::<Outcome>(&requester, proposer, (RequestKind::Txn, request), 0);
        let Outcome { header, succeeded } = applied.await?.decode()?;
        let revision = succeeded.then(|| header.unwrap_or_default().revision);
        self.revision = revision.unwrap_or(0);
        Ok(revision)
    }

    /// Completes the audit record with the result of the request.
    pub fn end(mut self, code: Code) {
        self.code = code;
    }

    /// Completes the audit record with the gRPC code that corresponds to the status of the answer.
    pub fn end_with_status(self, status: StatusCode) {
        self.end(match status.as_u16() {
            ..=399 => Code::Ok,
            401 => Code::PermissionDenied,
            404 => Code::NotFound,
            403 | 409 | 412 => Code::FailedPrecondition,
            500.. => Code::Unavailable,
            _ => Code::InvalidArgument,
        });
    }
}

impl Drop for Pass {
    fn drop(&mut self) {
        if let Some((requester, began, usage)) = &self.counted {
            self.entrance
                .front
                .flows
                .count(&requester.flow, &Usage { micros: micros(began.elapsed()), ..*usage });
        }
        self.entrance.front.end_line(self.line.take(), self.code, self.revision);
    }
}
