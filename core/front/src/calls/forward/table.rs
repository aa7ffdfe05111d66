//! The table that selects the member for a call, by its method and this member's condition.

use std::any::Any;

use stanchion_api::etcdserverpb::{AlarmType, RangeRequest};
use stanchion_member::condition::{Condition, Damage};
use stanchion_observe::audit::Effect;

use crate::calls::route::Route;

/// The columns of the table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Sound,
    Sick,
    DamagedRows,
    Diverged,
    Stalled,
}

/// The rows of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// It describes or maintains the member that gets it.
    Own,
    Unary,
    RangeStream,
    Watch,
    Renewal,
    /// It waits for other clients: `Lock`, `Campaign` and `Observe`.
    Queue,
}

impl Class {
    pub(crate) fn of(route: Route) -> Class {
        match route.path.rsplit_once('/') {
            Some(("/etcdserverpb.Maintenance" | "/grpc.health.v1.Health", _)) => Class::Own,
            Some((_, "RangeStream")) => Class::RangeStream,
            Some((_, "Watch")) => Class::Watch,
            Some((_, "LeaseKeepAlive")) => Class::Renewal,
            Some((_, "Lock" | "Campaign" | "Observe")) => Class::Queue,
            _ => Class::Unary,
        }
    }
}

/// The cells of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
    Here,
    /// The substitute executes the call.
    Forward,
    /// The call stays here, and gets its answers from the member that has them first.
    Relay,
}

/// The parts of a [`Condition`] that decide about calls. With the default, the member executes all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Policy {
    state: State,
    pub(super) substitute: Option<u64>,
    /// The member makes no progress.
    pub(super) is_blocked: bool,
    /// The member fails its probes for its sickness.
    pub(super) is_unready: bool,
    is_frozen: bool,
    /// The alarm `CORRUPT` stops the writes of all members.
    is_corrupt: bool,
}

impl Policy {
    pub(super) fn of(condition: &Condition) -> Policy {
        let diversion = condition.diversion.unwrap_or_default();
        Policy {
            state: match condition.damage {
                Some(Damage::Stalled) => State::Stalled,
                Some(Damage::Diverged) => State::Diverged,
                _ if condition.sickness.is_some() || diversion.is_blocked => State::Sick,
                Some(Damage::Rows) => State::DamagedRows,
                _ => State::Sound,
            },
            substitute: diversion.substitute,
            is_blocked: diversion.is_blocked,
            is_unready: condition.unready_for().is_some(),
            is_frozen: condition.is_frozen,
            is_corrupt: condition.has_alarm(AlarmType::Corrupt),
        }
    }

    fn way(self, class: Class) -> Way {
        match (class, self.state) {
            (Class::Own, _) | (_, State::Sound) => Way::Here,
            (Class::Watch | Class::Renewal | Class::Queue, State::Sick) => Way::Relay,
            // The member knows no later tokens.
            (Class::Renewal, State::Stalled) => Way::Relay,
            (Class::Renewal | Class::Queue, _) | (Class::Unary, State::DamagedRows) => Way::Here,
            (Class::Unary | Class::RangeStream | Class::Watch, _) => Way::Forward,
        }
    }

    /// The member that executes a call, unless this one does.
    pub(crate) fn forwards_to(self, route: Route) -> Option<u64> {
        self.substitute.filter(|_| self.way(Class::of(route)) == Way::Forward)
    }

    /// The member that supplies the answers for a call that stays here.
    pub(crate) fn relays_from(self, class: Class) -> Option<u64> {
        self.substitute.filter(|_| self.way(class) == Way::Relay)
    }

    /// Whether the damage keeps this member from executing a write. The member itself refuses reads.
    pub(super) fn refuses(self, route: Route) -> bool {
        match self.state {
            State::Diverged => route.effect == Effect::Data && !self.is_corrupt,
            State::Stalled => route.effect != Effect::Nothing && Class::of(route) != Class::Own,
            _ => false,
        }
    }

    pub(crate) fn refuses_keys(self) -> bool {
        matches!(self.state, State::Diverged | State::Stalled)
    }

    /// Whether leases must expire as at etcd. Their clients can neither take nor release a lock, and would hold it up for all.
    pub(super) fn suspends_renewals(self) -> bool {
        self.is_frozen && self.substitute.is_none()
    }

    /// Whether the member is sick, but could still answer each call itself.
    pub(super) fn is_only_slow(self) -> bool {
        self.state == State::Sick && !self.is_unready && !self.is_blocked
    }
}

/// Whether the request is that of `etcdctl endpoint health`. It asks about the member that gets it, like [`Class::Own`].
pub(crate) fn is_probe(request: &dyn Any) -> bool {
    let is_probe = |it: &RangeRequest| it.key == "health" && it.range_end.is_empty() && !it.serializable;
    request.downcast_ref().is_some_and(is_probe)
}

#[cfg(test)]
mod tests {
    use super::Way::{Forward, Here, Relay};
    use super::*;
    use crate::methods::by_path;

    fn route(method: &str) -> Route {
        by_path(method).or(by_path(&format!("/etcdserverpb.{method}"))).unwrap().route
    }

    fn policies() -> [Policy; 4] {
        [State::Sick, State::DamagedRows, State::Diverged, State::Stalled]
            .map(|state| Policy { state, ..Policy::default() })
    }

    #[test]
    fn the_method_and_the_condition_select_the_member() {
        for (method, expected) in [
            ("KV/Put", [Forward, Here, Forward, Forward]),
            ("Auth/Authenticate", [Forward, Here, Forward, Forward]),
            ("KV/RangeStream", [Forward; 4]),
            ("Watch/Watch", [Relay, Forward, Forward, Forward]),
            ("Lease/LeaseKeepAlive", [Relay, Here, Here, Relay]),
            ("/v3lockpb.Lock/Lock", [Relay, Here, Here, Here]),
            ("Maintenance/Snapshot", [Here; 4]),
            ("/grpc.health.v1.Health/Watch", [Here; 4]),
        ] {
            assert_eq!(policies().map(|it| it.way(Class::of(route(method)))), expected, "{method}");
        }
    }

    #[test]
    fn only_the_writes_of_a_member_that_refuses_keys_are_turned_away() {
        for (method, expected) in [
            ("KV/Txn", [false, false, true, true]),
            ("/v3electionpb.Election/Campaign", [false, false, true, true]),
            ("Auth/UserAdd", [false, false, false, true]),
            ("KV/Range", [false; 4]),
            ("Maintenance/Alarm", [false; 4]),
        ] {
            assert_eq!(policies().map(|it| it.refuses(route(method))), expected, "{method}");
        }
    }
}
