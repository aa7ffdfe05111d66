//! Points in time in certificates.

use der::Tag;
use der::asn1::AnyRef;
use time::{Date, Month, OffsetDateTime};

/// Decodes a time of one of the two types that certificates have. Both must end with seconds and `Z`.
pub(super) fn decode(value: AnyRef<'_>) -> Option<OffsetDateTime> {
    let (pairs, []) = value.value().strip_suffix(b"Z")?.as_chunks::<2>() else { return None };
    let numbers: Vec<u8> = pairs.iter().map(number).collect::<Option<_>>()?;
    let (century, rest) = match (value.header().tag(), &numbers[..]) {
        // RFC 5280, section 4.1.2.5.1.
        (Tag::UtcTime, rest @ [year, ..]) => (if *year < 50 { 20 } else { 19 }, rest),
        (Tag::GeneralizedTime, [century, rest @ ..]) => (*century, rest),
        _ => return None,
    };
    let [year, month, day, hour, minute, second] = *rest else { return None };
    let year = i32::from(century) * 100 + i32::from(year);
    let date = Date::from_calendar_date(year, Month::try_from(month).ok()?, day).ok()?;
    Some(date.with_hms(hour, minute, second).ok()?.assume_utc())
}

/// The number that two digits stand for.
fn number(digits: &[u8; 2]) -> Option<u8> {
    let [tens, ones] = digits;
    digits.iter().all(u8::is_ascii_digit).then(|| (tens - b'0') * 10 + (ones - b'0'))
}

#[cfg(test)]
mod tests {
    use time::macros::datetime;

    use super::*;

    #[test]
    fn only_complete_times_of_the_calendar_are_read() {
        for (tag, text, time) in [
            (Tag::UtcTime, "491231235959Z", Some(datetime!(2049-12-31 23:59:59 UTC))),
            (Tag::UtcTime, "500101000000Z", Some(datetime!(1950-01-01 0:00 UTC))),
            (Tag::GeneralizedTime, "99991231235959Z", Some(datetime!(9999-12-31 23:59:59 UTC))),
            // Go writes this if a program sets no begin.
            (Tag::GeneralizedTime, "00010101000000Z", Some(datetime!(0001-01-01 0:00 UTC))),
            (Tag::UtcTime, "250229000000Z", None),
            (Tag::UtcTime, "2501010000Z", None),
            (Tag::UtcTime, "250101000000", None),
            (Tag::UtcTime, "250101000000+0100", None),
            (Tag::UtcTime, "25010100000 Z", None),
            (Tag::UtcTime, "2501010000000Z", None),
            (Tag::Utf8String, "250101000000Z", None),
        ] {
            assert_eq!(decode(AnyRef::new(tag, text.as_bytes()).unwrap()), time, "{text}");
        }
    }
}
