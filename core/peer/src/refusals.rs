//! Rate limit for log lines about refused requests: one line per sender and reason, reset when a request of
//! that sender is accepted.
//!
//! The number of senders and reasons is limited, because anyone can send requests with invented ids.

use std::collections::BTreeMap;

use stanchion_sync::Mutex;

/// Maximum number of senders.
const SENDERS_MAX: usize = 32;
/// Maximum number of reasons per sender.
const REASONS_MAX: usize = 8;

/// Reasons that were logged, by sender.
#[derive(Debug, Default)]
pub(crate) struct Refusals {
    said: Mutex<BTreeMap<u64, Vec<String>>>,
}

impl Refusals {
    /// Logs the refusal of a request, unless it was logged before. `from` is 0 for an unknown sender.
    pub(crate) fn say(&self, from: u64, request: &'static str, reason: &str) {
        if self.is_new(from, &format!("{request}: {reason}")) {
            tracing::warn!(peer = %format_args!("{from:x}"), request, reason, "refused a peer's request");
        }
    }

    /// Forgets the reasons of a sender after an accepted request.
    pub(crate) fn forget(&self, from: u64) {
        self.said.lock().remove(&from);
    }

    fn is_new(&self, from: u64, what: &str) -> bool {
        let mut said = self.said.lock();
        if said.len() == SENDERS_MAX && !said.contains_key(&from) {
            return false;
        }
        let reasons = said.entry(from).or_default();
        let is_new = reasons.len() < REASONS_MAX && !reasons.iter().any(|known| known == what);
        if is_new {
            reasons.push(what.to_owned());
        }
        is_new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reason_of_each_sender_is_said_once_until_it_was_let_in() {
        let refusals = Refusals::default();
        for (from, what, expected) in [
            (1, "stream: incompatible version", true),
            (1, "stream: incompatible version", false),
            (1, "stream: cluster ID mismatch", true),
            (2, "stream: incompatible version", true),
        ] {
            assert_eq!(refusals.is_new(from, what), expected, "{from} {what}");
        }
        refusals.forget(1);
        assert!(refusals.is_new(1, "stream: incompatible version"));
        assert!(!refusals.is_new(2, "stream: incompatible version"));
    }

    #[test]
    fn the_size_is_bounded_for_many_senders_and_reasons() {
        let refusals = Refusals::default();
        let said = (0..1000).filter(|n| refusals.is_new(7, &n.to_string())).count();
        assert_eq!(said, REASONS_MAX);
        let said = (0..1000).filter(|from| refusals.is_new(*from, "same")).count();
        // The sender 7 takes one of the places.
        assert_eq!(said, SENDERS_MAX - 1);
        assert_eq!(refusals.said.lock().len(), SENDERS_MAX);
    }
}
