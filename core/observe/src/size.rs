//! Parser for sizes in bytes as people write them: `8GB`, `500Mi`, `1.5 GB`, `500mb`.

/// Describes the accepted forms, for error messages.
pub const FORMS: &str = "a whole number, or a number with a unit such as 500MB or 1.5GiB";
/// Most digits behind the point.
const FRACTION_MAX: usize = 18;

/// Parses a size. `k`, `M`, `G` and `T` are powers of 1000, and with `i` of 1024. Capital letters and a final `B` do not matter.
/// A fraction of a byte is dropped.
///
/// # Errors
/// The text with the accepted forms.
pub fn parse(text: &str) -> Result<u64, String> {
    let invalid = || format!("{text:?} is not {FORMS}");
    let end = text.find(|letter: char| !letter.is_ascii_digit() && letter != '.').unwrap_or(text.len());
    let (whole, fraction) = text[..end].split_once('.').unwrap_or((&text[..end], ""));
    let factor = factor(&text[end..].trim().to_ascii_lowercase()).ok_or_else(invalid)?;
    if fraction.len() > FRACTION_MAX || (factor == 1 && !fraction.is_empty()) {
        return Err(invalid());
    }
    let digits: u128 = format!("{whole}{fraction}").parse().map_err(|_| invalid())?;
    let bytes = digits.checked_mul(factor).map(|scaled| scaled / 10u128.pow(fraction.len() as u32));
    bytes.and_then(|bytes| bytes.try_into().ok()).ok_or_else(|| format!("{text:?} is too large"))
}

/// Works like [`parse`] for a smaller type.
///
/// # Errors
/// Those of [`parse`], or the size does not fit.
pub fn parse_as<T: TryFrom<u64>>(text: &str) -> Result<T, String> {
    parse(text)?.try_into().map_err(|_| format!("{text:?} is too large"))
}

fn factor(unit: &str) -> Option<u128> {
    let power = |letter: &u8| (1..).zip(b"kmgt").find(|(_, known)| *known == letter).map(|(power, _)| power);
    match unit.strip_suffix('b').unwrap_or(unit).as_bytes() {
        [] => Some(1),
        [letter] => Some(1000u128.pow(power(letter)?)),
        [letter, b'i'] => Some(1024u128.pow(power(letter)?)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_the_usual_units() {
        for (text, bytes) in [
            ("17", 17),
            ("17B", 17),
            ("8GB", 8_000_000_000),
            ("8g", 8_000_000_000),
            ("500Mi", 500 << 20),
            ("500mb", 500_000_000),
            ("1.5GB", 1_500_000_000),
            ("1.5 GiB", 3 << 29),
            (".5kB", 500),
            ("1.1Ki", 1126),
            ("2TiB", 2 << 40),
        ] {
            assert_eq!(parse(text), Ok(bytes), "{text}");
        }
        for text in ["", "GB", ".GB", "1.5", "1,5GB", "1.2.3GB", "-1GB", "8 gigs", "8iB", "8GBB", "8ü"] {
            assert!(parse(text).unwrap_err().ends_with(FORMS), "{text}");
        }
        assert!(parse("99999999999TB").unwrap_err().ends_with("too large"));
        assert!(parse_as::<u32>("4GiB").unwrap_err().ends_with("too large"));
    }
}
