//! Resolves host names, opens TCP connections and compares addresses, with the behaviour that etcd has from Go.
//!
//! A host is a name or an IP address without brackets. An IPv6 address may have a zone, as `fe80::1%eth0` or in the form
//! of URLs, `fe80::1%25eth0`. All functions leave the time limit to the caller.

mod compare;
mod connect;
mod resolve;

pub use compare::{Place, are_same_places, place_of};
pub use connect::{connect, connect_any};
pub use resolve::{resolve, resolve_blocking};
