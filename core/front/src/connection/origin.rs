//! The other end of a connection: its address, and the name under which its requests count.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use http::Extensions;
use stanchion_member::{Caller, State, TunnelClient};
use stanchion_sync::Mutex;

use crate::connection::account::{Account, StreamAccount};

/// Name of a user, else of a certificate, else an address without its port. All connections of a client have the same.
pub(crate) type Client = Arc<str>;

/// Shared handle of a connection, or of one of its HTTP/2 streams.
#[derive(Clone, Debug)]
pub(crate) struct Origin {
    connection: Arc<Connection>,
    stream: Option<Arc<StreamAccount>>,
}

#[derive(Debug)]
struct Connection {
    /// Address with its port.
    address: String,
    /// Name of the certificate, or else the address without its port.
    client: Client,
    /// The last credentials with their client. The verification of a signed token takes longer than a request.
    last_user: Mutex<Option<(Caller, Client)>>,
    account: Account,
    verified: TunnelClient,
    /// The connection is the tunnel of a sick member.
    is_tunnel: bool,
    /// The state of the forwarding, such as its tunnel.
    outlet: Arc<tokio::sync::Mutex<Extensions>>,
}

impl Origin {
    /// Clients of a Unix socket have no `remote`.
    pub(crate) fn new(remote: Option<SocketAddr>, common_name: Option<&Client>) -> Origin {
        Origin::of_client(TunnelClient { remote, common_name: common_name.cloned() }, false)
    }

    /// Creates the origin of a client that has connected to this member, or to one that has opened a tunnel for it.
    pub(crate) fn of_client(verified: TunnelClient, is_tunnel: bool) -> Origin {
        let (remote, common_name) = (verified.remote, verified.common_name.as_ref());
        let host = || remote.map_or("unix".into(), |remote| remote.ip().to_canonical().to_string().into());
        let connection = Arc::new(Connection {
            address: remote.map_or("unix".to_owned(), |remote| remote.to_string()),
            client: common_name.filter(|name| !name.is_empty()).cloned().unwrap_or_else(host),
            last_user: Mutex::default(),
            account: Account::default(),
            verified,
            is_tunnel,
            outlet: Arc::default(),
        });
        Origin { connection, stream: None }
    }

    /// Returns the handle for a new stream of this connection.
    pub(super) fn with_stream(&self) -> Origin {
        Origin { connection: self.connection.clone(), stream: Some(Arc::default()) }
    }

    pub(super) fn stream(&self) -> Option<&Arc<StreamAccount>> {
        self.stream.as_ref()
    }

    /// Counts bytes that the connection has taken from this stream.
    pub(crate) fn taken(&self, bytes: usize) {
        if let Some(stream) = &self.stream {
            stream.progress.fetch_add(bytes, Relaxed);
        }
    }

    /// Returns the connection of a plain HTTP request.
    pub(crate) fn of(extensions: &Extensions) -> Origin {
        extensions.get().cloned().unwrap_or_else(|| Origin::new(None, None))
    }

    pub(crate) fn address(&self) -> &str {
        &self.connection.address
    }

    /// Returns the client of a request. Invalid credentials count like none.
    pub(crate) fn client(&self, caller: &Caller, server: &dyn State) -> Client {
        match caller {
            Caller::CommonName(name) if !name.is_empty() => name.clone(),
            Caller::Token(_) if server.auth_is_enabled() => {
                let mut last = self.connection.last_user.lock();
                match &*last {
                    Some((known, client)) if known == caller => client.clone(),
                    // The member has not applied the login yet.
                    _ if server.await_token(caller).is_some() => self.connection.client.clone(),
                    _ => {
                        let user = server.user(caller);
                        last.insert((caller.clone(), user.unwrap_or_else(|| self.connection.client.clone())))
                            .1
                            .clone()
                    }
                }
            }
            _ => self.connection.client.clone(),
        }
    }

    pub(crate) fn is_tunnel(&self) -> bool {
        self.connection.is_tunnel
    }

    pub(crate) fn tunnel_client(&self) -> TunnelClient {
        self.connection.verified.clone()
    }

    pub(crate) fn outlet(&self) -> &Arc<tokio::sync::Mutex<Extensions>> {
        &self.connection.outlet
    }

    pub(crate) fn account(&self) -> &Account {
        &self.connection.account
    }
}
