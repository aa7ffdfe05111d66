//! Extensions of certificates (RFC 5280, section 4.2).

use std::collections::HashSet;
use std::net::IpAddr;

use der::Tag;
use der::oid::db::rfc5280::{
    ANY_EXTENDED_KEY_USAGE, ID_KP_CLIENT_AUTH, ID_KP_SERVER_AUTH, ID_PE_AUTHORITY_INFO_ACCESS,
};

use super::constraints::Constraints;
use super::policies::Policies;
use super::strings::ia5;
use super::uri::Uri;
use super::values::{DNS, EMAIL, IP, Malformed, URI, Values, field};

/// The side of a connection that shows a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The side that was dialled.
    Server,
    /// The side that has dialled.
    Client,
}

/// The extension `basicConstraints`.
#[derive(Clone, Copy, Debug)]
pub(super) struct BasicConstraints {
    pub(super) is_authority: bool,
    /// How many authorities may stand between this one and the first certificate of a chain.
    pub(super) path_len_max: Option<u64>,
}

/// The extension `subjectAltName`; empty if there is none.
#[derive(Clone, Debug, Default)]
pub(crate) struct Names {
    pub(crate) dns: Vec<String>,
    pub(crate) ip_addresses: Vec<IpAddr>,
    pub(super) emails: Vec<String>,
    pub(super) uris: Vec<Uri>,
    /// The whole extension, to compare it with others.
    pub(super) encoded: Vec<u8>,
}

/// All extensions that decide whether a certificate is accepted.
#[derive(Clone, Debug, Default)]
pub(super) struct Extensions {
    pub(super) basic_constraints: Option<BasicConstraints>,
    /// The extension `keyUsage` permits something else only.
    pub(super) may_not_sign_certificates: bool,
    /// The roles that the extension `extKeyUsage` permits, unless it permits all.
    roles: Option<Vec<Role>>,
    pub(super) names: Names,
    pub(super) constraints: Option<Constraints>,
    pub(super) policies: Policies,
    pub(super) subject_key_id: Vec<u8>,
    pub(super) authority_key_id: Vec<u8>,
    /// There is a critical extension that this program does not understand.
    pub(super) has_unknown_critical: bool,
}

impl Extensions {
    /// Reads the list of all extensions.
    pub(super) fn decode(mut list: Values<'_>) -> Result<Extensions, Malformed> {
        let mut extensions = Extensions::default();
        let mut seen = HashSet::new();
        while !list.is_empty() {
            let mut extension = list.inside(Tag::Sequence)?;
            let id = extension.identifier()?;
            let is_critical = extension.boolean_or_false()?;
            let value = extension.take(Tag::OctetString)?;
            if !seen.insert(id) {
                return Err(Malformed("extensions, of which one occurs twice"));
            }
            let is_understood = extensions.read(id, is_critical, value)?;
            extensions.has_unknown_critical |= is_critical && !is_understood;
        }
        Ok(extensions)
    }

    /// Reads one extension. Tells whether it is understood completely.
    fn read(&mut self, id: &[u8], is_critical: bool, value: &[u8]) -> Result<bool, Malformed> {
        // Identifiers of RFC 5280 begin with 2.5.29, or have the same prefix as that of the access to the authority.
        let number = match id {
            [0x55, 0x1d, number] => *number,
            _ if id == ID_PE_AUTHORITY_INFO_ACCESS.as_bytes() => {
                let value = Values::new(value, "authority information access")?;
                return if is_critical { Err(value.error()) } else { check_access(value).map(|()| true) };
            }
            _ => return Ok(false),
        };
        let part = |name| Values::new(value, name);
        match number {
            14 | 35 if is_critical => return Err(Malformed("key identifier, which is critical")),
            14 => self.subject_key_id = part("subject key identifier")?.take(Tag::OctetString)?.to_vec(),
            15 => self.may_not_sign_certificates = !may_sign(part("key usage")?)?,
            17 => {
                self.names = Names::decode(value)?;
                return Ok(self.names.len() > 0);
            }
            19 => self.basic_constraints = Some(basic_constraints(part("basic constraints")?)?),
            30 => {
                let (constraints, is_complete) = Constraints::decode(value)?;
                self.constraints = Some(constraints);
                return Ok(is_complete);
            }
            31 => check_distribution_points(part("CRL distribution points")?)?,
            32 => self.policies.read_policies(part("certificate policies")?)?,
            33 => self.policies.read_mappings(part("policy mappings")?)?,
            35 => {
                let mut fields = part("authority key identifier")?.inside(Tag::Sequence)?;
                self.authority_key_id = fields.take_if(field(0, false))?.unwrap_or_default().to_vec();
            }
            36 => self.policies.read_constraints(part("policy constraints")?)?,
            37 => self.roles = roles(part("extended key usage")?)?,
            54 => self.policies.inhibit_any = Some(part("policy constraints")?.number()?),
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Whether the certificate, or those below it, may have this role.
    pub(super) fn permits(&self, role: Role) -> bool {
        self.roles.as_ref().is_none_or(|roles| roles.contains(&role))
    }
}

/// Checks the form of `authorityInfoAccess`. Members do not use its addresses.
fn check_access(mut value: Values<'_>) -> Result<(), Malformed> {
    let mut list = value.inside(Tag::Sequence)?;
    while !list.is_empty() {
        let mut access = list.inside(Tag::Sequence)?;
        access.identifier()?;
        access.take_if(URI)?;
    }
    Ok(())
}

/// Checks the form of `cRLDistributionPoints`. Members read revocation lists from files.
fn check_distribution_points(mut value: Values<'_>) -> Result<(), Malformed> {
    let mut list = value.inside(Tag::Sequence)?;
    while !list.is_empty() {
        if let Some(name) = list.inside(Tag::Sequence)?.take_if(field(0, true))? {
            let mut full_name = Values::new(name, value.error().0)?.inside(field(0, true))?;
            while full_name.take_if(URI)?.is_some() {}
        }
    }
    Ok(())
}

/// Reads `keyUsage`. An extension without any usage is ignored, as in Go.
fn may_sign(mut value: Values<'_>) -> Result<bool, Malformed> {
    const CERTIFICATES: u8 = 0x80 >> 5;
    let octets = value.bits()?;
    let is_empty = octets.iter().all(|octet| *octet == 0);
    Ok(is_empty || octets.first().is_some_and(|first| first & CERTIFICATES != 0))
}

fn basic_constraints(mut value: Values<'_>) -> Result<BasicConstraints, Malformed> {
    let mut fields = value.inside(Tag::Sequence)?;
    let is_authority = fields.boolean_or_false()?;
    let path_len_max = if fields.is_empty() { None } else { Some(fields.number()?) };
    Ok(BasicConstraints { is_authority, path_len_max })
}

/// Reads `extKeyUsage`.
fn roles(mut value: Values<'_>) -> Result<Option<Vec<Role>>, Malformed> {
    let mut purposes = value.inside(Tag::Sequence)?;
    let (mut roles, mut permits_all) = (Vec::new(), purposes.is_empty());
    while !purposes.is_empty() {
        let purpose = purposes.identifier()?;
        permits_all |= purpose == ANY_EXTENDED_KEY_USAGE.as_bytes();
        for (role, id) in [(Role::Server, ID_KP_SERVER_AUTH), (Role::Client, ID_KP_CLIENT_AUTH)] {
            if purpose == id.as_bytes() && !roles.contains(&role) {
                roles.push(role);
            }
        }
    }
    Ok(if permits_all { None } else { Some(roles) })
}

impl Names {
    fn decode(value: &[u8]) -> Result<Names, Malformed> {
        let mut list = Values::new(value, "subject alternative names")?.inside(Tag::Sequence)?;
        let mut names = Names { encoded: value.to_vec(), ..Names::default() };
        while !list.is_empty() {
            let name = list.any()?;
            let text = || ia5(name.value()).ok_or(list.error());
            match name.header().tag() {
                DNS => names.dns.push(text()?),
                EMAIL => names.emails.push(text()?),
                URI => names.uris.push(Uri::parse(text()?).ok_or(list.error())?),
                IP => names.ip_addresses.push(ip_address(name.value()).ok_or(list.error())?),
                _ => {}
            }
        }
        Ok(names)
    }

    /// Number of names of known types.
    pub(super) fn len(&self) -> usize {
        self.dns.len() + self.ip_addresses.len() + self.emails.len() + self.uris.len()
    }
}

/// An address of four or sixteen bytes.
pub(super) fn ip_address(octets: &[u8]) -> Option<IpAddr> {
    let short = <[u8; 4]>::try_from(octets).map(IpAddr::from);
    short.or_else(|_| <[u8; 16]>::try_from(octets).map(IpAddr::from)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extensions_that_are_not_used_must_be_well_formed() {
        let points: &[u8] = &[0x30, 9, 0x30, 7, 0xa0, 5, 0xa0, 3, 0x86, 1, b'a'];
        let access: &[u8] = &[0x30, 8, 0x30, 6, 0x06, 1, 0x2a, 0x86, 1, b'a'];
        for (id, value) in [(&[0x55, 0x1d, 31][..], points), (ID_PE_AUTHORITY_INFO_ACCESS.as_bytes(), access)]
        {
            assert_eq!(Extensions::default().read(id, false, value), Ok(true));
            // The length of the address.
            let mut damaged = value.to_vec();
            damaged[value.len() - 2] = 2;
            Extensions::default().read(id, false, &damaged).unwrap_err();
        }
    }
}
