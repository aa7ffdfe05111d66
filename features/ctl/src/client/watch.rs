//! The `watch` command: prints events, or runs a command for each event.

use std::ffi::OsString;
use std::io::{self, BufRead as _};
use std::os::unix::ffi::OsStrExt as _;
use std::time::Duration;

use clap::{Args, Parser};
use stanchion_client::proto::ResponseHeader;
use stanchion_client::{Changes, Client, Error, Watcher};
use tokio::sync::mpsc;

use crate::args::{self, Parsed};
use crate::client::arguments::bad_arguments;
use crate::client::global::Global;
use crate::client::print::{Printer, Watched};
use crate::client::remote::{Refusal, warn_if_unreachable};
use crate::client::{process, words};
use crate::failure::{Failure, exit_code};
use crate::numbers;
use crate::output::{complain, quoted};

/// Time limit for opening a watch: none, so the command waits until a server is available.
const FOREVER: Duration = Duration::MAX;

#[derive(Args, Clone, Debug)]
pub(crate) struct Watch {
    /// The key, or the first key and the exclusive end of a range
    #[arg(value_names = ["KEY", "END"])]
    words: Vec<OsString>,
    /// A command that runs for each event. ETCD_WATCH_KEY, ETCD_WATCH_VALUE and others contain the event
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
    /// Read watch commands from standard input, one per line
    #[arg(short, long)]
    interactive: bool,
    /// Select all keys that begin with KEY
    #[arg(long)]
    prefix: bool,
    /// Start with the events of this revision
    #[arg(long, default_value = "0", value_parser = numbers::flag, hide_default_value = true)]
    rev: i64,
    /// Print the previous pair of each event too
    #[arg(long)]
    prev_kv: bool,
    /// Request periodic progress reports from the server
    #[arg(long)]
    progress_notify: bool,
    /// The command line ends with `--` but has no command after it.
    #[arg(skip)]
    pub(crate) lacks_command: bool,
}

/// Returns the key range from `ETCDCTL_WATCH_KEY` and `ETCDCTL_WATCH_RANGE_END`.
fn interval_of_environment() -> Result<Vec<OsString>, Failure> {
    let read = |name| std::env::var_os(name).unwrap_or_default();
    let (key, end) = (read("ETCDCTL_WATCH_KEY"), read("ETCDCTL_WATCH_RANGE_END"));
    match (key.is_empty(), end.is_empty()) {
        (true, false) => Err(bad_arguments(format!(
            "ETCDCTL_WATCH_KEY is empty but got ETCDCTL_WATCH_RANGE_END={}",
            quoted(end.as_bytes())
        ))),
        (true, true) => Ok(Vec::new()),
        (false, true) => Ok(vec![key]),
        (false, false) => Ok(vec![key, end]),
    }
}

impl Watch {
    pub(crate) async fn run(self, global: &Global) -> Result<(), Failure> {
        let environment = interval_of_environment()?;
        if self.interactive {
            let session = global.open().await?;
            return interactive(&session.client.with_timeout(FOREVER), session.printer, &environment).await;
        }
        let watch = self.completed(&environment)?;
        watch.interval().map_err(bad_arguments)?;
        let session = global.open().await?;
        warn_if_unreachable(&session.client);
        let client = session.client.with_timeout(FOREVER);
        let (_keep, progress) = mpsc::unbounded_channel();
        watch.follow(&client, session.printer, progress).await?;
        Err(Failure::new(exit_code::INTERRUPTED, "watch is canceled by the server"))
    }

    /// Checks the number of arguments and adds the key range from the environment.
    fn completed(mut self, environment: &[OsString]) -> Result<Watch, Failure> {
        if self.lacks_command {
            return Err(bad_arguments("bad number of arguments (found separator --, but no commands)"));
        }
        if !self.words.is_empty() && !environment.is_empty() {
            return Err(bad_arguments("bad number of arguments (found conflicting environment key)"));
        }
        if self.words.is_empty() {
            self.words = environment.to_vec();
        }
        if self.words.is_empty() || self.words.len() > 2 {
            return Err(bad_arguments("bad number of arguments"));
        }
        Ok(self)
    }

    fn interval(&self) -> Result<(&[u8], Option<&[u8]>), &'static str> {
        match self.words.as_slice() {
            [_, _] if self.prefix => Err("`range_end` and `--prefix` are mutually exclusive"),
            [key, end] => Ok((key.as_bytes(), Some(end.as_bytes()))),
            [key, ..] => Ok((key.as_bytes(), None)),
            [] => Err("bad number of arguments"),
        }
    }

    async fn open(&self, client: &Client) -> Result<Watcher, Error> {
        let (key, end) = self.interval().map_err(|reason| Error::Invalid(reason.to_owned()))?;
        let mut watch = client.watch(key).from_revision(self.rev);
        if let Some(end) = end {
            watch = watch.range_end(end);
        }
        if self.prefix {
            watch = watch.prefix();
        }
        if self.prev_kv {
            watch = watch.prev_kv();
        }
        if self.progress_notify {
            watch = watch.progress_notify();
        }
        watch.open().await
    }

    /// Prints events until the server cancels the watch. Each message on `progress` requests a progress
    /// report.
    async fn follow(
        &self,
        client: &Client,
        printer: Printer,
        mut progress: mpsc::UnboundedReceiver<()>,
    ) -> Result<(), Failure> {
        let mut watcher = match self.open(client).await {
            Ok(watcher) => watcher,
            Err(error) => return canceled(printer, ResponseHeader::default(), error),
        };
        loop {
            let changes = tokio::select! {
                changes = watcher.next() => changes,
                Some(()) = progress.recv() => {
                    watcher.request_progress();
                    continue;
                }
            };
            match changes {
                Ok(changes) => self.handle(printer, changes).await?,
                Err(error) => return canceled(printer, watcher.header(), error),
            }
        }
    }

    async fn handle(&self, printer: Printer, Changes { header, events }: Changes) -> Result<(), Failure> {
        if events.is_empty() {
            printer.say(&format!("progress notify: {}", header.revision))?;
        }
        let watched = Watched { header, events, ..Watched::default() };
        printer.print(&watched)?;
        if self.command.is_empty() {
            return Ok(());
        }
        for event in &watched.events {
            let kv = event.kv.clone().unwrap_or_default();
            let variables = vec![
                ("ETCD_WATCH_REVISION", header.revision.to_string().into()),
                ("ETCD_WATCH_EVENT_TYPE", format!("{:?}", event.r#type().as_str_name()).into()),
                ("ETCD_WATCH_KEY", quoted(&kv.key).into()),
                ("ETCD_WATCH_VALUE", quoted(&kv.value).into()),
            ];
            let reason = match process::run(&self.command, variables).await {
                Ok(status) if status.success() => continue,
                Ok(status) => process::ending(status),
                Err(error) => error.to_string(),
            };
            let command: Vec<String> = self.command.iter().map(|word| quoted(word.as_bytes())).collect();
            let text = format!("command [{}] error ({reason})\n", command.join(" "));
            return Err(Failure::verbatim(exit_code::ERROR, text));
        }
        Ok(())
    }
}

/// Reports that a watch has ended, with the reason.
fn canceled(printer: Printer, header: ResponseHeader, error: Error) -> Result<(), Failure> {
    let (compact_revision, cancel_reason) = match error {
        Error::Compacted { first_revision } => (first_revision, String::new()),
        Error::WatchCanceled { reason } => (0, reason),
        _ => (0, Refusal::new(error).to_string()),
    };
    let compacted = "etcdserver: mvcc: required revision has been compacted";
    complain(&format!(
        "watch was canceled ({})",
        if compact_revision > 0 { compacted } else { &cancel_reason }
    ));
    printer.print(&Watched {
        header,
        compact_revision,
        is_canceled: true,
        cancel_reason,
        ..Watched::default()
    })
}

/// Command on one line of standard input.
#[derive(Debug, Parser)]
struct Line {
    #[command(flatten)]
    watch: Watch,
}

/// Opens a watch for each line of standard input. All watches print concurrently.
async fn interactive(client: &Client, printer: Printer, environment: &[OsString]) -> Result<(), Failure> {
    let (failed, mut failure) = mpsc::unbounded_channel();
    let mut watches: Vec<mpsc::UnboundedSender<()>> = Vec::new();
    let mut lines = lines_of_stdin();
    loop {
        let line = tokio::select! {
            Some(failure) = failure.recv() => return Err(failure),
            line = lines.recv() => line,
        };
        let Some(line) = line else {
            return Err(Failure::new(exit_code::INVALID_INPUT, "error reading watch request line: EOF"));
        };
        let words = words::split(&line)?;
        let line = String::from_utf8_lossy(&line);
        match words.split_first() {
            None => complain(&format!("Invalid command: {line} (watch and progress supported)")),
            Some((name, [])) if name == "watch" && environment.is_empty() => {
                complain(&format!("Invalid command {line} (command type or key is not provided)"));
            }
            Some((name, arguments)) if name == "watch" => {
                let watch = read_line(arguments)?.completed(environment)?;
                if let Err(reason) = watch.interval() {
                    complain(&format!("Invalid command {line} ({reason})"));
                    continue;
                }
                let (ask, progress) = mpsc::unbounded_channel();
                watches.push(ask);
                let (client, failed) = (client.clone(), failed.clone());
                tokio::spawn(async move {
                    if let Err(failure) = watch.follow(&client, printer, progress).await {
                        // Sending fails only if the program is ending.
                        let _ = failed.send(failure);
                    }
                });
            }
            // Sending fails for watches that have ended, and they are removed here.
            Some((name, _)) if name == "progress" => watches.retain(|watch| watch.send(()).is_ok()),
            Some(_) => complain(&format!("Invalid command {line} (only support watch)")),
        }
    }
}

fn read_line(arguments: &[OsString]) -> Result<Watch, Failure> {
    match args::parse::<Line>("watch", arguments, None) {
        Ok(Parsed::Run(Line { mut watch })) => {
            watch.lacks_command = arguments.last().is_some_and(|word| word == "--");
            Ok(watch)
        }
        Ok(Parsed::Help(text)) => Err(bad_arguments(text)),
        Err(failure) => Err(Failure::verbatim(exit_code::BAD_ARGUMENTS, failure.to_string())),
    }
}

/// Reads standard input on a separate thread, because such a read cannot be interrupted.
fn lines_of_stdin() -> mpsc::UnboundedReceiver<Vec<u8>> {
    let (sender, lines) = mpsc::unbounded_channel();
    std::thread::spawn(move || {
        loop {
            let mut line = Vec::new();
            let is_read = io::stdin().lock().read_until(b'\n', &mut line).is_ok();
            // A line without its end is not complete.
            if !is_read || line.pop() != Some(b'\n') || sender.send(line).is_err() {
                return;
            }
        }
    });
    lines
}
