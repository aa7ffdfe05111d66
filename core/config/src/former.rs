//! Translates the flags of etcd 3.4 to 3.6 to the present settings.

use super::flags::{self, Support};
use super::value::Value;
use super::{Notice, gates};

/// Replaces renamed flags by their successors, and logs the new names.
///
/// If both are set, the successor counts. Each of etcd 3.5 and 3.7 ignores the variables and keys of the other, so a
/// configuration may have both.
pub(crate) fn translate(
    given: Vec<(&'static str, Value)>,
    notices: &mut Vec<Notice>,
) -> Vec<(&'static str, Value)> {
    let support = |name| flags::find(name).map_or(Support::Full, |flag| flag.support);
    let is_former =
        |name| matches!(support(name), Support::Renamed(_) | Support::Gate(_) | Support::Implies(..));
    let (former, mut set): (Vec<_>, Vec<_>) = given.into_iter().partition(|(name, _)| is_former(name));
    for (name, value) in former {
        let (successor, is_taken) = match support(name) {
            Support::Renamed(successor) => (successor.to_owned(), set_once(&mut set, successor, value)),
            Support::Gate(gate) => {
                let setting = format!("{gate}={}", value == Value::Bool(true));
                (format!("feature-gates={setting}"), add_gate(&mut set, gate, &setting))
            }
            Support::Implies(successor, text) if value == Value::Bool(true) => {
                (format!("{successor}={text}"), set_once(&mut set, successor, Value::Text(text.to_owned())))
            }
            _ => continue,
        };
        notices.push(Notice::warn(match is_taken {
            true => format!("--{name} is deprecated; use --{successor}"),
            false => format!("--{name} is ignored, because its successor is set too; remove it"),
        }));
    }
    set
}

/// Sets a flag. Returns `false` if it has a value already.
fn set_once(set: &mut Vec<(&'static str, Value)>, name: &'static str, value: Value) -> bool {
    let is_new = set.iter().all(|(known, _)| *known != name);
    if is_new {
        set.push((name, value));
    }
    is_new
}

/// Adds a setting to `--feature-gates`. Returns `false` if that names the gate already.
fn add_gate(set: &mut Vec<(&'static str, Value)>, gate: &str, setting: &str) -> bool {
    let Some((_, Value::Text(list))) = set.iter_mut().find(|(name, _)| *name == "feature-gates") else {
        return set_once(set, "feature-gates", Value::Text(setting.to_owned()));
    };
    let is_new = gates::parse(list).unwrap_or_default().iter().all(|(known, _)| *known != gate);
    if is_new {
        *list = format!("{list},{setting}");
    }
    is_new
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crate::testing::{error, run, run_with, warnings};

    #[test]
    fn flags_variables_and_keys_have_their_meaning() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config.yml");
        let keys = "experimental-initial-corrupt-check: true\nexperimental-corrupt-check-time: 5000000000\n\
                    experimental-snapshot-catch-up-entries: 7\n";
        std::fs::write(&path, keys).unwrap();
        let flags = [
            "--experimental-initial-corrupt-check",
            "--experimental-corrupt-check-time=5s",
            "--experimental-snapshot-catchup-entries=7",
        ];
        let variables = [
            ("ETCD_EXPERIMENTAL_INITIAL_CORRUPT_CHECK", "true"),
            ("ETCD_EXPERIMENTAL_CORRUPT_CHECK_TIME", "5s"),
            ("ETCD_EXPERIMENTAL_SNAPSHOT_CATCHUP_ENTRIES", "7"),
        ];
        let file = format!("--config-file={}", path.display());
        for loaded in [run(&flags), run_with(&[], &variables), run(&[&file])] {
            let (config, notices) = loaded.unwrap();
            assert!(config.feature_gates.enabled("InitialCorruptCheck"));
            assert_eq!(
                (config.corrupt_check_time, config.snapshot_catchup_entries),
                (Duration::from_secs(5), 7)
            );
            let warnings = warnings(&notices);
            assert!(warnings.contains("use --feature-gates=InitialCorruptCheck=true"), "{warnings}");
            assert!(warnings.contains("use --corrupt-check-time"), "{warnings}");
        }
    }

    #[test]
    fn the_successor_counts_if_both_are_set() {
        let (config, notices) = run(&[
            "--corrupt-check-time=2s",
            "--experimental-corrupt-check-time=1s",
            "--feature-gates=AllAlpha=true,CompactHashCheck=true",
            "--experimental-compact-hash-check-enabled=false",
            "--experimental-initial-corrupt-check=false",
        ])
        .unwrap();
        assert_eq!(config.corrupt_check_time, Duration::from_secs(2));
        assert!(config.feature_gates.enabled("CompactHashCheck"));
        assert!(!config.feature_gates.enabled("InitialCorruptCheck"));
        assert_eq!(warnings(&notices).matches("is ignored").count(), 2, "{notices:?}");
    }

    #[test]
    fn the_defaults_of_earlier_releases_are_accepted() {
        run(&["--logger=capnslog", "--discovery-fallback=proxy", "--v2-deprecation=not-yet", "--proxy=off"])
            .unwrap();
    }

    #[test]
    fn v2_discovery_and_the_v2_proxy_matter_only_without_data() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = format!("--data-dir={}", dir.path().display());
        let cases = [("--discovery=http://a:1/t", "--initial-cluster"), ("--proxy=on", "stanchion gateway")];
        for (flag, remedy) in cases {
            assert!(error(&[&data_dir, flag]).contains(remedy), "{flag}");
        }
        crate::testing::create_log(dir.path());
        for (flag, _) in cases {
            assert!(warnings(&run(&[&data_dir, flag]).unwrap().1).contains("the member has data"), "{flag}");
        }
    }

    #[test]
    fn the_emulated_v2_store_is_refused_only_if_it_would_be_served() {
        run(&["--experimental-enable-v2v3=/v2"]).unwrap();
        assert!(error(&["--experimental-enable-v2v3=/v2", "--enable-v2"]).contains("remove the flag"));
    }
}
