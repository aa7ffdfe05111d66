//! TCP gateway: accepts connections on one address and forwards each to a member of the cluster.
//!
//! `command` has the flags, `endpoint` reads the addresses of the members, `turns` chooses among them, `balancer` connects,
//! and `relay` copies the data.
//!
//! - An idle connection has no buffers. Each read allocates one and releases it when the data has been sent.
//! - A closed direction leaves the other one open.

mod balancer;
mod command;
mod endpoint;
mod relay;
mod turns;

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use balancer::Balancer;
pub use command::{Cli, Command, Start};
use endpoint::{CONNECT_TIMEOUT, Endpoint};

/// Pause after a connection could not be accepted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(10);

/// Reason why the gateway does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// An endpoint does not have the form of a TCP address.
    #[error("invalid endpoint {0:?}; write HOST:PORT or http://HOST:PORT")]
    Endpoint(String),
    /// `--endpoints` is empty.
    #[error("no endpoint is given; write --endpoints=HOST:PORT,HOST:PORT")]
    None,
    /// The domain has no records, or no DNS server answers.
    #[error(
        "--discovery-srv: {reason}; create records for _etcd-client-ssl._tcp.{domain}, or write --endpoints instead"
    )]
    Records {
        /// Domain of the records.
        domain: String,
        /// Cause.
        reason: String,
    },
    /// The DNS records contain only endpoints without TLS.
    #[error("the DNS records of {0} have no https endpoint; accept http endpoints with --insecure-discovery")]
    Insecure(String),
    /// `--trusted-ca-file` cannot be used.
    #[error("--trusted-ca-file cannot be used")]
    Authority(#[from] stanchion_tls::ConfigError),
    /// No host name has an address.
    #[error("no endpoint can be resolved; check their names and the DNS server ({0})")]
    Unresolvable(String),
    /// The gateway would forward connections to itself.
    #[error(
        "endpoint {endpoint} is the address on which the gateway listens ({listener}); change one of them"
    )]
    Loop {
        /// Endpoint as configured.
        endpoint: String,
        /// Listen address.
        listener: SocketAddr,
    },
    /// An error of the operating system.
    #[error("the listener has no address")]
    Listener(#[source] std::io::Error),
}

/// Gateway that is ready to forward connections.
#[derive(Debug)]
pub struct Gateway {
    listener: TcpListener,
    balancer: Arc<Balancer>,
}

impl Gateway {
    /// Reads the endpoints from the flags or from DNS. `listener` is bound to the listen address.
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn open(start: &Start, listener: TcpListener) -> Result<Gateway, StartError> {
        let endpoints = start.endpoints().await?;
        let own = listener.local_addr().map_err(StartError::Listener)?;
        check_addresses(&endpoints, own).await?;
        let addresses: Vec<String> = endpoints.iter().map(ToString::to_string).collect();
        tracing::info!(address = %own, endpoints = ?addresses, "ready to proxy client requests");
        Ok(Gateway { listener, balancer: Arc::new(Balancer::new(endpoints, start.retry_delay())) })
    }

    /// Forwards connections until `stop` completes, and returns its output. Open connections then have
    /// `finish_timeout` to finish. At most `connections_max` are open at once; others wait in the kernel's queue.
    pub async fn serve<S>(
        self,
        connections_max: usize,
        finish_timeout: Duration,
        stop: impl Future<Output = S>,
    ) -> S {
        let Gateway { listener, balancer } = self;
        // Aborted at the end of this function.
        let _retries = balancer.start_retries();
        let mut connections = JoinSet::new();
        let mut stop = std::pin::pin!(stop);
        let stopped = loop {
            tokio::select! {
                stopped = &mut stop => break stopped,
                Some(_) = connections.join_next() => {}
                accepted = listener.accept(), if connections.len() < connections_max => match accepted {
                    Ok((client, _)) => {
                        connections.spawn(forward(client, balancer.clone()));
                        if connections.len() == connections_max {
                            tracing::warn!(limit = connections_max, "too many connections; new ones wait until others end");
                        }
                    }
                    Err(error) => {
                        tracing::warn!(%error, "failed to accept connection");
                        sleep(ACCEPT_PAUSE).await;
                    }
                },
            }
        };
        drop(listener);
        tracing::info!(connections = connections.len(), "no new connections; open ones may finish");
        let finish = async { while connections.join_next().await.is_some() {} };
        if timeout(finish_timeout, finish).await.is_err() {
            tracing::info!(connections = connections.len(), "closing connections that are still open");
        }
        stopped
    }
}

/// Forwards one connection. Without a reachable endpoint, the client's connection is closed.
async fn forward(client: TcpStream, balancer: Arc<Balancer>) {
    // The future of a connection attempt is large. In a box, it does not take memory after the attempt.
    let Some(server) = Box::pin(balancer.connect()).await else { return };
    // An error means that one end has reset the connection. Both ends then see that it is closed.
    if let Err(error) = relay::relay(client, server).await {
        tracing::debug!(%error, "connection ended");
    }
}

/// Refuses endpoints that lead back to the gateway, and a list in which no name has an address. A single name without an
/// address only causes a warning, because a member may be absent from DNS while it is down.
async fn check_addresses(endpoints: &[Endpoint], own: SocketAddr) -> Result<(), StartError> {
    let mut failures = Vec::new();
    for endpoint in endpoints {
        let found = timeout(CONNECT_TIMEOUT, stanchion_net::resolve(&endpoint.host, endpoint.port)).await;
        let error = match found {
            Ok(Ok(addresses)) => {
                if addresses.into_iter().any(|address| leads_to(address, own)) {
                    return Err(StartError::Loop { endpoint: endpoint.to_string(), listener: own });
                }
                continue;
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => "no answer from the DNS server".to_owned(),
        };
        tracing::warn!(endpoint = %endpoint, error, "failed to resolve endpoint host");
        failures.push(format!("{endpoint}: {error}"));
    }
    if failures.len() == endpoints.len() {
        Err(StartError::Unresolvable(failures.join("; ")))
    } else {
        Ok(())
    }
}

/// Tells whether connections to `address` arrive at the listener `own`.
fn leads_to(address: SocketAddr, own: SocketAddr) -> bool {
    // Only addresses of this machine can be bound.
    let is_local = |ip: IpAddr| UdpSocket::bind((ip, 0)).is_ok();
    address.port() == own.port()
        && (address.ip() == own.ip() || own.ip().is_unspecified() && is_local(address.ip()))
}
