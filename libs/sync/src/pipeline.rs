//! Two state machines in sequence. Each has a thread and a queue, and other threads step it while it is idle.

use std::sync::Arc;

use crate::Mutex;

/// The first state machine of a [`Pipeline`].
pub trait First {
    /// An input, from any thread or as a report of the second machine.
    type Input;
    /// The result of a step, which the second machine processes.
    type Work;

    /// Whether the machine runs and its queue is empty.
    fn is_idle(&self) -> bool;
    /// Processes an input.
    fn step(&mut self, input: Self::Input) -> Self::Work;
    /// Queues work for the second machine's thread.
    fn hand_over(&self, work: Self::Work);
}

/// The second state machine of a [`Pipeline`].
pub trait Second {
    /// The result of a step of the first machine.
    type Work;
    /// An input for the first machine.
    type Report;

    /// Whether the queue is empty.
    fn is_idle(&self) -> bool;
    /// Whether any thread may process this work. Work that takes long belongs to the machine's own thread.
    fn is_short(work: &Self::Work) -> bool;
    /// Processes work, and reports its parts in order.
    fn process(&mut self, work: Self::Work, report: impl FnMut(Self::Report));
}

/// Queue of the first machine. Its thread takes an input only while it holds the machine's lock.
pub trait Inbox<T> {
    /// Appends an input and wakes the machine's thread.
    fn push(&self, input: T);
}

/// Two state machines in sequence.
///
/// Waking a thread often costs more than a step. So a thread with input runs the step itself if the machine is idle.
/// Two rules keep the order:
///
/// - A thread steps the first machine only if it gets the lock at once and the queue is empty. Otherwise it appends its
///   input to the queue, behind the earlier ones.
/// - A thread takes the second machine's lock before it releases that of the first, and only if the second queue is
///   empty. No later work can then be processed first.
///
/// No call blocks on a lock.
#[derive(Debug)]
pub struct Pipeline<F, S, Q> {
    first: Mutex<F>,
    inbox: Q,
    second: Arc<Mutex<S>>,
}

impl<F, S, Q> Pipeline<F, S, Q>
where
    F: First,
    S: Second<Work = F::Work, Report = F::Input>,
    Q: Inbox<F::Input>,
{
    /// Connects two machines. `inbox` is the queue of the first one.
    pub fn new(first: F, inbox: Q, second: Arc<Mutex<S>>) -> Self {
        Self { first: Mutex::new(first), inbox, second }
    }

    /// The first machine, for its own thread.
    pub fn first(&self) -> &Mutex<F> {
        &self.first
    }

    /// The first machine's queue.
    pub fn inbox(&self) -> &Q {
        &self.inbox
    }

    /// Steps the first machine with `input` if it is idle. Otherwise queues the input.
    pub fn offer(&self, input: F::Input) {
        self.step(input, F::hand_over);
    }

    /// Same as [`offer`](Self::offer). The calling thread also processes the resulting work if that is short and the
    /// second machine is idle.
    pub fn offer_through(&self, input: F::Input) {
        let mut here = None;
        self.step(input, |first, work| {
            let free = S::is_short(&work).then(|| self.second.try_lock()).flatten();
            match free.filter(|second| second.is_idle()) {
                Some(second) => here = Some((second, work)),
                None => first.hand_over(work),
            }
        });
        if let Some((mut second, work)) = here {
            // The second machine stays locked, so that its reports arrive in order.
            second.process(work, |report| self.offer(report));
        }
    }

    fn step(&self, input: F::Input, place: impl FnOnce(&F, F::Work)) {
        // Earlier input must be processed first.
        let Some(mut first) = self.first.try_lock().filter(|first| first.is_idle()) else {
            return self.inbox.push(input);
        };
        let work = first.step(input);
        place(&first, work);
    }
}
