//! Proxies between clients and a cluster.
//!
//! - [`gateway`] forwards TCP connections to the members without reading their content.
//! - [`grpc`] executes calls on the cluster, and shares watches, lease renewals and reads between clients.

mod flags;
pub mod gateway;
pub mod grpc;
