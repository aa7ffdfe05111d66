//! Audit log record for changes of alarms.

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
