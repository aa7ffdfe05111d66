//! A pipeline in thread schedules that shuttle controls. Threads switch at every lock.
//!
//! `cargo test -p stanchion-sync --features shuttle --test schedules`

#[path = "../src/pipeline.rs"]
#[allow(dead_code, unreachable_pub, reason = "the module is public in the crate")]
mod pipeline;

use std::collections::VecDeque;
use std::sync::Arc;

use pipeline::{First, Inbox, Pipeline, Second};
use shuttle::scheduler::{PctScheduler, RandomScheduler, Scheduler};
use shuttle::{Config, Runner, thread};
// `pipeline` takes its lock from the root of the crate that contains it.
use stanchion_sync::scheduled::{Condvar, Mutex};

/// A queue. `None` ends the thread that reads it.
struct Queue<T> {
    items: Mutex<VecDeque<Option<T>>>,
    filled: Condvar,
}

impl<T> Queue<T> {
    fn new() -> Arc<Self> {
        Arc::new(Self { items: Mutex::new(VecDeque::new()), filled: Condvar::new() })
    }

    fn send(&self, item: Option<T>) {
        self.items.lock().push_back(item);
        self.filled.notify_one();
    }

    fn is_empty(&self) -> bool {
        self.items.lock().is_empty()
    }

    /// Waits for an item, which stays in the queue.
    fn wait(&self) {
        let mut items = self.items.lock();
        while items.is_empty() {
            items = self.filled.wait(items);
        }
    }

    fn take(&self) -> Option<Option<T>> {
        self.items.lock().pop_front()
    }
}

impl<T> Inbox<T> for Arc<Queue<T>> {
    fn push(&self, input: T) {
        self.send(Some(input));
    }
}

#[derive(Debug)]
enum Input {
    /// The next number of a thread.
    Propose { thread: usize, number: u32 },
    /// The entry with this index is applied.
    Applied(u32),
}

/// An entry of the log.
#[derive(Debug)]
struct Entry {
    index: u32,
    thread: usize,
    number: u32,
}

/// Gives each proposal the next index.
struct Log {
    inbox: Arc<Queue<Input>>,
    to_store: Arc<Queue<Vec<Entry>>>,
    last: u32,
    applied: u32,
}

impl First for Log {
    type Input = Input;
    type Work = Vec<Entry>;

    fn is_idle(&self) -> bool {
        self.inbox.is_empty()
    }

    fn step(&mut self, input: Input) -> Vec<Entry> {
        match input {
            Input::Propose { thread, number } => {
                self.last += 1;
                vec![Entry { index: self.last, thread, number }]
            }
            Input::Applied(index) => {
                assert_eq!(index, self.applied + 1, "reports arrive in order");
                self.applied = index;
                Vec::new()
            }
        }
    }

    fn hand_over(&self, work: Vec<Entry>) {
        if !work.is_empty() {
            self.to_store.send(Some(work));
        }
    }
}

const THREADS: usize = 3;
const NUMBERS: u32 = 3;

struct Store {
    inbox: Arc<Queue<Vec<Entry>>>,
    applied: u32,
    numbers: [u32; THREADS],
}

impl Second for Store {
    type Work = Vec<Entry>;
    type Report = Input;

    fn is_idle(&self) -> bool {
        self.inbox.is_empty()
    }

    fn is_short(work: &Vec<Entry>) -> bool {
        !work.is_empty()
    }

    fn process(&mut self, work: Vec<Entry>, mut report: impl FnMut(Input)) {
        for Entry { index, thread, number } in work {
            assert_eq!(index, self.applied + 1, "entries are applied in the order of the log");
            assert_eq!(number, self.numbers[thread] + 1, "a thread's proposals keep their order");
            (self.applied, self.numbers[thread]) = (index, number);
            report(Input::Applied(index));
        }
    }
}

fn three_threads_propose() {
    let (inbox, to_store) = (Queue::new(), Queue::new());
    let log = Log { inbox: inbox.clone(), to_store: to_store.clone(), last: 0, applied: 0 };
    let store = Arc::new(Mutex::new(Store { inbox: to_store.clone(), applied: 0, numbers: [0; THREADS] }));
    let pipeline = Arc::new(Pipeline::new(log, inbox.clone(), store.clone()));

    let (first, queue) = (pipeline.clone(), inbox.clone());
    let log_thread = thread::spawn(move || {
        loop {
            queue.wait();
            let mut log = first.first().lock();
            while let Some(input) = queue.take() {
                let Some(input) = input else { return };
                let work = log.step(input);
                log.hand_over(work);
            }
        }
    });
    let (second, queue, all) = (pipeline.clone(), to_store.clone(), store.clone());
    let store_thread = thread::spawn(move || {
        loop {
            queue.wait();
            let mut store = all.lock();
            match queue.take() {
                Some(Some(work)) => store.process(work, |report| second.offer(report)),
                Some(None) => return,
                None => {}
            }
        }
    });
    let proposers = (0..THREADS).map(|thread| {
        let pipeline = pipeline.clone();
        thread::spawn(move || {
            for number in 1..=NUMBERS {
                let input = Input::Propose { thread, number };
                if thread == 0 { pipeline.offer(input) } else { pipeline.offer_through(input) }
            }
        })
    });
    proposers.collect::<Vec<_>>().into_iter().for_each(|proposer| proposer.join().unwrap());

    inbox.send(None);
    log_thread.join().unwrap();
    to_store.send(None);
    store_thread.join().unwrap();
    // Reports that arrived after the end of the first thread.
    let mut log = pipeline.first().lock();
    while let Some(input) = inbox.take() {
        log.step(input.unwrap());
    }
    let all = THREADS as u32 * NUMBERS;
    assert_eq!((log.last, store.lock().applied, log.applied), (all, all, all));
}

fn run(scheduler: impl Scheduler + 'static) {
    Runner::new(scheduler, Config::new()).run(three_threads_propose);
}

#[test]
fn random_schedules() {
    run(RandomScheduler::new(5_000));
}

#[test]
fn schedules_with_few_switches() {
    run(PctScheduler::new(3, 5_000));
}
