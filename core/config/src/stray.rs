//! Finds comments, quotes, white space and `~` that an environment file has left in a value.
//!
//! systemd keeps a comment behind a value. Docker also keeps quotes, and a shell keeps the CR of a Windows line end. Only a
//! shell replaces `~`, and not after `--flag=`.
//! etcd takes such values literally, so they may name an existing directory.

use std::path::PathBuf;

use super::flags::{self, Kind};
use super::settings::Settings;
use super::validate::has_log;
use super::{Config, InvalidConfig, Notice};

/// Warns of each text with stray characters. Refuses to begin a new member if they hide the data of an existing one.
pub(super) fn check(c: &Config, s: &Settings, notices: &mut Vec<Notice>) -> Result<(), InvalidConfig> {
    let mut stray = Vec::new();
    for flag in flags::all().filter(|flag| s.is_set(flag.name)) {
        let text = match flag.kind {
            Kind::Text if !matches!(flag.name, "discovery-password" | "log-rotation-config-json") => {
                s.text(flag.name)
            }
            Kind::List => s.list(flag.name).join(","),
            _ => continue,
        };
        if meant(&text) != text {
            // The value may be a secret.
            notices.push(Notice::warn(format!(
                "--{} has a comment, quotes, a CR or white space at an end; they count as part of the value",
                flag.name
            )));
            stray.push(flag.name);
        }
        if text.starts_with("~/") {
            let name = flag.name;
            notices.push(Notice::warn(format!(
                "--{name} begins with ~, which counts as the name of a directory; write the whole path"
            )));
            stray.push(name);
        }
    }
    let place = ["wal-dir", "data-dir"].into_iter().find(|name| !s.text(name).is_empty()).unwrap_or("name");
    let text = s.text(place);
    let meant = match (meant(&text).strip_prefix("~/"), std::env::home_dir()) {
        (Some(rest), Some(home)) => home.join(rest),
        _ => PathBuf::from(meant(&text)),
    };
    let wal_dir = match place {
        "wal-dir" => meant.clone(),
        "data-dir" => meant.join("member/wal"),
        _ => PathBuf::from(format!("{}.etcd/member/wal", meant.display())),
    };
    if stray.contains(&place) && !has_log(&c.wal_dir) && has_log(&wal_dir) {
        return Err(InvalidConfig::verify(format!(
            "--{place} is {text:?} and would begin an empty member, but {} has the log of one; set it to {meant:?}, \
             without ~, a comment, quotes or a CR",
            wal_dir.display(),
        )));
    }
    Ok(())
}

/// Removes a comment, white space at the ends, and quotes around the rest.
fn meant(text: &str) -> &str {
    let comment = [" #", "\t#"].into_iter().filter_map(|mark| text.find(mark)).min();
    let text = text[..comment.unwrap_or(text.len())].trim();
    ['"', '\''].into_iter().find_map(|quote| text.strip_prefix(quote)?.strip_suffix(quote)).unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use crate::testing::{create_log, error, run, warnings};

    fn spoiled(path: &str) -> [String; 5] {
        [
            format!("{path} # fast disk"),
            format!("\"{path}\""),
            format!("{path}\r"),
            format!("{path} "),
            format!("'{path}'\t# both\r"),
        ]
    }

    #[test]
    fn stray_characters_must_not_hide_a_member() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("m.etcd");
        create_log(&data);
        for (flag, path) in
            [("data-dir", data.clone()), ("wal-dir", data.join("member/wal")), ("name", dir.path().join("m"))]
        {
            let path = path.to_str().unwrap();
            for value in spoiled(path) {
                let error = error(&[&format!("--{flag}={value}")]);
                assert!(error.contains(&format!("set it to {path:?}")), "{error}");
            }
        }
    }

    #[test]
    fn a_tilde_causes_a_warning_and_must_not_hide_a_member() {
        let dir = tempfile::tempdir().unwrap();
        let from_home = format!("{}..{}", "../".repeat(20), dir.path().display());
        let flag = format!("--data-dir=~/{from_home}");
        assert!(warnings(&run(&[&flag]).unwrap().1).contains("--data-dir begins with ~"));
        create_log(dir.path());
        let error = error(&[&flag]);
        assert!(
            error.contains(&format!("set it to {:?}", std::env::home_dir().unwrap().join(from_home))),
            "{error}"
        );
    }

    #[test]
    fn a_member_at_the_literal_path_starts_with_a_warning() {
        let dir = tempfile::tempdir().unwrap();
        let (plain, literal) = (dir.path().join("data"), dir.path().join("data\r"));
        let warned = || warnings(&run(&[&format!("--data-dir={}", literal.display())]).unwrap().1);
        assert!(warned().contains("--data-dir has a comment"), "a new member");
        create_log(&plain);
        create_log(&literal);
        assert!(warned().contains("--data-dir has a comment"), "an existing member");
    }

    #[test]
    fn other_settings_cause_a_warning_without_their_value() {
        for value in spoiled("secret") {
            let warned = warnings(&run(&[&format!("--initial-cluster-token={value}")]).unwrap().1);
            assert!(warned.contains("--initial-cluster-token has") && !warned.contains("secret"), "{warned}");
        }
        assert_eq!(warnings(&run(&["--data-dir=/no/disk#2/it's here"]).unwrap().1), "");
    }
}
