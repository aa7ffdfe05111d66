//! Suggestions for mistyped flags and for flags with a new name.

use super::{flags, gates::GATES};

/// Returns the setting that the unknown flag `name` probably means, in command-line syntax.
pub(crate) fn suggestion(name: &str) -> Option<String> {
    if let Some(former) = name.strip_prefix("experimental-") {
        return successor(former);
    }
    let distance = |flag: &str| strsim::damerau_levenshtein(name, flag);
    let closest = flags::all().map(|flag| flag.name).min_by_key(|flag| distance(flag))?;
    (distance(closest) <= (name.len() / 4).max(1)).then(|| format!("--{closest}"))
}

/// Returns the present name of an experimental flag of etcd 3.6 and earlier. Some have become feature gates.
fn successor(former: &str) -> Option<String> {
    if let Some(flag) = flags::find(former) {
        return Some(format!("--{}", flag.name));
    }
    let letters = former.trim_start_matches("enable-").trim_end_matches("-enabled").replace('-', "");
    let (gate, ..) = GATES.iter().find(|(gate, ..)| gate.eq_ignore_ascii_case(&letters))?;
    Some(format!("--feature-gates={gate}=true"))
}

#[cfg(test)]
mod tests {
    use super::suggestion;

    #[test]
    fn unknown_flags_get_the_closest_known_one() {
        for (name, expected) in [
            ("data-dri", Some("--data-dir")),
            ("nmae", Some("--name")),
            ("listen-client-url", Some("--listen-client-urls")),
            ("initial_cluster", Some("--initial-cluster")),
            ("nope", None),
            ("x", None),
            ("experimental-compaction-batch-limit", Some("--compaction-batch-limit")),
            ("experimental-initial-corrupt-check", Some("--feature-gates=InitialCorruptCheck=true")),
            ("experimental-compact-hash-check-enabled", Some("--feature-gates=CompactHashCheck=true")),
            ("experimental-enable-lease-checkpoint", Some("--feature-gates=LeaseCheckpoint=true")),
            ("experimental-enable-v2v3", None),
        ] {
            assert_eq!(suggestion(name).as_deref(), expected, "{name}");
        }
    }
}
