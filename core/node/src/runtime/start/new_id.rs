//! Probes the peers of a member that has lost its log. [`NewIdWait`] takes the decision.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use stanchion_peer::Asker;
use stanchion_replica::supervisor::NewIdWait;

use crate::peers::probe;

/// Waits until a member that needs a new id may set its files aside. `others` returns the peer URLs of the other members, as
/// far as they are known.
pub async fn await_new_id(asker: &Asker, election_timeout: Duration, others: impl Fn() -> BTreeSet<String>) {
    let (mut wait, clock) = (NewIdWait::new(election_timeout), Instant::now());
    let ask = async |url: String| (url.clone(), probe(asker, &url).await);
    loop {
        let answers = join_all(wait.begin_round(others()).into_iter().map(ask)).await;
        if wait.end_round(clock.elapsed(), answers) {
            return;
        }
        tokio::time::sleep(NewIdWait::PAUSE).await;
    }
}
