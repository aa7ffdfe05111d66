//! The other end of a connection: its address, and the name under which its requests count.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use http::Extensions;
use stanchion_member::{Caller, State};
use stanchion_sync::Mutex;
use tokio::sync::Notify;

use crate::flows::Client;

/// Shared handle of a connection. Two are equal if they belong to the same connection.
#[derive(Clone, Debug)]
pub(crate) struct Origin(Arc<Connection>);

#[derive(Debug)]
struct Connection {
    /// Address with its port.
    address: String,
    /// Name of the certificate, or else the address without its port.
    client: Client,
    /// The last credentials with their client. The verification of a signed token takes longer than a request.
    last_user: Mutex<Option<(Caller, Client)>>,
    /// Number of its requests that wait for memory before they are read.
    unread: AtomicUsize,
    is_closed: AtomicBool,
    closed: Notify,
}

impl PartialEq for Origin {
    fn eq(&self, other: &Origin) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

/// A request that counts as unread until this is dropped.
pub(crate) struct Unread<'a>(&'a AtomicUsize);

impl Drop for Unread<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Origin {
    /// Clients of a Unix socket have no `remote`.
    pub(crate) fn new(remote: Option<SocketAddr>, common_name: Option<&Client>) -> Origin {
        let host = || remote.map_or("unix".into(), |remote| remote.ip().to_canonical().to_string().into());
        Origin(Arc::new(Connection {
            address: remote.map_or("unix".to_owned(), |remote| remote.to_string()),
            client: common_name.filter(|name| !name.is_empty()).cloned().unwrap_or_else(host),
            last_user: Mutex::default(),
            unread: AtomicUsize::new(0),
            is_closed: AtomicBool::new(false),
            closed: Notify::new(),
        }))
    }

    /// Returns the connection of a plain HTTP request.
    pub(crate) fn of(extensions: &Extensions) -> Origin {
        extensions.get().cloned().unwrap_or_else(|| Origin::new(None, None))
    }

    pub(crate) fn address(&self) -> &str {
        &self.0.address
    }

    /// Returns the client of a request. Invalid credentials count like none.
    pub(crate) fn client(&self, caller: &Caller, server: &dyn State) -> Client {
        match caller {
            Caller::CommonName(name) if !name.is_empty() => name.clone(),
            Caller::Token(_) if server.auth_is_enabled() => {
                let mut last = self.0.last_user.lock();
                match &*last {
                    Some((known, client)) if known == caller => client.clone(),
                    // The member has not applied the login yet.
                    _ if server.await_token(caller).is_some() => self.0.client.clone(),
                    _ => {
                        let user = server.user(caller);
                        last.insert((caller.clone(), user.unwrap_or_else(|| self.0.client.clone()))).1.clone()
                    }
                }
            }
            _ => self.0.client.clone(),
        }
    }

    /// Counts a request as unread, unless the connection has `most` of them.
    pub(crate) fn leave_unread(&self, most: usize) -> Option<Unread<'_>> {
        let unread = Unread(&self.0.unread);
        (self.0.unread.fetch_add(1, Ordering::Relaxed) < most).then_some(unread)
    }

    /// Ends the connection with all its calls. Returns `false` if that was requested before.
    pub(crate) fn close(&self) -> bool {
        self.0.closed.notify_one();
        !self.0.is_closed.swap(true, Ordering::Relaxed)
    }

    /// Resolves after [`close`](Self::close).
    pub(crate) async fn closed(&self) {
        self.0.closed.notified().await;
    }
}
