//! Tests of members over loopback in one process, and of raw requests to the peer port.

mod codec;
mod exchange;
mod harness;
mod kept;
mod log;
mod port;
mod snapshots;
mod tls;
