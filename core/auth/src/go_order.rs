//! The order of a role's permissions on the same key.
//!
//! etcd appends a permission and calls Go's `sort.Sort`, which orders by key alone and is not stable. Later grants look
//! at the first permission on a key only, so members that order them differently would disagree on access. This module
//! therefore follows Go's algorithm (pattern-defeating quicksort, Go 1.19 and later) for the one case that occurs: a
//! sorted list with one new element at its end.

use crate::Permission;

/// Lists up to this length are sorted by insertion, which is stable.
const MAX_INSERTION: usize = 12;
/// From this length on a nearly sorted list is repaired by insertion, too.
const MIN_SHIFTING: usize = 50;

/// Adds a permission to a list that is sorted by key.
pub(crate) fn insert(permissions: &mut Vec<Permission>, new: Permission) {
    let len = permissions.len() + 1;
    let in_order = permissions.last().is_none_or(|last| last.key <= new.key);
    if in_order || len <= MAX_INSERTION || len >= MIN_SHIFTING {
        let place = permissions.partition_point(|held| held.key <= new.key);
        permissions.insert(place, new);
        return;
    }
    permissions.push(new);
    sort(permissions, 0, len);
}

fn less(list: &[Permission], a: usize, b: usize) -> bool {
    list[a].key < list[b].key
}

/// Sorts `list[from..to]`, which is shorter than [`MIN_SHIFTING`].
fn sort(list: &mut [Permission], mut from: usize, mut to: usize) {
    let (mut balanced, mut partitioned) = (true, true);
    while to - from > MAX_INSERTION {
        let len = to - from;
        if !balanced {
            break_patterns(list, from, to);
        }
        let (pivot, looks_sorted) = choose_pivot(list, from, to);
        if balanced && partitioned && looks_sorted && list[from..to].is_sorted_by(|a, b| a.key <= b.key) {
            return;
        }
        if from > 0 && !less(list, from - 1, pivot) {
            from = skip_equal(list, from, to, pivot);
            continue;
        }
        let middle;
        (middle, partitioned) = partition(list, from, to, pivot);
        let (left, right) = (middle - from, to - middle);
        balanced = left.min(right) >= len / 8;
        if left < right {
            sort(list, from, middle);
            from = middle + 1;
        } else {
            sort(list, middle + 1, to);
            to = middle;
        }
    }
    list[from..to].sort_by(|a, b| a.key.cmp(&b.key));
}

/// The median of three elements, and whether they were in order.
fn choose_pivot(list: &[Permission], from: usize, to: usize) -> (usize, bool) {
    let quarter = (to - from) / 4;
    let (mut a, mut b, mut c) = (from + quarter, from + quarter * 2, from + quarter * 3);
    let mut in_order = true;
    let mut order = |a: &mut usize, b: &mut usize| {
        if less(list, *b, *a) {
            std::mem::swap(a, b);
            in_order = false;
        }
    };
    order(&mut a, &mut b);
    order(&mut b, &mut c);
    order(&mut a, &mut b);
    (b, in_order)
}

/// Moves elements below the pivot in front of it. Returns its new place, and whether nothing had to be exchanged.
fn partition(list: &mut [Permission], from: usize, to: usize, pivot: usize) -> (usize, bool) {
    list.swap(from, pivot);
    let (mut low, mut high) = (from + 1, to - 1);
    let mut untouched = true;
    loop {
        while low <= high && less(list, low, from) {
            low += 1;
        }
        while low <= high && !less(list, high, from) {
            high -= 1;
        }
        if low > high {
            list.swap(high, from);
            return (high, untouched);
        }
        list.swap(low, high);
        untouched = false;
        low += 1;
        high -= 1;
    }
}

/// Moves elements equal to the pivot to the front, where none is smaller. Returns the place behind them.
fn skip_equal(list: &mut [Permission], from: usize, to: usize, pivot: usize) -> usize {
    list.swap(from, pivot);
    let (mut low, mut high) = (from + 1, to - 1);
    loop {
        while low <= high && !less(list, from, low) {
            low += 1;
        }
        while low <= high && less(list, from, high) {
            high -= 1;
        }
        if low > high {
            return low;
        }
        list.swap(low, high);
        low += 1;
        high -= 1;
    }
}

/// Exchanges three elements in the middle with others, chosen by a generator that depends on the length alone.
fn break_patterns(list: &mut [Permission], from: usize, to: usize) {
    let len = to - from;
    let mut random = len as u64;
    let mask = (1 << (usize::BITS - len.leading_zeros())) - 1;
    let middle = from + len / 4 * 2;
    for at in middle - 1..=middle + 1 {
        random ^= random << 13;
        random ^= random >> 7;
        random ^= random << 17;
        let mut other = random as usize & mask;
        if other >= len {
            other -= len;
        }
        list.swap(at, from + other);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PermissionType;

    /// Made by Go 1.26: the keys of a sorted list, the key that was appended, and the order after `sort.Sort`. Elements
    /// are numbered by their places before.
    const CASES: &str = include_str!("go_order.txt");

    fn permission(key: &str, number: usize) -> Permission {
        let range_end = format!("~{number}").into();
        Permission { kind: PermissionType::Read, key: key.to_owned().into(), range_end }
    }

    #[test]
    fn the_order_is_that_of_go() {
        let mut cases = 0;
        for line in CASES.lines() {
            let [keys, new, expected] = line.split(' ').collect::<Vec<_>>()[..] else {
                panic!("three fields in {line:?}");
            };
            let mut list: Vec<_> =
                keys.chars().enumerate().map(|(n, key)| permission(&key.to_string(), n)).collect();
            insert(&mut list, permission(new, keys.len()));
            let order: Vec<_> =
                list.iter().map(|p| String::from_utf8(p.range_end[1..].to_vec()).unwrap()).collect();
            assert_eq!(order.join(","), expected, "{line}");
            cases += 1;
        }
        assert!(cases > 100, "{cases}");
    }
}
