//! Metrics of peer connections and of the traffic with clients.

use super::buckets;
use super::registrar::families;

families! {
    /// `etcd_network_*`. Labels contain member IDs in hexadecimal.
    Network {
        /// 1 for each connected peer
        active_peers: gauges("etcd_network_active_peers", &["Local", "Remote"]);
        /// 1 for each member, this one included
        known_peers: gauges("etcd_network_known_peers", &["Local", "Remote"]);
        /// Disconnects of peers
        disconnected_peers: counters("etcd_network_disconnected_peers_total", &["Local", "Remote"]);
        /// Bytes sent to a peer
        peer_sent_bytes: counters("etcd_network_peer_sent_bytes_total", &["To"]);
        /// Bytes received from a peer
        peer_received_bytes: counters("etcd_network_peer_received_bytes_total", &["From"]);
        /// Failures of sending to a peer
        peer_sent_failures: counters("etcd_network_peer_sent_failures_total", &["To"]);
        /// Failures of receiving from a peer
        peer_received_failures: counters("etcd_network_peer_received_failures_total", &["From"]);
        /// Seconds of a round trip between peers
        peer_round_trip:
            histograms("etcd_network_peer_round_trip_time_seconds", &["To"], buckets::round_trip());
        /// Snapshots sent
        snapshot_send_success: counters("etcd_network_snapshot_send_success", &["To"]);
        /// Snapshots that could not be sent
        snapshot_send_failures: counters("etcd_network_snapshot_send_failures", &["To"]);
        /// Snapshots being sent
        snapshot_send_inflights: gauges("etcd_network_snapshot_send_inflights_total", &["To"]);
        /// Seconds of sending a snapshot
        snapshot_send_duration:
            histograms(
                "etcd_network_snapshot_send_total_duration_seconds",
                &["To"], buckets::snapshot_transfer()
            );
        /// Snapshots received
        snapshot_receive_success: counters("etcd_network_snapshot_receive_success", &["From"]);
        /// Snapshots that could not be received
        snapshot_receive_failures: counters("etcd_network_snapshot_receive_failures", &["From"]);
        /// Snapshots being received
        snapshot_receive_inflights: gauges("etcd_network_snapshot_receive_inflights_total", &["From"]);
        /// Seconds of receiving a snapshot
        snapshot_receive_duration:
            histograms(
                "etcd_network_snapshot_receive_total_duration_seconds",
                &["From"], buckets::snapshot_transfer()
            );
        /// Bytes of encoded answers to clients
        client_sent_bytes: counter("etcd_network_client_grpc_sent_bytes_total");
        /// Bytes of encoded requests of clients
        client_received_bytes: counter("etcd_network_client_grpc_received_bytes_total");
        /// Broken streams of clients
        stream_failures: counters("etcd_network_server_stream_failures_total", &["Type", "API"]);
    }
}
