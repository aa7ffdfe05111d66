//! Tests against a mock server, for orders of events that real servers produce rarely.

mod connections;
mod failover;
mod leases;
mod locks;
mod mock;
mod queues;
mod tokens;
mod watches;
