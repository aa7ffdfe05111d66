//! URIs in certificates, by the rules of Go's `net/url`. Only their hosts are compared with constraints.

use std::net::{IpAddr, Ipv6Addr};

use super::domains::is_domain;

/// A valid URI.
#[derive(Clone, Debug)]
pub(super) struct Uri {
    pub(super) text: String,
    /// Absent if the host is missing or not a domain name. Constraints cannot be applied to such a URI.
    pub(super) domain: Option<String>,
}

impl Uri {
    /// Absent if the text is malformed.
    pub(super) fn parse(text: String) -> Option<Uri> {
        let (main, fragment) = text.split_once('#').unwrap_or((&text, ""));
        if main.starts_with(':') || main.bytes().any(|byte| byte.is_ascii_control()) || !is_escaped(fragment)
        {
            return None;
        }
        let (scheme, rest) =
            main.split_once(':').filter(|(scheme, _)| is_scheme(scheme)).unwrap_or(("", main));
        let rest = rest.split('?').next()?;
        let (authority, path) = match rest.strip_prefix("//") {
            Some(rest) if !scheme.is_empty() || !rest.starts_with('/') => {
                rest.split_once('/').unwrap_or((rest, ""))
            }
            // The rest of a URI such as `urn:uuid:1` has no rules.
            _ if !scheme.is_empty() && !rest.starts_with('/') => ("", ""),
            _ if rest.split('/').next()?.contains(':') => return None,
            _ => ("", rest),
        };
        let (user, host_and_port) = authority.rsplit_once('@').unwrap_or(("", authority));
        if !is_escaped(path) || !is_escaped(user) || !consists_of(user, b"%@") || !is_domain(host_and_port) {
            return None;
        }
        let host = host(scheme, host_and_port)?;
        // With a port, Go refuses a stray bracket.
        let is_plain = !host.contains(['[', ']', ':']) && host.parse::<IpAddr>().is_err();
        let domain = (is_plain && !host.is_empty() && is_domain(host)).then(|| host.replace("%25", "%"));
        Some(Uri { text, domain })
    }
}

/// Returns the host without the port. Absent if one of them is malformed.
fn host<'a>(scheme: &str, text: &'a str) -> Option<&'a str> {
    let end = if let Some(rest) = text.strip_prefix('[') {
        let (literal, _) = rest.rsplit_once(']')?;
        let (address, zone) = literal.split_once("%25").unwrap_or((literal, "none"));
        let is_valid = address.parse::<Ipv6Addr>().is_ok() && !zone.is_empty() && is_host(zone);
        is_valid.then_some(literal.len() + 2)?
    } else {
        // Other schemes have lists of hosts with ports.
        let is_http = ["http", "https"].iter().any(|http| scheme.eq_ignore_ascii_case(http));
        let end = if is_http { text.find(':') } else { text.rfind(':') }.unwrap_or(text.len());
        is_host(&text[..end]).then_some(end)?
    };
    let (host, port) = text.split_at(end);
    let is_port = port.is_empty() || port.strip_prefix(':')?.bytes().all(|byte| byte.is_ascii_digit());
    is_port.then_some(host)
}

/// Whether a host may have these characters. Only the percent sign may be escaped.
fn is_host(text: &str) -> bool {
    text.split("%25").all(|piece| consists_of(piece, b"]<>\""))
}

fn is_scheme(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphabetic())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte))
}

/// Whether the text has only the characters that all parts of an authority may have, and `others`.
fn consists_of(text: &str, others: &[u8]) -> bool {
    text.bytes().all(|byte| {
        byte.is_ascii_alphanumeric() || b"-._~!$&'()*+,;=:".contains(&byte) || others.contains(&byte)
    })
}

/// Whether two hexadecimal digits follow each percent sign.
fn is_escaped(text: &str) -> bool {
    text.split('%').skip(1).all(|rest| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_of_hosts_are_domains() {
        for (text, domain) in [
            ("spiffe://cluster.local/ns/default", Some("cluster.local")),
            ("https://user:a@b@host:1?x=%#y", Some("host")),
            ("//host:/%41", Some("host")),
            ("a://b%25c", Some("b%c")),
            ("urn:uuid:%", None),
            ("a/b://host", None),
            ("a:/host", None),
            ("https://10.0.0.1:1", None),
            ("https://[fe80::1%25eth0]:1", None),
            ("https://host.:1", None),
            ("db://a:1,b:2", None),
        ] {
            assert_eq!(Uri::parse(text.to_owned()).expect(text).domain.as_deref(), domain, "{text}");
        }
    }

    #[test]
    fn malformed_uris_are_refused() {
        for text in [
            ":a",
            "1a://host",
            "urn:a\nb",
            "a://b c",
            "a://b./",
            "a://b:c",
            "http://a:1:2",
            "a://b/%4",
            "a://b#%",
            "a://%41",
            "a://b\\c",
            "a://b^@c",
            "a://[b]",
            "a://[10.0.0.1]",
            "a://[::1",
            "a://[::1]x",
            "a://b[::1]",
            "a://[::1%25]",
        ] {
            assert!(Uri::parse(text.to_owned()).is_none(), "{text}");
        }
    }
}
