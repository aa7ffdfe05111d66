//! Child processes of the commands `watch` and `lock`.

use std::ffi::OsString;
use std::io;
use std::process::{Command, ExitStatus};

/// Runs a program and waits until it ends. The connection to the server stays active meanwhile.
pub(crate) async fn run(
    command: &[OsString],
    variables: Vec<(&'static str, OsString)>,
) -> io::Result<ExitStatus> {
    let Some((program, arguments)) = command.split_first() else {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "no command"));
    };
    let mut child = Command::new(program);
    child.args(arguments).envs(variables).stdin(std::process::Stdio::null());
    let name = program.clone();
    tokio::task::spawn_blocking(move || child.status()).await?.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => {
            io::Error::new(error.kind(), format!("exec: {name:?}: executable file not found in $PATH"))
        }
        _ => error,
    })
}

/// Describes the exit status of a program with Go's text.
pub(crate) fn ending(status: ExitStatus) -> String {
    match status.code() {
        Some(code) => format!("exit status {code}"),
        None => status.to_string(),
    }
}
