//! Counts the watch streams that stay at a blocked member. A client can renew its leases on another connection, so all clients
//! with the same host and library count as one.

use std::collections::HashMap;
use std::sync::Arc;

use stanchion_sync::Mutex;
use tokio::sync::Notify;

use crate::calls::library::Library;
use crate::connection::origin::{Client, Origin};

/// The number of such streams of each client that has any.
#[derive(Debug, Default)]
pub(crate) struct PinnedWatches {
    counts: Mutex<HashMap<(Client, Library), usize>>,
    /// Notified when a client has none left.
    pub(crate) released: Notify,
}

/// Counts one stream until it is dropped.
pub(crate) struct PinnedWatch {
    all: Arc<PinnedWatches>,
    client: (Client, Library),
}

impl PinnedWatches {
    pub(crate) fn add(self: &Arc<Self>, origin: &Origin, library: Library) -> PinnedWatch {
        let client = (origin.host().clone(), library);
        *self.counts.lock().entry(client.clone()).or_default() += 1;
        PinnedWatch { all: self.clone(), client }
    }

    pub(crate) fn contains(&self, origin: &Origin, library: Library) -> bool {
        self.counts.lock().contains_key(&(origin.host().clone(), library))
    }
}

impl Drop for PinnedWatch {
    fn drop(&mut self) {
        let mut counts = self.all.counts.lock();
        if let Some(count @ 2..) = counts.get_mut(&self.client) {
            *count -= 1;
        } else {
            counts.remove(&self.client);
            self.all.released.notify_waiters();
        }
    }
}
