//! States that the members have reported, with their request rates.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use parking_lot::Mutex;
use serde_json::{Value, json};
use stanchion_api::etcdserverpb as pb;
use stanchion_api::report::MemberReport;
use stanchion_member::condition;
use tokio::time::timeout;

use crate::Shared;

/// Shortest time between two questions to a member.
const PAUSE: Duration = Duration::from_secs(1);
/// Age from which a report is not current. An open page asks more often, and does not wait for the answers.
const CURRENT: Duration = Duration::from_secs(4);
/// Time over which request rates are computed, if there are reports from it.
const WINDOW: Duration = Duration::from_secs(10);
/// Age at which a report is too old for a request rate.
const OLD: Duration = Duration::from_secs(30);

/// The last reports by member id.
#[derive(Debug, Default)]
pub(crate) struct Reports(Mutex<BTreeMap<u64, Known>>);

/// The known facts about a member.
#[derive(Debug, Default)]
struct Known {
    /// Time of the last question.
    asked: Option<Instant>,
    is_asking: bool,
    /// Whether the last question had no answer.
    has_failed: bool,
    /// The last report. `None` if the last question had no answer.
    latest: Option<Moment>,
    /// An earlier report, from which the request rates are computed.
    before: Option<Moment>,
}

/// A report with the time of its arrival.
#[derive(Clone, Debug)]
pub(crate) struct Moment {
    at: Instant,
    report: Arc<MemberReport>,
}

impl Moment {
    /// Returns the status, unless the member runs etcd and reports only its versions.
    pub(crate) fn status(&self) -> Option<&pb::StatusResponse> {
        self.report.status.as_ref().filter(|status| status.header.is_some())
    }

    /// Returns reads and writes per second since an earlier report. `None` if the member has restarted since.
    pub(crate) fn rates(&self, before: &Moment) -> Option<(f64, f64)> {
        self.status()?;
        let seconds = (self.at - before.at).as_secs_f64();
        let reads = self.report.reads.checked_sub(before.report.reads)?;
        let writes = self.report.writes.checked_sub(before.report.writes)?;
        (seconds > 0.0).then(|| (reads as f64 / seconds, writes as f64 / seconds))
    }
}

impl Known {
    fn learn(&mut self, at: Instant, report: Option<MemberReport>) {
        self.has_failed = report.is_none();
        let new = report.map(|report| Moment { at, report: Arc::new(report) });
        let last = std::mem::replace(&mut self.latest, new).filter(|last| at - last.at < OLD);
        if last.is_none() || self.before.as_ref().is_none_or(|before| at - before.at > WINDOW) {
            self.before = last;
        }
    }

    /// Whether the member has failed to answer, or lets a question wait.
    fn is_silent(&self) -> bool {
        self.has_failed || (self.is_asking && self.asked.is_some_and(|asked| asked.elapsed() > CURRENT))
    }

    /// Returns the last report, unless it is old or the member is silent.
    fn current(&self) -> Option<&Moment> {
        self.latest.as_ref().filter(|latest| !self.is_silent() && latest.at.elapsed() < CURRENT + PAUSE)
    }

    /// Returns reads and writes per second. `None` until there are two reports since the member's start.
    fn rates(&self) -> Option<(f64, f64)> {
        self.current()?.rates(self.before.as_ref()?)
    }

    /// Returns the facts about a member. Unknown values are null.
    fn facts(&self) -> Value {
        let status = self.current().and_then(|latest| latest.report.status.as_ref());
        let (complete, rates) = (self.current().and_then(Moment::status), self.rates());
        json!({
            "is_silent": self.is_silent(),
            "version": status.map(|status| &status.version),
            "errors": status.map(|status| &status.errors),
            "condition": complete.map(|status| condition::of_status(status).causes().collect::<Vec<_>>()),
            "db_size": complete.map(|status| status.db_size),
            "db_size_in_use": complete.map(|status| status.db_size_in_use),
            "db_size_quota": complete.map(|status| status.db_size_quota),
            "reads_per_second": rates.map(|(reads, _)| reads),
            "writes_per_second": rates.map(|(_, writes)| writes),
        })
    }
}

impl Reports {
    /// Returns the facts about a member.
    pub(crate) fn facts(&self, id: u64) -> Value {
        self.0.lock().get(&id).map_or_else(|| Known::default().facts(), Known::facts)
    }

    /// Returns the last report of a member that answers.
    pub(crate) fn current(&self, id: u64) -> Option<Moment> {
        self.0.lock().get(&id)?.current().cloned()
    }

    /// Returns how many log entries a member lacks: those that the leader has not sent or that are not applied.
    pub(crate) fn lag(&self, id: u64, leader: u64) -> Option<u64> {
        let behind =
            |status: &pb::StatusResponse| status.raft_index.saturating_sub(status.raft_applied_index);
        let unapplied = self.current(id).and_then(|own| own.status().map(behind));
        let unsent = if id == leader { 0 } else { *self.current(leader)?.report.lags.get(&id)? };
        Some(unsent.max(unapplied.unwrap_or(0)))
    }

    /// Whether to ask a member, and whether the last question is too old for its answer to be current.
    fn begin(&self, id: u64) -> Option<bool> {
        let mut reports = self.0.lock();
        let known = reports.entry(id).or_default();
        if known.is_asking || known.asked.is_some_and(|asked| asked.elapsed() < PAUSE) {
            return None;
        }
        known.is_asking = true;
        Some(known.asked.replace(Instant::now()).is_none_or(|asked| asked.elapsed() > CURRENT))
    }

    fn end(&self, id: u64, report: Option<MemberReport>) {
        if let Some(known) = self.0.lock().get_mut(&id) {
            known.is_asking = false;
            known.learn(Instant::now(), report);
        }
    }
}

impl Shared {
    /// Asks members for their states. Waits only for those without a current report, and at most for `wait`.
    pub(crate) async fn ask_members(self: &Arc<Self>, members: &[pb::Member], wait: Duration) {
        self.reports.0.lock().retain(|id, _| members.iter().any(|member| member.id == *id));
        let mut needed = Vec::new();
        for id in members.iter().map(|member| member.id) {
            let Some(is_old) = self.reports.begin(id) else { continue };
            let shared = self.clone();
            let asking = tokio::spawn(async move {
                let report = shared.member.report(id).await.ok();
                shared.reports.end(id, report);
            });
            if is_old {
                needed.push(asking);
            }
        }
        let _ = timeout(wait, join_all(needed)).await;
    }
}

#[cfg(test)]
mod tests {
    use stanchion_api::etcdserverpb::{ResponseHeader, StatusResponse};

    use super::*;

    fn report(reads: u64) -> Option<MemberReport> {
        let header = Some(ResponseHeader::default());
        let status = Some(StatusResponse {
            header,
            db_size: 5,
            raft_index: 9,
            raft_applied_index: 7,
            ..Default::default()
        });
        Some(MemberReport { status, reads, lags: [(2, 40), (3, 0)].into(), ..Default::default() })
    }

    #[test]
    fn rates_need_two_recent_reports_of_one_process() {
        let (start, mut known) = (Instant::now(), Known::default());
        let mut learn = |seconds, reads: Option<u64>| {
            known.learn(start + Duration::from_secs(seconds), reads.and_then(report));
            known.rates().map(|(reads, _)| reads)
        };
        assert_eq!(learn(0, Some(100)), None);
        assert_eq!(learn(2, Some(120)), Some(10.0));
        assert_eq!(learn(4, Some(180)), Some(20.0), "the window grows");
        assert_eq!(learn(5, Some(0)), None, "the member has restarted");
        assert_eq!(learn(6, None), None);
        assert_eq!(learn(7, Some(10)), None, "there was no answer before");
        assert_eq!(learn(8, Some(20)), Some(10.0));
        assert_eq!(learn(100, Some(2000)), None, "the process was paused");
    }

    #[test]
    fn unknown_values_are_null() {
        let mut known = Known::default();
        assert_eq!(known.facts()["db_size"], Value::Null);
        let status = Some(StatusResponse { version: "3.5.0".to_owned(), ..Default::default() });
        known.learn(Instant::now(), Some(MemberReport { status, ..Default::default() }));
        let facts = known.facts();
        assert_eq!((&facts["version"], &facts["db_size"]), (&json!("3.5.0"), &Value::Null));
        known.learn(Instant::now(), report(0));
        assert_eq!(known.facts()["db_size"], 5);
    }

    #[test]
    fn only_a_member_that_does_not_answer_is_silent() {
        let mut known = Known { is_asking: true, asked: Some(Instant::now()), ..Known::default() };
        assert!(!known.is_silent(), "its first answer is on the way");
        known.learn(Instant::now(), report(0));
        assert!(!known.is_silent() && known.rates().is_none());
        known.asked = Instant::now().checked_sub(2 * CURRENT);
        assert!(known.is_silent() && known.current().is_none(), "its last report is old");
        known.is_asking = false;
        known.learn(Instant::now(), None);
        assert!(known.is_silent());
    }

    #[test]
    fn an_old_report_is_not_current() {
        let mut known = Known::default();
        known.learn(Instant::now().checked_sub(2 * CURRENT).unwrap(), report(0));
        assert!(known.current().is_none());
    }

    #[test]
    fn a_new_visit_waits_for_new_reports() {
        let reports = Reports::default();
        assert_eq!((reports.begin(1), reports.begin(1)), (Some(true), None));
        for (age, waits) in [(2 * PAUSE, false), (2 * CURRENT, true)] {
            reports.end(1, report(0));
            reports.0.lock().get_mut(&1).unwrap().asked = Instant::now().checked_sub(age);
            assert_eq!(reports.begin(1), Some(waits));
        }
    }

    #[test]
    fn the_leader_knows_the_lags() {
        let reports = Reports::default();
        for id in [1, 3] {
            reports.begin(id);
            reports.end(id, report(0));
        }
        let lags = [1, 2, 3, 4].map(|id| reports.lag(id, 1));
        assert_eq!(lags, [Some(2), Some(40), Some(2), None]);
        assert_eq!(reports.lag(3, 2), None, "the leader has not answered");
    }
}
