//! Connection to the cluster, and the status that its responses contain.

use bytes::Bytes;
use prost::Message as _;
use stanchion_client::grpc::Method;
use stanchion_client::proto::ResponseHeader;
use stanchion_client::wrap::Prefix;
use stanchion_client::{Client, Error};
use stanchion_member::refusal::{INVALID_TOKEN, RpcError};
use stanchion_member::{Caller, ForwardedCall, Standing};
use stanchion_sync::Mutex;
use tonic::Code;

use super::namespace;

/// The cluster behind the proxy.
#[derive(Debug)]
pub(super) struct Cluster {
    /// Client without credentials.
    pub(super) client: Client,
    /// Prefix of all keys that clients can access.
    pub(super) prefix: Prefix,
    standing: Mutex<Standing>,
}

impl Cluster {
    pub(super) fn new(client: Client, prefix: Prefix) -> Cluster {
        // A leader is assumed until a member denies it. Otherwise early clients would be refused.
        let standing = Standing { leader: 1, revision: 1, ..Standing::default() };
        Cluster { client, prefix, standing: Mutex::new(standing) }
    }

    /// Returns the status as of the newest response.
    pub(super) fn standing(&self) -> Standing {
        *self.standing.lock()
    }

    /// Records the header of a response. The revision never decreases, because members may lag behind each other.
    pub(super) fn saw(&self, header: &ResponseHeader) {
        let mut standing = self.standing.lock();
        // A cluster that was restored from a backup has another id and begins at an older revision.
        if standing.cluster_id != header.cluster_id {
            standing.revision = 1;
        }
        standing.cluster_id = header.cluster_id;
        standing.member_id = header.member_id;
        standing.raft_term = header.raft_term;
        standing.revision = standing.revision.max(header.revision);
    }

    /// Records whether the cluster has a leader.
    pub(super) fn set_leader(&self, is_known: bool) {
        self.standing.lock().leader = u64::from(is_known);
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

    /// Forwards a call and returns the response with its revision, which is 0 if it has none.
    pub(super) async fn send(
        &self,
        method: Method,
        call: &ForwardedCall,
        request: &Bytes,
    ) -> Result<(Bytes, i64), RpcError> {
        let client = self.client_of(&call.caller)?;
        let request = namespace::enter(&self.prefix, method, request)?;
        let answer = client.forward(method, &request, call.needs_leader).await.map_err(refusal)?;
        let header = header(&answer);
        if header.cluster_id != 0 {
            self.saw(&header);
        }
        if let Some(seen) = &call.seen {
            seen.raise(header.revision);
        }
        Ok((namespace::leave(&self.prefix, method, answer)?, header.revision))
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
        }
    }
}
