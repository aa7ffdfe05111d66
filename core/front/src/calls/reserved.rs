//! Keys that only their own service may write, such as the records of the v2 API.

use bytes::Bytes;
use prost::Message as _;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::etcdserverpb::request_op::Request;
use stanchion_api::raft_request::RequestKind;
use stanchion_member::refusal::RpcError;
use tonic::Code;

/// Prefixes of reserved keys, each with the [end of the keys that they describe](crate::HttpService::described_end).
#[derive(Debug)]
pub(crate) struct Reserved(pub(crate) Vec<(&'static [u8], &'static [u8])>);

impl Reserved {
    /// Checks an encoded request before it is proposed. Without reserved keys, it is not decoded.
    pub(crate) fn check(&self, kind: RequestKind, request: &Bytes) -> Result<(), RpcError> {
        if self.0.is_empty() {
            return Ok(());
        }
        each_encoded_write(kind, request.clone(), &|key, range_end| self.check_range(key, range_end))
    }

    /// Checks both branches of a transaction.
    pub(crate) fn check_txn(&self, txn: &pb::TxnRequest) -> Result<(), RpcError> {
        if self.0.is_empty() {
            return Ok(());
        }
        writes_of(txn, &|key, range_end| self.check_range(key, range_end))
    }

    /// Refuses a range that has reserved keys, unless it has all of them and all keys that they describe.
    pub(crate) fn check_range(&self, key: &[u8], range_end: &[u8]) -> Result<(), RpcError> {
        let divides = |prefix: &[u8], described_end: &[u8]| {
            let ends_early = range_end.starts_with(prefix) || range_end < described_end;
            key.starts_with(prefix) || key < prefix && range_end > prefix && ends_early
        };
        let Some((prefix, _)) = self.0.iter().find(|(prefix, end)| divides(prefix, end)) else {
            return Ok(());
        };
        let message = format!("etcdserver: keys with the prefix \"{}\" are reserved", prefix.escape_ascii());
        Err(RpcError { code: Code::InvalidArgument, message: message.into() })
    }
}

/// Checks a key with the end of its range, as in a request.
type Check<'a> = &'a dyn Fn(&[u8], &[u8]) -> Result<(), RpcError>;

/// Checks each key and range that a transaction can write, in both branches and in nested transactions.
pub(crate) fn writes_of(txn: &pb::TxnRequest, check: Check<'_>) -> Result<(), RpcError> {
    let mut requests = txn.success.iter().chain(&txn.failure).filter_map(|op| op.request.as_ref());
    requests.try_for_each(|request| each_write(request, check))
}

/// Checks each key and range that an encoded request can write.
pub(crate) fn each_encoded_write(
    kind: RequestKind,
    request: Bytes,
    check: Check<'_>,
) -> Result<(), RpcError> {
    let decoded = match kind {
        RequestKind::Put => pb::PutRequest::decode(request).map(Request::RequestPut),
        RequestKind::DeleteRange => pb::DeleteRangeRequest::decode(request).map(Request::RequestDeleteRange),
        RequestKind::Txn => pb::TxnRequest::decode(request).map(Request::RequestTxn),
        _ => return Ok(()),
    };
    each_write(&decoded.map_err(RpcError::unknown)?, check)
}

/// Checks each key and range that an operation can write.
pub(crate) fn each_write(request: &Request, check: Check<'_>) -> Result<(), RpcError> {
    match request {
        Request::RequestPut(put) => check(&put.key, b""),
        Request::RequestDeleteRange(delete) => check(&delete.key, &delete.range_end),
        Request::RequestTxn(txn) => writes_of(txn, check),
        Request::RequestRange(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_keys_cannot_be_written() {
        let reserved = Reserved(vec![(b".a/", b"0")]);
        let txn = |request| pb::TxnRequest {
            failure: vec![pb::RequestOp { request: Some(request) }],
            ..Default::default()
        };
        let refused =
            |request| reserved.check(RequestKind::Txn, &txn(request).encode_to_vec().into()).is_err();
        let put =
            |key: &'static str| Request::RequestPut(pb::PutRequest { key: key.into(), ..Default::default() });
        let delete = |key: &'static str, end: &'static str| {
            Request::RequestDeleteRange(pb::DeleteRangeRequest {
                key: key.into(),
                range_end: end.into(),
                prev_kv: false,
            })
        };
        assert!(refused(put(".a/b")));
        assert!(refused(delete(".a/b", "z")));
        assert!(refused(delete(".", ".a/b")), "it would remove only some records");
        assert!(refused(Request::RequestTxn(txn(put(".a/")))));
        assert!(refused(delete(".a", ".b")), "the described keys would lose their records");
        assert!(refused(delete("\0", "/m")), "some of them would");
        assert!(!refused(delete("\0", "0")) && !refused(delete("\0", "\0")));
        assert!(!refused(put(".a")));
        assert!(!refused(delete(".", ".a/")), "the end is exclusive");
        assert!(!refused(delete(".a", "z")), "the range includes all records");
    }
}
