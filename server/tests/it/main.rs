//! Integration tests of the server through its public interfaces.

mod answering;
mod auth;
mod clients;
mod cluster;
mod ctl;
mod ctl_more;
mod ctl_undo;
mod embedded;
mod gateway;
mod grpc_proxy;
mod layers;
mod manual;
mod srv_records;
mod system;
mod test_cluster;
mod v2;
