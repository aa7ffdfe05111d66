//! Checks of a cluster and of a data directory, for `ctl doctor` and the console.
//!
//! [`survey`], [`metrics`], [`flows`] and [`data`] collect the state of the members. [`rules`] turns it into findings with remedies.

pub mod address;
pub mod backup;
pub mod damage;
pub mod data;
pub mod flows;
pub mod metrics;
pub mod rules;
pub mod standby;
pub mod survey;
pub mod text;
pub mod waits;

pub use metrics::Histogram;
pub use rules::Standpoint;
pub use rules::finding::{Finding, Severity};
