//! Reader for DER values, one level of nesting at a time.

use der::asn1::AnyRef;
use der::{Reader as _, SliceReader, Tag, TagNumber};

/// A certificate cannot be decoded. Contains the name of the malformed part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed {0}")]
pub struct Malformed(pub(super) &'static str);

/// Values that follow each other. All errors name the same part of the certificate.
#[derive(Clone)]
pub(super) struct Values<'a> {
    reader: SliceReader<'a>,
    part: &'static str,
}

impl<'a> Values<'a> {
    pub(super) fn new(bytes: &'a [u8], part: &'static str) -> Result<Self, Malformed> {
        let reader = SliceReader::new(bytes).map_err(|_| Malformed(part))?;
        Ok(Self { reader, part })
    }

    /// Names the part that is read from now on.
    pub(super) fn part(&mut self, part: &'static str) -> &mut Self {
        self.part = part;
        self
    }

    pub(super) fn error(&self) -> Malformed {
        Malformed(self.part)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.reader.is_finished()
    }

    /// Fails if a value follows.
    pub(super) fn end(&self) -> Result<(), Malformed> {
        if self.is_empty() { Ok(()) } else { Err(self.error()) }
    }

    /// The next value of any type. As in Go, its tag must have one byte.
    pub(super) fn any(&mut self) -> Result<AnyRef<'a>, Malformed> {
        let value: AnyRef<'a> = self.reader.decode().map_err(|_| self.error())?;
        if value.header().tag().number().0 < 31 { Ok(value) } else { Err(self.error()) }
    }

    /// The content of the next value, which must have this tag.
    pub(super) fn take(&mut self, tag: Tag) -> Result<&'a [u8], Malformed> {
        let value = self.any()?;
        if value.header().tag() == tag { Ok(value.value()) } else { Err(self.error()) }
    }

    /// The content of the next value if it has this tag.
    pub(super) fn take_if(&mut self, tag: Tag) -> Result<Option<&'a [u8]>, Malformed> {
        let is_next = !self.is_empty() && Tag::peek(&self.reader).is_ok_and(|next| next == tag);
        if is_next { self.take(tag).map(Some) } else { Ok(None) }
    }

    /// The next value with its tag and length.
    pub(super) fn encoded(&mut self, tag: Tag) -> Result<&'a [u8], Malformed> {
        let mut copy = self.clone();
        copy.take(tag)?;
        self.reader.tlv_bytes().map_err(|_| self.error())
    }

    /// The values in the next value, which must have this tag.
    pub(super) fn inside(&mut self, tag: Tag) -> Result<Values<'a>, Malformed> {
        Values::new(self.take(tag)?, self.part)
    }

    /// The bytes of a bit string with any number of bits. Bits behind its end must be zero.
    pub(super) fn bits(&mut self) -> Result<&'a [u8], Malformed> {
        let (unused, octets) = self.take(Tag::BitString)?.split_first().ok_or(self.error())?;
        let is_valid = match octets.last() {
            Some(last) => *unused < 8 && last.trailing_zeros() >= u32::from(*unused),
            None => *unused == 0,
        };
        if is_valid { Ok(octets) } else { Err(self.error()) }
    }

    /// The bytes of a bit string that contains whole bytes, such as a key or a signature.
    pub(super) fn octets_of_bits(&mut self) -> Result<&'a [u8], Malformed> {
        match self.take(Tag::BitString)?.split_first() {
            Some((0, octets)) => Ok(octets),
            _ => Err(self.error()),
        }
    }

    /// An integer that is not negative, in any number of bytes, without leading zeros.
    pub(super) fn unsigned(&mut self) -> Result<&'a [u8], Malformed> {
        let content = self.take(Tag::Integer)?;
        magnitude(content).ok_or(self.error())
    }

    /// A number such as a path length.
    pub(super) fn number(&mut self) -> Result<u64, Malformed> {
        let content = self.take(Tag::Integer)?;
        number(content).ok_or(self.error())
    }

    /// The content of an object identifier. As in Go, each of its numbers must be below 2³¹.
    pub(super) fn identifier(&mut self) -> Result<&'a [u8], Malformed> {
        let content = self.long_identifier()?;
        let is_small = |arc: &[u8]| arc.len() < 5 || arc.len() == 5 && arc[0] < 0x88;
        if arcs(content).all(is_small) { Ok(content) } else { Err(self.error()) }
    }

    /// The content of an object identifier with numbers of any size, such as a UUID.
    pub(super) fn long_identifier(&mut self) -> Result<&'a [u8], Malformed> {
        let content = self.take(Tag::ObjectIdentifier)?;
        let is_complete = content.last().is_some_and(|last| *last < 0x80);
        if is_complete && arcs(content).all(|arc| arc[0] != 0x80) { Ok(content) } else { Err(self.error()) }
    }

    /// The content of an `AlgorithmIdentifier`: an object identifier, and perhaps parameters.
    pub(super) fn algorithm(&mut self) -> Result<&'a [u8], Malformed> {
        let content = self.take(Tag::Sequence)?;
        let mut fields = Values::new(content, self.part)?;
        fields.identifier()?;
        if !fields.is_empty() {
            fields.any()?;
        }
        Ok(content)
    }

    /// A truth value that is absent if it is false.
    pub(super) fn boolean_or_false(&mut self) -> Result<bool, Malformed> {
        match self.take_if(Tag::Boolean)? {
            None | Some([0]) => Ok(false),
            Some([0xff]) => Ok(true),
            Some(_) => Err(self.error()),
        }
    }
}

// Tags of the names in `GeneralName` that are compared.
pub(super) const EMAIL: Tag = field(1, false);
pub(super) const DNS: Tag = field(2, false);
pub(super) const URI: Tag = field(6, false);
pub(super) const IP: Tag = field(7, false);

/// The tag `[number]` of a field.
pub(super) const fn field(number: u32, constructed: bool) -> Tag {
    Tag::ContextSpecific { constructed, number: TagNumber(number) }
}

/// The encoded numbers of an object identifier. Each ends with a byte below 128.
fn arcs(content: &[u8]) -> impl Iterator<Item = &[u8]> {
    content.split_inclusive(|octet| *octet < 0x80)
}

/// The number in the content of an integer, if that is neither negative nor large.
pub(super) fn number(content: &[u8]) -> Option<u64> {
    let octets = magnitude(content)?;
    let is_small = octets.len() < size_of::<u64>();
    is_small.then(|| octets.iter().fold(0, |number, octet| number << 8 | u64::from(*octet)))
}

/// The bytes of an integer without leading zeros. Absent if it is negative or has more bytes than it needs.
fn magnitude(content: &[u8]) -> Option<&[u8]> {
    match content {
        [0] => Some(&[]),
        [0, rest @ ..] if rest[0] >= 0x80 => Some(rest),
        [1..0x80, ..] => Some(content),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_are_read_only_in_their_shortest_form() {
        for (content, value) in [
            (&[0][..], Some(0)),
            (&[0x7f], Some(127)),
            (&[0, 0x80], Some(128)),
            (&[1, 0], Some(256)),
            (&[], None),
            (&[0x80], None),
            (&[0, 0x7f], None),
            (&[0, 0, 0x80], None),
            (&[1; 8], None),
        ] {
            assert_eq!(number(content), value, "{content:?}");
        }
    }

    #[test]
    fn identifiers_consist_of_complete_numbers_in_their_shortest_form() {
        for (content, is_short, is_long) in [
            (&[0x55, 0x1d, 0x11][..], true, true),
            (&[0x55, 0x87, 0xff, 0xff, 0xff, 0x7f], true, true),
            (&[0x55, 0x88, 0x80, 0x80, 0x80, 0], false, true),
            (&[0x55, 0x1d, 0x91], false, false),
            (&[0x55, 0x80, 0x11], false, false),
            (&[], false, false),
        ] {
            let encoded = [&[0x06, content.len() as u8], content].concat();
            let values = || Values::new(&encoded, "x").unwrap();
            assert_eq!(values().identifier().ok(), is_short.then_some(content), "{content:?}");
            assert_eq!(values().long_identifier().ok(), is_long.then_some(content), "{content:?}");
        }
    }

    #[test]
    fn unused_bits_are_zero() {
        for (content, octets) in [
            (&[0][..], Some(&[][..])),
            (&[0, 0xff], Some(&[0xff])),
            (&[3, 8], Some(&[8])),
            (&[8, 0, 0], None),
            (&[4, 8], None),
            (&[1], None),
            (&[], None),
        ] {
            let encoded = [&[0x03, content.len() as u8], content].concat();
            assert_eq!(Values::new(&encoded, "x").unwrap().bits().ok(), octets, "{content:?}");
        }
    }

    #[test]
    fn a_value_must_have_its_tag_and_all_its_bytes() {
        let mut values = Values::new(&[0x02, 1, 5, 0x30, 3, 0x01, 1, 0xff, 0x04, 9], "x").unwrap();
        assert_eq!(values.take_if(Tag::Boolean), Ok(None));
        assert_eq!(values.number(), Ok(5));
        assert_eq!(values.encoded(Tag::Set), Err(Malformed("x")));
        assert_eq!(values.inside(Tag::Sequence).unwrap().boolean_or_false(), Ok(true));
        assert_eq!(values.end(), Err(Malformed("x")));
        assert_eq!(values.any().unwrap_err().to_string(), "malformed x");
        Values::new(&[0x9f, 31, 0], "x").unwrap().any().unwrap_err();
    }
}
