//! A member inside a program: [`Builder`] takes its settings, and [`Embedded`] controls it.
//!
//! Each member has its own threads, tokio runtime, metrics and audit log. It installs no signal handler, logger or allocator,
//! and changes no limit of the process. It reports events with the crate `tracing`.

mod builder;
mod host;
mod port;
mod routes;

use std::thread::JoinHandle;

use stanchion_client::{Client, Options};
use tokio::sync::watch;

pub use builder::Builder;
pub(crate) use host::Host;
use host::{Order, State};
pub use port::FreePort;

use crate::config::{Config, Endpoint};
use crate::member::condition::Condition;
use crate::runtime::Fatal;

/// Reason why a member did not start, or has ended.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A setting is invalid, or needs a cargo feature. No file was changed.
    #[error("{0}")]
    Settings(String),
    /// A port, a file, the data directory or the cluster prevents the start.
    #[error("{0}")]
    Start(String),
    /// The member has ended after a fatal error, such as a failed write. The next start recovers from the log.
    #[error("{0}")]
    Failed(String),
    /// The member was removed from its cluster. Its data directory cannot be used again.
    #[error("the member was removed from its cluster")]
    Removed,
    /// The member was stopped on request.
    #[error("the member has stopped")]
    Stopped,
}

impl From<anyhow::Error> for Error {
    fn from(error: anyhow::Error) -> Error {
        Error::Start(format!("{error:#}"))
    }
}

impl From<Fatal> for Error {
    fn from(fatal: Fatal) -> Error {
        Error::Failed(fatal.to_string())
    }
}

/// A member that runs in this process.
///
/// Dropping it stops the member in the background. [`stop`](Self::stop) also waits for that.
#[derive(Debug)]
#[must_use = "dropping it stops the member"]
pub struct Embedded {
    config: Config,
    options: Options,
    client: Client,
    order: watch::Sender<Order>,
    /// Closed when the member has released everything.
    state: watch::Receiver<State>,
    thread: JoinHandle<()>,
}

impl Embedded {
    /// Returns the settings of a member that is alone and opens no port.
    pub fn builder() -> Builder {
        Builder::default()
    }

    /// Returns a client of this member that needs no port. All returned clients share one connection.
    #[must_use]
    pub fn client(&self) -> Client {
        self.client.clone()
    }

    /// Returns the settings of [`client`](Self::client), for a client with a user or other time limits.
    pub fn client_options(&self) -> Options {
        self.options.clone()
    }

    /// Returns the URLs on which the member listens for clients, with the ports that were assigned for port 0.
    #[must_use]
    pub fn client_urls(&self) -> Vec<String> {
        self.config.listen_client_urls.iter().map(Endpoint::to_string).collect()
    }

    /// Returns all settings in effect, with the ports that were assigned for port 0.
    #[must_use]
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Waits until the member serves keys. That takes as long as a majority of its cluster is missing at its start. It waits
    /// again while the member refuses all keys because of damage, repairs itself, takes a new id, or stops.
    ///
    /// # Errors
    /// The reason why the member has ended.
    pub async fn ready(&self) -> Result<(), Error> {
        let mut states = self.state.clone();
        loop {
            let state = states.borrow_and_update().clone();
            let serves_keys = async {
                match state {
                    State::Serving { .. } if *self.order.borrow() != Order::Run => false,
                    State::Serving { mut conditions, .. } => {
                        conditions.wait_for(Condition::serves_keys).await.is_ok()
                    }
                    State::Starting => false,
                    State::Ended(_) => true,
                }
            };
            tokio::select! {
                biased;
                true = serves_keys => return self.started().await,
                changed = states.changed() => if changed.is_err() {
                    return self.ended().await.and(Err(Error::Stopped));
                },
            }
        }
    }

    /// Waits until the member has opened its ports for clients, in any condition.
    pub(crate) async fn started(&self) -> Result<(), Error> {
        match self.wait_for(|state| !matches!(state, State::Starting)).await {
            State::Ended(ending) => Err(ending.err().unwrap_or(Error::Stopped)),
            State::Starting | State::Serving { .. } => Ok(()),
        }
    }

    /// Waits until the member has ended. A program that must react to fatal errors awaits this next to its own work.
    ///
    /// # Errors
    /// The reason, unless the member was stopped on request.
    pub async fn ended(&self) -> Result<(), Error> {
        match self.wait_for(|state| matches!(state, State::Ended(_))).await {
            State::Ended(ending) => ending,
            State::Starting | State::Serving { .. } => unreachable!("the wait ends with the member"),
        }
    }

    /// Begins the stop that [`stop`](Self::stop) describes, and returns at once.
    pub fn begin_stop(&self) {
        self.order.send_replace(Order::Stop);
    }

    /// Stops the member. A leader transfers its leadership first, and requests in progress get 0.4 s, or a request timeout
    /// more while their data moves. The ports and the data directory are free afterwards, also after an error.
    ///
    /// # Errors
    /// The reason why the member had ended by itself.
    pub async fn stop(self) -> Result<(), Error> {
        self.begin_stop();
        self.released().await
    }

    /// Waits until the member has ended and released everything.
    pub(crate) async fn released(mut self) -> Result<(), Error> {
        let ending = self.ended().await;
        while self.state.changed().await.is_ok() {}
        // The thread has nothing left to do. `ended` has reported a panic.
        let _ = self.thread.join();
        ending
    }

    async fn wait_for(&self, is_awaited: impl Fn(&State) -> bool) -> State {
        let panicked = |_| State::Ended(Err(Error::Failed("the member's thread has panicked".to_owned())));
        self.state.clone().wait_for(is_awaited).await.map_or_else(panicked, |state| state.clone())
    }
}

/// Access for the faults of a test cluster.
#[cfg(feature = "test-cluster")]
impl Embedded {
    /// Returns the member if it serves clients, and an error if it has ended.
    pub(crate) fn handle(&self) -> Result<Option<crate::member::MemberHandle>, Error> {
        match &*self.state.borrow() {
            State::Starting => Ok(None),
            State::Serving { member, .. } => Ok(member.upgrade()),
            State::Ended(ending) => Err(ending.clone().err().unwrap_or(Error::Stopped)),
        }
    }

    pub(crate) fn begin_kill(&self) {
        self.order.send_replace(Order::Kill);
    }

    /// Blocks until the member has ended and released everything.
    pub(crate) fn join(self) {
        // The panic hook has reported a panic.
        let _ = self.thread.join();
    }
}
