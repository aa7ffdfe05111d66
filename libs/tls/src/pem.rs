//! PEM decoder for certificates, keys and revocation lists. It accepts text between the blocks, any line ends and a byte order
//! mark, and tells DER files and encrypted keys from damaged files.

use rustls::pki_types::pem::{PemObject as _, SectionKind};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::error::Problem;

/// Text that the first line of every block has.
const BEGIN: &[u8] = b"-----BEGIN ";

/// All certificates of a PEM file in their order; at least one.
pub(crate) fn certificates(bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, Problem> {
    let sections = sections(bytes, "x509")?.into_iter();
    let certificates: Vec<_> = sections
        .filter(|(kind, _)| *kind == SectionKind::Certificate)
        .map(|(_, der)| CertificateDer::from(der))
        .collect();
    if certificates.is_empty() { Err(Problem::NoCertificate) } else { Ok(certificates) }
}

/// The first private key of a PEM file, in each form that its bytes may have: labels are often wrong.
pub(crate) fn private_key(bytes: &[u8]) -> Result<[PrivateKeyDer<'static>; 3], Problem> {
    if contains(bytes, b"-----BEGIN ENCRYPTED PRIVATE KEY-----") || contains(bytes, b"Proc-Type: 4,ENCRYPTED")
    {
        return Err(Problem::EncryptedKey);
    }
    let is_key = |kind| {
        matches!(kind, SectionKind::PrivateKey | SectionKind::RsaPrivateKey | SectionKind::EcPrivateKey)
    };
    let found = sections(bytes, "pkey")?.into_iter().find(|(kind, _)| is_key(*kind));
    let (_, der) = found.ok_or(Problem::NoKey)?;
    Ok([
        PrivateKeyDer::Pkcs8(der.clone().into()),
        PrivateKeyDer::Pkcs1(der.clone().into()),
        PrivateKeyDer::Sec1(der.into()),
    ])
}

/// The revocation lists of a PEM file, or the file itself if it is in DER form.
pub(crate) fn revocation_lists(bytes: Vec<u8>) -> Result<Vec<Vec<u8>>, Problem> {
    if !contains(&bytes, BEGIN) {
        return Ok(vec![bytes]);
    }
    let sections = sections(&bytes, "crl")?.into_iter();
    let lists: Vec<Vec<u8>> =
        sections.filter(|(kind, _)| *kind == SectionKind::Crl).map(|(_, der)| der).collect();
    if lists.is_empty() {
        return Err(Problem::MalformedCrl("it has no block -----BEGIN X509 CRL-----".to_owned()));
    }
    Ok(lists)
}

/// The blocks of a file. `command` is openssl's for files of this kind.
fn sections(bytes: &[u8], command: &'static str) -> Result<Vec<(SectionKind, Vec<u8>)>, Problem> {
    if bytes.starts_with(&[0xff, 0xfe]) || bytes.starts_with(&[0xfe, 0xff]) {
        return Err(Problem::Utf16);
    }
    let text = bytes.strip_prefix(&[0xef, 0xbb, 0xbf]).unwrap_or(bytes);
    // Every DER file is one ASN.1 sequence.
    if text.first() == Some(&0x30) && !contains(text, BEGIN) {
        return Err(Problem::Der { command });
    }
    <(SectionKind, Vec<u8>)>::pem_slice_iter(text)
        .collect::<Result<_, _>>()
        .map_err(|error| Problem::MalformedPem(error.to_string()))
}

fn contains(bytes: &[u8], text: &[u8]) -> bool {
    bytes.windows(text.len()).any(|window| window == text)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BLOCK: &str = "-----BEGIN CERTIFICATE-----\nAQID\nBAU=\n-----END CERTIFICATE-----\n";

    #[test]
    fn text_line_ends_and_a_byte_order_mark_do_not_matter() {
        let file = format!("\u{feff}subject=CN = a\n{BLOCK}\nBag Attributes\n    x: 1\n{BLOCK}trailing");
        for file in [file.clone(), file.replace('\n', "\r\n"), file.trim_end().to_owned()] {
            let read = certificates(file.as_bytes()).unwrap();
            assert_eq!(read.iter().map(|der| der.to_vec()).collect::<Vec<_>>(), [[1, 2, 3, 4, 5]; 2]);
        }
    }

    #[test]
    fn other_files_than_pem_are_diagnosed() {
        let cases: [(&[u8], Problem); 5] = [
            (b"", Problem::NoCertificate),
            (b"0\x82\x01\x00rest", Problem::Der { command: "x509" }),
            (b"\xff\xfe-\0-\0", Problem::Utf16),
            (b"-----BEGIN PRIVATE KEY-----\nAQID\n-----END PRIVATE KEY-----\n", Problem::NoCertificate),
            (b"cert = 7", Problem::NoCertificate),
        ];
        for (file, problem) in cases {
            assert_eq!(certificates(file).unwrap_err(), problem);
        }
        for damaged in [&BLOCK[..40], &BLOCK.replace("AQID", "AQ*D")] {
            assert!(matches!(certificates(damaged.as_bytes()), Err(Problem::MalformedPem(_))));
        }
    }

    #[test]
    fn encrypted_keys_of_both_forms_are_named() {
        let new = "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAQID\n-----END ENCRYPTED PRIVATE KEY-----\n";
        let old = "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\nAQID\n\
                   -----END RSA PRIVATE KEY-----\n";
        for file in [new, old] {
            assert_eq!(private_key(file.as_bytes()).unwrap_err(), Problem::EncryptedKey);
        }
        assert_eq!(private_key(BLOCK.as_bytes()).unwrap_err(), Problem::NoKey);
        assert_eq!(private_key(b"0\x82").unwrap_err(), Problem::Der { command: "pkey" });
    }
}
