//! Comparison of a certificate's names with a host (RFC 6125). The common name does not count.

use std::net::IpAddr;

use super::certificate::Certificate;
use super::refusal::Refusal;

/// Refuses a certificate that is not valid for this name or address.
pub(crate) fn verify_host(certificate: &Certificate, host: &str) -> Result<(), Refusal> {
    let names = certificate.names();
    let bare = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host);
    let (is_valid, has) = match bare.parse::<IpAddr>() {
        Ok(address) => {
            let wanted = address.to_canonical();
            let is_valid = names.ip_addresses.iter().any(|known| known.to_canonical() == wanted);
            (is_valid, names.ip_addresses.iter().map(ToString::to_string).collect())
        }
        Err(_) => (names.dns.iter().any(|pattern| matches(pattern, host)), names.dns.clone()),
    };
    if is_valid { Ok(()) } else { Err(Refusal::WrongHost { has, host: host.to_owned() }) }
}

/// Whether a name of a certificate stands for the host. A star stands for one whole label at the begin.
fn matches(pattern: &str, host: &str) -> bool {
    if !is_host(pattern, true) || !is_host(host.strip_suffix('.').unwrap_or(host), false) {
        // Names that DNS does not permit must be equal.
        return !matches!(host, "" | ".") && pattern.eq_ignore_ascii_case(host);
    }
    let host = host.strip_suffix('.').unwrap_or(host);
    match (pattern.strip_prefix("*."), host.split_once('.')) {
        (Some(parent), Some((_, rest))) => parent.eq_ignore_ascii_case(rest),
        (Some(_), None) => false,
        (None, _) => pattern.eq_ignore_ascii_case(host),
    }
}

/// Whether this is a host name, with a star as its first label if it is a pattern.
fn is_host(name: &str, is_pattern: bool) -> bool {
    let is_label = |label: &str| {
        let is_usual = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
        !label.is_empty() && !label.starts_with('-') && label.bytes().all(is_usual)
    };
    let labels = if is_pattern { name.strip_prefix("*.").unwrap_or(name) } else { name };
    labels.split('.').all(is_label)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_stands_for_one_label() {
        for (pattern, host, expected) in [
            ("a.example.com", "A.example.COM", true),
            ("a.example.com", "a.example.com.", true),
            ("*.example.com", "a.example.com", true),
            ("*.example.com", "example.com", false),
            ("*.example.com", "b.a.example.com", false),
            ("*", "a", false),
            ("a.*.com", "a.b.com", false),
            ("*", "*", true),
            ("", "", false),
            ("a@b", "A@b", true),
        ] {
            assert_eq!(matches(pattern, host), expected, "{pattern} {host}");
        }
    }
}
