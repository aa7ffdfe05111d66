//! Connection to the cluster, and the status that its responses contain.
//!
//! A restore from a backup replaces the history of the cluster. The proxy recognizes it by another cluster id, or by a
//! linearizable response with a lower revision than an earlier response.

use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use stanchion_client::grpc::Method;
use stanchion_client::proto::{RangeRequest, ResponseHeader};
use stanchion_client::wrap::Prefix;
use stanchion_client::{Client, Error};
use stanchion_member::refusal::{INVALID_TOKEN, RpcError};
use stanchion_member::{Caller, ForwardedCall, Standing};
use stanchion_sync::Mutex;
use tokio::sync::watch;
use tonic::Code;

use super::namespace;
use super::tokens::UsedTokens;

/// The cluster behind the proxy.
#[derive(Debug)]
pub(super) struct Cluster {
    /// Client without credentials.
    pub(super) client: Client,
    /// Prefix of all keys that clients can access.
    pub(super) prefix: Prefix,
    pub(super) tokens: UsedTokens,
    standing: Mutex<Standing>,
    /// The reason why no member confirms a leader.
    outage: Mutex<Option<Error>>,
    /// Number of the current history. It changes only while `standing` is locked.
    history: watch::Sender<u64>,
}

impl Cluster {
    pub(super) fn new(client: Client, prefix: Prefix) -> Cluster {
        // A leader is assumed until a member denies it. Otherwise early clients would be refused.
        let standing = Standing { leader: 1, revision: 1, ..Standing::default() };
        let (standing, outage) = (Mutex::new(standing), Mutex::default());
        Cluster {
            client,
            prefix,
            tokens: UsedTokens::default(),
            standing,
            outage,
            history: watch::Sender::new(0),
        }
    }

    /// Returns the status as of the newest response.
    pub(super) fn standing(&self) -> Standing {
        *self.standing.lock()
    }

    /// Returns the number of the cluster's history.
    pub(super) fn history(&self) -> u64 {
        *self.history.borrow()
    }

    /// Waits until another history has replaced this one.
    pub(super) async fn replaced(&self, history: u64) {
        // The sender exists.
        let _ = self.history.subscribe().wait_for(|current| *current != history).await;
    }

    fn replace_history(&self, standing: &mut Standing, revision: i64) {
        let before = std::mem::replace(&mut standing.revision, revision.max(1));
        self.history.send_modify(|history| *history += 1);
        tracing::warn!(before, revision, "the cluster was restored or replaced; ending its watches");
    }

    /// Records the header of a response. Within a history the revision never decreases, because members may lag behind each other.
    pub(super) fn saw(&self, header: &ResponseHeader) {
        let mut standing = self.standing.lock();
        if header.cluster_id == 0 {
            return;
        }
        if standing.cluster_id != 0 && standing.cluster_id != header.cluster_id {
            self.replace_history(&mut standing, header.revision);
        }
        standing.cluster_id = header.cluster_id;
        standing.member_id = header.member_id;
        standing.raft_term = header.raft_term;
        standing.revision = standing.revision.max(header.revision);
    }

    /// Records why no member confirms a leader, or that one does. Logs each change.
    pub(super) fn set_outage(&self, outage: Option<Error>) {
        self.standing.lock().leader = u64::from(outage.is_none());
        let before = std::mem::replace(&mut *self.outage.lock(), outage.clone());
        match outage {
            Some(error) if before.as_ref().is_some_and(|before| before.code() == error.code()) => {}
            Some(error) if error.code().is_some() => tracing::warn!(%error, "no member knows a leader"),
            Some(error) => tracing::warn!(
                %error,
                "no member answers; check the members, --endpoints, --cacert, --cert and --key"
            ),
            None if before.is_some() => tracing::info!("the cluster is available again"),
            None => {}
        }
    }

    /// Returns the reason why no member confirms a leader.
    pub(super) fn outage(&self) -> Option<Error> {
        self.outage.lock().clone()
    }

    /// Returns a client with the credentials of a caller.
    pub(super) fn client_of(&self, caller: &Caller) -> Result<Client, RpcError> {
        match caller {
            Caller::Token(token) => self.client.with_token(token).map_err(|_| INVALID_TOKEN),
            // The proxy authenticates clients with certificates, but members only see its own one.
            Caller::Anonymous | Caller::CommonName(_) | Caller::Server | Caller::Checked(_) => {
                Ok(self.client.clone())
            }
        }
    }

    /// Returns the client for a call. While the members deny a leader, a call that requires one gets a single attempt,
    /// because its client expects the refusal at once.
    fn client_for(&self, call: &ForwardedCall) -> Result<Client, RpcError> {
        let client = self.client_of(&call.caller)?;
        let is_hopeless = call.needs_leader && matches!(*self.outage.lock(), Some(Error::Refused { .. }));
        Ok(if is_hopeless { client.with_timeout(Duration::ZERO) } else { client })
    }

    /// Forwards a call and returns the response.
    pub(super) async fn send(&self, method: Method, call: &ForwardedCall) -> Result<Bytes, RpcError> {
        let client = self.client_for(call)?;
        let request = namespace::enter(&self.prefix, method, &call.request)?;
        let (history, known) = (self.history(), self.standing().revision);
        let answer = client.forward(method, &request, call.needs_leader).await.map_err(refusal)?;
        self.tokens.add(&call.caller);
        let header = header(&answer);
        self.saw(&header);
        if (1..known).contains(&header.revision) && is_linearizable(method, request) {
            let mut standing = self.standing.lock();
            if self.history() == history {
                self.replace_history(&mut standing, header.revision);
            }
        }
        if let Some(seen) = &call.seen {
            seen.raise(header.revision);
        }
        namespace::leave(&self.prefix, method, answer)
    }

    /// Forwards a serializable read. If its revision is below `known`, the member lags behind or the cluster was restored,
    /// and a linearizable read follows.
    pub(super) async fn read(&self, call: &ForwardedCall, known: i64) -> Result<Bytes, RpcError> {
        let response = self.send(Method::Range, call).await?;
        if header(&response).revision >= known {
            return Ok(response);
        }
        let request = RangeRequest::decode(call.request.clone()).map_err(RpcError::unknown)?;
        let request = RangeRequest { serializable: false, ..request }.encode_to_vec().into();
        self.send(Method::Range, &ForwardedCall { request, ..call.clone() }).await
    }

    /// Confirms that the caller may read a range, and that the known revision belongs to the current history.
    pub(super) async fn confirm(&self, caller: Caller, key: Bytes, range_end: Bytes) -> Result<(), RpcError> {
        let request =
            RangeRequest { key, range_end, serializable: true, count_only: true, ..Default::default() };
        let (path, request) = (Method::Range.path(), request.encode_to_vec().into());
        let call = ForwardedCall { path, caller, needs_leader: false, request, seen: None };
        self.read(&call, self.standing().revision).await.map(drop)
    }
}

/// Tells whether the response to a request has at least the revision of every earlier response of the same history.
fn is_linearizable(method: Method, request: Bytes) -> bool {
    match method {
        Method::Range => RangeRequest::decode(request).is_ok_and(|request| !request.serializable),
        method => matches!(method, Method::Put | Method::DeleteRange),
    }
}

/// Decodes the header of a response, which is its first field. A response without one has an empty header.
pub(super) fn header(answer: &[u8]) -> ResponseHeader {
    /// Key of field 1 with a length.
    const HEADER_KEY: u8 = 1 << 3 | 2;
    match answer.split_first() {
        Some((&HEADER_KEY, rest)) => ResponseHeader::decode_length_delimited(rest).unwrap_or_default(),
        _ => ResponseHeader::default(),
    }
}

/// Converts an error of the client. The errors of members keep their code and text.
pub(super) fn refusal(error: Error) -> RpcError {
    let (code, message) = match error {
        Error::Refused { code, message } => (Code::from_i32(code as i32), message),
        Error::Invalid(message) => (Code::InvalidArgument, message),
        Error::Malformed { .. } => (Code::Internal, error.to_string()),
        error => (Code::Unavailable, error.to_string()),
    };
    RpcError { code, message: message.into() }
}

/// Tells whether a call that failed with this error may succeed later or on another member.
pub(super) fn may_pass(error: &Error) -> bool {
    let is_lost = matches!(error, Error::Unreachable { .. } | Error::Lost { .. } | Error::TimedOut { .. });
    is_lost || error.code() == Some(stanchion_client::Code::Unavailable)
}

#[cfg(test)]
mod tests {
    use stanchion_client::proto::{PutResponse, RangeResponse};

    use super::*;

    #[test]
    fn the_header_of_any_response_is_found() {
        let expected = ResponseHeader { cluster_id: 1, member_id: 2, revision: 300, raft_term: 4 };
        let put = PutResponse { header: Some(expected), prev_kv: None }.encode_to_vec();
        assert_eq!(header(&put), expected);
        let headless = RangeResponse { count: 7, ..Default::default() }.encode_to_vec();
        for answer in [&b""[..], &headless, &[10, 200, 1], &put[..5]] {
            assert_eq!(header(answer), ResponseHeader::default(), "{answer:?}");
        }
    }

    #[test]
    fn the_revision_decreases_only_with_another_cluster() {
        let cluster = Cluster::new(Client::new(["localhost:1"]).unwrap(), Prefix::default());
        let header = |cluster_id, revision| ResponseHeader { cluster_id, revision, ..Default::default() };
        for (seen, expected) in [(header(1, 5), 5), (header(1, 3), 5), (header(1, 0), 5), (header(2, 3), 3)] {
            cluster.saw(&seen);
            assert_eq!(cluster.standing().revision, expected, "{seen:?}");
            assert_eq!(cluster.history(), seen.cluster_id - 1);
        }
    }
}
