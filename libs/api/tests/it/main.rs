//! The API as seen on the wire and in JSON.

#[cfg(feature = "json")]
mod json;
mod quota;
mod raft_request;
mod secrets;
mod txn;
mod version;
mod wire;
