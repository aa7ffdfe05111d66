//! Metrics and log lines of the raft thread: leader changes, late heartbeats and reads, a disk that hangs.

use std::sync::Arc;
use std::time::Duration;

use stanchion_observe::metrics::Metrics;
use stanchion_raft::Role;
use stanchion_replica::consensus::{Consensus, Leadership};

/// State of the counters and of the logged conditions.
pub(crate) struct RaftMetrics {
    metrics: Arc<Metrics>,
    /// Last leader counted as a change.
    leader: u64,
    /// Number of late reads already counted.
    late_reads: u64,
    /// The log writer has stalled, and this was logged.
    disk_hangs: bool,
    /// The metrics contain the lags of the other members.
    shows_lags: bool,
}

impl RaftMetrics {
    pub(crate) fn new(metrics: Arc<Metrics>) -> RaftMetrics {
        RaftMetrics { metrics, leader: 0, late_reads: 0, disk_hangs: false, shows_lags: false }
    }

    /// Records a tick that began `late` after it was due.
    pub(crate) fn record_tick(&self, late: Duration, tick: Duration, leads: bool) {
        if late > tick && leads {
            self.metrics.server.heartbeat_send_failures.inc();
            tracing::warn!(
                heartbeat_interval = ?tick,
                exceeded_duration = ?late,
                "leader failed to send out heartbeat on time; took too long, leader is overloaded likely from slow disk"
            );
        }
    }

    /// Records late reads, the state of the disk and the other members' lags after a tick.
    pub(crate) fn record_state<R>(&mut self, consensus: &Consensus<R>) {
        self.show_lags(consensus);
        let late = consensus.late_reads();
        if late > self.late_reads {
            self.metrics.server.slow_read_indexes.inc_by(late - self.late_reads);
            self.late_reads = late;
            tracing::warn!("waiting for ReadIndex response took too long, retrying");
        }
        let hangs = consensus.disk_hangs();
        if hangs && !self.disk_hangs {
            tracing::error!(
                "the log has not been written for an election timeout; this member will not lead"
            );
        } else if self.disk_hangs && !hangs {
            tracing::info!("the log is written again");
        }
        self.disk_hangs = hangs;
    }

    /// Only the leader knows the lags. Another member has no such metric.
    fn show_lags<R>(&mut self, consensus: &Consensus<R>) {
        let lags = &self.metrics.server.follower_lag;
        let leads = consensus.leadership().role == Role::Leader;
        if self.shows_lags && !leads {
            lags.reset();
        }
        self.shows_lags = leads;
        if leads {
            for (member_id, lag) in consensus.lags() {
                lags.with_label_values(&[format!("{member_id:x}")]).set(lag.cast_signed());
            }
        }
    }

    /// Records a change from the leader `before`.
    pub(crate) fn record_leader(&mut self, own: u64, before: u64, now: Leadership) {
        let Leadership { leader, term, .. } = now;
        if leader != before {
            match leader {
                0 => tracing::info!("raft.node: {own:x} lost leader {before:x} at term {term}"),
                _ => tracing::info!("raft.node: {own:x} elected leader {leader:x} at term {term}"),
            }
        }
        if leader != 0 && leader != self.leader {
            self.leader = leader;
            self.metrics.server.leader_changes_seen.inc();
        }
    }
}
