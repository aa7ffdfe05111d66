//! Watchers that also get events from a second source.

use proptest::prelude::*;
use stanchion_watch::{Hub, Options, ResponseKind};

use crate::store::{Store, drain, key};

const REVISIONS: i64 = 40;

/// Each third revision changes another key than the watched one.
fn write(store: &mut Store, hub: &mut Hub) {
    store.put(hub, if (store.revision + 1) % 3 == 0 { b"b" } else { b"a" });
}

proptest! {
    #[test]
    fn each_event_arrives_once_and_in_order(steps in prop::collection::vec((0..7, 1..4i64), 0..120)) {
        let (mut ahead, mut its_hub) = (Store::default(), Hub::new(0, 1));
        (0..REVISIONS).for_each(|_| write(&mut ahead, &mut its_hub));
        let (mut store, mut hub) = (Store::default(), Hub::new(0, 2));
        (0..4).for_each(|_| write(&mut store, &mut hub));
        let stream = hub.open();
        hub.create(stream, 0, key("a"), Options { start_revision: 1, ..Options::default() }).unwrap();
        let (mut next, mut scan, mut received) = (1, None, Vec::new());
        let recovery = [0, 2, 3, 4, 4].repeat(2 * REVISIONS as usize).into_iter().map(|step| (step, 0));
        for (step, count) in steps.into_iter().chain(recovery) {
            match step {
                0 if store.revision < REVISIONS => write(&mut store, &mut hub),
                1 => {
                    let revisions = next..=REVISIONS.min(next + count - 1);
                    let events = ahead.events.iter().filter(|it| it.key == "a" && revisions.contains(&it.revision));
                    if hub.supply(stream, 0, *revisions.end(), events.cloned().collect()) {
                        next = revisions.end() + 1;
                    }
                }
                2 if scan.is_none() => scan = hub.begin_catch_up().map(|job| job.run(&store)),
                3 => scan.take().into_iter().for_each(|done| hub.finish_catch_up(done)),
                4 => {
                    if let Some(ResponseKind::Events { events, .. }) = hub.poll(stream).map(|it| it.kind) {
                        received.extend(events.iter().map(|event| event.revision));
                    }
                }
                5 => next = hub.continuation(stream, 0).unwrap().1.start_revision,
                6 if store.revision < REVISIONS => {
                    let mut unseen = Hub::new(store.revision, 1);
                    write(&mut store, &mut unseen);
                    hub.restore(store.revision);
                }
                _ => {}
            }
        }
        prop_assert_eq!(received, (1..=REVISIONS).filter(|it| it % 3 != 0).collect::<Vec<_>>());
    }
}

#[test]
fn progress_never_falls_behind_that_of_the_second_source() {
    let mut hub = Hub::new(1, 8);
    let stream = hub.open();
    for (id, progress_notify) in [(1, true), (2, false)] {
        hub.create(stream, id, key("a"), Options { progress_notify, ..Options::default() }).unwrap();
        assert!(hub.supply(stream, id, 5, [].into()));
    }
    (0..2).for_each(|_| hub.progress_tick(stream));
    assert!(!hub.request_progress(stream));
    assert_eq!(drain(&mut hub, stream), ["1@1 created", "1@5 progress", "2@1 created"]);
}

#[test]
fn the_second_source_answers_a_progress_request_unless_a_watcher_is_ahead() {
    let mut hub = Hub::new(1, 8);
    let stream = hub.open();
    assert!(!hub.supply_progress(stream, 5));
    hub.create(stream, 1, key("a"), Options::default()).unwrap();
    assert_eq!([5, 4, 5].map(|revision| hub.supply_progress(stream, revision)), [true, false, true]);
    assert!(!hub.request_progress(stream));
    assert_eq!(drain(&mut hub, stream), ["1@1 created", "-1@5 progress", "-1@5 progress"]);
}

#[test]
fn notifications_continue_while_the_second_source_is_quiet() {
    let mut hub = Hub::new(1, 8);
    let stream = hub.open();
    hub.create(stream, 1, key("a"), Options { progress_notify: true, ..Options::default() }).unwrap();
    assert!([5, 5, 4].into_iter().all(|revision| hub.supply(stream, 1, revision, [].into())));
    assert_eq!(drain(&mut hub, stream), ["1@1 created", "1@5 progress", "1@5 progress"]);
}
