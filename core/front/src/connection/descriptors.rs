//! Limits for file descriptors. Client connections may use only a part of them. The rest is reserved for the
//! member's files and its connections to peers.

use std::sync::Arc;

use anyhow::{Result, bail};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::connection::Offer;

/// Number of descriptors reserved for the member, as in etcd.
const RESERVED: u64 = 150;

/// Maximum number of connections to metrics listeners. They use the reserved descriptors, so that probes
/// succeed when clients have used up their part.
const METRICS_CONNECTIONS: usize = 30;

/// The soft limit that `setrlimit(2)` of macOS names as always valid.
const MACOS_OPEN_MAX: u64 = 10_240;

/// Raises the soft limit to the hard limit, as Go programs do at startup. Returns the maximum number of
/// client connections.
///
/// # Errors
/// The limit leaves no descriptors for clients.
pub fn raise_limit() -> Result<usize> {
    let limit = getrlimit(Resource::Nofile);
    // The hard limit of macOS is infinite, but its soft limit must be a number.
    let current = limit.maximum.or(limit.current.map(|current| current.max(MACOS_OPEN_MAX)));
    let raised = Rlimit { current, maximum: limit.maximum };
    if let Err(error) = setrlimit(Resource::Nofile, raised) {
        tracing::warn!(%error, limit = limit.current, "failed to raise the limit of file descriptors");
    }
    max_connections()
}

/// Returns the maximum number of client connections under the current soft limit.
///
/// # Errors
/// The limit leaves no descriptors for clients.
pub fn max_connections() -> Result<usize> {
    let current = getrlimit(Resource::Nofile).current;
    let Some(connections) = client_connections(current) else {
        bail!(
            "the process may open {} files, and a member needs {RESERVED} for itself: raise the limit \
             (LimitNOFILE in systemd, --ulimit nofile in docker, ulimit -n in a shell)",
            current.unwrap_or_default()
        );
    };
    Ok(connections)
}

/// Returns the part of `limit` for client connections, or `None` if nothing is left.
fn client_connections(limit: Option<u64>) -> Option<usize> {
    let left = limit.unwrap_or(u64::MAX).checked_sub(RESERVED).filter(|left| *left > 0)?;
    Some(usize::try_from(left).unwrap_or(usize::MAX))
}

/// Connection permits, shared by all listeners of a kind.
#[derive(Clone)]
pub(crate) struct Permits {
    clients: Arc<Semaphore>,
    metrics: Arc<Semaphore>,
    /// Number of the clients' permits that no tunnel takes.
    reserved: usize,
}

impl Permits {
    pub(crate) fn new(client_connections: usize) -> Permits {
        let clients = client_connections.min(Semaphore::MAX_PERMITS);
        Permits {
            clients: Arc::new(Semaphore::new(clients)),
            metrics: Arc::new(Semaphore::new(METRICS_CONNECTIONS)),
            reserved: clients / 2,
        }
    }

    /// Returns a permit for either end of a tunnel, if enough remain for new clients.
    pub(crate) fn for_tunnel(&self) -> Option<OwnedSemaphorePermit> {
        let permit = self.clients.clone().try_acquire_owned().ok()?;
        (self.clients.available_permits() >= self.reserved).then_some(permit)
    }

    /// Returns the permits for a listener that serves `offer`.
    pub(crate) fn of(&self, offer: Offer) -> &Arc<Semaphore> {
        if offer == Offer::Metrics { &self.metrics } else { &self.clients }
    }
}

#[cfg(test)]
mod tests {
    use super::{Permits, client_connections};

    #[test]
    fn tunnels_leave_permits_for_new_clients() {
        let permits = Permits::new(10);
        let _clients = permits.clients.try_acquire_many(3).unwrap();
        let tunnels: Vec<_> = std::iter::from_fn(|| permits.for_tunnel()).collect();
        assert_eq!((tunnels.len(), permits.clients.available_permits()), (2, 5));
    }

    #[test]
    fn clients_get_what_the_member_does_not_need() {
        assert_eq!(client_connections(Some(1024)), Some(874));
        assert_eq!(client_connections(Some(151)), Some(1));
        assert_eq!(client_connections(Some(150)), None);
        assert_eq!(client_connections(Some(64)), None);
        assert!(client_connections(None).is_some_and(|connections| connections > 1 << 30));
    }
}
