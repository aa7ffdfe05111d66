//! Commands for operators that etcd's tools do not have: `status`, `top`, `du`, `export`, `import`, `undo` and `doctor`.
//!
//! Each command has its own module. They share [`pages`] for reading many keys.

mod doctor;
mod du;
mod export;
mod import;
mod limits;
mod lines;
pub(crate) mod pages;
mod print;
mod status;
mod top;
mod undo;

use stanchion_checks::rules;
use stanchion_checks::survey::Silence;
use stanchion_client::{Client, Reason};

use crate::failure::{Failure, exit_code};
use crate::output::Format;
pub use import::import_size;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    Status(status::Status),
    Top(top::Top),
    Du(du::Du),
    Import(import::Import),
    Export(export::Export),
    Undo(undo::Undo),
    Doctor(doctor::Doctor),
}

/// Runs a command. `status`, `top`, `du`, `undo` and `doctor` print text or JSON. The other commands have one format and ignore
/// `format`. `variables` are the assignments with which a printed command reaches the same cluster.
pub(crate) async fn run(
    command: Command,
    client: &Client,
    format: Format,
    variables: &str,
) -> Result<(), Failure> {
    let is_json = wants_json(format)?;
    match command {
        Command::Status(_) => status::run(client, is_json).await,
        Command::Top(top) => top::run(top, client, is_json).await,
        Command::Du(du) => du::run(du, client, is_json).await,
        Command::Import(import) => import::run(import, client).await,
        Command::Export(export) => export::run(export, client).await,
        Command::Undo(undo) => undo::run(undo, client, is_json).await,
        Command::Doctor(doctor) => doctor::run(doctor, client, is_json, variables).await,
    }
}

/// Converts a failed request to a command failure.
fn refused(error: stanchion_client::Error) -> Failure {
    let text = error.to_string();
    let remedy =
        if error.reason() == Some(Reason::NoUser) { "\nAccess control is on: add --user=NAME" } else { "" };
    Failure::new(exit_code::ERROR, text + remedy)
}

/// Converts the failure of a survey to a command failure, with the remedy of `doctor`.
pub(crate) fn unsurveyed(silence: Silence) -> Failure {
    match silence {
        Silence::Failed(error) if rules::wants_user(&error) => refused(error),
        _ => {
            Failure::new(exit_code::ERROR, format!("{silence}\nfix: {}", rules::connection_remedy(&silence)))
        }
    }
}

/// Tells whether `--write-out` selects JSON. These commands support only text and JSON.
fn wants_json(format: Format) -> Result<bool, Failure> {
    match format {
        Format::Simple => Ok(false),
        Format::Json => Ok(true),
        _ => {
            Err(Failure::new(exit_code::NOT_SUPPORTED, "this command has the output formats simple and json"))
        }
    }
}
