//! The certificates that clients use, so that an operator learns of their end in time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::SystemTime;

use stanchion_sync::Mutex;

use crate::keeper::{DAY, SOON};

/// Number of certificates that are remembered. Those that end first have priority.
const CERTIFICATES_MAX: usize = 256;

/// Counts a connection as a user of its certificate until it is dropped.
pub(crate) type InUse = Arc<()>;

/// The certificates of the open connections and of the last day, by end and common name.
#[derive(Debug, Default)]
pub(crate) struct Clients(Mutex<BTreeMap<(SystemTime, Arc<str>), Usage>>);

#[derive(Debug)]
struct Usage {
    connections: InUse,
    last: SystemTime,
}

impl Usage {
    fn is_open(&self) -> bool {
        Arc::strong_count(&self.connections) > 1
    }
}

impl Clients {
    /// Notes a new connection. Its certificate replaces earlier ones with this name that no connection uses.
    pub(crate) fn note(&self, name: Arc<str>, end: SystemTime, now: SystemTime) -> InUse {
        let mut known = self.0.lock();
        known.retain(|(its_end, its_name), usage| *its_end >= end || *its_name != name || usage.is_open());
        let usage = known.entry((end, name)).or_insert(Usage { connections: InUse::default(), last: now });
        usage.last = now;
        let in_use = usage.connections.clone();
        if known.len() > CERTIFICATES_MAX {
            known.pop_last();
        }
        in_use
    }

    /// Returns the first end for each name, if it comes soon. Forgets the certificates that were not used for a day.
    pub(crate) fn ending(&self, now: SystemTime) -> BTreeMap<Arc<str>, SystemTime> {
        let mut known = self.0.lock();
        known.values_mut().filter(|usage| usage.is_open()).for_each(|usage| usage.last = now);
        known.retain(|_, usage| now < usage.last + DAY);
        known
            .keys()
            .rev()
            .filter(|(end, _)| *end < now + SOON)
            .map(|(end, name)| (name.clone(), *end))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn day(number: u32) -> SystemTime {
        SystemTime::UNIX_EPOCH + DAY * number
    }

    #[test]
    fn a_certificate_counts_while_it_is_in_use_and_for_another_day() {
        let clients = Clients::default();
        let connection = clients.note("app".into(), day(100), day(0));
        assert!(clients.ending(day(69)).is_empty());
        assert_eq!(clients.ending(day(71))["app"], day(100));
        drop(connection);
        assert_eq!(clients.ending(day(71) + DAY / 2).len(), 1);
        assert!(clients.ending(day(72)).is_empty());
    }

    #[test]
    fn a_renewed_certificate_hides_the_former_one_unless_that_is_in_use() {
        let clients = Clients::default();
        let former = clients.note("app".into(), day(5), day(0));
        clients.note("app".into(), day(20), day(0));
        assert_eq!(clients.ending(day(0))["app"], day(5));
        drop(former);
        clients.note("app".into(), day(700), day(0));
        assert!(clients.ending(day(0)).is_empty());
    }

    #[test]
    fn many_names_do_not_displace_the_first_end() {
        let clients = Clients::default();
        clients.note("first".into(), day(1), day(0));
        for number in 0..1000 {
            clients.note(number.to_string().into(), day(2), day(0));
        }
        let ending = clients.ending(day(0));
        assert_eq!((ending.len(), ending["first"]), (CERTIFICATES_MAX, day(1)));
    }
}
