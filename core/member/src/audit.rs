//! Audit log records for changes that a member can make by itself.

use stanchion_api::etcdserverpb as pb;
use stanchion_observe::audit::Facts;

/// Describes a call of the method `Alarm`.
#[must_use]
pub fn alarm(request: &pb::AlarmRequest) -> Facts {
    let mut facts = Facts::new("/etcdserverpb.Maintenance/Alarm");
    let action = pb::alarm_request::AlarmAction::try_from(request.action);
    facts.add("action", action.map_or("UNKNOWN", |action| action.as_str_name()));
    let alarm = pb::AlarmType::try_from(request.alarm);
    facts.add("alarm", alarm.map_or("UNKNOWN", |alarm| alarm.as_str_name()));
    facts.add("member", &format!("{:x}", request.member_id));
    facts
}

/// Describes a change of the members that `--auto-join` makes. `call` is the method that has the same effect.
#[must_use]
pub fn automatic_change(
    call: &'static str,
    id: u64,
    name: &str,
    peer_urls: &[String],
    reason: &str,
) -> Facts {
    let mut facts = Facts::new(call);
    facts.add("member", &format!("{id:x}"));
    facts.add("name", name);
    if !peer_urls.is_empty() {
        facts.add("peer_urls", &peer_urls.join(","));
    }
    facts.add("auto_join", reason);
    facts
}
