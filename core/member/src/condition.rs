//! The [`Condition`] of a member, and its form in a status.
//!
//! A status has a list of texts for everything that is wrong. etcd and all releases use that list, so this module is the only
//! one that writes and reads these texts.

use stanchion_api::etcdserverpb::{AlarmMember, AlarmType, StatusResponse};
pub use stanchion_condition::{Condition, Damage, Disk, Diversion, Phase, Sickness};

use crate::refusal::{DAMAGED, DISK_FULL, DISK_RESERVE, NO_LEADER, SECOND_CLUSTER, STOPPED};

/// The first words in the status of a standby.
const STANDBY: &str = "this is a standby, ";

/// The text for each kind of damage. That of a damaged database follows [`DAMAGED`], which is all that older releases know.
const DAMAGE_TEXTS: [(Damage, &str); 5] = [
    (Damage::Disputed, "etcdserver: the members have different data"),
    (Damage::Log, "etcdserver: the log is damaged"),
    (Damage::Covered, "etcdserver: a volume covers the files of the member"),
    (Damage::Diverged, "etcdserver: the majority of the members has other data"),
    (Damage::Stalled, "etcdserver: committed entries cannot be applied"),
];

/// The text for a dispute next to worse damage. With that of [`Damage::Disputed`], older releases would overlook the damage.
const EARLIER_DISPUTE: &str = "etcdserver: the members had different data before the damage";

/// The text for a sickness.
#[must_use]
pub fn sickness_text(sickness: Sickness) -> &'static str {
    match sickness {
        Sickness::SlowLog => "etcdserver: the disk of the log is much slower than those of the other members",
        Sickness::HungLog => "etcdserver: the disk of the log does not answer",
        Sickness::HungDatabase => "etcdserver: the disk of the database does not answer",
        Sickness::CutOff => "etcdserver: the member does not reach the leader of the other members",
    }
}

/// Returns the errors of the status of a member in this condition.
#[must_use]
pub fn to_errors(condition: &Condition) -> Vec<String> {
    let refusals = [
        (condition.lacks_leader, NO_LEADER),
        (condition.disk == Disk::Unwritable, DISK_FULL),
        (condition.disk == Disk::Full, DISK_RESERVE),
        (condition.has_damaged_database(), DAMAGED),
        (condition.yields, SECOND_CLUSTER),
        (condition.phase == Phase::Leaving, STOPPED),
    ];
    let refusals =
        refusals.into_iter().filter(|(applies, _)| *applies).map(|(_, it)| it.message.into_owned());
    let damage = DAMAGE_TEXTS.into_iter().filter(|(damage, _)| condition.damage == Some(*damage));
    refusals
        .chain(damage.map(|(_, text)| text.to_owned()))
        .chain(condition.has_earlier_dispute.then(|| EARLIER_DISPUTE.to_owned()))
        .chain(condition.sickness.map(|sickness| sickness_text(sickness).to_owned()))
        .chain(condition.alarms.iter().map(alarm_text))
        .collect()
}

/// Returns the condition that a status shows. A status does not tell a member that starts from one that serves.
#[must_use]
pub fn of_status(status: &StatusResponse) -> Condition {
    let says = |text: &str| status.errors.iter().any(|error| error == text);
    let named = DAMAGE_TEXTS.into_iter().find(|(_, text)| says(text)).map(|(damage, _)| damage);
    Condition {
        phase: if says(&STOPPED.message) { Phase::Leaving } else { Phase::Serving },
        lacks_leader: status.leader == 0,
        is_learner: status.is_learner,
        disk: match () {
            () if says(&DISK_FULL.message) => Disk::Unwritable,
            () if says(&DISK_RESERVE.message) => Disk::Full,
            () => Disk::Usable,
        },
        damage: named.or(says(&DAMAGED.message).then_some(Damage::Rows)),
        has_earlier_dispute: says(EARLIER_DISPUTE),
        yields: says(&SECOND_CLUSTER.message),
        sickness: Sickness::ALL.into_iter().find(|sickness| says(sickness_text(*sickness))),
        diversion: None,
        is_frozen: false,
        alarms: status.errors.iter().filter_map(|text| parse_alarm(text)).collect(),
    }
}

/// The name of an alarm's kind, such as `NOSPACE`.
#[must_use]
pub fn alarm_name(alarm: &AlarmMember) -> &'static str {
    AlarmType::try_from(alarm.alarm).map_or("UNKNOWN", |kind| kind.as_str_name())
}

/// The text in the status of a standby.
#[must_use]
pub fn standby_error(lag_seconds: u64) -> String {
    format!("{STANDBY}{lag_seconds} s behind the archive")
}

/// Reads the lag in seconds from [`standby_error`]. Returns `None` for the status of a member.
#[must_use]
pub fn standby_lag(status: &StatusResponse) -> Option<u64> {
    status.errors.iter().find_map(|text| text.strip_prefix(STANDBY)?.split(' ').next()?.parse().ok())
}

/// Formats an alarm in protobuf's text format, which omits zero values.
fn alarm_text(alarm: &AlarmMember) -> String {
    match alarm.member_id {
        0 => format!("alarm:{}", alarm_name(alarm)),
        id => format!("memberID:{id} alarm:{}", alarm_name(alarm)),
    }
}

/// Reads [`alarm_text`]. etcd adds spaces at random.
fn parse_alarm(text: &str) -> Option<AlarmMember> {
    let field = |name| text.split_whitespace().find_map(|word| word.strip_prefix(name));
    let alarm = AlarmType::from_str_name(field("alarm:")?).map_or(-1, i32::from);
    Some(AlarmMember { member_id: field("memberID:").unwrap_or("0").parse().ok()?, alarm })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(errors: Vec<String>) -> StatusResponse {
        StatusResponse { leader: 1, errors, ..StatusResponse::default() }
    }

    #[test]
    fn a_status_keeps_each_condition() {
        let damages =
            [Damage::Disputed, Damage::Log, Damage::Covered, Damage::Rows, Damage::Diverged, Damage::Stalled];
        for damage in damages.map(Some).into_iter().chain([None]) {
            for disk in [Disk::Usable, Disk::Full, Disk::Unwritable] {
                let alarms = vec![AlarmMember { member_id: 7, alarm: AlarmType::Nospace.into() }];
                let condition = Condition { damage, disk, alarms, ..Condition::default() };
                assert_eq!(of_status(&status(to_errors(&condition))), condition);
            }
        }
        for sickness in Sickness::ALL.map(Some) {
            let condition = Condition { sickness, ..Condition::default() };
            assert_eq!(of_status(&status(to_errors(&condition))), condition);
        }
        let both =
            Condition { damage: Some(Damage::Rows), has_earlier_dispute: true, ..Condition::default() };
        assert_eq!(of_status(&status(to_errors(&both))), both);
        let leaving = Condition { phase: Phase::Leaving, yields: true, ..Condition::default() };
        assert_eq!(of_status(&status(to_errors(&leaving))), leaving);
    }

    #[test]
    fn the_alarms_of_etcd_are_read() {
        let errors =
            ["etcdserver: no leader", "memberID:5485004264193368478  alarm:NOSPACE ", "alarm:CORRUPT "];
        let alarms = of_status(&status(errors.map(str::to_owned).to_vec())).alarms;
        let alarms: Vec<_> = alarms.iter().map(|alarm| (alarm.member_id, alarm_name(alarm))).collect();
        assert_eq!(alarms, [(5_485_004_264_193_368_478, "NOSPACE"), (0, "CORRUPT")]);
    }

    #[test]
    fn only_a_standby_has_a_lag() {
        assert_eq!(standby_lag(&status(vec![standby_error(7)])), Some(7));
        assert_eq!(standby_lag(&status(vec![NO_LEADER.to_string()])), None);
    }
}
