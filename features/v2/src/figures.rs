//! Counters for `/v2/stats/store`.

use std::sync::atomic::{AtomicU64, Ordering};

use serde_json::{Map, Value};

use crate::record::Action;
use crate::write::Operation;

/// Names of the counters, in pairs for successful and failed requests.
const NAMES: [&str; 14] = [
    "getsSuccess",
    "getsFail",
    "setsSuccess",
    "setsFail",
    "deleteSuccess",
    "deleteFail",
    "updateSuccess",
    "updateFail",
    "createSuccess",
    "createFail",
    "compareAndSwapSuccess",
    "compareAndSwapFail",
    "compareAndDeleteSuccess",
    "compareAndDeleteFail",
];

/// Numbers of requests to this member by operation.
#[derive(Debug, Default)]
pub(crate) struct Figures([AtomicU64; NAMES.len()]);

impl Figures {
    pub(crate) fn count(&self, operation: Operation, succeeded: bool) {
        let pair = match operation.action() {
            Action::Set => 1,
            Action::Delete | Action::Expire => 2,
            Action::Update => 3,
            Action::Create => 4,
            Action::CompareAndSwap => 5,
            Action::CompareAndDelete => 6,
        };
        self.add(pair, succeeded);
    }

    pub(crate) fn count_read(&self, succeeded: bool) {
        self.add(0, succeeded);
    }

    fn add(&self, pair: usize, succeeded: bool) {
        self.0[2 * pair + usize::from(!succeeded)].fetch_add(1, Ordering::Relaxed);
    }

    /// Names and values.
    pub(crate) fn values(&self) -> Map<String, Value> {
        let values = self.0.iter().map(|counter| counter.load(Ordering::Relaxed).into());
        NAMES.iter().map(|name| (*name).to_owned()).zip(values).collect()
    }
}
