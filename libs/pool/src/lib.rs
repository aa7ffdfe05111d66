//! The detached threads of a process. They run blocking calls that cannot be cancelled, such as a name lookup.
//!
//! A tokio runtime waits for its blocking tasks when it ends, so a call that hangs there would delay the stop or the repair of a
//! member. Nothing waits for this pool. A job never waits for another one, so each caller must limit the number of its jobs.

use std::collections::VecDeque;
use std::io;
use std::sync::{Condvar, Mutex, PoisonError};
use std::thread::Builder;
use std::time::Duration;

/// Time after which an idle thread ends.
const KEEP_ALIVE: Duration = Duration::from_secs(2);

static POOL: Pool = Pool::new(KEEP_ALIVE);

/// Runs `job` on an idle thread, or else on a new one.
///
/// # Errors
/// The system provides no thread.
pub fn spawn(job: impl FnOnce() + Send + 'static) -> io::Result<()> {
    POOL.spawn(Box::new(job))
}

type Job = Box<dyn FnOnce() + Send>;

struct Pool {
    state: Mutex<State>,
    has_job: Condvar,
    keep_alive: Duration,
}

struct State {
    idle_threads: usize,
    /// At most one for each idle thread.
    jobs: VecDeque<Job>,
}

impl Pool {
    const fn new(keep_alive: Duration) -> Pool {
        let state = Mutex::new(State { idle_threads: 0, jobs: VecDeque::new() });
        Pool { state, has_job: Condvar::new(), keep_alive }
    }

    fn spawn(&'static self, job: Job) -> io::Result<()> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if state.jobs.len() < state.idle_threads {
            state.jobs.push_back(job);
            self.has_job.notify_one();
            return Ok(());
        }
        drop(state);
        let work = move || {
            job();
            while let Some(job) = self.next_job() {
                job();
            }
        };
        Builder::new().name("detached".to_owned()).spawn(work).map(drop)
    }

    fn next_job(&self) -> Option<Job> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.idle_threads += 1;
        let waited = self.has_job.wait_timeout_while(state, self.keep_alive, |state| state.jobs.is_empty());
        let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        state.idle_threads -= 1;
        state.jobs.pop_front()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;
    use std::sync::{Arc, Barrier};
    use std::thread;

    use super::*;

    #[test]
    fn an_idle_thread_is_reused_and_a_blocked_one_delays_no_job() {
        static POOL: Pool = Pool::new(Duration::from_secs(3600));
        let run_together = |jobs: usize| {
            let ((sender, threads), barrier) = (channel(), Arc::new(Barrier::new(jobs)));
            for (sender, barrier) in std::iter::repeat_n((sender, barrier), jobs) {
                let job = move || {
                    barrier.wait();
                    sender.send(thread::current().id()).unwrap();
                };
                POOL.spawn(Box::new(job)).unwrap();
            }
            threads.iter().collect::<Vec<_>>()
        };
        let first = run_together(1);
        while POOL.state.lock().unwrap().idle_threads == 0 {
            thread::yield_now();
        }
        assert!(run_together(3).contains(&first[0]));
    }
}
