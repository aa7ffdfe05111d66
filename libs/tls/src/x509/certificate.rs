//! Decoder for certificates (RFC 5280, section 4.1) of the versions 1 to 3.

use std::time::SystemTime;

use der::Tag;
use der::oid::db::rfc4519::COMMON_NAME;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::extensions::{Extensions, Names};
use super::key::PublicKey;
use super::scheme::Scheme;
use super::values::{Malformed, Values, field};
use super::{strings, times};

/// A decoded certificate.
#[derive(Clone, Debug)]
pub(crate) struct Certificate {
    pub(crate) encoded: Vec<u8>,
    /// The part that is signed.
    pub(super) body: Vec<u8>,
    /// Absent if the algorithm is unknown or weak.
    pub(super) scheme: Option<Scheme>,
    pub(super) signature: Vec<u8>,
    /// 1, 2 or 3.
    pub(crate) version: u8,
    /// Big endian, without leading zeros.
    pub(crate) serial: Vec<u8>,
    /// Encoded, to compare it with the subject of an authority.
    pub(super) issuer: Vec<u8>,
    pub(super) subject: Vec<u8>,
    /// The last one, as in Go, if there are several.
    pub(crate) common_name: Option<String>,
    pub(super) not_before: OffsetDateTime,
    pub(super) not_after: OffsetDateTime,
    pub(crate) key: PublicKey,
    pub(super) extensions: Extensions,
}

impl Certificate {
    pub(crate) fn decode(der: &[u8]) -> Result<Certificate, Malformed> {
        let mut file = Values::new(der, "certificate")?;
        let mut parts = file.inside(Tag::Sequence)?;
        file.end()?;
        let body = parts.encoded(Tag::Sequence)?;
        let algorithm = parts.part("signature algorithm").algorithm()?;
        let signature = parts.part("signature").octets_of_bits()?.to_vec();

        let mut fields = Values::new(body, "certificate")?.inside(Tag::Sequence)?;
        let version = version(fields.part("version"))?;
        let serial = fields.part("serial number").unsigned()?.to_vec();
        if fields.part("signature algorithm").take(Tag::Sequence)? != algorithm {
            return Err(Malformed("signature algorithm, which occurs in two forms"));
        }
        let issuer = fields.part("issuer").encoded(Tag::Sequence)?;
        common_name(issuer, "issuer")?;
        let mut validity = fields.part("validity").inside(Tag::Sequence)?;
        let mut time = || times::decode(validity.any()?).ok_or(Malformed("validity"));
        let (not_before, not_after) = (time()?, time()?);
        let subject = fields.part("subject").encoded(Tag::Sequence)?;
        let key = PublicKey::decode(fields.part("public key").encoded(Tag::Sequence)?)?;
        Ok(Certificate {
            encoded: der.to_vec(),
            scheme: Scheme::of_certificate(algorithm),
            signature,
            version,
            serial,
            issuer: issuer.to_vec(),
            common_name: common_name(subject, "subject")?,
            subject: subject.to_vec(),
            not_before,
            not_after,
            key,
            extensions: extensions(fields, version)?,
            body: body.to_vec(),
        })
    }

    /// The name of its owner, without the tag and length of the encoding.
    pub(crate) fn subject(&self) -> &[u8] {
        let name = Values::new(&self.subject, "subject").and_then(|mut name| name.take(Tag::Sequence));
        name.unwrap_or_default()
    }

    /// The end of its validity.
    pub(crate) fn not_after(&self) -> SystemTime {
        self.not_after.into()
    }

    /// The end of its validity as text.
    pub(crate) fn expiry(&self) -> String {
        self.not_after.format(&Rfc3339).unwrap_or_default()
    }

    /// The names and addresses for which it is valid.
    pub(crate) fn names(&self) -> &Names {
        &self.extensions.names
    }

    /// A name for messages.
    pub(crate) fn label(&self) -> String {
        let serial = || hex::encode(&self.serial);
        self.common_name.clone().unwrap_or_else(|| format!("serial number {}", serial()))
    }
}

/// Reads the version, which is absent if it is 1.
fn version(fields: &mut Values<'_>) -> Result<u8, Malformed> {
    let number = match fields.take_if(field(0, true))? {
        Some(content) => Values::new(content, "version")?.number()?,
        None => 0,
    };
    if number < 3 { Ok(number as u8 + 1) } else { Err(fields.error()) }
}

/// Reads the last fields: two obsolete ones from version 2 on, and the extensions of version 3. Go ignores others, too.
fn extensions(mut fields: Values<'_>, version: u8) -> Result<Extensions, Malformed> {
    fields.part("extensions");
    if version >= 2 {
        for obsolete in [1, 2] {
            fields.take_if(field(obsolete, false))?;
        }
    }
    match if version == 3 { fields.take_if(field(3, true))? } else { None } {
        Some(content) => Extensions::decode(Values::new(content, "extensions")?.inside(Tag::Sequence)?),
        None => Ok(Extensions::default()),
    }
}

/// The common name in an encoded name. All parts of the name must be readable.
fn common_name(name: &[u8], part: &'static str) -> Result<Option<String>, Malformed> {
    let mut sets = Values::new(name, part)?.inside(Tag::Sequence)?;
    let mut found = None;
    while !sets.is_empty() {
        let mut set = sets.inside(Tag::Set)?;
        while !set.is_empty() {
            let mut attribute = set.inside(Tag::Sequence)?;
            let id = attribute.identifier()?;
            let text = strings::decode(attribute.any()?).ok_or(Malformed(part))?;
            if id == COMMON_NAME.as_bytes() {
                found = Some(text).filter(|text| !text.is_empty());
            }
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_incomplete_unique_identifier_is_refused_from_version_2_on() {
        let is_read = |version| extensions(Values::new(&[0x81, 9], "x").unwrap(), version).is_ok();
        assert_eq!([1, 2, 3].map(is_read), [true, false, false]);
    }
}
