//! Probes the peers while a decision depends on them. A sound member with space sends no probes.

use std::time::Duration;

use stanchion_condition::Disk;

use super::duty::{Context, Next, Task};
use super::{Action, damage, short_log};
use crate::apply::NO_SPACE;

/// Pause between two probes of a peer that answers at once.
pub(super) const PAUSE: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(super) struct Survey;

impl Task for Survey {
    fn begin(&mut self, cx: &mut Context<'_>) -> Next {
        let ends_alarms = cx.config.freed_quota.is_some()
            && cx.leads()
            && cx.local.alarms.iter().any(|alarm| alarm.alarm == NO_SPACE);
        let has_short_log = short_log::has_short_log(cx);
        let is_needed = damage::wants_repair(cx)
            || damage::wants_successor(cx)
            || cx.is_stalled() && cx.state.disk_alarm.is_raised
            || cx.local.disk != Disk::Usable
            || ends_alarms
            || cx.state.health.needs_peers
            || cx.state.asks_for_leadership
            || has_short_log;
        let has_old_members = has_short_log || cx.is_stalled();
        let peers = &mut cx.state.peers;
        if !is_needed {
            peers.forget();
            return Next::Idle;
        }
        let mut urls = peers.urls(peers.members().unwrap_or(&cx.local.cluster));
        if has_old_members && peers.members().is_none() {
            // The member may know no others, or only replaced ones.
            urls.extend(cx.config.known_urls.iter().cloned());
            if let (Some(Ok(list)), Some(own)) = (&cx.local.list, &cx.config.membership) {
                urls.extend(list.urls_without(&own.peer_urls));
            }
        }
        urls.retain(|url| peers.begin_probe(url));
        urls.iter().for_each(|url| peers.time_probe(cx.now, url));
        cx.actions.extend(urls.into_iter().map(Action::Probe));
        Next::Sleep(PAUSE)
    }
}
