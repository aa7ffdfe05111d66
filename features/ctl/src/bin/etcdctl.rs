//! The `etcdctl` program: command-line client for etcd clusters. `stanchion ctl` has the same commands.

use std::ffi::OsString;
use std::process::ExitCode;

fn main() -> ExitCode {
    let args: Vec<OsString> = std::env::args_os().skip(1).collect();
    stanchion_ctl::run_client("etcdctl", &args)
}
