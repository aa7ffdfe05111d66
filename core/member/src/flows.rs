//! Report of the load that clients cause on a member. A flow is one client's traffic for one prefix of keys.
//!
//! Tools request the report with an additional field in the call `Status`. etcd ignores the field.

use std::ops::AddAssign;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;

/// Cost of a request without its bytes. The unit of costs is the CPU time for sending one byte.
const REQUEST_COST: u64 = 8 << 10;
/// Cost of finding a row, or of delivering an event.
pub const ROW_COST: u64 = 128;
/// Cost of hashing a password.
const LOGIN_COST: u64 = 32 << 20;

/// Returns the current report of a member.
pub type FlowSource = Arc<dyn Fn() -> FlowReport + Send + Sync>;

/// Sums of a flow's traffic.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Usage {
    /// Completed requests.
    #[prost(uint64, tag = "1")]
    pub requests: u64,
    /// Duration of the requests in microseconds, with their waits.
    #[prost(uint64, tag = "2")]
    pub micros: u64,
    /// Time in queues and delays by the limits file, in microseconds.
    #[prost(uint64, tag = "3")]
    pub waited_micros: u64,
    /// Bytes of requests.
    #[prost(uint64, tag = "4")]
    pub received_bytes: u64,
    /// Bytes of responses and events.
    #[prost(uint64, tag = "5")]
    pub sent_bytes: u64,
    /// Key-value pairs that reads have returned.
    #[prost(uint64, tag = "6")]
    pub rows: u64,
    /// Events for watchers.
    #[prost(uint64, tag = "7")]
    pub events: u64,
    /// Verified passwords.
    #[prost(uint64, tag = "8")]
    pub logins: u64,
    /// Requests above a limit of the limits file, also if it only counts.
    #[prost(uint64, tag = "9")]
    pub limited: u64,
    /// Requests that a queue or a limit has refused.
    #[prost(uint64, tag = "10")]
    pub refused: u64,
}

impl Usage {
    /// Estimates the member's work for this traffic. The unit is the CPU time for sending one byte.
    #[must_use]
    pub fn cost(&self) -> u64 {
        let parts = [
            (self.requests, REQUEST_COST),
            (self.received_bytes, 1),
            (self.sent_bytes, 1),
            (self.rows, ROW_COST),
            (self.events, ROW_COST),
            (self.logins, LOGIN_COST),
        ];
        parts.iter().fold(0, |sum, (count, cost)| sum.saturating_add(count.saturating_mul(*cost)))
    }
}

impl AddAssign<&Usage> for Usage {
    #[inline]
    fn add_assign(&mut self, more: &Usage) {
        macro_rules! add {
            ($($field:ident),*) => { $(self.$field = self.$field.saturating_add(more.$field);)* };
        }
        add!(
            requests,
            micros,
            waited_micros,
            received_bytes,
            sent_bytes,
            rows,
            events,
            logins,
            limited,
            refused
        );
    }
}

/// One row of a report.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct FlowUsage {
    /// User, else name of the certificate, else address. Empty for the sum of the clients without a row.
    #[prost(string, tag = "1")]
    pub client: String,
    /// Empty for requests without a key, and for keys without `/`. `None` for the sum of the prefixes without a row.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub prefix: Option<Bytes>,
    /// The traffic.
    #[prost(message, required, tag = "3")]
    pub usage: Usage,
}

/// A prefix with a limit for its size.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PrefixSize {
    /// The prefix from the limits file.
    #[prost(string, tag = "1")]
    pub prefix: String,
    /// Size of its current keys and values in bytes.
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
    /// Its limit in bytes.
    #[prost(uint64, tag = "3")]
    pub limit: u64,
}

/// The recent load of one member.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct FlowReport {
    /// Length of the period in milliseconds.
    #[prost(uint64, tag = "1")]
    pub millis: u64,
    /// The flows, in no order.
    #[prost(message, repeated, tag = "2")]
    pub flows: Vec<FlowUsage>,
    /// The prefixes of the limits file.
    #[prost(message, repeated, tag = "3")]
    pub sizes: Vec<PrefixSize>,
    /// Whether the limits file has the mode `count`.
    #[prost(bool, tag = "4")]
    pub only_counts: bool,
    /// Reason why the present limits file is not in force, or empty.
    #[prost(string, tag = "5")]
    pub limits_error: String,
    /// Whether the report has only the flows of the calling user.
    #[prost(bool, tag = "6")]
    pub is_partial: bool,
}

/// The additional field of a `StatusRequest`.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct FlowsRequest {
    /// Whether the response should have a report.
    #[prost(bool, tag = "2000")]
    pub is_wanted: bool,
}

/// The additional field of a `StatusResponse`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct FlowsResponse {
    /// `None` if the member runs etcd.
    #[prost(message, optional, tag = "2000")]
    pub report: Option<FlowReport>,
}
