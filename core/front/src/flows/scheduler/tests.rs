//! Tests of the order and the limits of the scheduler.

use super::*;

const SIZES: Sizes = Sizes { main: 100, reserve: 0 };

/// Returns a scheduler with its main part in use, and the grant for it.
fn saturated<W>(sizes: Sizes) -> (Scheduler<W>, Grant) {
    let mut scheduler = Scheduler::new(sizes);
    let all = scheduler.try_take(&Flow::new("first", ""), sizes.main).unwrap();
    (scheduler, all)
}

/// Serves all waiting requests, one at a time. Returns their letters.
fn served(scheduler: &mut Scheduler<char>, mut running: Grant) -> String {
    let mut order = String::new();
    loop {
        scheduler.release(running);
        let Some((letter, grant)) = scheduler.next() else { return order };
        order.push(letter);
        running = grant;
    }
}

fn assert_idle<W>(scheduler: &Scheduler<W>) {
    assert_eq!(scheduler.state(), (0, 0));
    assert!(scheduler.queues.is_empty() && scheduler.order.is_empty());
    assert_eq!(scheduler.reserve, Shares::default());
}

#[test]
fn flows_get_equal_amounts() {
    for (large, small) in [
        (Flow::new("a", "/x/"), Flow::new("b", "/x/")),
        (Flow::new("kube", "/registry/pods/"), Flow::new("kube", "/registry/leases/")),
    ] {
        let (mut scheduler, all) = saturated(SIZES);
        (0..3).for_each(|_| _ = scheduler.enqueue(&large, 90, 'L'));
        (0..7).for_each(|_| _ = scheduler.enqueue(&small, 29, 's'));
        assert_eq!(served(&mut scheduler, all), "sssLsssLsL");
        assert_idle(&scheduler);
    }
}

#[test]
fn short_requests_do_not_wait_for_all_long_ones_of_their_flow() {
    let ((mut scheduler, all), flow) = (saturated(Sizes { reserve: 100, ..SIZES }), Flow::new("a", "/x/"));
    (0..3).for_each(|_| _ = scheduler.enqueue(&flow, 100, 'L'));
    (0..4).for_each(|_| _ = scheduler.enqueue(&flow, 40, 's'));
    assert_eq!(served(&mut scheduler, all), "ssLssLL");
    assert_idle(&scheduler);
}

#[test]
fn many_prefixes_give_a_client_no_larger_share() {
    let (mut scheduler, all) = saturated(Sizes { reserve: 80, ..SIZES });
    let wide = |n: usize| Flow::new("wide", &format!("/{n}/"));
    let reserved: Vec<Grant> = (0..100).filter_map(|n| scheduler.try_take(&wide(n), 10)).collect();
    assert_eq!(reserved.len(), 4, "half of the reserve");
    (0..6).for_each(|n| _ = scheduler.enqueue(&wide(n), 10, 'w'));
    (0..3).for_each(|_| _ = scheduler.enqueue(&Flow::new("narrow", "/a/"), 10, 'n'));
    assert_eq!(served(&mut scheduler, all), "wnwnwnwww");
    reserved.into_iter().for_each(|grant| scheduler.release(grant));
    assert_idle(&scheduler);
}

#[test]
fn a_quiet_flow_passes_while_a_heavy_one_holds_all_it_can() {
    let mut scheduler = Scheduler::new(Sizes { reserve: 40, ..SIZES });
    let heavy = Flow::new("a", "/heavy/");
    let held: Vec<Grant> = std::iter::from_fn(|| scheduler.try_take(&heavy, 5)).collect();
    assert_eq!(held.len(), 22);
    scheduler.enqueue(&heavy, 5, ());
    assert!(scheduler.try_take(&Flow::new("a", "/quiet/"), 10).is_some());
    assert!(scheduler.try_take(&Flow::new("b", "/heavy/"), 10).is_some());
    assert!(scheduler.try_take(&Flow::new("c", ""), 11).is_none(), "it is too large for the reserve");
}

#[test]
fn a_request_above_the_size_runs_alone_and_does_not_starve() {
    let (mut scheduler, mut running) = saturated(SIZES);
    scheduler.enqueue(&Flow::new("large", ""), 1000, 'L');
    let small = Flow::new("small", "");
    for turn in 1.. {
        assert!(scheduler.try_take(&small, 10).is_none(), "it would overtake");
        scheduler.enqueue(&small, 10, 's');
        scheduler.release(running);
        let (letter, grant) = scheduler.next().unwrap();
        running = grant;
        if letter == 'L' {
            assert_eq!(turn, 100);
            break;
        }
    }
    assert!(scheduler.next().is_none());
    assert_eq!(served(&mut scheduler, running), "s");
}

#[test]
fn a_cancelled_request_gives_back_its_turn_and_its_place() {
    let (mut scheduler, all) = saturated(SIZES);
    let (one, other) = (Flow::new("a", "/one/"), Flow::new("a", "/other/"));
    scheduler.enqueue(&one, 10, '1');
    for _ in 0..100 {
        let position = scheduler.enqueue(&one, 100, 'x');
        scheduler.cancel(&position);
        scheduler.cancel(&position);
    }
    scheduler.enqueue(&one, 10, '1');
    (0..3).for_each(|_| _ = scheduler.enqueue(&other, 10, 'o'));
    assert_eq!(served(&mut scheduler, all), "1o1oo");
    assert_idle(&scheduler);
}

#[test]
fn the_cancellation_of_the_first_request_lets_the_next_one_run() {
    let (mut scheduler, flow) = (Scheduler::new(SIZES), Flow::new("a", ""));
    let _running = scheduler.try_take(&flow, 50).unwrap();
    let large = scheduler.enqueue(&flow, 60, 'L');
    scheduler.enqueue(&flow, 50, 's');
    assert!(scheduler.next().is_none());
    scheduler.cancel(&large);
    assert_eq!(scheduler.next().unwrap().0, 's');
}

#[test]
fn requests_wait_for_a_grant_that_has_grown_and_for_a_smaller_size() {
    let (mut scheduler, flow) = (Scheduler::<()>::new(SIZES), Flow::new("a", ""));
    let mut first = scheduler.try_take(&flow, 50).unwrap();
    scheduler.resize(&mut first, 120);
    assert!(scheduler.try_take(&flow, 1).is_none());
    scheduler.sizes.main = 0;
    scheduler.release(first);
    let alone = scheduler.try_take(&flow, 1).unwrap();
    assert!(alone.is_first && scheduler.try_take(&flow, 1).is_none());
}

#[test]
fn random_requests_stay_within_the_sizes_and_all_end() {
    for seed in 1..=20_u64 {
        let mut state = seed;
        let mut random = |below: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) as usize % below
        };
        let mut scheduler = Scheduler::new(Sizes { reserve: 40, ..SIZES });
        let (mut running, mut waiting) = (Vec::new(), BTreeMap::new());
        for step in 0..3000 {
            let flow = Flow::new(["a", "b", "c"][random(3)], ["/1/", "/2/", ""][random(3)]);
            let amount = [1, 5, 30, 500][random(4)];
            match random(5) {
                0 | 1 if step < 1000 => match scheduler.try_take(&flow, amount) {
                    Some(grant) => running.push(grant),
                    None => _ = waiting.insert(step, scheduler.enqueue(&flow, amount, step)),
                },
                2 if step < 1000 => {
                    waiting.remove(&random(step + 1)).iter().for_each(|one| scheduler.cancel(one))
                }
                _ if !running.is_empty() => scheduler.release(running.swap_remove(random(running.len()))),
                _ => {}
            }
            while let Some((number, grant)) = scheduler.next() {
                assert!(waiting.remove(&number).is_some(), "seed {seed}");
                running.push(grant);
            }
            let held = running.iter().map(|grant| grant.amount).sum();
            assert_eq!(scheduler.state(), (held, waiting.len()), "seed {seed}");
            let runs_alone = running.iter().filter(|grant| grant.of_reserve.is_none()).count() == 1;
            assert!((held <= 140 || runs_alone) && (waiting.is_empty() || held > 0), "seed {seed}");
        }
        assert_idle(&scheduler);
    }
}
