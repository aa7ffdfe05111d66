//! Parsing of numbers, with the grammar and error texts of Go's `strconv`.

/// Parses a signed number, like `strconv.ParseInt`.
pub(crate) fn signed(text: &str, base: u32) -> Result<i64, String> {
    i64::from_str_radix(text, base).map_err(|error| explained("ParseInt", text, &error))
}

/// Parses an unsigned number, like `strconv.ParseUint`.
pub(crate) fn unsigned(text: &str, base: u32) -> Result<u64, String> {
    if text.starts_with('+') {
        return Err(format!("strconv.ParseUint: parsing {text:?}: invalid syntax"));
    }
    u64::from_str_radix(text, base).map_err(|error| explained("ParseUint", text, &error))
}

/// Parses the value of a flag. The prefixes `0x`, `0o` and `0b` select the base.
pub(crate) fn flag(text: &str) -> Result<i64, String> {
    let (sign, digits) = match text.strip_prefix('-') {
        Some(digits) => ("-", digits),
        None => ("", text.strip_prefix('+').unwrap_or(text)),
    };
    let lower = digits.to_ascii_lowercase();
    for (prefix, base) in [("0x", 16), ("0o", 8), ("0b", 2)] {
        if let Some(digits) = lower.strip_prefix(prefix) {
            return signed(&format!("{sign}{digits}"), base).map_err(|error| error.replace(digits, &lower));
        }
    }
    signed(text, 10)
}

/// Parses the value of a flag for a number of bytes, which may have a unit.
pub(crate) fn size(text: &str) -> Result<i64, String> {
    flag(text).or_else(|error| stanchion_observe::size::parse_as(text).map_err(|_| error))
}

fn explained(function: &str, text: &str, error: &std::num::ParseIntError) -> String {
    use std::num::IntErrorKind::{NegOverflow, PosOverflow};
    let reason = match error.kind() {
        PosOverflow | NegOverflow => "value out of range",
        _ => "invalid syntax",
    };
    format!("strconv.{function}: parsing {text:?}: {reason}")
}

#[cfg(test)]
mod tests {
    use super::{flag, signed, size, unsigned};

    #[test]
    fn numbers_are_read_as_go_does() {
        assert_eq!(flag("0x1F"), Ok(31));
        assert_eq!(flag("-0b11"), Ok(-3));
        assert_eq!(flag("007"), Ok(7));
        assert_eq!([size("0x10"), size("2Mi")], [Ok(16), Ok(2 << 20)]);
        assert_eq!(signed("219ea1fc6d6bcf19", 16), Ok(2_422_551_755_111_517_977));
        assert_eq!(unsigned("ffffffffffffffff", 16), Ok(u64::MAX));
        for (result, reason) in [
            (signed("abc", 10).unwrap_err(), "strconv.ParseInt: parsing \"abc\": invalid syntax"),
            (signed("99999999999999999999", 10).unwrap_err(), "value out of range"),
            (unsigned("-1", 16).unwrap_err(), "strconv.ParseUint: parsing \"-1\": invalid syntax"),
        ] {
            assert!(result.ends_with(reason), "{result}");
        }
    }
}
