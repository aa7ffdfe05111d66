//! Workloads, with one file per family. The engine decides when operations run and records their latencies.

pub(crate) mod churn;
pub(crate) mod kube;
pub(crate) mod lease;
pub(crate) mod list;
pub(crate) mod maintenance;
pub(crate) mod mixed;
pub(crate) mod new_clients;
pub(crate) mod put;
pub(crate) mod range;
pub(crate) mod txn;
pub(crate) mod watch;
mod watch_cache;

use std::sync::Arc;

use bytes::Bytes;
use rand_xoshiro::Xoshiro256PlusPlus;

use crate::engine::Thread;
use crate::error::Failure;
use crate::keys::{Keys, Order, Values};

/// Largest value in bytes. It leaves room for the rest of the request within etcd's default limit.
const VALUE_BYTES_MAX: usize = 1 << 20;

/// Keys and values of a workload.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct DataArgs {
    /// Number of different keys
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..))]
    keys: u64,
    /// Order of the keys
    #[arg(long, value_enum, default_value_t = Order::Random)]
    order: Order,
    /// Size of a value in bytes, up to 1 MiB
    #[arg(long, default_value_t = 256, value_parser = value_size)]
    value_size: usize,
    /// Spread the sizes of the values evenly between this one and --value-size
    #[arg(long)]
    smallest_value: Option<usize>,
}

/// Settings for all workloads.
#[derive(Clone, Debug)]
pub(crate) struct Common {
    pub(crate) prefix: String,
    pub(crate) seed: u64,
}

/// Keys and values of a workload.
#[derive(Clone)]
pub(crate) struct Data {
    pub(crate) keys: Arc<Keys>,
    pub(crate) values: Arc<Values>,
}

impl DataArgs {
    pub(crate) fn data(&self, common: &Common) -> Data {
        // Each number of keys has a prefix of its own, so that a count does not include keys of earlier runs.
        let prefix = format!("{}k{}/", common.prefix, self.keys);
        Data {
            keys: Arc::new(Keys::new(&prefix, self.keys, self.order)),
            values: Arc::new(
                Values::new(self.value_size, common.seed)
                    .down_to(self.smallest_value.unwrap_or(self.value_size)),
            ),
        }
    }
}

impl Data {
    /// Next key, with a value.
    fn draw(&self, thread: &Thread) -> (Bytes, Bytes) {
        let random: &mut Xoshiro256PlusPlus = &mut thread.random.borrow_mut();
        (self.keys.at(self.keys.choose(random)), self.values.draw(random))
    }
}

fn value_size(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(size) if size <= VALUE_BYTES_MAX => Ok(size),
        Ok(size) => Err(format!("{size} bytes are more than etcd takes: at most {VALUE_BYTES_MAX}")),
        Err(error) => Err(format!("{error}")),
    }
}

/// Error for a response that contradicts earlier writes.
fn wrong_answer(thread: &Thread, what: String) -> Failure {
    Failure::Foreign { endpoint: thread.connections[0].endpoint().to_owned(), what }
}
