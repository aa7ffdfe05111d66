//! Checks that the calls on one key are linearizable. The versions give the only possible order of the writes.

use std::collections::HashMap;

/// A call that was not refused. Times come from one counter, and each put has a value of its own.
#[derive(Clone, Debug)]
pub struct Call {
    pub is_put: bool,
    pub value: String,
    pub began: u64,
    /// The time of the answer, and its version. `None` for a put with an unknown result.
    pub ended: Option<(u64, u64)>,
}

pub fn check(calls: &[Call]) -> Result<(), String> {
    let mut puts: HashMap<_, _> = calls.iter().filter(|it| it.is_put).map(|it| (&it.value, it)).collect();
    let mut by_version = HashMap::<u64, Vec<&Call>>::new();
    for call in calls {
        call.ended.into_iter().for_each(|(_, version)| by_version.entry(version).or_default().push(call));
    }
    let mut writers = HashMap::new();
    for (&version, seen) in &by_version {
        let value = if version == 0 { &String::new() } else { &seen[0].value };
        if seen.iter().any(|call| call.value != *value) {
            return Err(format!("version {version} has two values: {seen:?}"));
        }
        if version > 0 {
            let put =
                puts.remove(&seen[0].value).ok_or(format!("{value} was not put, or has two versions"))?;
            writers.insert(version, put);
        }
    }
    // The versions that no client has seen belong to the other puts, at best to the earliest ones.
    let mut unseen: Vec<_> = puts.into_values().collect();
    unseen.sort_by_key(|put| std::cmp::Reverse(put.began));
    // Each call takes effect as early as possible.
    let mut now = 0;
    for version in 0..=by_version.keys().copied().max().unwrap_or(0) {
        if version > 0 {
            let put = writers.remove(&version).or_else(|| unseen.pop());
            now = now.max(put.ok_or(format!("version {version} has no put"))?.began);
        }
        let seen = by_version.remove(&version).unwrap_or_default();
        if let Some(call) = seen.iter().find(|call| call.ended.is_some_and(|(time, _)| time < now)) {
            return Err(format!("{call:?} has ended before its version could exist"));
        }
        now = seen.iter().map(|call| call.began).fold(now, u64::max);
    }
    Ok(())
}

#[test]
fn stale_lost_and_repeated_writes_are_found() {
    let call = |is_put, value: &str, began, ended| Call { is_put, value: value.into(), began, ended };
    let after = |last| check(&[call(true, "a", 1, Some((2, 1))), call(true, "b", 3, None), last]);
    for (value, version, holds) in
        [("a", 1, true), ("b", 2, true), ("", 0, false), ("a", 2, false), ("b", 3, false), ("c", 2, false)]
    {
        assert_eq!(after(call(false, value, 4, Some((5, version)))).is_ok(), holds, "{value} {version}");
    }
    assert!(after(call(true, "c", 4, Some((5, 3)))).is_ok());
    assert!(after(call(true, "c", 4, Some((5, 1)))).is_err());
}
