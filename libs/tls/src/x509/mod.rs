//! Verification of certificates by the rules of Go's `crypto/x509`, which etcd follows.
//!
//! | file | job |
//! |---|---|
//! | `values`, `strings`, `times` | decode DER values |
//! | `certificate`, `extensions`, `key`, `scheme` | decode a certificate, its extensions, its key and the algorithm of its signature |
//! | `signature`, `handshake` | verify signatures of certificates and handshakes |
//! | `small_rsa` | signs and verifies with RSA keys that `ring` refuses |
//! | `pool`, `path` | find a chain from a certificate to a trusted one |
//! | `policies`, `constraints` | check the limits of authorities for the certificates below them |
//! | `hosts`, `domains` | compare the names of a certificate with a host; domain names |
//! | `uri`, `networks` | URIs and ranges of addresses |
//! | `curves` | checks that a key is a point of its curve |
//! | `refusal` | reasons for refusals |

mod certificate;
mod constraints;
mod curves;
mod domains;
mod extensions;
mod handshake;
mod hosts;
mod key;
mod networks;
mod path;
mod policies;
mod pool;
mod refusal;
mod scheme;
mod signature;
mod small_rsa;
mod strings;
mod times;
mod uri;
mod values;

pub(crate) use certificate::Certificate;
pub(crate) use extensions::Names;
pub use extensions::Role;
pub(crate) use handshake::{handshake_schemes, has_signed_handshake};
pub(crate) use hosts::verify_host;
pub(crate) use key::PublicKey;
pub(crate) use path::verify;
pub(crate) use pool::Pool;
pub use refusal::Refusal;
pub(crate) use refusal::for_hosts;
pub(crate) use small_rsa::SmallRsaKey;
pub use values::Malformed;
