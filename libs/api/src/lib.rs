#![doc = include_str!("../README.md")]
//!
//! `libs/api/generate` writes `src/generated/` from `proto/`. The server's crates share [`quota`], the costs of
//! requests, and [`version`], the type of the cluster version. Rust names follow prost:
//! `peerURLs` becomes [`peer_ur_ls`](etcdserverpb::Member::peer_ur_ls), `ID` becomes `id`, `TTL` becomes `ttl`.
//!
//! `methods.rs` is the table of all gRPC methods. It lists messages, handlers, JSON paths, permissions and retry rules for
//! `front`, `observe` and `client`.

#[cfg(feature = "json")]
pub mod json;
pub mod keys;
mod methods;
pub mod quota;
pub mod raft_request;
pub mod report;
mod secrets;
pub mod txn;
pub mod url;
pub mod version;

pub use prost;

/// Includes the generated code of one protobuf package.
macro_rules! package {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[allow(missing_docs, unreachable_pub, rustdoc::all, clippy::all, clippy::pedantic)]
        pub mod $name {
            include!(concat!("generated/", stringify!($name), ".rs"));
            #[cfg(feature = "json")]
            include!(concat!("generated/", stringify!($name), ".serde.rs"));
        }
    };
}

package!(
    /// Stored users, roles and permissions.
    authpb
);
package!(
    /// The client API: KV, Watch, Lease, Cluster, Maintenance, Auth, and the payload of log entries.
    etcdserverpb
);
package!(
    /// Stored leases and forwarded lease lookups.
    leasepb
);
package!(
    /// Membership and cluster version as they travel through the log.
    membershippb
);
package!(
    /// Stored pairs and their events.
    mvccpb
);
package!(
    /// The Election service.
    v3electionpb
);
package!(
    /// The Lock service.
    v3lockpb
);
