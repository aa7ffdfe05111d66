//! Domain names, and those in mail addresses.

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

/// Whether this may be a constraint for domain names.
pub(super) fn is_constraint(domain: &str) -> bool {
    domain != "." && is_domain(domain.strip_prefix('.').unwrap_or(domain))
}

/// Whether the name is within the domain, or is a wildcard that may stand for it. As in Go, every first label that begins
/// with a star is a wildcard.
pub(super) fn overlaps(name: &str, domain: &str) -> bool {
    let parents = name.split_once('.').zip(domain.split_once('.'));
    is_within(name, domain)
        || name.starts_with('*')
            && parents.is_some_and(|((_, one), (_, other))| one.eq_ignore_ascii_case(other))
}

/// The local part of a mail address without quotes and backslashes, and its domain (RFC 2821, section 4.1.2).
pub(super) fn mailbox(address: &str) -> Option<(String, &str)> {
    let quoted = address.strip_prefix('"');
    let (mut rest, mut local) = (quoted.unwrap_or(address).chars(), String::new());
    let is_text = |c: &char| !matches!(c, '\0' | '\n' | '\r');
    let domain = loop {
        match (rest.next()?, quoted.is_some()) {
            ('"', true) => break rest.as_str().strip_prefix('@')?,
            ('@', false) if !local.split('.').any(str::is_empty) => break rest.as_str(),
            ('\\', true) => local.push(rest.next().filter(is_text)?),
            ('\\', false) => local.push(rest.next()?),
            (c, true) if is_text(&c) && c != '\t' => local.push(c),
            (c, false) if c.is_ascii_alphanumeric() || "!#$%&'*+-/=?^_`{|}~.".contains(c) => local.push(c),
            _ => return None,
        }
    };
    is_domain(domain).then_some((local, domain))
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
    fn mail_addresses_have_a_local_part_and_a_domain() {
        for (address, local) in [("a.b@c.d", "a.b"), ("\"a @\\\"\"@c.d", "a @\""), ("a\\@b@c.d", "a@b")] {
            assert_eq!(mailbox(address), Some((local.to_owned(), "c.d")));
        }
        for invalid in ["a", "@b", "a..b@c", "a@b.", "\"a\"b@c", "\"a@b", "a b@c", "a@b c"] {
            assert_eq!(mailbox(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn only_constraints_may_begin_with_a_point() {
        assert_eq!(
            ["", ".a", "a", ".", "..a", "a."].map(is_constraint),
            [true, true, true, false, false, false]
        );
        assert!(is_domain("*.a_b") && is_domain("") && !is_domain(".a") && !is_domain("a."));
    }
}
