//! Observability of a member: log lines and metrics in etcd's formats, and the audit log.

pub mod audit;
pub mod duration;
pub mod logging;
pub mod metrics;
