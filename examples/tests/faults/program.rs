//! A running example program.

use std::io::{BufRead as _, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use rustix::process::{Pid, Signal, kill_process};
use stanchion_server::TestCluster;
use tokio::sync::mpsc;

use crate::SOON;

/// The language of a program. `tests/conformance/setup` provides the programs in Go and the packages for Python.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Language {
    Rust,
    Go,
    Python,
}

pub(crate) struct Program {
    name: String,
    child: Child,
    /// Output lines and the times at which they arrived.
    lines: mpsc::UnboundedReceiver<(Instant, String)>,
}

impl Program {
    /// Starts a program in the cluster's directory.
    pub(crate) fn start(cluster: &TestCluster, language: Language, program: &str, args: &[&str]) -> Program {
        Program::start_in(cluster.dir(), &cluster.endpoints(), language, program, args)
    }

    pub(crate) fn start_in(
        dir: &Path,
        endpoints: &[String],
        language: Language,
        program: &str,
        args: &[&str],
    ) -> Program {
        let root = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
        let mut command = match language {
            Language::Rust => Command::new(built(program)),
            Language::Go => Command::new(format!("{root}/tests/conformance/.work/bin/examples/{program}")),
            Language::Python => {
                let mut command = Command::new(format!("{root}/tests/conformance/.work/python/bin/python"));
                command.arg("-u").arg(format!("{root}/examples/{program}/main.py"));
                command
            }
        };
        command.args(args).env("ETCDCTL_ENDPOINTS", endpoints.join(",")).current_dir(dir);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}"));
        let name = format!("{program} {}", args.first().unwrap_or(&""));
        let (sender, lines) = mpsc::unbounded_channel();
        read(&name, child.stdout.take().unwrap(), sender.clone());
        read(&name, child.stderr.take().unwrap(), sender);
        Program { name, child, lines }
    }

    /// Waits for a line for which `find` returns a value. Returns the value and the time of the line.
    pub(crate) async fn prints<T>(&mut self, mut find: impl FnMut(&str) -> Option<T>) -> (Instant, T) {
        let search = async {
            while let Some((time, line)) = self.lines.recv().await {
                if let Some(found) = find(&line) {
                    return (time, found);
                }
            }
            panic!("{} has ended", self.name);
        };
        let found = tokio::time::timeout(SOON, search).await;
        found.unwrap_or_else(|_| panic!("{} does not print the expected line", self.name))
    }

    /// Waits for a line that contains a text.
    pub(crate) async fn says(&mut self, text: &str) -> Instant {
        self.prints(|line| line.contains(text).then_some(())).await.0
    }

    pub(crate) fn pause(&self) {
        kill_process(Pid::from_child(&self.child), Signal::STOP).unwrap();
    }

    pub(crate) fn resume(&self) {
        kill_process(Pid::from_child(&self.child), Signal::CONT).unwrap();
    }

    /// Sends SIGKILL and returns the time.
    pub(crate) fn kill(&mut self) -> Instant {
        let time = Instant::now();
        self.child.kill().unwrap();
        self.child.wait().unwrap();
        time
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Returns the path of a program of this package. Tests are in the folder `deps` next to it.
fn built(program: &str) -> PathBuf {
    std::env::current_exe().unwrap().parent().and_then(Path::parent).unwrap().join(program)
}

/// Reads lines on a thread, so that their times do not depend on the test. A failed test shows them.
fn read(name: &str, output: impl Read + Send + 'static, lines: mpsc::UnboundedSender<(Instant, String)>) {
    let name = name.to_owned();
    std::thread::spawn(move || {
        for line in BufReader::new(output).lines().map_while(Result::ok) {
            println!("{name}: {line}");
            // The test may have ended.
            let _ = lines.send((Instant::now(), line));
        }
    });
}
