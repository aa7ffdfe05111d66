//! Parser for flag values of each kind. Error messages are those of Go.

use stanchion_observe::duration::{self, Nanos};
use stanchion_observe::size;
use stanchion_replica::membership::parse_urls;

use super::flags::Kind;

/// Parsed value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Value {
    Bool(bool),
    Uint(u64),
    Int(i64),
    Duration(Nanos),
    Text(String),
    List(Vec<String>),
}

impl Value {
    /// Parses a value in command-line or environment syntax.
    pub(crate) fn parse(kind: Kind, text: &str) -> Result<Self, String> {
        Ok(match kind {
            Kind::Bool => Self::Bool(parse_bool(text).ok_or("parse error")?),
            Kind::Uint(bits) => Self::Uint(parse_uint(text, bits)?),
            Kind::Int => Self::Int(parse_int(text)?),
            Kind::Size { is_signed: true } => Self::Int(parse_int(text).or_else(|e| sized(text, &e))?),
            Kind::Size { is_signed: false } => Self::Uint(parse_uint(text, 64).or_else(|e| sized(text, &e))?),
            Kind::Duration => Self::Duration(duration::parse(text).map_err(|e| format!("parse error: {e}"))?),
            Kind::Period => Self::Duration(duration::parse_period(text)?),
            Kind::Text => Self::Text(text.to_owned()),
            Kind::Word(words) if words.contains(&text) => Self::Text(text.to_owned()),
            Kind::Word(_) => return Err(format!("invalid value {text:?}")),
            Kind::List => Self::List(split(text)),
            Kind::Urls => Self::List(parse_urls(&split(text))?.iter().map(ToString::to_string).collect()),
            Kind::Gates => {
                super::gates::parse(text)?;
                Self::Text(text.to_owned())
            }
        })
    }
}

/// Parses a size that is no integer. `error` is the reason for that in Go's words.
fn sized<T: TryFrom<u64>>(text: &str, error: &str) -> Result<T, String> {
    size::parse_as(text).map_err(|reason| format!("{error}: {reason}"))
}

fn split(text: &str) -> Vec<String> {
    if text.is_empty() { Vec::new() } else { text.split(',').map(str::to_owned).collect() }
}

/// Parses a boolean in Go's spellings.
pub(crate) fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "TRUE" | "true" | "True" => Some(true),
        "0" | "f" | "F" | "FALSE" | "false" | "False" => Some(false),
        _ => None,
    }
}

/// Parses an integer in Go syntax, with base prefixes and `_` between digits. Also accepts whole decimal
/// numbers with a point or exponent, such as `8.589934592e+09`, because chart templates print large numbers
/// this way.
fn parse_uint(text: &str, bits: u32) -> Result<u64, String> {
    if let Some(n) = whole_decimal(text) {
        return u64::try_from(n)
            .ok()
            .filter(|n| bits == 64 || n >> bits == 0)
            .ok_or_else(|| "value out of range".to_owned());
    }
    let (base, digits) = match text.as_bytes() {
        [b'0', b'x' | b'X', ..] => (16, &text[2..]),
        [b'0', b'b' | b'B', ..] => (2, &text[2..]),
        [b'0', b'o' | b'O', ..] => (8, &text[2..]),
        [b'0', _, ..] => (8, &text[1..]),
        _ => (10, text),
    };
    let prefixed = digits.len() < text.len();
    let underscores_ok =
        !digits.ends_with('_') && !digits.contains("__") && (prefixed || !digits.starts_with('_'));
    if !underscores_ok || digits.starts_with('+') {
        return Err("parse error".to_owned());
    }
    match u64::from_str_radix(&digits.replace('_', ""), base) {
        Ok(n) if bits == 64 || n >> bits == 0 => Ok(n),
        Ok(_) => Err("value out of range".to_owned()),
        Err(e) if *e.kind() == std::num::IntErrorKind::PosOverflow => Err("value out of range".to_owned()),
        Err(_) => Err("parse error".to_owned()),
    }
}

/// Parses a whole decimal number such as `8589934592.0` or `8.589934592e+09`. Returns `None` without a point
/// or exponent, or if there is a fraction. The result is exact, without floating-point arithmetic; numbers
/// that do not fit become `u128::MAX`.
fn whole_decimal(text: &str) -> Option<u128> {
    let (mantissa, exponent) = match text.split_once(['e', 'E']) {
        Some((mantissa, exponent)) => (mantissa, exponent.parse::<i32>().ok()?),
        None => (text, 0),
    };
    let (whole, fraction) = match mantissa.split_once('.') {
        Some(parts) => parts,
        None if mantissa.len() < text.len() => (mantissa, ""),
        None => return None,
    };
    let digits = format!("{whole}{fraction}");
    if whole.is_empty() || digits.bytes().any(|byte| !byte.is_ascii_digit()) {
        return None;
    }
    // Shift the point by the exponent. The remaining fraction must be zero.
    let kept = i64::try_from(whole.len()).ok()? + i64::from(exponent);
    let (kept, rest) = digits.split_at(usize::try_from(kept).unwrap_or(0).min(digits.len()));
    if rest.bytes().any(|byte| byte != b'0') {
        return None;
    }
    let zeros = u32::try_from(i64::from(exponent) - i64::try_from(fraction.len()).ok()?).unwrap_or(0);
    let n = if kept.is_empty() { 0 } else { kept.parse::<u128>().unwrap_or(u128::MAX) };
    Some(if n == 0 {
        0
    } else {
        10u128.checked_pow(zeros).and_then(|by| n.checked_mul(by)).unwrap_or(u128::MAX)
    })
}

fn parse_int(text: &str) -> Result<i64, String> {
    let (negative, digits) = match text.as_bytes().first() {
        Some(b'-') => (true, &text[1..]),
        Some(b'+') => (false, &text[1..]),
        _ => (false, text),
    };
    let n = i128::from(parse_uint(digits, 64)?);
    i64::try_from(if negative { -n } else { n }).map_err(|_| "value out of range".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_take_go_prefixes() {
        for (text, n) in [("0x10", 16), ("0b1", 1), ("0o7", 7), ("017", 15), ("1_000", 1000), ("0", 0)] {
            assert_eq!(parse_uint(text, 64), Ok(n), "{text}");
        }
        for text in ["", "abc", "1__0", "1_", "_1", "-1", "+1", "08", "1.5", "0x"] {
            assert_eq!(parse_uint(text, 64), Err("parse error".to_owned()), "{text}");
        }
        assert_eq!(parse_uint("4294967296", 32), Err("value out of range".to_owned()));
        assert_eq!(parse_int("-5"), Ok(-5));
        assert_eq!(parse_int("-9223372036854775808"), Ok(i64::MIN));
        assert_eq!(parse_int("9223372036854775808"), Err("value out of range".to_owned()));
    }

    #[test]
    fn whole_numbers_may_have_a_point_or_an_exponent() {
        for text in ["8.589934592e+09", "8589934592.0", "8589934592.", "85899345920E-1", "0.8589934592e10"] {
            assert_eq!(parse_uint(text, 64), Ok(8_589_934_592), "{text}");
        }
        for text in ["0.0", "0e99", "0.000e-99"] {
            assert_eq!(parse_uint(text, 32), Ok(0), "{text}");
        }
        assert_eq!(parse_int("-1e3"), Ok(-1000));
        assert_eq!(parse_uint("0x1e3", 64), Ok(0x1e3));
        for text in ["1.5", "1e-1", "1.5e", "e3", ".", "1.2.0", "1e1e1", "1e9999999999", "-1.0", "1_0.0"] {
            assert_eq!(parse_uint(text, 64), Err("parse error".to_owned()), "{text}");
        }
        for text in
            ["1e20", "1e2000000000", "99999999999999999999999999999999999999999.0", "18446744073709551616.0"]
        {
            assert_eq!(parse_uint(text, 64), Err("value out of range".to_owned()), "{text}");
        }
        assert_eq!(parse_uint("1e10", 32), Err("value out of range".to_owned()));
    }

    #[test]
    fn sizes_take_units_in_flags_and_files() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("config");
        std::fs::write(&file, "quota-backend-bytes: 1.5GB\nmax-request-bytes: 2Mi\n").unwrap();
        let from_file = format!("--config-file={}", file.display());
        for args in [&["--quota-backend-bytes=1.5GB", "--max-request-bytes=2Mi"][..], &[&from_file]] {
            let (config, _) = crate::testing::run(args).unwrap();
            assert_eq!(
                (config.quota_backend_bytes, config.max_request_bytes),
                (Some(1_500_000_000), 2 << 20)
            );
        }
        assert_eq!(Value::parse(Kind::Size { is_signed: true }, "-1"), Ok(Value::Int(-1)));
        assert!(Value::parse(Kind::Size { is_signed: false }, "8 gigs").unwrap_err().ends_with(size::FORMS));
    }

    #[test]
    fn a_duration_needs_a_unit() {
        assert_eq!(Value::parse(Kind::Duration, "2h"), Ok(Value::Duration(7200 * duration::SECOND)));
        assert_eq!(
            Value::parse(Kind::Duration, "7200").unwrap_err(),
            "parse error: time: missing unit in duration \"7200\""
        );
    }

    #[test]
    fn words_are_checked() {
        let kind = Kind::Word(&["new", "existing"]);
        assert_eq!(Value::parse(kind, "foo").unwrap_err(), "invalid value \"foo\"");
        assert_eq!(Value::parse(kind, "new"), Ok(Value::Text("new".to_owned())));
    }
}
