//! Standby of a cluster: follows its archive, serves serializable reads, and becomes a cluster after the loss of the first one.
//!
//! | module | topic |
//! |---|---|
//! | [`record`] | file that tells what the data directory contains |
//! | [`follower`] | the state that follows the archive |
//! | `course` | which history and which objects it takes next |
//! | [`promotion`] | conversion of the state into the first member of a new cluster |
//! | [`service`] | thread that runs the follower, and the member that serves its state |
//! | [`pages`] | HTTP requests for health and promotion |
//!
//! `follower` and `promotion` take time, disk and target as arguments. `server` has the command `stanchion standby`.

mod course;
pub mod follower;
pub mod pages;
pub mod promotion;
pub mod record;
pub mod service;
