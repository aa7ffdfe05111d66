//! Handshakes between both ends of this crate, with certificates from OpenSSL, from etcd and from the tests themselves.

mod accepted;
mod addresses;
mod authorities;
mod authority;
mod clients;
mod handshake;
mod real;
mod rotation;
mod servers;
