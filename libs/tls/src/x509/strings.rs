//! Character strings in the names of certificates.

use der::Tag;
use der::asn1::AnyRef;

/// Decodes a string of any type that names have. Absent if it has characters that its type does not permit.
pub(super) fn decode(value: AnyRef<'_>) -> Option<String> {
    let bytes = value.value();
    match value.header().tag() {
        Tag::Utf8String => std::str::from_utf8(bytes).ok().map(str::to_owned),
        Tag::PrintableString => ascii(bytes, is_printable),
        Tag::Ia5String => ascii(bytes, |byte| byte.is_ascii()),
        Tag::NumericString => ascii(bytes, |byte| byte.is_ascii_digit() || byte == b' '),
        // T.61 strings. Programs write Latin-1 into them, as OpenSSL did by default for names such as "Müller".
        Tag::TeletexString => Some(bytes.iter().copied().map(char::from).collect()),
        Tag::BmpString => basic_plane(bytes),
        _ => None,
    }
}

/// A string of the type `IA5String`.
pub(super) fn ia5(bytes: &[u8]) -> Option<String> {
    ascii(bytes, |byte| byte.is_ascii())
}

fn ascii(bytes: &[u8], is_permitted: fn(u8) -> bool) -> Option<String> {
    bytes.iter().all(|byte| is_permitted(*byte)).then(|| bytes.iter().copied().map(char::from).collect())
}

/// The standard does not permit `*` and `&`, but certificates have them.
fn is_printable(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b" '()+,-./:=?*&".contains(&byte)
}

/// Two bytes for each character, and sometimes a zero at the end.
fn basic_plane(bytes: &[u8]) -> Option<String> {
    let bytes = bytes.strip_suffix(&[0, 0]).unwrap_or(bytes);
    let (pairs, rest) = bytes.as_chunks::<2>();
    let character = |pair: &[u8; 2]| {
        let code = u16::from_be_bytes(*pair);
        let is_character = !matches!(code, 0xfdd0..=0xfdef | 0xfffe | 0xffff);
        char::from_u32(code.into()).filter(|_| is_character)
    };
    if rest.is_empty() { pairs.iter().map(character).collect() } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_type_has_its_characters() {
        for (tag, bytes, text) in [
            (Tag::Utf8String, "Müller".as_bytes(), Some("Müller")),
            (Tag::Utf8String, b"M\xfcller", None),
            (Tag::TeletexString, b"M\xfcller", Some("Müller")),
            (Tag::PrintableString, b"*.a-b", Some("*.a-b")),
            (Tag::PrintableString, b"a@b", None),
            (Tag::Ia5String, b"a@b", Some("a@b")),
            (Tag::Ia5String, b"\xfc", None),
            (Tag::NumericString, b"1 2", Some("1 2")),
            (Tag::NumericString, b"a", None),
            (Tag::BmpString, b"\0M\0\xfc\0\0", Some("Mü")),
            (Tag::BmpString, b"\0M\0", None),
            (Tag::BmpString, b"\xd8\0", None),
            (Tag::BmpString, b"\xff\xfe", None),
            (Tag::GeneralString, b"a", None),
        ] {
            let value = AnyRef::new(tag, bytes).unwrap();
            assert_eq!(decode(value).as_deref(), text, "{tag} {bytes:?}");
        }
    }
}
