//! TLS between members and clients, with etcd's flags, files and errors.
//!
//! Modules: `acceptor` and `connector` do handshakes, `rejections` limits their log lines, `settings` makes their configurations, `keeper` and `live` reload them,
//! `clients` remembers the certificates of clients, `pem`, `identity`, `trust` and `revocation` read files, `x509` verifies certificates, `issue` makes them.
#![doc = include_str!("../README.md")]

mod acceptor;
mod address;
mod allowed;
mod clients;
mod connector;
mod error;
mod files;
mod identity;
mod issue;
mod keeper;
mod live;
mod p521;
mod pem;
mod protocol;
mod reason;
mod rejections;
mod revocation;
mod settings;
mod stream;
mod text;
mod trust;
mod verifiers;
mod weak;
mod x509;

pub use acceptor::{Accepted, Acceptor, Rejected};
pub use address::{Lookup, Names};
pub use connector::Connector;
pub use error::{ConfigError, LoadError, Problem};
pub use issue::{Authority, Credential, IssueError, Issuer, Pair, Purpose, self_signed};
pub use keeper::{Keeper, Refresh};
pub use live::Certificate;
pub use protocol::Protocol;
pub use settings::Settings;
pub use stream::TlsStream;
pub use trust::Trust;
pub use x509::{Malformed, Refusal, Role};
