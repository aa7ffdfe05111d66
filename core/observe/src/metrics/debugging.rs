//! Debugging metrics of etcd: store, watches, leases and alarms.

use super::buckets;
use super::registrar::families;

families! {
    /// `etcd_debugging_*`, except the metrics of commit phases, which are in `backend`.
    Debugging {
        /// Revision of the auth store
        auth_revision: gauge("etcd_debugging_auth_revision");
        /// Revision of the store
        current_revision: gauge("etcd_debugging_mvcc_current_revision");
        /// Revision of the last compaction, -1 before the first
        compact_revision: gauge("etcd_debugging_mvcc_compact_revision");
        /// Live keys
        keys: gauge("etcd_debugging_mvcc_keys_total");
        /// Sum of the sizes of all puts seen by this member, in bytes
        put_size: gauge("etcd_debugging_mvcc_total_put_size_in_bytes");
        /// Events sent to watchers
        events: counter("etcd_debugging_mvcc_events_total");
        /// Events that wait to be sent
        pending_events: gauge("etcd_debugging_mvcc_pending_events_total");
        /// Watchers that are behind
        slow_watchers: gauge("etcd_debugging_mvcc_slow_watcher_total");
        /// Open watch streams
        watch_streams: gauge("etcd_debugging_mvcc_watch_stream_total");
        /// Watchers
        watchers: gauge("etcd_debugging_mvcc_watcher_total");
        /// Milliseconds of a pause for compacting the index
        index_compaction_pause:
            histogram(
                "etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds",
                buckets::index_compaction_ms()
            );
        /// Milliseconds of a pause for one batch of a compaction
        compaction_pause:
            histogram(
                "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds",
                buckets::compaction_pause_ms()
            );
        /// Milliseconds of a whole compaction
        compaction_duration:
            histogram(
                "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds",
                buckets::compaction_total_ms()
            );
        /// Unix time of the last compaction, in seconds
        compaction_last: gauge("etcd_debugging_mvcc_db_compaction_last");
        /// Revisions removed by compactions
        compaction_keys: counter("etcd_debugging_mvcc_db_compaction_keys_total");
        /// Granted leases
        leases_granted: counter("etcd_debugging_lease_granted_total");
        /// Renewals seen by the leader
        leases_renewed: counter("etcd_debugging_lease_renewed_total");
        /// Revoked leases
        leases_revoked: counter("etcd_debugging_lease_revoked_total");
        /// Seconds of granted leases
        lease_ttl: histogram("etcd_debugging_lease_ttl_total", buckets::lease_ttl());
        /// Expired leases
        leases_expired: counter("etcd_debugging_server_lease_expired_total");
        /// 1 for each raised alarm
        alarms: gauges("etcd_debugging_server_alarms", &["server_id", "alarm_type"]);
        /// Seconds of sending one answer of a watch
        watch_send:
            histogram("etcd_debugging_server_watch_send_loop_watch_stream_duration_seconds", buckets::disk());
        /// Seconds of sending one event of a watch
        watch_send_per_event:
            histogram(
                "etcd_debugging_server_watch_send_loop_watch_stream_duration_per_event_seconds",
                buckets::disk()
            );
        /// Seconds of sending a created or canceled watch
        watch_control:
            histogram(
                "etcd_debugging_server_watch_send_loop_control_stream_duration_seconds",
                buckets::disk()
            );
        /// Seconds of sending progress of a watch
        watch_progress:
            histogram("etcd_debugging_server_watch_send_loop_progress_duration_seconds", buckets::disk());
    }
}
