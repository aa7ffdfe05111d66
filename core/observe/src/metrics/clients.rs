//! Metrics of the queues and limits for clients. etcd has none of them.

use super::registrar::families;

families! {
    /// `stanchion_client_*`.
    Clients {
        /// Memory for the traffic of clients in bytes
        budget_bytes: gauge("stanchion_client_budget_bytes");
        /// Memory of large requests and unsent responses in bytes
        message_bytes: gauge("stanchion_client_message_bytes");
        /// Requests that wait for their turn
        waiting: gauges("stanchion_client_waiting_requests", &["queue"]);
        /// Requests that had to wait for their turn
        delayed: counters("stanchion_client_delayed_requests_total", &["queue"]);
        /// Requests above a rate or a size of the limits file, also if it only counts
        limited: counters("stanchion_client_limited_requests_total", &["limit"]);
        /// Requests that a queue or a limit has refused
        refused: counters("stanchion_client_refused_requests_total", &["reason"]);
        /// Connections and streams that were ended, because they used up the memory and made no progress
        stalled: counter("stanchion_client_stalled_connections_total");
        /// 1 if the present limits file is not in force, 0 otherwise
        limits_file_invalid: gauge("stanchion_client_limits_file_invalid");
    }
}
