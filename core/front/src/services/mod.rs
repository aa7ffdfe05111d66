//! Handlers of the gRPC methods, by service.

pub(crate) mod auth;
pub(crate) mod cluster;
pub(crate) mod concurrency;
mod confirmation;
pub(crate) mod downgrade;
pub(crate) mod fan_out;
pub(crate) mod grpc_health;
pub(crate) mod kv;
pub(crate) mod lease;
pub(crate) mod maintenance;
pub(crate) mod watch;
mod watch_output;
