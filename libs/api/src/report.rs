//! State of a member that the others can request on the peer port. etcd has no such message.

use std::collections::BTreeMap;

use crate::etcdserverpb::StatusResponse;

/// State of a member at one moment.
#[derive(Clone, PartialEq, prost::Message)]
pub struct MemberReport {
    /// Status with its header. Without a header, only the versions are known, as for members that run etcd.
    #[prost(message, optional, tag = "1")]
    pub status: Option<StatusResponse>,
    /// Number of range requests and read-only transactions since the start of the process.
    #[prost(uint64, tag = "2")]
    pub reads: u64,
    /// Number of requests that went through the log since the start of the process.
    #[prost(uint64, tag = "3")]
    pub writes: u64,
    /// Number of log entries that each other member lacks, by member id. Only the leader knows them.
    #[prost(btree_map = "uint64, uint64", tag = "4")]
    pub lags: BTreeMap<u64, u64>,
}
