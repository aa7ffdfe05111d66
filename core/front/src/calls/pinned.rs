//! Counts the watch streams that stay at a blocked member. A client can renew its leases on another connection, so all clients
//! with the same host and library count as one.

use std::collections::HashMap;
use std::sync::Arc;

use stanchion_sync::Mutex;

use crate::calls::library::Library;
use crate::connection::origin::{Client, Origin};

/// The number of such streams of each client that has any.
#[derive(Clone, Debug, Default)]
pub(crate) struct PinnedWatches(Arc<Mutex<HashMap<(Client, Library), usize>>>);

/// Counts one stream until it is dropped.
pub(crate) struct PinnedWatch(PinnedWatches, (Client, Library));

impl PinnedWatches {
    pub(crate) fn add(&self, origin: &Origin, library: Library) -> PinnedWatch {
        let client = (origin.host().clone(), library);
        *self.0.lock().entry(client.clone()).or_default() += 1;
        PinnedWatch(self.clone(), client)
    }

    pub(crate) fn contains(&self, origin: &Origin, library: Library) -> bool {
        self.0.lock().contains_key(&(origin.host().clone(), library))
    }
}

impl Drop for PinnedWatch {
    fn drop(&mut self) {
        let PinnedWatch(PinnedWatches(counts), client) = self;
        let mut counts = counts.lock();
        match counts.get_mut(client) {
            Some(count @ 2..) => *count -= 1,
            _ => _ = counts.remove(client),
        }
    }
}
