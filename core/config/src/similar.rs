//! Suggestions for mistyped flags.

use super::flags;

/// Returns the setting that the unknown flag `name` probably means, in command-line syntax.
pub(crate) fn suggestion(name: &str) -> Option<String> {
    if let Some(flag) = name.strip_prefix("experimental-").and_then(flags::find) {
        return Some(format!("--{}", flag.name));
    }
    let distance = |flag: &str| strsim::damerau_levenshtein(name, flag);
    let closest = flags::all().map(|flag| flag.name).min_by_key(|flag| distance(flag))?;
    (distance(closest) <= (name.len() / 4).max(1)).then(|| format!("--{closest}"))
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
            ("experimental-max-learners", Some("--max-learners")),
        ] {
            assert_eq!(suggestion(name).as_deref(), expected, "{name}");
        }
    }
}
