//! Domain names, and those in URIs and mail addresses.

/// Whether this may be a domain name. Any printable characters are permitted, as in Go, and no name at all.
pub(super) fn is_domain(name: &str) -> bool {
    name.is_empty()
        || (name.bytes().all(|byte| byte.is_ascii_graphic()) && !name.split('.').any(str::is_empty))
}

/// Whether the name is `domain` or below it. A domain that begins with a point stands only for the names below.
pub(super) fn is_within(name: &str, domain: &str) -> bool {
    let Some(at) = name.len().checked_sub(domain.len()) else { return false };
    let (above, end) = name.as_bytes().split_at(at);
    end.eq_ignore_ascii_case(domain.as_bytes())
        && (domain.is_empty() || domain.starts_with('.') || above.last().is_none_or(|byte| *byte == b'.'))
}

/// Whether this may be a URI: it has no control characters, and its host is a domain name.
pub(super) fn is_uri(uri: &str) -> bool {
    !uri.bytes().any(|byte| byte.is_ascii_control()) && is_domain(authority(uri))
}

/// The host and port in a URI; empty if it has none.
pub(super) fn authority(uri: &str) -> &str {
    let after_scheme = uri.split_once(':').map_or(uri, |(_, rest)| rest);
    let begin = after_scheme.strip_prefix("//").unwrap_or_default();
    let authority = begin.split(['/', '?', '#']).next().unwrap_or_default();
    authority.rsplit_once('@').map_or(authority, |(_, host)| host)
}

/// The local part and the domain of a mail address. Local parts with quotes or backslashes are not supported.
pub(super) fn mailbox(address: &str) -> Option<(&str, &str)> {
    let (local, domain) = address.split_once('@')?;
    let is_usual = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-/=?^_`{|}~.".contains(&byte);
    let is_local = local.bytes().all(is_usual) && !local.split('.').any(str::is_empty);
    (is_local && is_domain(domain)).then_some((local, domain))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_within_whole_labels() {
        for (name, domain, expected) in [
            ("a.b", "b", true),
            ("A.b", "a.B", true),
            ("ab", "b", false),
            ("a.b", ".b", true),
            ("b", ".b", false),
            ("b", "a.b", false),
            ("a.b", "", true),
        ] {
            assert_eq!(is_within(name, domain), expected, "{name} {domain}");
        }
    }

    #[test]
    fn uris_and_addresses_have_domains() {
        assert_eq!(authority("spiffe://cluster.local/ns/default"), "cluster.local");
        assert_eq!(authority("https://user@host:1?x"), "host:1");
        assert_eq!(authority("urn:uuid:1"), "");
        assert!(is_uri("urn:uuid:1") && !is_uri("urn:a\nb") && !is_uri("https://a b/"));
        assert_eq!(mailbox("a.b@c.d"), Some(("a.b", "c.d")));
        for invalid in ["a", "@b", "a..b@c", "a@b.", "\"a\"@b", "a@b c"] {
            assert_eq!(mailbox(invalid), None, "{invalid}");
        }
        assert!(is_domain("*.a_b") && is_domain("") && !is_domain(".a") && !is_domain("a."));
    }
}
