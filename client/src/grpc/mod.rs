//! gRPC over HTTP/2: connections, calls and the table of etcd's methods.
//!
//! [`Connection`] talks to one server and does not retry. Most programs use [`Client`](crate::Client)
//! instead. Load generators use this module, because a call here needs neither a task nor a copy of the
//! message.

mod connection;
mod method;
mod refusals;
mod stream;

pub use connection::{Connection, Windows};
pub(crate) use connection::{KeepAlive, Terms};
pub(crate) use method::Repeat;
pub use method::{Call, Method};
pub(crate) use stream::Frame;
pub use stream::Stream;
