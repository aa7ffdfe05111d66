//! Output encodings of keys and values.

use std::str::FromStr;

use ring::digest::{SHA256, digest};

use crate::failure::Failure;
use crate::output::{is_printable, quoted};
use crate::util::error;

/// Output encodings of the `bbolt` program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Encoding {
    /// Text if all of it is printable, otherwise hexadecimal.
    Auto,
    Quoted,
    Hex,
    Bytes,
    /// Only length and hash.
    Redacted,
}

/// Help text of the encoding flags.
pub(super) const ENCODINGS: &str = "One of: auto, ascii-encoded, hex, bytes, redacted.";

impl FromStr for Encoding {
    type Err = Failure;

    fn from_str(text: &str) -> Result<Self, Failure> {
        Ok(match text {
            "auto" => Self::Auto,
            "ascii-encoded" => Self::Quoted,
            "hex" => Self::Hex,
            "bytes" => Self::Bytes,
            "redacted" => Self::Redacted,
            _ => return Err(error(format_args!("formatBytes: unsupported format: {text}"))),
        })
    }
}

impl Encoding {
    pub(super) fn encode(self, bytes: &[u8]) -> Vec<u8> {
        match self {
            Self::Auto if is_text(bytes) => bytes.to_vec(),
            Self::Quoted => quoted(bytes).into_bytes(),
            Self::Auto | Self::Hex => hex::encode(bytes).into_bytes(),
            Self::Bytes => bytes.to_vec(),
            Self::Redacted => {
                let hash = digest(&SHA256, bytes);
                format!("<redacted len:{} sha256:{}>", bytes.len(), hex::encode(hash)).into_bytes()
            }
        }
    }
}

/// Tells whether all bytes are printable text.
pub(super) fn is_text(bytes: &[u8]) -> bool {
    str::from_utf8(bytes).is_ok_and(|text| text.chars().all(is_printable))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_have_the_forms_of_bbolt() {
        for (encoding, bytes, shown) in [
            ("auto", &b"k 1"[..], "k 1"),
            ("auto", b"k\n", "6b0a"),
            ("auto", b"\xff", "ff"),
            ("ascii-encoded", b"k\n", "\"k\\n\""),
            ("hex", b"k1", "6b31"),
            ("bytes", b"k\n", "k\n"),
            (
                "redacted",
                b"",
                "<redacted len:0 sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855>",
            ),
        ] {
            let encoding: Encoding = encoding.parse().unwrap();
            assert_eq!(encoding.encode(bytes), shown.as_bytes());
        }
        assert!("none".parse::<Encoding>().is_err());
    }
}
