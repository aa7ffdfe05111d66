//! Observability of a member: log lines and metrics in etcd's formats, the audit log, and spans.

pub mod audit;
pub mod duration;
pub mod logging;
pub mod metrics;
pub mod size;
pub mod trace;
