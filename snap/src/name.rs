//! File names in a snapshot directory.

/// The name under which etcd installs a database.
pub(crate) const INSTALLED: &str = "db";

/// `<term16>-<index16>.snap`. The term comes first, unlike the sequence number and index of log segments.
pub(crate) fn snapshot(term: u64, index: u64) -> String {
    format!("{term:016x}-{index:016x}.snap")
}

/// `<index16>.snap.db`.
pub(crate) fn database(index: u64) -> String {
    format!("{index:016x}.snap.db")
}

/// Whether this is the name of a snapshot file.
pub(crate) fn is_snapshot(name: &str) -> bool {
    snapshot_place(name).is_some()
}

/// Term and index in the name of a snapshot file.
pub(crate) fn snapshot_place(name: &str) -> Option<(u64, u64)> {
    let (term, index) = name.strip_suffix(".snap")?.split_once('-')?;
    let number = |text: &str| is_hex16(text).then(|| u64::from_str_radix(text, 16).ok()).flatten();
    Some((number(term)?, number(index)?))
}

/// Index in the name of a received database.
pub(crate) fn database_index(name: &str) -> Option<u64> {
    let stem = name.strip_suffix(".snap.db").filter(|stem| is_hex16(stem))?;
    u64::from_str_radix(stem, 16).ok()
}

/// Whether a crash has left this file: an incomplete snapshot or database, or the target of etcd's defragmentation.
pub(crate) fn is_orphan(name: &str) -> bool {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    name.strip_prefix("tmp-").is_some_and(is_snapshot)
        || ["tmp", "db.tmp."].iter().any(|prefix| name.strip_prefix(prefix).is_some_and(is_number))
}

fn is_hex16(text: &str) -> bool {
    text.len() == 16 && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_etcds() {
        assert_eq!(snapshot(2, 11), "0000000000000002-000000000000000b.snap");
        assert_eq!(snapshot_place(&snapshot(2, u64::MAX)), Some((2, u64::MAX)));
        assert_eq!(database_index(&database(74)), Some(74));
        for name in
            ["db", "0000000000000002-000000000000000b.snap.broken", "2-b.snap", "000000000000004a.snap.db"]
        {
            assert!(!is_snapshot(name), "{name}");
        }
        assert_eq!(database_index("000000000000004A.snap.db"), None);
        assert!(
            is_orphan("tmp123") && is_orphan("db.tmp.7") && is_orphan(&format!("tmp-{}", snapshot(1, 2)))
        );
        for name in ["db", "tmp", "tmpl.html", "tmp1.txt", "tmp-notes", "db.tmp.old", "db.tmpl"] {
            assert!(!is_orphan(name), "{name}");
        }
    }
}
