//! Server of Stanchion: a member of an etcd cluster that runs inside a program.
//!
//! ```no_run
//! use stanchion_server::Embedded;
//! use stanchion_server::client::Kv as _;
//!
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! let member = Embedded::builder().data_dir("state").start().await?;
//! member.client().put("greeting", "hello").await?;
//! member.stop().await?;
//! # Ok(()) }
//! ```
//!
//! `docs/embedding.md` has complete programs, and lists the cargo features. [`serve::run`] and the commands of the program
//! `stanchion` own their process: they install signal handlers and a logger. The components of a running member are separate
//! crates, which are re-exported here.
//!
//! # Design
//!
//! - This crate only connects parts. `stanchion-startup` builds them from the configuration, and `features.rs` has the optional
//!   ones.
//! - `serve` opens the listeners before it touches data, then starts and stops the member.
//! - Every member is embedded. `embedded/` gives it a thread and a tokio runtime. The end of the runtime cancels all its
//!   tasks.
//! - Only `process.rs` and the commands change the process: logger, signals, limits and scheduling.
//! - The program's own client reaches `front` through a pair of sockets, so it passes the same checks as all others.
//! - `test_cluster/` puts a TCP relay in front of each port of three members. Its faults are states of the relays.
//! - `tests/it` runs the real program.
//!
//! # Rejected optimizations
//!
//! | idea | measured result |
//! |---|---|
//! | the allocator keeps freed memory, or mimalloc 2 | 2 to 4 % less CPU time, but three members take 10 to 50 MiB more |

#[cfg(feature = "console")]
mod console;
#[cfg(feature = "tools")]
pub mod demo;
pub mod embedded;
mod features;
#[cfg(feature = "proxies")]
pub mod gateway;
#[cfg(feature = "proxies")]
pub mod grpc_proxy;
#[cfg(feature = "tools")]
pub mod manual;
mod process;
pub mod serve;
#[cfg(feature = "tools")]
pub mod standby;
#[cfg(feature = "test-cluster")]
pub mod test_cluster;

pub use embedded::Embedded;
pub use http;
pub use stanchion_client as client;
pub use stanchion_config as config;
pub use stanchion_discovery as discovery;
pub use stanchion_front as front;
pub use stanchion_lifecycle as lifecycle;
pub use stanchion_member as member;
pub use stanchion_member::refusal;
pub use stanchion_node::{auto_compaction, peers, runtime};
pub use stanchion_observe::{logging, metrics};
pub use stanchion_startup::listeners;
#[cfg(feature = "test-cluster")]
pub use test_cluster::TestCluster;
