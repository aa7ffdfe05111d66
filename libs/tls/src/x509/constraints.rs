//! The extension `nameConstraints`: names for which an authority, and those below it, may sign certificates.

use std::net::IpAddr;

use der::Tag;

use super::certificate::Certificate;
use super::domains::{is_constraint, is_domain, is_within, mailbox, overlaps};
use super::extensions::Names;
use super::networks::{self, Network};
use super::refusal::Refusal;
use super::strings::ia5;
use super::uri::Uri;
use super::values::{DNS, EMAIL, IP, Malformed, URI, Values, field};

/// Largest number of comparisons between a name and a constraint for one chain. They take a few milliseconds. Chains of
/// public authorities need some hundreds.
const COMPARISONS_MAX: usize = 250_000;

/// The constraints of an authority.
#[derive(Clone, Debug, Default)]
pub(super) struct Constraints {
    permitted: Subtrees,
    excluded: Subtrees,
}

#[derive(Clone, Debug, Default)]
struct Subtrees {
    dns: Vec<String>,
    networks: Vec<Network>,
    emails: Vec<String>,
    uris: Vec<String>,
}

impl Constraints {
    /// Reads the extension. Tells whether all its types of names are known.
    pub(super) fn decode(value: &[u8]) -> Result<(Constraints, bool), Malformed> {
        let mut outer = Values::new(value, "name constraints")?;
        let mut fields = outer.inside(Tag::Sequence)?;
        let (mut constraints, mut is_complete) = (Constraints::default(), true);
        let mut is_empty = true;
        for (number, subtrees) in [(0, &mut constraints.permitted), (1, &mut constraints.excluded)] {
            if let Some(content) = fields.take_if(field(number, true))? {
                is_complete &= subtrees.read(Values::new(content, "name constraints")?)?;
                is_empty &= content.is_empty();
            }
        }
        fields.end()?;
        outer.end()?;
        networks::sort_and_prune(&mut constraints.permitted.networks);
        if is_empty { Err(outer.error()) } else { Ok((constraints, is_complete)) }
    }

    fn len(&self) -> usize {
        self.permitted.len() + self.excluded.len()
    }

    /// Refuses names that are not permitted.
    fn check(&self, names: &Names) -> Result<(), Refusal> {
        let (permitted, excluded) = (&self.permitted, &self.excluded);
        for address in &names.ip_addresses {
            let is_permitted =
                permitted.networks.is_empty() || networks::permit(&permitted.networks, *address);
            if !is_permitted || networks::exclude(&excluded.networks, *address) {
                return Err(Refusal::ForeignName(address.to_string()));
            }
        }
        for name in &names.dns {
            if !is_domain(name) {
                return Err(Refusal::ForeignName(name.clone()));
            }
            decide(name, &permitted.dns, &excluded.dns, |compare, domain| compare(name, domain))?;
        }
        for Uri { text, domain } in &names.uris {
            let host = domain.as_ref().ok_or_else(|| Refusal::ForeignName(text.clone()))?;
            decide(text, &permitted.uris, &excluded.uris, |compare, domain| compare(host, domain))?;
        }
        for email in &names.emails {
            let (local, domain) = mailbox(email).ok_or_else(|| Refusal::ForeignName(email.clone()))?;
            decide(email, &permitted.emails, &excluded.emails, |compare, constraint| {
                match mailbox(constraint) {
                    Some((only, at)) => only == local && at.eq_ignore_ascii_case(domain),
                    None => compare(domain, constraint),
                }
            })?;
        }
        Ok(())
    }
}

/// Refuses a name outside of all permitted subtrees, if there are any, and a name in an excluded one. `matches` receives the
/// comparison of a domain with a constraint, and the constraint.
fn decide(
    name: &str,
    permitted: &[String],
    excluded: &[String],
    matches: impl Fn(fn(&str, &str) -> bool, &str) -> bool,
) -> Result<(), Refusal> {
    let is_permitted = permitted.is_empty() || permitted.iter().any(|subtree| matches(is_within, subtree));
    if is_permitted && !excluded.iter().any(|subtree| matches(overlaps, subtree)) {
        return Ok(());
    }
    Err(Refusal::ForeignName(name.to_owned()))
}

impl Subtrees {
    /// Reads `GeneralSubtrees`. Tells whether all types of names are known.
    fn read(&mut self, mut list: Values<'_>) -> Result<bool, Malformed> {
        let mut is_complete = true;
        while !list.is_empty() {
            let base = list.inside(Tag::Sequence)?.any()?;
            let domain = || ia5(base.value()).filter(|name| is_constraint(name)).ok_or(list.error());
            match base.header().tag() {
                DNS => self.dns.push(domain()?),
                URI if domain()?.parse::<IpAddr>().is_ok() => return Err(list.error()),
                URI => self.uris.push(domain()?),
                EMAIL if base.value().contains(&b'@') => {
                    let address = ia5(base.value()).filter(|address| mailbox(address).is_some());
                    self.emails.push(address.ok_or(list.error())?);
                }
                EMAIL => self.emails.push(domain()?),
                IP => self.networks.push(Network::decode(base.value()).ok_or(list.error())?),
                _ => is_complete = false,
            }
        }
        Ok(is_complete)
    }

    fn len(&self) -> usize {
        self.dns.len() + self.networks.len() + self.emails.len() + self.uris.len()
    }
}

/// Checks the names of each certificate of a chain against the constraints of all authorities above it. The first
/// certificate is the one that is verified.
pub(super) fn check(chain: &[&Certificate]) -> Result<(), Refusal> {
    let mut comparisons = 0;
    for (at, certificate) in chain.iter().enumerate() {
        let names = certificate.names();
        for constraints in chain[at + 1..].iter().filter_map(|above| above.extensions.constraints.as_ref()) {
            comparisons += names.len() * constraints.len();
            if comparisons > COMPARISONS_MAX {
                return Err(Refusal::ForeignName("too many names and constraints".to_owned()));
            }
            constraints.check(names)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(dns: &str, address: [u8; 4]) -> Names {
        Names { dns: vec![dns.to_owned()], ip_addresses: vec![address.into()], ..Names::default() }
    }

    #[test]
    fn names_must_be_permitted_and_not_excluded() {
        let ten = Network::decode(&[10, 0, 0, 0, 255, 0, 0, 0]).unwrap();
        let domains = |dns: &str| Subtrees { dns: vec![dns.to_owned()], ..Subtrees::default() };
        let permitted = Subtrees { networks: vec![ten], ..domains("example.com") };
        let constraints = Constraints { permitted, excluded: domains("secret.example.com") };
        for (dns, address, is_valid) in [
            ("a.example.com", [10, 1, 2, 3], true),
            ("a.example.org", [10, 1, 2, 3], false),
            ("a.example.com", [11, 1, 2, 3], false),
            ("a.secret.example.com", [10, 1, 2, 3], false),
            // The wildcard also stands for the excluded name.
            ("*.example.com", [10, 1, 2, 3], false),
            ("*.a.example.com", [10, 1, 2, 3], true),
        ] {
            assert_eq!(constraints.check(&names(dns, address)).is_ok(), is_valid, "{dns} {address:?}");
        }
    }

    /// Decodes an extension with one excluded name.
    fn excluding(tag: u8, name: &str) -> Result<Constraints, Malformed> {
        let wrap = |tag: u8, content: &[u8]| [&[tag, content.len() as u8], content].concat();
        let extension = [0x30, 0xa1, 0x30]
            .iter()
            .fold(wrap(0x80 | tag, name.as_bytes()), |inner, tag| wrap(*tag, &inner));
        Constraints::decode(&extension).map(|(constraints, _)| constraints)
    }

    #[test]
    fn malformed_constraints_are_refused() {
        for tag in [1, 2, 6] {
            excluding(tag, ".example.com").unwrap();
            for name in [".", "..", "example.com.", "a b"] {
                assert_eq!(excluding(tag, name).unwrap_err(), Malformed("name constraints"), "{tag} {name}");
            }
        }
        for address in ["10.0.0.1", "::1"] {
            excluding(6, address).unwrap_err();
        }
    }

    #[test]
    fn a_wildcard_of_any_type_must_not_stand_for_an_excluded_name() {
        for host in ["*.example.com", "*t.example.com"] {
            let dns = Names { dns: vec![host.to_owned()], ..Names::default() };
            let email = Names { emails: vec![format!("a@{host}")], ..Names::default() };
            let uri = Names { uris: vec![Uri::parse(format!("a://{host}")).unwrap()], ..Names::default() };
            for (tag, names) in [(2, dns), (1, email), (6, uri)] {
                excluding(tag, "secret.example.com").unwrap().check(&names).unwrap_err();
                excluding(tag, "secret.example.org").unwrap().check(&names).unwrap();
            }
        }
    }
}
