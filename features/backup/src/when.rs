//! Times as people write them on a command line, and as the tools print them.

use chrono::{
    DateTime, Local, MappedLocalTime, NaiveDate, NaiveDateTime, NaiveTime, SecondsFormat, TimeZone,
};

/// The accepted forms, for help texts and errors.
pub const FORMS: &str = "2026-12-22T08:00:00Z, the local times '2026-12-22 09:00', 2026-12-22 and 09:00, '10m ago', or @1797926400";

/// A text that names no instant.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidTime {
    /// The form is unknown.
    #[error("{0:?} is no time; examples: {FORMS}")]
    Form(String),
    /// A change of the clocks skips or repeats the local time.
    #[error(
        "the local time {0:?} is skipped or repeated by a change of the clocks; add an offset such as +01:00"
    )]
    Ambiguous(String),
    /// The time is before 1970 or after the year 9999.
    #[error("{0:?} is not between 1970 and 9999")]
    Range(String),
}

/// End of the year 9999 in milliseconds since 1970.
const LAST_MS: u64 = 253_402_300_799_999;

/// Parses a time. The result and `now_ms` are in milliseconds since 1970.
///
/// | form | meaning |
/// |---|---|
/// | `2026-12-22T08:00:00Z`, `2026-12-22 09:00+01:00` | this instant; seconds and their fractions are optional |
/// | `2026-12-22 09:00`, `2026-12-22`, `09:00` | local time of this machine; by default at midnight, and today |
/// | `10m ago`, `10m-ago`, `2 days ago` | before `now_ms` |
/// | `@1797926400`, `1797926400` | seconds since 1970 |
///
/// # Errors
/// [`InvalidTime`].
pub fn parse_time(text: &str, now_ms: u64) -> Result<u64, InvalidTime> {
    parse_in(&Local, text.trim(), now_ms)
}

fn parse_in(zone: &impl TimeZone, text: &str, now_ms: u64) -> Result<u64, InvalidTime> {
    let form = || InvalidTime::Form(text.to_owned());
    let time_ms = if let Some(span) = text.strip_suffix("ago") {
        let span = humantime::parse_duration(span.trim_end_matches([' ', '-'])).map_err(|_| form())?;
        u64::try_from(span.as_millis()).ok().and_then(|span_ms| now_ms.checked_sub(span_ms))
    } else if let Ok(seconds) = text.strip_prefix('@').unwrap_or(text).parse::<u64>() {
        seconds.checked_mul(1000)
    } else if let Some(time) = with_offset(text) {
        u64::try_from(time).ok()
    } else {
        let now = DateTime::from_timestamp_millis(now_ms.cast_signed()).ok_or_else(form)?;
        let local = without_offset(text, now.with_timezone(zone).date_naive()).ok_or_else(form)?;
        let MappedLocalTime::Single(time) = zone.from_local_datetime(&local) else {
            return Err(InvalidTime::Ambiguous(text.to_owned()));
        };
        u64::try_from(time.timestamp_millis()).ok()
    };
    time_ms.filter(|time_ms| *time_ms <= LAST_MS).ok_or_else(|| InvalidTime::Range(text.to_owned()))
}

fn with_offset(text: &str) -> Option<i64> {
    let text = text.to_uppercase().replace("UTC", "Z").replacen('T', " ", 1);
    let forms = ["%Y-%m-%d %H:%M:%S%.f %#z", "%Y-%m-%d %H:%M %#z"];
    forms
        .iter()
        .find_map(|form| DateTime::parse_from_str(&text, form).ok())
        .map(|time| time.timestamp_millis())
}

fn without_offset(text: &str, today: NaiveDate) -> Option<NaiveDateTime> {
    // A year has four digits: 26-12-22 has several readings.
    let date = |text: &str| text.parse::<NaiveDate>().ok().filter(|_| text.find('-') == Some(4));
    let time = |text: &str| text.parse::<NaiveTime>().ok();
    match text.split_once(['T', 't', ' ']) {
        Some((day, clock)) => Some(date(day)?.and_time(time(clock)?)),
        None => date(text).map(NaiveDateTime::from).or_else(|| Some(today.and_time(time(text)?))),
    }
}

/// Formats a time in milliseconds since 1970, so that [`parse_time`] returns exactly this time.
#[must_use]
pub fn time_text(time_ms: u64) -> String {
    match DateTime::from_timestamp_millis(time_ms.cast_signed()).filter(|_| time_ms <= LAST_MS) {
        Some(time) => time.to_rfc3339_opts(SecondsFormat::AutoSi, true),
        None => format!("{} s after 1970", time_ms / 1000),
    }
}

#[cfg(test)]
mod tests {
    use chrono::FixedOffset;

    use super::*;

    /// 2026-12-22T08:00:00Z.
    const NOW_MS: u64 = 1_797_926_400_000;
    const HOUR_MS: u64 = 3_600_000;

    fn parse(text: &str) -> Result<u64, InvalidTime> {
        parse_in(&FixedOffset::east_opt(3600).unwrap(), text, NOW_MS)
    }

    #[test]
    fn each_form_names_its_instant() {
        for (text, time_ms) in [
            ("2026-12-22T08:00:00Z", NOW_MS),
            ("2026-12-22t08:00z", NOW_MS),
            ("2026-12-22 08:00:00 UTC", NOW_MS),
            ("2026-12-22T10:00:00.250+02:00", NOW_MS + 250),
            ("2026-12-22 03:00 -0500", NOW_MS),
            ("2026-12-22 09:00", NOW_MS),
            ("2026-12-22T09:00:01.5", NOW_MS + 1500),
            ("2026-12-22", NOW_MS - 9 * HOUR_MS),
            ("07:00", NOW_MS - 2 * HOUR_MS),
            ("10m ago", NOW_MS - 600_000),
            ("10m-ago", NOW_MS - 600_000),
            ("1h30m ago", NOW_MS - 3 * HOUR_MS / 2),
            ("2 days ago", NOW_MS - 48 * HOUR_MS),
            ("@1797926400", NOW_MS),
            ("1797926400", NOW_MS),
        ] {
            assert_eq!(parse(text), Ok(time_ms), "{text}");
        }
    }

    #[test]
    fn other_texts_are_refused() {
        for text in
            ["", "ago", "10m", "10 ago", "-5m ago", "yesterday", "26-12-22", "2026-13-01", "25:00", "-1"]
        {
            assert_eq!(parse(text), Err(InvalidTime::Form(text.to_owned())));
        }
        for text in ["1969-12-31T00:00:00Z", "100y ago", "@1797926400000", "@18446744073709551615"] {
            assert_eq!(parse(text), Err(InvalidTime::Range(text.to_owned())));
        }
    }

    #[test]
    fn printed_times_come_back() {
        assert_eq!(time_text(NOW_MS), "2026-12-22T08:00:00Z");
        assert_eq!(time_text(NOW_MS + 250), "2026-12-22T08:00:00.250Z");
        for time_ms in [0, NOW_MS, NOW_MS + 1, LAST_MS] {
            assert_eq!(parse(&time_text(time_ms)), Ok(time_ms));
        }
    }
}
