//! The connection between a running member and the program that embeds it.

use std::sync::{Arc, Weak};

use tokio::sync::watch;

use super::Error;
use crate::front::{HttpService, LocalListener};
use crate::logging::Control;
use crate::member::condition::Condition;
use crate::member::{Member, MemberHandle};
use crate::runtime::AppliedObserver;

/// Request of the program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    Run,
    Stop,
    /// End at once, as the end of the process would.
    Kill,
}

/// Phase of a member.
#[derive(Clone, Debug)]
pub(crate) enum State {
    Starting,
    Serving {
        /// A strong reference would keep the data directory locked after the stop.
        #[cfg_attr(not(feature = "test-cluster"), expect(dead_code, reason = "only faults need it"))]
        member: Weak<dyn Member>,
        conditions: watch::Receiver<Condition>,
    },
    Ended(Result<(), Error>),
}

/// The embedding program, as its member sees it.
pub(crate) struct Host {
    /// Connections of the program's own clients.
    pub(crate) clients: LocalListener,
    /// The program's routes on the client port.
    pub(crate) services: Vec<Arc<dyn HttpService>>,
    pub(crate) observer: Option<Arc<dyn AppliedObserver>>,
    /// The log of the process, if the member is the purpose of the process.
    pub(crate) process_log: Option<Control>,
    pub(super) order: watch::Receiver<Order>,
    pub(super) state: watch::Sender<State>,
}

impl Host {
    /// Whether the member may change the scheduling of all threads, and address the user on the terminal.
    pub(crate) fn owns_process(&self) -> bool {
        self.process_log.is_some()
    }

    /// Waits until the program stops the member or drops it.
    pub(crate) async fn ordered_to_stop(&self) {
        let _ = self.order.clone().wait_for(|order| *order != Order::Run).await;
    }

    pub(crate) fn is_killed(&self) -> bool {
        *self.order.borrow() == Order::Kill
    }

    pub(crate) fn report_ready(&self, member: &MemberHandle) {
        let conditions = member.conditions().expect("a member has a supervisor");
        self.state.send_replace(State::Serving { member: Arc::downgrade(member), conditions });
    }

    /// Reports that the member has left service, and will start again.
    pub(crate) fn report_restart(&self) {
        self.state.send_replace(State::Starting);
    }

    pub(crate) fn report_end(&self, ending: Result<(), Error>) {
        self.state.send_replace(State::Ended(ending));
    }
}
