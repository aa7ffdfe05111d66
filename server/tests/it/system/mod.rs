//! Tests of the `stanchion` program: start, shutdown and observable behaviour.

mod configuration;
mod connections;
mod existing;
mod lifecycle;
mod log;
mod maintenance;
mod metrics;
pub(crate) mod process;
pub(crate) mod threads;
mod tls;
mod versions;
mod watch;
