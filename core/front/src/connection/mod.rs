//! Client connections below HTTP: sockets, TLS handshakes, event loops, keep-alive and the memory of transfers.

pub(crate) mod accept;
mod account;
mod authority;
pub(crate) mod coalescing;
pub(crate) mod connection_limits;
pub(crate) mod descriptors;
pub(crate) mod event_loops;
pub(crate) mod executor;
pub(crate) mod frames;
pub(crate) mod half_closed;
pub(crate) mod handshakes;
pub(crate) mod inspected;
mod link_window;
pub(crate) mod origin;
mod pings;
pub(crate) mod transfers;
pub(crate) mod unread;
pub(crate) mod wake_flag;

/// Protocols and endpoints of a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Offer {
    /// gRPC over HTTP/2, everything else over HTTP/1.1.
    Everything,
    /// gRPC only.
    Grpc,
    /// The JSON gateway and the plain HTTP endpoints only.
    Http,
    /// `/metrics` and the health endpoints only.
    Metrics,
}

impl Offer {
    /// Returns the name that etcd uses in its log.
    #[must_use]
    pub fn traffic(self) -> &'static str {
        match self {
            Offer::Everything => "grpc+http",
            Offer::Grpc => "grpc",
            Offer::Http => "http",
            Offer::Metrics => "metrics",
        }
    }
}
