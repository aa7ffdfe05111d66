//! Decodes arguments and environment variables.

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
}
