//! The thread that runs the follower, and the member that serves its state.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::thread::Builder;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, unbounded};
use stanchion_backup::format::Keys;
use stanchion_backup::objects::Objects;
use stanchion_backup::target::Target;
use stanchion_disk::Disk;
use stanchion_front::Obstacle;
use stanchion_node::runtime::{ReadReplica, ReadReplicaConfig};
use stanchion_node::unix_ms;
use stanchion_observe::metrics::Metrics;
use stanchion_replica::apply::{Applier, Effect};
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};

use crate::follower::{Error, Follower, Next, Readers};
use crate::record::{Places, Promotion};

/// Pause between two looks into the archive, also after an error.
const PAUSE: Duration = Duration::from_secs(1);

/// Number of different errors that are not logged at each attempt.
const KNOWN_ERRORS: usize = 8;
/// Time after which a lasting error is logged again.
const REPEAT_AFTER: Duration = Duration::from_secs(60);

/// Settings of a running standby.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Paths in the data directory.
    pub places: Places,
    /// Path or URL of the archive, for messages.
    pub address: String,
    /// The archive.
    pub target: Arc<dyn Target>,
    /// Keys of the archive.
    pub keys: Keys,
    /// Time between two checks of the whole database; `None` turns them off.
    pub scrub_interval: Option<Duration>,
    /// Settings for the readers of the state.
    pub replica: ReadReplicaConfig,
}

/// Request to make the standby a cluster.
#[derive(Debug)]
struct Promote {
    skipped_revisions: i64,
    /// Promote also if the archive cannot be read to its end.
    force: bool,
    reply: oneshot::Sender<Result<Promotion, String>>,
}

/// Condition of the standby.
#[derive(Clone, Debug, Default)]
pub struct Condition {
    /// The last error, until a step succeeds.
    pub error: Option<String>,
    /// The database is damaged, and its repair is not complete.
    pub is_damaged: bool,
    /// The decision that ends the standby.
    pub promotion: Option<Promotion>,
}

/// Handle of a running standby. The thread ends when all handles are dropped.
#[derive(Clone, Debug)]
pub struct Standby {
    commands: Sender<Promote>,
    address: String,
    /// Condition of the standby.
    pub condition: watch::Receiver<Condition>,
    /// The member that serves the state. `None` until there is a state.
    pub member: watch::Receiver<Option<Arc<ReadReplica>>>,
}

impl Standby {
    /// Opens the data directory and starts the thread. Must be called on the tokio runtime that serves clients.
    ///
    /// # Errors
    /// [`Error`].
    pub fn start(disk: Arc<dyn Disk>, settings: Settings, metrics: Arc<Metrics>) -> Result<Standby, Error> {
        let (member, served) = watch::channel(None);
        let mut serving = Serving {
            runtime: Handle::current(),
            config: settings.replica,
            metrics: metrics.clone(),
            member,
        };
        let places = settings.places.clone();
        let follower =
            Follower::open(disk, places, Objects::new(settings.target, settings.keys), &mut serving)?;
        let (commands, requests) = unbounded();
        let (condition, shown) = watch::channel(Condition::default());
        let worker = Worker {
            serving,
            confirmed: Confirmed::default(),
            condition,
            address: settings.address.clone(),
            started: Instant::now(),
            errors: Logged::default(),
        };
        let started = Builder::new()
            .name("standby".to_owned())
            .spawn(move || worker.run(follower, &requests, settings.scrub_interval));
        started.map_err(crate::follower::file(&settings.places.data_dir))?;
        Ok(Standby { commands, address: settings.address, condition: shown, member: served })
    }

    /// Applies the rest of the archive and decides that the data directory belongs to a new cluster. The caller must then
    /// end the process or replace it by the server.
    ///
    /// # Errors
    /// The reason, for the user.
    pub async fn promote(&self, skipped_revisions: i64, force: bool) -> Result<Promotion, String> {
        let (reply, result) = oneshot::channel();
        let ended = || "the standby has ended".to_owned();
        self.commands.send(Promote { skipped_revisions, force, reply }).map_err(|_| ended())?;
        result.await.map_err(|_| ended())?
    }
}

impl Obstacle for Standby {
    fn reason(&self) -> String {
        let condition = self.condition.borrow();
        let cause = condition.error.as_deref().unwrap_or("it is reading the archive; try again later");
        format!("the standby has no data from {} yet: {cause}", self.address)
    }
}

/// Passes the state on to the member that serves it.
struct Serving {
    runtime: Handle,
    config: ReadReplicaConfig,
    metrics: Arc<Metrics>,
    member: watch::Sender<Option<Arc<ReadReplica>>>,
}

impl Serving {
    fn member(&self) -> Option<Arc<ReadReplica>> {
        self.member.borrow().clone()
    }
}

impl Readers for Serving {
    fn begin(&mut self, applier: &Applier) -> io::Result<()> {
        if let Some(member) = self.member() {
            return member.replace(applier);
        }
        let _runtime = self.runtime.enter();
        let member = ReadReplica::start(self.config.clone(), applier, self.metrics.clone())?;
        self.member.send_replace(Some(member));
        Ok(())
    }

    fn notify(&mut self, applier: &Applier, effect: Effect) {
        if let Some(member) = self.member() {
            member.notify(applier, effect);
        }
    }

    fn publish(&mut self, applier: &Applier) {
        if let Some(member) = self.member() {
            member.publish(applier);
        }
    }
}

/// The last errors, each with the time of its log line. Attempts with different objects fail in turn.
#[derive(Debug, Default)]
struct Logged(VecDeque<(String, Instant)>);

impl Logged {
    /// Records an error, and tells whether its log line is due.
    fn add(&mut self, error: &str, now: Instant) -> bool {
        self.0.retain(|(_, logged)| now.duration_since(*logged) < REPEAT_AFTER);
        let is_due = self.0.iter().all(|(known, _)| known != error);
        if is_due {
            self.0.truncate(KNOWN_ERRORS - 1);
            self.0.push_front((error.to_owned(), now));
        }
        is_due
    }
}

/// The last time that the archive has confirmed, and the instant since which the standby knows it.
#[derive(Debug, Default)]
struct Confirmed(Option<(u64, Instant)>);

impl Confirmed {
    /// Returns the time by the standby's clock. The cluster's clock may be ahead, but a state is never newer than its arrival.
    fn update(&mut self, until_ms: u64, now_ms: u64, now: Instant) -> u64 {
        self.0.take_if(|(known_ms, _)| *known_ms != until_ms);
        let age = now.duration_since(self.0.get_or_insert((until_ms, now)).1);
        until_ms.min(now_ms.saturating_sub(u64::try_from(age.as_millis()).unwrap_or(u64::MAX)))
    }
}

struct Worker {
    serving: Serving,
    confirmed: Confirmed,
    condition: watch::Sender<Condition>,
    address: String,
    started: Instant,
    /// The errors since the standby had all entries.
    errors: Logged,
}

impl Worker {
    fn run(mut self, mut follower: Follower, requests: &Receiver<Promote>, scrub_interval: Option<Duration>) {
        // The start has read all rows.
        let mut scrubbed = Instant::now();
        loop {
            if scrub_interval.is_some_and(|interval| scrubbed.elapsed() >= interval) {
                follower.scrub();
                scrubbed = Instant::now();
            }
            let pause = match self.step(&mut follower) {
                Ok(Next::Now) => Duration::ZERO,
                Ok(Next::Later) | Err(_) => PAUSE,
            };
            let Promote { skipped_revisions, force, reply } = match requests.recv_timeout(pause) {
                Ok(request) => request,
                Err(RecvTimeoutError::Timeout) => continue,
                Err(RecvTimeoutError::Disconnected) => return,
            };
            let rest = follower.catch_up(unix_ms(), &mut self.serving);
            if let Err(error) = rest.as_ref()
                && !force
            {
                let remedy =
                    if follower.is_damaged() { "" } else { "; --force promotes the standby without it" };
                let reason = format!("the rest of the archive cannot be applied: {error}{remedy}");
                // An error means that the caller has left.
                let _ = reply.send(Err(reason));
                continue;
            }
            match follower.promote(skipped_revisions, unix_ms()) {
                Ok(promotion) => {
                    tracing::info!(revision = promotion.revision, "the standby becomes a cluster");
                    if promotion.alive_ms.is_some() {
                        tracing::warn!(
                            "the old cluster wrote to the archive a moment ago; stop it if it still runs"
                        );
                    }
                    let _ = reply.send(Ok(promotion));
                    self.condition.send_modify(|condition| condition.promotion = Some(promotion));
                    return;
                }
                Err((back, error)) => {
                    follower = *back;
                    let _ = reply.send(Err(error.to_string()));
                }
            }
        }
    }

    fn step(&mut self, follower: &mut Follower) -> Result<Next, Error> {
        let done = follower.step(unix_ms(), &mut self.serving);
        let error = done.as_ref().err().map(ToString::to_string);
        match &error {
            Some(error) if self.errors.add(error, Instant::now()) => {
                tracing::warn!(archive = self.address, %error, "the standby cannot follow the archive; trying again");
            }
            None if !self.errors.0.is_empty() && matches!(done, Ok(Next::Later)) => {
                self.errors.0.clear();
                tracing::info!("the standby follows the archive again");
            }
            _ => {}
        }
        self.condition.send_modify(|it| (it.error, it.is_damaged) = (error, follower.is_damaged()));
        if let Some(member) = self.serving.member() {
            member.set_damaged(follower.is_damaged());
            member.set_current_until(self.confirmed.update(
                follower.current_until_ms(),
                unix_ms(),
                Instant::now(),
            ));
        } else {
            // An alert on the lag must also notice a standby that never gets data.
            self.serving.metrics.server.standby_lag.set(self.started.elapsed().as_secs().cast_signed());
        }
        done
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_grows_although_the_archive_ends_in_the_future() {
        let (mut confirmed, start) = (Confirmed::default(), Instant::now());
        let mut update = |until_ms, seconds| {
            confirmed.update(until_ms, 100_000 + seconds * 1000, start + Duration::from_secs(seconds))
        };
        assert_eq!(update(97_000, 0), 97_000);
        assert_eq!(
            [update(900_000, 1), update(900_000, 70), update(904_000, 71)],
            [101_000, 101_000, 171_000]
        );
    }

    #[test]
    fn a_lasting_error_is_logged_once_a_minute() {
        let (mut logged, start) = (Logged::default(), Instant::now());
        for seconds in 0..200 {
            for error in ["one", "other"] {
                let is_due = logged.add(error, start + Duration::from_secs(seconds));
                assert_eq!(is_due, seconds % 60 == 0, "{error} after {seconds} s");
            }
        }
    }
}
