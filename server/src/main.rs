//! The `stanchion` program: the server, the proxies, and the tools `ctl` and `util`. Links named `etcdctl` and `etcdutl` call the tools.

use std::ffi::OsString;
use std::io::{self, Write as _};
use std::path::Path;
use std::process::ExitCode;

use stanchion_server::config::{self, Command, Invocation};
use stanchion_server::lifecycle::Stop;
use stanchion_server::{demo, gateway, grpc_proxy, manual, serve, standby};
use stanchion_system::allocator::{Releasing, fit_mimalloc_to};

/// Requests are often allocated on one thread and freed on another, which is slow with the system's allocator.
#[global_allocator]
static ALLOCATOR: Releasing<mimalloc::MiMalloc> = Releasing(mimalloc::MiMalloc);

fn main() -> ExitCode {
    fit_mimalloc_to(stanchion_front::memory_limit());
    let mut args = std::env::args_os();
    let called_as = args.next().unwrap_or_default();
    let called_as = Path::new(&called_as).file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let mut args: Vec<OsString> = args.collect();
    if !["etcdctl", "etcdutl"].contains(&called_as) && args.first().is_some_and(|first| first == "help") {
        args.remove(0);
        args.push("--help".into());
    }
    // The arguments of the tools are bytes, because they contain keys. Those of the server are text.
    match (called_as, args.as_slice()) {
        ("etcdctl", args) => return stanchion_ctl::run_client("etcdctl", args),
        ("etcdutl", args) => return stanchion_ctl::run_util("etcdutl", args),
        (_, [first, args @ ..]) if first == "ctl" => {
            return stanchion_ctl::run_client("stanchion ctl", args);
        }
        (_, [first, args @ ..]) if first == "util" => {
            return stanchion_ctl::run_util("stanchion util", args);
        }
        (_, [first, args @ ..]) if first == "gateway" => run(args, gateway::parse, gateway::run),
        (_, [first, args @ ..]) if first == "grpc-proxy" => {
            run(args, grpc_proxy::parse, |start| grpc_proxy::run(start))
        }
        (_, [first, args @ ..]) if first == "demo-cluster" => run(args, demo::parse, demo::run),
        (_, [first, args @ ..]) if first == "init" => {
            let steps = stanchion_init::run(&parsed(args, stanchion_init::parse));
            print(&steps.unwrap_or_else(|error| end(&format!("stanchion: {error:#}"), 1)));
            return ExitCode::SUCCESS;
        }
        (_, [first, share]) if first == "write-manual" => {
            return match stanchion_ctl::manual::write(Path::new(share), manual::server()) {
                Ok(()) => ExitCode::SUCCESS,
                Err(error) => end(&format!("stanchion: cannot write the manual: {error}"), 1),
            };
        }
        (_, [first, ..]) if first != "standby" => {
            if let Some(call) = stanchion_ctl::call_of(&args) {
                end(&format!("stanchion: unknown command {}; try: {call}", first.display()), 2);
            }
        }
        _ => {}
    }
    let Invocation { args, vars } = Invocation::decode(args.into_iter(), std::env::vars_os())
        .unwrap_or_else(|refusal| end(&refusal.to_string(), refusal.exit_code));
    if let [first, args @ ..] = args.as_slice()
        && first == "standby"
    {
        run_standby(args, &vars);
    }
    match config::load(&args, &vars) {
        Ok(Command::Print(text)) => {
            print(&text);
            ExitCode::SUCCESS
        }
        Ok(Command::Serve { config, notices }) => match serve::run(&config, &notices) {
            Ok(stop) => stop.exit(),
            Err(error) => end(&format!("stanchion: {error:#}"), 1),
        },
        Err(refusal) => end(&refusal.to_string(), refusal.exit_code),
    }
}

/// Runs the gateway, the gRPC proxy or the demo cluster.
fn run<Args>(
    words: &[OsString],
    parse: impl FnOnce(&[OsString]) -> Result<Args, clap::Error>,
    start: impl FnOnce(&Args) -> anyhow::Result<Stop>,
) -> ! {
    match start(&parsed(words, parse)) {
        Ok(stop) => stop.exit(),
        Err(error) => end(&format!("stanchion: {error:#}"), 1),
    }
}

/// Parses the arguments of a command. Ends the process after its help or a mistake.
fn parsed<Args>(words: &[OsString], parse: impl FnOnce(&[OsString]) -> Result<Args, clap::Error>) -> Args {
    match parse(words) {
        Ok(args) => args,
        // Like etcd, the command alone prints its help.
        Err(help) if !help.use_stderr() || words.is_empty() => {
            print(&help.to_string());
            std::process::exit(0)
        }
        Err(refusal) => end(refusal.to_string().trim_end(), 1),
    }
}

fn run_standby(args: &[String], vars: &[(String, String)]) -> ! {
    let (from, args) = match standby::parse(args) {
        Ok(parsed) => parsed,
        Err(text) if standby::wants_help(args) => {
            print(&text);
            std::process::exit(0)
        }
        Err(reason) => end(&format!("stanchion: {reason}"), 2),
    };
    match config::load(&args, vars) {
        Ok(Command::Print(text)) => {
            print(&text);
            std::process::exit(0)
        }
        Ok(Command::Serve { config, notices }) => match standby::run(&from, &config, &notices) {
            Ok(stop) => stop.exit(),
            Err(error) => end(&format!("stanchion: {error:#}"), 1),
        },
        Err(refusal) => end(&refusal.to_string(), refusal.exit_code),
    }
}

/// Writes to stdout. A reader that has left, as in `stanchion --help | head -1`, is not an error.
fn print(text: &str) {
    let mut out = io::stdout();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            end(&format!("stanchion: cannot write to stdout: {error}"), 1)
        }
        _ => {}
    }
}

/// Ends the process with a line on stderr, if that is open.
fn end(text: &str, code: i32) -> ! {
    let _ = writeln!(io::stderr(), "{text}");
    std::process::exit(code)
}
