//! Restorable states and obsolete objects, from names alone.

use super::*;

const FIRST: History = History { began_ms: 1000, cluster_id: 7 };
const SECOND: History = History { began_ms: 5000, cluster_id: 7 };

/// An entry of which all figures follow from the index: one write each 10 ms.
fn at(index: u64) -> Position {
    Position { index, term: 2, revision: index.cast_signed() + 1, time_ms: 1000 + index * 10 }
}

fn base(history: History, index: u64) -> Base {
    Base { history, at: at(index) }
}

fn segment(history: History, first: u64, last: u64) -> Segment {
    Segment { history, first, last: at(last) }
}

fn archive(bases: &[Base], segments: &[Segment]) -> Archive {
    let mut archive = Archive::default();
    for base in bases {
        archive.add(Name::Part(*base, 0));
        archive.add(Name::Complete(*base));
    }
    segments.iter().for_each(|segment| archive.add(Name::Segment(*segment)));
    archive
}

/// The retention that begins at `from_ms` in a history without silences that ends at `until_ms`.
fn from(from_ms: u64, until_ms: u64) -> Retention {
    Retention { period_ms: until_ms.saturating_sub(from_ms), until_ms }
}

fn spans(archive: &Archive) -> Vec<(u64, u64)> {
    archive.periods().iter().map(|period| (period.from.index, period.to.index)).collect()
}

#[test]
fn a_plan_has_the_newest_base_and_all_entries_behind_it() {
    let segments =
        [segment(FIRST, 1, 9), segment(FIRST, 10, 19), segment(FIRST, 20, 29), segment(FIRST, 30, 39)];
    let archive = archive(&[base(FIRST, 4), base(FIRST, 22)], &segments);
    let plan = |point| archive.plan(point).map(|plan| (plan.base.at.index, plan.segments));
    assert_eq!(plan(Point::Newest), Ok((22, segments[2..].to_vec())));
    assert_eq!(plan(Point::Revision(40)), Ok((22, segments[2..].to_vec())));
    assert_eq!(plan(Point::Revision(15)), Ok((4, segments[..2].to_vec())));
    assert_eq!(plan(Point::Entry { revision: 22, index: 21 }), Ok((4, segments[..3].to_vec())));
    // The segment with the first later entry shows that no earlier one is missing.
    assert_eq!(plan(Point::Time(1195)), Ok((4, segments[..3].to_vec())));
    assert_eq!(plan(Point::Revision(41)), Err(Unreachable::TooNew { newest: at(39) }));
    assert_eq!(plan(Point::Time(1391)), Err(Unreachable::TooNew { newest: at(39) }));
    assert_eq!(plan(Point::Revision(4)), Err(Unreachable::TooOld { oldest: at(4) }));
    assert_eq!(plan(Point::Time(1039)), Err(Unreachable::TooOld { oldest: at(4) }));
    assert_eq!(Archive::default().plan(Point::Newest), Err(Unreachable::Empty));
    assert_eq!(archive.plan_in(Some(SECOND), Point::Newest), Err(Unreachable::NoHistory(SECOND)));
}

#[test]
fn duplicates_are_left_out_and_gaps_refused() {
    let segments =
        [segment(FIRST, 5, 9), segment(FIRST, 5, 12), segment(FIRST, 8, 11), segment(FIRST, 13, 14)];
    let whole = archive(&[base(FIRST, 4)], &segments);
    assert_eq!(whole.plan(Point::Newest).unwrap().segments, [segments[1], segments[3]]);
    let mut torn = archive(&[base(FIRST, 4)], &[segments[0], segments[3]]);
    let cause = "segments after index 9 are missing".to_owned();
    assert_eq!(torn.plan(Point::Newest), Err(Unreachable::Gap { cause, before: Some(at(9)), after: None }));
    assert!(torn.plan(Point::Revision(9)).is_ok(), "before the gap");
    assert_eq!(spans(&torn), [(4, 9)]);
    torn.add(Name::Complete(base(FIRST, 13)));
    assert_eq!(spans(&torn), [(4, 9), (13, 14)]);
    assert!(torn.plan(Point::Newest).is_ok() && torn.plan(Point::Revision(12)).is_err());
    // An older history never replaces a damaged one silently.
    let mut both = archive(&[base(FIRST, 4)], &[segment(FIRST, 5, 22)]);
    both.add(Name::Complete(base(SECOND, 20)));
    both.add(Name::Segment(segment(SECOND, 22, 23)));
    for point in [Point::Newest, Point::Revision(23)] {
        assert!(matches!(both.plan(point), Err(Unreachable::Gap { .. })), "{point:?}");
    }
}

#[test]
fn in_format_1_the_history_with_the_last_write_counts() {
    // The second history began with a change of leadership, and the first one went on.
    let mut both =
        archive(&[base(FIRST, 4), base(SECOND, 10)], &[segment(FIRST, 5, 30), segment(SECOND, 11, 12)]);
    for point in [Point::Newest, Point::Time(1125), Point::Revision(20)] {
        assert_eq!(both.plan(point).unwrap().base.history, FIRST);
    }
    assert_eq!(both.plan_in(Some(SECOND), Point::Revision(12)).unwrap().base.history, SECOND);
    let kind = Kind::Origin(Cause::Restore, Descent { root: FIRST, timeline: SECOND });
    both.add(Name::Note(Note { history: SECOND, at: at(0), kind }));
    assert_eq!(both.head(), Some(SECOND), "with an origin, clocks do not matter");
}

#[test]
fn pruning_keeps_every_state_of_the_period() {
    let segments = [segment(FIRST, 1, 9), segment(FIRST, 10, 19), segment(FIRST, 20, 29)];
    let mut archive = archive(&[base(FIRST, 0), base(FIRST, 12), base(FIRST, 25)], &segments);
    let abandoned = base(FIRST, 14);
    archive.add(Name::Part(abandoned, 0));
    let lost = |archive: &Archive, from_ms| {
        archive.obsolete(from(from_ms, 1290), |_| true).names().collect::<Vec<_>>()
    };
    let first = [Name::Complete(base(FIRST, 0)), Name::Part(base(FIRST, 0), 0), Name::Part(abandoned, 0)];
    assert_eq!(lost(&archive, 1119), [first[2]]);
    assert_eq!(lost(&archive, 1120), [&first[..], &[Name::Segment(segments[0])]].concat());
    for from_ms in (1000..1300).step_by(7) {
        let (lost, mut left) = (lost(&archive, from_ms), Archive::default());
        archive.names().filter(|name| !lost.contains(name)).for_each(|name| left.add(name));
        for time_ms in from_ms..1300 {
            assert_eq!(left.plan(Point::Time(time_ms)).is_ok(), archive.plan(Point::Time(time_ms)).is_ok());
        }
    }
    archive.exclude(Name::Part(base(FIRST, 12), 0), "damaged".to_owned());
    assert_eq!(lost(&archive, 1120), [first[2]], "the older base takes its place");
}

#[test]
fn an_ended_history_goes_as_a_whole() {
    let archive =
        archive(&[base(FIRST, 4), base(SECOND, 50)], &[segment(FIRST, 5, 30), segment(SECOND, 51, 90)]);
    assert!(matches!(archive.plan(Point::Time(1400)), Err(Unreachable::Gap { .. })), "between the histories");
    assert_eq!(archive.obsolete(from(1499, 1900), |_| true), Pruning::default());
    let pruning = archive.obsolete(from(1500, 1900), |_| true);
    assert_eq!((pruning.names().count(), pruning.relies_on), (3, vec![base(SECOND, 50)]));
    assert_eq!(archive.obsolete(from(1500, 1900), |history| history == SECOND), Pruning::default());
}

#[test]
fn the_term_of_a_writer_fences_entries_of_earlier_terms_in_any_order() {
    let of_copy = Segment { history: FIRST, first: 10, last: Position { term: 3, ..at(12) } };
    let writer = Note { history: FIRST, at: Position { term: 3, ..at(10) }, kind: Kind::Writer(1) };
    let segments = [segment(FIRST, 5, 9), segment(FIRST, 10, 15), segment(FIRST, 16, 20), of_copy];
    let mut names: Vec<Name> = archive(&[base(FIRST, 4), base(FIRST, 17)], &segments).names().collect();
    names.push(Name::Note(writer));
    for _ in 0..2 {
        let mut archive = Archive::default();
        names.iter().for_each(|name| archive.add(*name));
        assert_eq!(
            archive.plan(Point::Newest),
            Ok(Plan { base: base(FIRST, 4), segments: vec![segments[0], of_copy] })
        );
        assert_eq!(spans(&archive), [(4, 12)]);
        names.reverse();
    }
}

#[test]
fn a_fork_names_the_history_that_it_has_replaced() {
    for (cause, before) in [(Cause::Fork, Some((FIRST, at(19)))), (Cause::Restore, None)] {
        let third = History { began_ms: 9000, ..SECOND };
        let mut archive = archive(&[base(FIRST, 4)], &[segment(FIRST, 5, 19)]);
        assert_eq!(archive.before_fork(), None);
        for (history, cause) in [(SECOND, cause), (third, Cause::Gap)] {
            let kind = Kind::Origin(cause, Descent { root: FIRST, timeline: SECOND });
            archive.add(Name::Note(Note { history, at: at(6), kind }));
            archive.add(Name::Complete(base(history, 6)));
            assert_eq!(archive.before_fork(), before);
        }
    }
}
