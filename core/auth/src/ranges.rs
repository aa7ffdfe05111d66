//! The union of key ranges, as disjoint intervals in order.

use bytes::Bytes;

use crate::Permission;

/// Keys that a user may access in one way.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ranges {
    /// Invariant: sorted; each interval ends before the next one begins, and no two touch.
    intervals: Vec<Interval>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Interval {
    begin: Bytes,
    end: End,
}

/// The exclusive end of an interval. The order of variants makes `Open` the greatest.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum End {
    Before(Bytes),
    Open,
}

impl End {
    fn is_after(&self, key: &[u8]) -> bool {
        match self {
            End::Before(end) => &end[..] > key,
            End::Open => true,
        }
    }
}

/// Whether `range_end` asks for all keys from the first one on.
fn is_open_ended(range_end: &[u8]) -> bool {
    range_end == [0]
}

/// Whether a permission on this range can be granted.
pub(crate) fn is_valid(key: &[u8], range_end: &[u8]) -> bool {
    !key.is_empty() && (range_end.is_empty() || is_open_ended(range_end) || key < range_end)
}

impl Ranges {
    /// Merges the ranges of permissions. Invalid ranges, which old releases of etcd accepted, contribute nothing.
    pub(crate) fn merge<'a>(permissions: impl Iterator<Item = &'a Permission>) -> Ranges {
        let valid = permissions.filter(|p| is_valid(&p.key, &p.range_end));
        let mut sorted: Vec<Interval> = valid
            .map(|p| {
                let end = if is_open_ended(&p.range_end) {
                    End::Open
                } else if p.range_end.is_empty() {
                    // The smallest key after `key` is `key` and a zero byte.
                    End::Before([&p.key[..], &[0]].concat().into())
                } else {
                    End::Before(p.range_end.clone())
                };
                Interval { begin: p.key.clone(), end }
            })
            .collect();
        sorted.sort_by(|a, b| a.begin.cmp(&b.begin));
        let mut intervals: Vec<Interval> = Vec::with_capacity(sorted.len());
        for next in sorted {
            match intervals.last_mut() {
                Some(last)
                    if last.end.is_after(&next.begin) || last.end == End::Before(next.begin.clone()) =>
                {
                    if next.end > last.end {
                        last.end = next.end;
                    }
                }
                _ => intervals.push(next),
            }
        }
        intervals.shrink_to_fit();
        Ranges { intervals }
    }

    /// Whether all keys of a request's range are in the union. A range that ends at or before its first key holds no
    /// keys; as in etcd, it needs access to the first key all the same.
    pub(crate) fn cover(&self, key: &[u8], range_end: &[u8]) -> bool {
        if key.is_empty() {
            return false;
        }
        let after = self.intervals.partition_point(|interval| &interval.begin[..] <= key);
        let Some(interval) = after.checked_sub(1).map(|at| &self.intervals[at]) else {
            return false;
        };
        match &interval.end {
            End::Open => true,
            End::Before(end) => &end[..] > key && !is_open_ended(range_end) && range_end <= &end[..],
        }
    }
}
