//! Recognizes the client library of a call. Libraries differ in their reaction to a failed call or stream.

use http::header::USER_AGENT;
use http::{HeaderMap, HeaderName};

/// Only etcd's Go client sends this header.
pub(crate) const CLIENT_API_VERSION: HeaderName = HeaderName::from_static("client-api-version");

/// The Rust client sends this header if it cannot log in again, for example in the gRPC proxy. Otherwise it behaves like the Go client.
pub(crate) const FIXED_TOKEN: HeaderName = HeaderName::from_static("stanchion-fixed-token");

/// The user agent of the calls that a blocked member makes for a client.
pub(crate) const RELAY_AGENT: &str = "stanchion-relay";

/// A part of each library's user agent.
const AGENTS: [(&str, Library); 4] = [
    ("grpc-go/", Library::GrpcGo),
    ("Patroni/", Library::Patroni),
    ("grpc-node-js/", Library::Node),
    (RELAY_AGENT, Library::Relay),
];

/// A client library.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Library {
    /// etcd's Go client. It logs in again, and reopens all streams.
    Go,
    /// gRPC for Go. This includes the streams of etcd's client with an application's interceptor, which removes the login.
    GrpcGo,
    /// Patroni. It reads only from its watch, and leaves a member only after a failed call.
    Patroni,
    /// Node's `etcd3`. It reopens a stream with its old token. It has a stream per lease, and three failures stop all its calls.
    Node,
    /// A blocked member. It needs frequent progress notifications, so that a quiet watcher outlasts a compaction.
    Relay,
    Other,
}

impl Library {
    /// Whether it resumes a watcher after a progress notification, also without having asked for one.
    pub(crate) fn takes_notifications(self) -> bool {
        matches!(self, Library::Go | Library::GrpcGo | Library::Node)
    }

    pub(crate) fn of(metadata: &HeaderMap) -> Library {
        if metadata.contains_key(CLIENT_API_VERSION) {
            return Library::Go;
        }
        let agent = metadata.get(USER_AGENT).and_then(|it| it.to_str().ok()).unwrap_or_default();
        AGENTS.into_iter().find(|(name, _)| agent.contains(name)).map_or(Library::Other, |(_, it)| it)
    }
}
