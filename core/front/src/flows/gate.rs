//! A scheduler for several threads. Permits and waits return their shares when they are dropped.

use std::sync::Arc;

use stanchion_sync::Mutex;
use tokio::sync::oneshot;

use super::flow::Flow;
use super::scheduler::{Grant, Position, Scheduler, Sizes};

type Waker = oneshot::Sender<Permit>;

/// The entrance to one resource.
#[derive(Debug)]
pub(crate) struct Gate {
    scheduler: Mutex<Scheduler<Waker>>,
}

/// An amount of a resource.
#[derive(Debug)]
pub(crate) struct Permit {
    gate: Arc<Gate>,
    grant: Grant,
}

/// A place in the queue.
pub(crate) struct Waiting<'a> {
    gate: &'a Arc<Gate>,
    /// `None` after the turn.
    position: Option<Position>,
    turn: oneshot::Receiver<Permit>,
}

impl Gate {
    pub(crate) fn new(sizes: Sizes) -> Arc<Gate> {
        Arc::new(Gate { scheduler: Mutex::new(Scheduler::new(sizes)) })
    }

    /// Takes an amount if that needs no wait.
    pub(crate) fn try_take(self: &Arc<Self>, flow: &Flow, amount: usize) -> Option<Permit> {
        let grant = self.scheduler.lock().try_take(flow, amount)?;
        Some(Permit { gate: self.clone(), grant })
    }

    /// Takes a place in the queue.
    pub(crate) fn enqueue(self: &Arc<Self>, flow: &Flow, amount: usize) -> Waiting<'_> {
        let (waker, turn) = oneshot::channel();
        let position = self.change(|scheduler| scheduler.enqueue(flow, amount, waker));
        Waiting { gate: self, position: Some(position), turn }
    }

    /// Returns the amount in use, and the number of waiting requests.
    pub(crate) fn state(&self) -> (usize, usize) {
        self.scheduler.lock().state()
    }

    /// Changes the scheduler, and wakes the requests that then have room.
    pub(super) fn change<T>(self: &Arc<Self>, change: impl FnOnce(&mut Scheduler<Waker>) -> T) -> T {
        let mut scheduler = self.scheduler.lock();
        let result = change(&mut scheduler);
        let ready: Vec<_> = std::iter::from_fn(|| scheduler.next()).collect();
        drop(scheduler);
        for (waker, grant) in ready {
            // If the request has just been cancelled, its permit is dropped here, which needs the lock.
            let _ = waker.send(Permit { gate: self.clone(), grant });
        }
        result
    }
}

impl Permit {
    /// Whether the main part was empty before.
    pub(crate) fn is_first(&self) -> bool {
        self.grant.is_first
    }

    /// Changes the amount to one that is already in use.
    pub(crate) fn resize(&mut self, amount: usize) {
        self.gate.change(|scheduler| scheduler.resize(&mut self.grant, amount));
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.gate.change(|scheduler| scheduler.release(std::mem::take(&mut self.grant)));
    }
}

impl Waiting<'_> {
    /// Waits for the turn.
    pub(crate) async fn turn(mut self) -> Permit {
        let permit = (&mut self.turn).await.expect("the scheduler keeps the sender until the turn");
        self.position = None;
        permit
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        if let Some(position) = &self.position {
            self.gate.change(|scheduler| scheduler.cancel(position));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_new_event_passes_the_replays_of_its_prefix() {
        let (gate, live) = (Gate::new(Sizes { main: 2, reserve: 0 }), Flow::new("a", ""));
        let replay = Flow { is_replay: true, ..live.clone() };
        let [first, second, _third, event] =
            [&replay, &replay, &replay, &live].map(|flow| gate.enqueue(flow, 2));
        drop(first);
        drop(second);
        assert!(event.turn().now_or_never().is_some());
    }

    #[test]
    fn dropped_waits_and_permits_return_their_shares() {
        let (gate, flow) = (Gate::new(Sizes { main: 1, reserve: 0 }), Flow::new("a", ""));
        let first = gate.try_take(&flow, 1).unwrap();
        let [before_turn, after_turn, last] = [(); 3].map(|()| gate.enqueue(&flow, 1));
        drop(before_turn);
        assert_eq!(gate.state(), (1, 2));
        drop(first);
        assert_eq!(gate.state(), (1, 1));
        drop(after_turn);
        drop(last.turn().now_or_never().unwrap());
        assert_eq!(gate.state(), (0, 0));
    }
}
