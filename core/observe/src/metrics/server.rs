//! Metrics of the member's state: leadership, proposals, requests and health checks.

use super::buckets;
use super::registrar::families;

families! {
    /// `etcd_server_*` and `etcd_cluster_version`.
    Server {
        /// Which version is running. 1 for the agreed cluster version
        cluster_version: gauges("etcd_cluster_version", &["cluster_version"]);
        /// Which version is running. 1 for this server
        version: gauges("etcd_server_version", &["server_version"]);
        /// Server or member ID in hexadecimal format. 1 for this member
        id: gauges("etcd_server_id", &["server_id"]);
        /// Whether a feature gate is on. 1 is on, 0 is off
        feature_enabled: gauges("etcd_server_feature_enabled", &["name", "stage"]);
        /// Whether or not a leader exists. 1 is existence, 0 is not
        has_leader: gauge("etcd_server_has_leader");
        /// Whether or not this member is a leader. 1 if it is, 0 otherwise
        is_leader: gauge("etcd_server_is_leader");
        /// Whether or not this member is a learner. 1 if it is, 0 otherwise
        is_learner: gauge("etcd_server_is_learner");
        /// The number of leader changes seen
        leader_changes_seen: counter("etcd_server_leader_changes_seen_total");
        /// Learner promotions while this member was leader
        learner_promote_successes: counter("etcd_server_learner_promote_successes");
        /// Refused learner promotions while this member was leader
        learner_promote_failures: counters("etcd_server_learner_promote_failures", &["Reason"]);
        /// Heartbeats that an overloaded leader sent late
        heartbeat_send_failures: counter("etcd_server_heartbeat_send_failures_total");
        /// 1 while a received snapshot is applied, 0 otherwise
        snapshot_apply_in_progress: gauge("etcd_server_snapshot_apply_in_progress_total");
        /// The index up to which proposals are committed
        proposals_committed: gauge("etcd_server_proposals_committed_total");
        /// The index up to which proposals are applied
        proposals_applied: gauge("etcd_server_proposals_applied_total");
        /// The number of pending proposals to commit
        proposals_pending: gauge("etcd_server_proposals_pending");
        /// The number of failed proposals seen
        proposals_failed: counter("etcd_server_proposals_failed_total");
        /// Backend storage quota in bytes, -1 without one
        quota_backend_bytes: gauge("etcd_server_quota_backend_bytes");
        /// Applied requests slower than the warning threshold
        slow_apply: counter("etcd_server_slow_apply_total");
        /// Read confirmations that needed a retry
        slow_read_indexes: counter("etcd_server_slow_read_indexes_total");
        /// Failed read confirmations
        read_indexes_failed: counter("etcd_server_read_indexes_failed_total");
        /// Seconds to apply an operation
        apply_duration:
            histograms("etcd_server_apply_duration_seconds", &["version", "op", "success"], buckets::apply());
        /// Seconds to execute a range
        range_duration: histograms("etcd_server_range_duration_seconds", &["success"], buckets::apply());
        /// Seconds from a proposal to its result
        request_duration:
            histograms("etcd_server_request_duration_seconds", &["type", "success"], buckets::disk());
        /// Requests by version of the client API
        client_requests: counters("etcd_server_client_requests_total", &["type", "client_api_version"]);
        /// The end of a TLS certificate's validity in seconds since 1970.
        certificate_expiry: gauges("stanchion_certificate_expiry_timestamp_seconds", &["file"]);
        /// The end of a certificate that clients have used within a day, in seconds since 1970. Only for the last 30 days of its validity.
        client_certificate_expiry: gauges("stanchion_client_certificate_expiry_timestamp_seconds", &["name"]);
        /// 1 for each part of the member's condition: starting, leaving, no-leader, learner, full-disk, alarm, second-cluster, disputed, damaged-log, covered, damaged-rows, diverged, stalled, slow-log, hung-log, hung-database or cut-off
        condition: gauges("stanchion_member_condition", &["cause"]);
        /// Free bytes on the file systems of the log and the database, whichever has fewer
        disk_free: gauge("stanchion_disk_free_bytes");
        /// When a part of the data directory was last found damaged and got this repair, in seconds since 1970
        damage: gauges("stanchion_damage_timestamp_seconds", &["part", "repair"]);
        /// Number of files db.disputed, which may have the last right data
        disputed_databases: gauge("stanchion_disputed_databases");
        /// 1 if the database has valid checksums
        database_verified: gauge("stanchion_database_verified");
        /// Seconds since the scrubber has last read all files, or since the start
        scrub_age: gauge("stanchion_scrub_age_seconds");
        /// Complete passes of the scrubber
        scrub_passes: counter("stanchion_scrub_passes_total");
        /// Log entries that this leader has committed and a member has not acknowledged
        follower_lag: gauges("stanchion_follower_lag_entries", &["To"]);
        /// Last round trip to a member, or the time for which its answer is missing
        link_latency: float_gauges("stanchion_peer_latency_seconds", &["To"]);
        /// Calls that this member has forwarded to another one while it was sick or damaged
        forwarded_calls: counter("stanchion_forwarded_calls_total");
        /// Bytes of watch responses that another member has sent for the clients of this one
        forwarded_event_bytes: counter("stanchion_forwarded_event_bytes_total");
        /// 1 if this member has --auto-join
        auto_join: gauge("stanchion_auto_join");
        /// 1 while --auto-join or --leader-priority waits for this member, for this reason
        waiting_for: gauges("stanchion_waiting_for_member", &["member", "reason"]);
        /// 1 for each listed member that runs in a second cluster
        second_cluster: gauges("stanchion_second_cluster_member", &["name"]);
        /// 1 for each other member in --initial-cluster, if this member has started alone on data of another cluster
        ignored_member: gauges("stanchion_initial_cluster_ignored_member", &["name"]);
        /// Lines that the audit log lost because its target was slow
        audit_lost: counter("stanchion_audit_log_lost_lines_total");
        /// The state at this time can be restored from the backup, in seconds since 1970. 1 if none is verified, 0 without a backup.
        backup_archived: gauge("stanchion_backup_archived_timestamp_seconds");
        /// 1 while this follower does not find the writes of the leader in its own backup target.
        backup_elsewhere: gauge("stanchion_backup_elsewhere");
        /// 1 while this leader archives nothing for this reason.
        backup_refused: gauges("stanchion_backup_refused", &["reason"]);
        /// Seconds since this standby last had all writes of its cluster for sure. 0 for members.
        standby_lag: gauge("stanchion_standby_lag_seconds");
    }
}

families! {
    /// Results of `/health`, `/livez` and `/readyz`.
    Health {
        /// The number of successful health checks
        successes: counter("etcd_server_health_success");
        /// The number of failed health checks
        failures: counter("etcd_server_health_failures");
        /// The last result of a health check. 1 is success, 0 is failure
        check: gauges("etcd_server_healthcheck", &["type", "name"]);
        /// Results of health checks
        checks: counters("etcd_server_healthchecks_total", &["type", "name", "status"]);
    }
}
