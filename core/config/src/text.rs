//! Decodes the text encodings of arguments, environment variables and the config file.

use std::ffi::OsString;

use super::InvalidConfig;
use super::flags::{self, env_name};

/// Decoded arguments and `ETCD_*` variables of a process, the input of [`load`](super::load).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invocation {
    /// Arguments without the program name.
    pub args: Vec<String>,
    /// Names and values of the variables.
    pub vars: Vec<(String, String)>,
}

impl Invocation {
    /// Decodes arguments and `ETCD_*` variables. Other variables are skipped, because they may contain
    /// arbitrary bytes.
    ///
    /// # Errors
    /// A [`InvalidConfig`] that names the argument or variable that is not UTF-8.
    pub fn decode(
        args: impl Iterator<Item = OsString>,
        vars: impl Iterator<Item = (OsString, OsString)>,
    ) -> Result<Self, InvalidConfig> {
        let refused = |source: String, value: OsString| {
            let text =
                format!("{source} is not UTF-8: {value:?}; paths and names must be UTF-8, rename them");
            InvalidConfig { exit_code: 2, ..InvalidConfig::fatal(text) }
        };
        let args = (1..).zip(args).map(|(at, arg)| {
            arg.into_string().map_err(|arg| refused(format!("argument {at} of the command line"), arg))
        });
        let args = args.collect::<Result<Vec<String>, InvalidConfig>>()?;
        let mut texts = Vec::new();
        for (name, value) in vars {
            let name = name.to_string_lossy().into_owned();
            if !name.starts_with("ETCD_") {
                continue;
            }
            let value = match value.into_string() {
                Ok(value) => value,
                Err(value) if flags::all().any(|flag| env_name(flag.name) == name) => {
                    return Err(refused(format!("the environment variable {name}"), value));
                }
                // The variable is reported as unknown but not used.
                Err(value) => value.to_string_lossy().into_owned(),
            };
            texts.push((name, value));
        }
        Ok(Self { args, vars: texts })
    }
}

/// Decodes a config file in UTF-8 or UTF-16. YAML allows both, and editors on Windows write both. A
/// byte-order mark determines the encoding; without one, zero bytes indicate UTF-16.
///
/// # Errors
/// The first line in another encoding, with the remedy.
pub(super) fn decode(bytes: &[u8]) -> Result<String, String> {
    match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => {
            Err("the file is in UTF-32; save it as UTF-8".to_owned())
        }
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [first, 0, ..] if *first != 0 => utf16(bytes, u16::from_le_bytes),
        [0, first, ..] if *first != 0 => utf16(bytes, u16::from_be_bytes),
        _ => utf8(bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes)),
    }
}

fn utf8(bytes: &[u8]) -> Result<String, String> {
    let text = str::from_utf8(bytes).map_err(|error| {
        let (before, after) = bytes.split_at(error.valid_up_to());
        let line = before.iter().filter(|byte| **byte == b'\n').count() + 1;
        format!("line {line}: byte 0x{:02x} is not UTF-8; save the file as UTF-8", after[0])
    })?;
    Ok(text.to_owned())
}

fn utf16(bytes: &[u8], unit: impl Fn([u8; 2]) -> u16) -> Result<String, String> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let units: Vec<u16> = pairs.iter().map(|pair| unit(*pair)).collect();
    match String::from_utf16(&units) {
        Ok(text) if rest.is_empty() => Ok(text),
        _ => Err("the file begins as UTF-16, but is damaged; save it as UTF-8".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::ffi::OsStringExt as _;

    use super::*;

    #[test]
    fn bytes_that_are_no_text_matter_only_where_they_are_used() {
        let os = |bytes: &[u8]| OsString::from_vec(bytes.to_vec());
        let var = |name: &[u8], value: &[u8]| (os(name), os(value));
        let process = |args: &[&[u8]], vars: &[(OsString, OsString)]| {
            Invocation::decode(args.iter().map(|arg| os(arg)), vars.iter().cloned())
        };
        let unrelated =
            [var(b"TITLE", b"caf\xe9"), var(b"\xff", b""), var(b"ETCD_NAME", b"m1"), var(b"ETCD_X", b"\xe9")];
        let Invocation { args, vars } = process(&[b"--name", b"m"], &unrelated).unwrap();
        assert_eq!(args, ["--name", "m"]);
        let pairs: Vec<_> = vars.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        assert_eq!(pairs, [("ETCD_NAME", "m1"), ("ETCD_X", "\u{fffd}")]);

        let refusal = process(&[b"--name=m", b"--data-dir=/caf\xe9"], &[]).unwrap_err();
        assert!(refusal.message.starts_with("argument 2 of the command line is not UTF-8"), "{refusal}");
        assert_eq!(refusal.exit_code, 2);
        let refusal = process(&[], &[var(b"ETCD_DATA_DIR", b"/caf\xe9")]).unwrap_err();
        assert!(
            refusal.message.starts_with("the environment variable ETCD_DATA_DIR is not UTF-8"),
            "{refusal}"
        );
    }

    const TEXT: &str = "name: 'é🔑'\r\n";

    #[test]
    fn utf8_and_utf16_are_read_with_and_without_a_mark() {
        let units = || TEXT.encode_utf16();
        let little: Vec<u8> = units().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = units().flat_map(u16::to_be_bytes).collect();
        let marked = |mark: &[u8], text: &[u8]| [mark, text].concat();
        for bytes in [
            TEXT.as_bytes().to_vec(),
            marked(b"\xef\xbb\xbf", TEXT.as_bytes()),
            marked(b"\xff\xfe", &little),
            marked(b"\xfe\xff", &big),
            little,
            big,
        ] {
            assert_eq!(decode(&bytes).as_deref(), Ok(TEXT), "{bytes:x?}");
        }
        assert_eq!(decode(b""), Ok(String::new()));
    }

    #[test]
    fn other_encodings_are_refused_with_the_line() {
        assert_eq!(
            decode(b"name: a\ndata-dir: /caf\xe9\n").unwrap_err(),
            "line 2: byte 0xe9 is not UTF-8; save the file as UTF-8"
        );
        assert!(decode(b"\xff\xfen\0a").unwrap_err().contains("damaged"));
        assert!(decode(b"\xff\xfe\0\0n\0\0\0").unwrap_err().contains("UTF-32"));
    }
}
