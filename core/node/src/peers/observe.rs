//! Exports network metrics under etcd's names.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use prometheus::{IntCounter, IntCounterVec};
use stanchion_peer::Observer;
use stanchion_sync::Mutex;

use crate::shared::Shared;

pub(super) struct Counts {
    local: String,
    shared: Arc<Shared>,
    sent: Traffic,
    received: Traffic,
}

impl Counts {
    pub(super) fn new(local: String, shared: Arc<Shared>) -> Counts {
        let network = &shared.metrics.network;
        let sent = Traffic::new(&network.peer_sent_bytes);
        let received = Traffic::new(&network.peer_received_bytes);
        Counts { local, shared, sent, received }
    }

    fn change_connected(&self, change: impl FnOnce(&mut BTreeMap<u64, Instant>)) {
        let mut connected = self.shared.connected_since.lock();
        change(&mut connected);
        self.shared.active_peers.send_replace(connected.len());
    }
}

/// Bytes that are exchanged with each peer. It keeps the peers' counters, because each message changes one, and finding it
/// by its label takes longer.
struct Traffic {
    family: IntCounterVec,
    counters: Mutex<BTreeMap<u64, IntCounter>>,
}

impl Traffic {
    fn new(family: &IntCounterVec) -> Traffic {
        Traffic { family: family.clone(), counters: Mutex::default() }
    }

    fn add(&self, peer_id: u64, bytes: usize) {
        let mut counters = self.counters.lock();
        let counter = counters.entry(peer_id);
        counter.or_insert_with(|| self.family.with_label_values(&[&name(peer_id)])).inc_by(bytes as u64);
    }
}

/// Label of a peer: its id in hexadecimal. As in etcd, a peer that has not sent its id is 0.
fn name(peer_id: u64) -> String {
    format!("{peer_id:x}")
}

impl Observer for Counts {
    fn active(&self, peer_id: u64) {
        self.shared.timers.links.lock().connected(self.shared.clock.elapsed(), peer_id);
        self.change_connected(|connected| _ = connected.insert(peer_id, Instant::now()));
        self.shared.metrics.network.active_peers.with_label_values(&[&self.local, &name(peer_id)]).set(1);
    }

    fn inactive(&self, peer_id: u64) {
        self.change_connected(|connected| _ = connected.remove(&peer_id));
        let labels = [&self.local, &name(peer_id)];
        self.shared.metrics.network.active_peers.with_label_values(&labels).set(0);
        self.shared.metrics.network.disconnected_peers.with_label_values(&labels).inc();
    }

    fn sent(&self, peer_id: u64, bytes: usize) {
        self.sent.add(peer_id, bytes);
        self.shared.timers.sent_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    fn received(&self, peer_id: u64, bytes: usize) {
        self.received.add(peer_id, bytes);
    }

    fn send_failed(&self, peer_id: u64) {
        self.shared.metrics.network.peer_sent_failures.with_label_values(&[&name(peer_id)]).inc();
    }

    fn append_sent(&self, peer_id: u64, bytes: usize, time: Duration) {
        self.shared.metrics.appends.sent(peer_id, bytes, time);
    }

    fn append_failed(&self, peer_id: u64) {
        self.shared.metrics.appends.failed(peer_id);
    }

    fn append_received(&self, _: u64, bytes: usize) {
        self.shared.metrics.appends.received(bytes);
    }

    fn receive_failed(&self, peer_id: u64) {
        self.shared.metrics.network.peer_received_failures.with_label_values(&[&name(peer_id)]).inc();
    }

    fn round_trip(&self, peer_id: u64, time: Duration) {
        self.shared.timers.links.lock().answered(self.shared.clock.elapsed(), peer_id, time);
        self.shared
            .metrics
            .network
            .peer_round_trip
            .with_label_values(&[&name(peer_id)])
            .observe(time.as_secs_f64());
    }

    fn snapshot_send_started(&self, peer_id: u64) {
        self.shared.metrics.network.snapshot_send_inflights.with_label_values(&[&name(peer_id)]).inc();
    }

    fn snapshot_send_ended(&self, peer_id: u64, time: Duration, succeeded: bool) {
        let (network, peer) = (&self.shared.metrics.network, name(peer_id));
        network.snapshot_send_inflights.with_label_values(&[&peer]).dec();
        let counter =
            if succeeded { &network.snapshot_send_success } else { &network.snapshot_send_failures };
        counter.with_label_values(&[&peer]).inc();
        network.snapshot_send_duration.with_label_values(&[&peer]).observe(time.as_secs_f64());
    }

    fn snapshot_receive_started(&self, peer_id: u64) {
        self.shared.arrivals.lock().begin();
        self.shared.metrics.network.snapshot_receive_inflights.with_label_values(&[&name(peer_id)]).inc();
    }

    fn snapshot_receive_ended(&self, peer_id: u64, time: Duration, succeeded: bool) {
        self.shared.arrivals.lock().end(Instant::now(), succeeded);
        let (network, peer) = (&self.shared.metrics.network, name(peer_id));
        network.snapshot_receive_inflights.with_label_values(&[&peer]).dec();
        let counter =
            if succeeded { &network.snapshot_receive_success } else { &network.snapshot_receive_failures };
        counter.with_label_values(&[&peer]).inc();
        network.snapshot_receive_duration.with_label_values(&[&peer]).observe(time.as_secs_f64());
    }
}
