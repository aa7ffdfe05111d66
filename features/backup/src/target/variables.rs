//! Variables with the credentials and options of a bucket, from the environment and a credentials file.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::path::{Path, PathBuf};

use crate::live_file;

/// Variables that only count in the credentials file, if there is one. Credentials of two sources never mix.
const SECRETS: [&str; 5] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    "GOOGLE_SERVICE_ACCOUNT_KEY",
    "AZURE_STORAGE_ACCOUNT_KEY",
];

/// Variables with credentials and options, such as `AWS_ACCESS_KEY_ID`.
#[derive(Clone, Default)]
pub struct Variables {
    environment: BTreeMap<String, String>,
    /// Variables of the credentials file. They take precedence.
    own: BTreeMap<String, String>,
    /// Path and text of the credentials file.
    #[cfg_attr(not(feature = "cloud"), allow(dead_code, reason = "only buckets read it"))]
    pub(super) file: Option<(PathBuf, String)>,
}

impl fmt::Debug for Variables {
    /// Omits the values.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.own.keys()).entries(self.environment.keys()).finish()
    }
}

impl Variables {
    /// Takes the variables of the process.
    #[must_use]
    pub fn of_environment() -> Variables {
        let text =
            |(name, value): (OsString, OsString)| Some((name.into_string().ok()?, value.into_string().ok()?));
        Variables { environment: std::env::vars_os().filter_map(text).collect(), ..Variables::default() }
    }

    /// Parses lines `NAME=value`, which may have `export`, quotes and a comment as in a shell. Other lines are ignored.
    #[must_use]
    pub fn parse(text: &str) -> Variables {
        Variables { environment: lines(text), ..Variables::default() }
    }

    /// Adds a credentials file with the lines of [`parse`](Self::parse). A bucket reads it again before each operation.
    ///
    /// # Errors
    /// The reason why the file cannot be read.
    pub fn with_file(self, path: &Path) -> Result<Variables, String> {
        let text = live_file::read(path)?;
        Ok(Variables { file: Some((path.to_owned(), text.clone())), ..self.with_text(&text) })
    }

    /// Returns the variables for this text of the credentials file.
    pub(super) fn with_text(&self, text: &str) -> Variables {
        let mut environment = self.environment.clone();
        environment.retain(|name, _| !SECRETS.contains(&name.as_str()));
        Variables { environment, own: lines(text), file: None }
    }

    /// Returns the first of the variables for one setting that has a value, with its name. The file takes precedence with
    /// any of the names, and its empty value hides the environment.
    #[cfg(feature = "cloud")]
    pub(super) fn get(&self, names: &[&'static str]) -> Option<(&'static str, &str)> {
        let is_own = names.iter().any(|name| self.own.contains_key(*name));
        let source = if is_own { &self.own } else { &self.environment };
        let mut values = names.iter().filter_map(|name| Some((*name, source.get(*name)?.trim())));
        values.find(|(_, value)| !value.is_empty())
    }
}

fn lines(text: &str) -> BTreeMap<String, String> {
    let variable = |line: &str| {
        let (name, value) = line.split_once('=')?;
        let (["export", name] | [name]) = name.split_whitespace().collect::<Vec<_>>()[..] else {
            return None;
        };
        Some((name.to_owned(), bare(value).to_owned()))
    };
    text.lines().filter_map(variable).collect()
}

/// Returns a value without its quotes and its comment. Quotes inside it stay, because JSON text has them.
fn bare(text: &str) -> &str {
    let is_comment = |rest: &str| rest.starts_with([' ', '\t']) && rest.trim_start().starts_with('#');
    let is_end = |rest: &str| rest.trim().is_empty() || is_comment(rest);
    let quoted = ['"', '\''].into_iter().find_map(|quote| {
        let inner = text.trim_start().strip_prefix(quote)?;
        let (end, _) =
            inner.match_indices(quote).find(|(at, _)| is_end(inner[at + 1..].trim_start_matches(';')))?;
        Some(&inner[..end])
    });
    quoted.unwrap_or_else(|| {
        let comment = text.match_indices([' ', '\t']).find(|(at, _)| is_comment(&text[*at..]));
        text[..comment.map_or(text.len(), |(at, _)| at)].trim()
    })
}

#[cfg(all(test, feature = "cloud"))]
mod tests {
    use super::*;

    #[test]
    fn values_have_no_quotes_and_comments() {
        for (line, value) in [
            ("export\tA=b", "b"),
            ("A=b # old", "b"),
            ("A= # none", ""),
            ("A=#b#c;", "#b#c;"),
            ("A=\"b #c\"\t# \"old\"", "b #c"),
            ("export A='b';", "b"),
            (r#"A="{"b": "c"}""#, r#"{"b": "c"}"#),
            ("A=\"b", "\"b"),
        ] {
            assert_eq!(lines(&format!("{line}\n# A=hidden\n#A=hidden"))["A"], value, "{line}");
        }
    }

    #[test]
    fn a_file_hides_only_secrets_and_its_own_variables() {
        let environment = "AWS_ENDPOINT_URL=http://a\nAWS_SESSION_TOKEN=old\nAWS_REGION=a\nHTTPS_PROXY=a";
        let file = "# a comment\r\nexport AWS_ACCESS_KEY_ID = \"id\"\r\nAWS_SECRET_ACCESS_KEY='se=cret'\n\
                    AWS_DEFAULT_REGION=b\nHTTPS_PROXY=";
        let variables = Variables::parse(environment).with_text(file);
        let get = |names| variables.get(names).map(|(_, value)| value);
        assert_eq!(get(&["AWS_ENDPOINT_URL"]), Some("http://a"));
        assert_eq!(get(&["AWS_ACCESS_KEY_ID"]), Some("id"));
        assert_eq!(get(&["AWS_SECRET_ACCESS_KEY"]), Some("se=cret"));
        assert_eq!(get(&["AWS_SESSION_TOKEN"]), None);
        assert_eq!(get(&["AWS_REGION", "AWS_DEFAULT_REGION"]), Some("b"));
        assert_eq!(get(&["HTTPS_PROXY"]), None);
        assert!(!format!("{variables:?}").contains("cret"));
    }
}
