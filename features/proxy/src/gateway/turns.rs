//! Weighted round robin among endpoints.

use super::endpoint::Endpoint;

/// State machine that chooses the endpoint for each connection.
///
/// Each choice adds the weight of every candidate to its credit. The candidate with the highest credit is chosen and pays the
/// sum of the weights. Equal weights thus give plain round robin, and different ones give proportional shares.
#[derive(Debug)]
pub(super) struct Turns(Vec<Candidate>);

#[derive(Debug)]
struct Candidate {
    priority: u16,
    weight: i64,
    credit: i64,
    is_failed: bool,
}

impl Turns {
    pub(super) fn new(endpoints: &[Endpoint]) -> Turns {
        let candidates = endpoints.iter().map(|endpoint| Candidate {
            priority: endpoint.priority,
            // RFC 2782: next to others, a record with weight 0 has a very small chance.
            weight: if endpoint.weight == 0 { 1 } else { 100 * i64::from(endpoint.weight) },
            credit: 0,
            is_failed: false,
        });
        Turns(candidates.collect())
    }

    /// Chooses an endpoint that is not in `tried`. Failed endpoints are chosen only if no other is left.
    pub(super) fn next(&mut self, tried: &[usize]) -> Option<usize> {
        let class = |candidate: &Candidate| (candidate.is_failed, candidate.priority);
        let untried = self.0.iter().enumerate().filter(|(place, _)| !tried.contains(place));
        let best = untried.map(|(_, candidate)| class(candidate)).min()?;
        let (mut chosen, mut total, mut highest) = (None, 0, i64::MIN);
        for (place, candidate) in self.0.iter_mut().enumerate() {
            if class(candidate) != best || tried.contains(&place) {
                continue;
            }
            candidate.credit += candidate.weight;
            total += candidate.weight;
            if candidate.credit > highest {
                (chosen, highest) = (Some(place), candidate.credit);
            }
        }
        self.0[chosen?].credit -= total;
        chosen
    }

    /// Records the result of a connection attempt. Returns whether it changes the state of the endpoint. After a change, the
    /// endpoints start a new round.
    pub(super) fn set_failed(&mut self, place: usize, is_failed: bool) -> bool {
        let is_change = self.0[place].is_failed != is_failed;
        if is_change {
            self.0[place].is_failed = is_failed;
            self.0.iter_mut().for_each(|candidate| candidate.credit = 0);
        }
        is_change
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn turns(records: &[(u16, u16)]) -> Turns {
        let candidate = |&(priority, weight): &(u16, u16)| {
            let mut endpoints = super::super::endpoint::of_list(&["a:1".to_owned()]).unwrap();
            endpoints[0].priority = priority;
            endpoints[0].weight = weight;
            endpoints.remove(0)
        };
        Turns::new(&records.iter().map(candidate).collect::<Vec<_>>())
    }

    fn choices(turns: &mut Turns, count: usize) -> Vec<usize> {
        (0..count).map(|_| turns.next(&[]).unwrap()).collect()
    }

    #[test]
    fn equal_endpoints_take_turns_and_failed_ones_are_the_last_resort() {
        let mut turns = turns(&[(0, 0); 3]);
        assert_eq!(choices(&mut turns, 6), [0, 1, 2, 0, 1, 2]);
        assert!(turns.set_failed(1, true));
        assert!(!turns.set_failed(1, true));
        assert_eq!(choices(&mut turns, 4), [0, 2, 0, 2]);
        assert_eq!(turns.next(&[0, 2]), Some(1));
        assert_eq!(turns.next(&[0, 1, 2]), None);
        turns.set_failed(0, true);
        turns.set_failed(2, true);
        assert!(turns.next(&[]).is_some());
        turns.set_failed(0, false);
        assert_eq!(choices(&mut turns, 3), [0, 0, 0]);
    }

    #[test]
    fn priorities_and_weights_of_records_count() {
        let mut turns = turns(&[(1, 0), (0, 3), (0, 1), (0, 0)]);
        let mut counts = [0; 4];
        choices(&mut turns, 4010).into_iter().for_each(|place| counts[place] += 1);
        assert_eq!(counts[0], 0);
        assert!((3000..=3010).contains(&counts[1]) && (1000..=1003).contains(&counts[2]), "{counts:?}");
        assert!((1..=11).contains(&counts[3]), "{counts:?}");
        (1..4).for_each(|place| _ = turns.set_failed(place, true));
        assert_eq!(turns.next(&[]), Some(0));
    }
}
