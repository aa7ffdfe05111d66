//! Turns a configuration into the parts that a member needs for its start. `server` connects them.
//!
//! | module | part |
//! |---|---|
//! | [`settings`] | the settings of `node` and `front` |
//! | [`listeners`], [`tls`] | sockets, and their certificates |
//! | [`log`], [`announce`] | the log and the audit log; the lines of a start |
//! | [`bootstrap`], [`auto_join`] | the cluster to which the member belongs |
//! | [`volumes`] | volumes that are mounted after the start |
//! | [`root_user`] | access control before the first client |
//! | [`refusal`], [`repair`] | the next step if the data directory cannot be used |
//! | [`recovery`], [`restored`] | the start during and after `util recover`, and after a restore |

pub mod announce;
pub mod auto_join;
pub mod bootstrap;
pub mod listeners;
pub mod log;
pub mod recovery;
pub mod refusal;
pub mod repair;
pub mod restored;
pub mod root_user;
pub mod settings;
pub mod tls;
pub mod volumes;
