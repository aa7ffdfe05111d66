//! `stanchion demo-cluster`: starts a cluster of three members on this machine for evaluation. Each member is
//! a separate process, so users can kill and restart it. `server` has the form for tests, `--json`.

use std::ffi::OsString;
use std::io::{self, IsTerminal as _, Write as _};
use std::iter;
use std::net::TcpListener;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use clap::builder::RangedI64ValueParser;
use clap::error::ErrorKind;
use clap::{CommandFactory as _, Parser};
use stanchion_lifecycle::{Signals, Stop};
use stanchion_tls::Authority;
use tokio::signal::unix::{SignalKind, signal};

/// Start three members on this machine, for a first look or for tests
///
/// Ctrl-C stops them. The next start continues with their data.
#[derive(Clone, Debug, Parser, PartialEq, Eq)]
#[command(name = "demo-cluster", bin_name = "stanchion demo-cluster", args_override_self = true)]
pub struct Demo {
    /// Parent directory of the members' data directories and log files
    #[arg(long, value_name = "DIR", default_value = "demo-cluster")]
    pub data_dir: PathBuf,
    /// Client port of the first member; the others use the next ports
    #[arg(long, value_name = "PORT", default_value = "2379", value_parser = first_port())]
    pub client_port: u16,
    /// Peer port of the first member; the others use the next ports
    #[arg(long, value_name = "PORT", default_value = "12380", value_parser = first_port())]
    pub peer_port: u16,
    /// Use mutual TLS with certificates that are generated in DIR/certificates
    #[arg(long)]
    pub tls: bool,
    /// For tests: use free ports and a temporary directory, print the endpoints, read faults from the input, and end with it
    #[arg(long, conflicts_with_all = ["data_dir", "client_port", "peer_port", "tls"])]
    pub json: bool,
    /// Time without a leader after which an election starts, in milliseconds
    #[arg(long, value_name = "MS", default_value = "1000", requires = "json")]
    #[arg(value_parser = clap::value_parser!(u64).range(100..=50_000))]
    pub election_timeout: u64,
}

/// Number of client ports, and of peer ports.
const PORTS: u16 = 3;
/// Names of the members.
const NAMES: [&str; 3] = ["s1", "s2", "s3"];

/// Parses the first of three ports.
fn first_port() -> RangedI64ValueParser<u16> {
    clap::value_parser!(u16).range(..=i64::from(u16::MAX - PORTS))
}

/// Parses the arguments after `demo-cluster`.
///
/// # Errors
/// The help text or the invalid argument.
pub fn parse(args: &[OsString]) -> Result<Demo, clap::Error> {
    let program = OsString::from("demo-cluster");
    let demo = Demo::try_parse_from(iter::once(&program).chain(args))?;
    if demo.client_port.abs_diff(demo.peer_port) < PORTS {
        let reason = "--client-port and --peer-port are the first of three ports each; these overlap";
        return Err(Demo::command().error(ErrorKind::ValueValidation, reason));
    }
    Ok(demo)
}

impl Demo {
    fn client(&self, place: u16) -> String {
        format!("{}://127.0.0.1:{}", self.scheme(), self.client_port + place)
    }

    fn peer(&self, place: u16) -> String {
        format!("{}://127.0.0.1:{}", self.scheme(), self.peer_port + place)
    }

    fn scheme(&self) -> &'static str {
        if self.tls { "https" } else { "http" }
    }

    /// Checks that all ports are free.
    ///
    /// # Errors
    /// The ports in use, with flags that select free ones.
    fn check_ports(&self) -> Result<()> {
        let mut other = self.clone();
        let (mut taken, mut flags) = (Vec::new(), String::new());
        let clients = taken_ports(self.client_port)?;
        if !clients.is_empty() {
            other.client_port = free_ports(self.client_port, self.peer_port)?;
            flags.push_str(&format!(" --client-port={}", other.client_port));
            taken.extend(clients);
        }
        let peers = taken_ports(self.peer_port)?;
        if !peers.is_empty() {
            other.peer_port = free_ports(self.peer_port, other.client_port)?;
            flags.push_str(&format!(" --peer-port={}", other.peer_port));
            // Existing members know each other by their old peer ports.
            if self.data_dir.join(NAMES[0]).exists() {
                flags.push_str(" --data-dir=NEW_DIR");
            }
            taken.extend(peers);
        }
        match taken.as_slice() {
            [] => Ok(()),
            [port] => bail!("port {port} is in use: stop the program that uses it, or add{flags}"),
            ports => bail!(
                "ports {} are in use: stop the programs that use them, for example another demo-cluster, or add{flags}",
                ports.join(", ")
            ),
        }
    }

    /// Returns the path of a certificate file.
    fn certificate(&self, name: &str) -> String {
        self.data_dir.join("certificates").join(name).display().to_string()
    }

    /// Checks that existing members keep their scheme, by which they know each other.
    fn check_scheme(&self) -> Result<()> {
        let has_tls = Path::new(&self.certificate("client-key.pem")).exists();
        if self.tls != has_tls && self.data_dir.join(NAMES[0]).exists() {
            let (kind, change) = if has_tls { ("with", "add") } else { ("without", "omit") };
            let dir = self.data_dir.display();
            bail!("{dir} has a cluster {kind} TLS: {change} --tls, or add --data-dir=NEW_DIR");
        }
        Ok(())
    }

    /// Generates the certificates unless they exist.
    fn make_certificates(&self) -> Result<()> {
        let folder = self.data_dir.join("certificates");
        // This file is written last, so its existence means that all files exist.
        if !self.tls || folder.join("client-key.pem").exists() {
            return Ok(());
        }
        let authority = Authority::new(&folder)?;
        authority.issue("member", &["127.0.0.1".to_owned(), "localhost".to_owned()])?;
        authority.issue("client", &[])?;
        Ok(())
    }

    /// Returns the flags of the member with index `place`.
    fn flags(&self, place: u16) -> Vec<String> {
        let initial: Vec<String> =
            (0..).zip(NAMES).map(|(place, name)| format!("{name}={}", self.peer(place))).collect();
        let name = NAMES[usize::from(place)];
        let flags = [
            ("name", name.to_owned()),
            ("data-dir", self.data_dir.join(name).display().to_string()),
            ("listen-client-urls", self.client(place)),
            ("advertise-client-urls", self.client(place)),
            ("listen-peer-urls", self.peer(place)),
            ("initial-advertise-peer-urls", self.peer(place)),
            ("initial-cluster", initial.join(",")),
            ("initial-cluster-token", "demo-cluster".to_owned()),
            ("enable-console", "true".to_owned()),
            ("console-writes", "true".to_owned()),
        ];
        let flags = flags.iter().map(|(flag, value)| format!("--{flag}={value}"));
        if !self.tls {
            return flags.collect();
        }
        let secure = ["", "peer-"].into_iter().flat_map(|side| {
            [
                format!("--{side}cert-file={}", self.certificate("member-cert.pem")),
                format!("--{side}key-file={}", self.certificate("member-key.pem")),
                format!("--{side}trusted-ca-file={}", self.certificate("ca.pem")),
                format!("--{side}client-cert-auth"),
            ]
        });
        flags.chain(secure).collect()
    }
}

/// Returns those of the three ports from `first` that are in use.
fn taken_ports(first: u16) -> Result<Vec<String>> {
    let mut taken = Vec::new();
    for port in first..first + PORTS {
        match TcpListener::bind(("127.0.0.1", port)) {
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => taken.push(port.to_string()),
            Err(error) => return Err(error).with_context(|| format!("port {port} cannot be used")),
        }
    }
    Ok(taken)
}

/// Returns the first of three free ports above `taken` that do not overlap with the three ports from `other`.
fn free_ports(taken: u16, other: u16) -> Result<u16> {
    for first in taken + 1..=u16::MAX - PORTS {
        if first.abs_diff(other) >= PORTS && taken_ports(first)?.is_empty() {
            return Ok(first);
        }
    }
    bail!("port {taken} is in use, and there are no three free ports above it")
}

/// Starts three members with this program, waits for a signal and stops them.
///
/// # Errors
/// A member cannot be started or exits by itself.
pub fn run(demo: &Demo) -> Result<Stop> {
    let program = &std::env::current_exe()?;
    let tokio = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    tokio.block_on(async {
        let mut signals = Signals::install().context("signals cannot be handled")?;
        let hangup = hangup(io::stdout().is_terminal()).context("signals cannot be handled")?;
        demo.check_ports()?;
        std::fs::create_dir_all(&demo.data_dir)
            .with_context(|| format!("{} cannot be made", demo.data_dir.display()))?;
        demo.check_scheme()?;
        demo.make_certificates().context("certificates cannot be made")?;
        let mut members = Vec::new();
        for (place, name) in (0..).zip(NAMES) {
            let log = demo.data_dir.join(format!("{name}.log"));
            let to = std::fs::OpenOptions::new().create(true).append(true).open(&log);
            let to = to.with_context(|| format!("{} cannot be written", log.display()))?;
            let mut command = Command::new(program);
            command.args(demo.flags(place)).stdin(Stdio::null()).stdout(Stdio::null()).stderr(to);
            // Keyboard signals must reach only this process, which stops the members one after another.
            command.process_group(0);
            let child = command.spawn().with_context(|| format!("{name} cannot be started"))?;
            members.push(Running { name, log, child });
        }
        greet(demo, program, &members);
        let stop = tokio::select! {
            stop = signals.stop() => stop,
            () = hangup => Stop::Terminate,
            ended = all_ended(&mut members) => return Err(ended?),
        };
        for member in &mut members {
            member.end().await?;
        }
        Ok(stop)
    })
}

/// Waits until the terminal is closed. The members do not get this signal. Without a terminal, it stays as `nohup` has set it.
fn hangup(has_terminal: bool) -> io::Result<impl Future<Output = ()>> {
    let signal = has_terminal.then(|| signal(SignalKind::hangup())).transpose()?;
    Ok(async move {
        match signal {
            Some(mut signal) => signal.recv().await.unwrap_or_default(),
            None => std::future::pending().await,
        }
    })
}

fn greet(demo: &Demo, program: &Path, members: &[Running]) {
    let clients: Vec<String> = (0..3).map(|place| demo.client(place)).collect();
    let mut text = format!("three members are starting; their data is in {}\n", demo.data_dir.display());
    for Running { name, log, child } in members {
        text.push_str(&format!("  {name}: process {}, log {}\n", child.id(), log.display()));
    }
    let secure = match demo.tls {
        true => format!(
            " --cacert={} --cert={} --key={}",
            demo.certificate("ca.pem"),
            demo.certificate("client-cert.pem"),
            demo.certificate("client-key.pem")
        ),
        false => String::new(),
    };
    let clients = clients.join(",");
    let program = program.display();
    text.push_str(&format!("try: {program} ctl --endpoints={clients}{secure} endpoint status -w table\n"));
    // A browser has no client certificate.
    if !demo.tls {
        text.push_str(&format!("in a browser: {}/console/\n", demo.client(0)));
    }
    // An error means that the terminal is closed, and there is no other place for the output.
    let _ = std::io::stdout().write_all(text.as_bytes());
}

/// Interval between checks of the member processes.
const LOOK: Duration = Duration::from_millis(50);

/// Process of a member.
struct Running {
    name: &'static str,
    log: PathBuf,
    child: Child,
}

impl Running {
    /// Asks the member to stop and waits for it.
    async fn end(&mut self) -> Result<()> {
        let pid = rustix::process::Pid::from_child(&self.child);
        if self.child.try_wait()?.is_none() {
            rustix::process::kill_process(pid, rustix::process::Signal::TERM)
                .with_context(|| format!("{} cannot be ended", self.name))?;
        }
        while self.child.try_wait()?.is_none() {
            tokio::time::sleep(LOOK).await;
        }
        Ok(())
    }
}

impl Drop for Running {
    /// Kills a member that is still running. After a regular stop there is none.
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Waits until all members have exited by themselves. The command continues while at least one runs, so users
/// can kill one or two.
async fn all_ended(members: &mut [Running]) -> Result<anyhow::Error> {
    loop {
        let mut ended = Vec::new();
        for Running { name, log, child } in members.iter_mut() {
            if let Some(status) = child.try_wait()? {
                ended.push(format!("{name}: {status}, see {}", log.display()));
            }
        }
        if ended.len() == members.len() {
            return Ok(anyhow::anyhow!("all members have ended ({})", ended.join("; ")));
        }
        tokio::time::sleep(LOOK).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(args: &[&str]) -> Result<Demo, clap::Error> {
        super::parse(&args.iter().map(OsString::from).collect::<Vec<_>>())
    }

    #[test]
    fn arguments_are_read_or_refused() {
        let demo = parse(&["--data-dir", "/x", "--client-port=4000"]).unwrap();
        assert_eq!((demo.data_dir.to_str(), demo.client_port, demo.peer_port), (Some("/x"), 4000, 12380));
        assert!(!demo.tls && !demo.json);
        assert!(parse(&["--json", "--tls"]).is_err() && parse(&["--election-timeout=2000"]).is_err());
        assert!(parse(&["--json", "--election-timeout=99"]).unwrap_err().to_string().contains("100..=50000"));
        assert!(!parse(&["--help"]).unwrap_err().use_stderr());
        let overlap = ["--client-port=4000", "--peer-port=4002"];
        for wrong in
            [&["--port"][..], &["--client-port"], &["--peer-port=x"], &["--peer-port=65535"], &overlap]
        {
            assert!(parse(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn a_port_in_use_is_named_with_a_free_one() {
        let used = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let port = used.local_addr().unwrap().port();
        let dir = tempfile::tempdir().unwrap();
        let demo = Demo {
            data_dir: dir.path().into(),
            client_port: free_ports(1024, port).unwrap(),
            peer_port: port,
            ..parse(&[]).unwrap()
        };
        let refused = demo.check_ports().unwrap_err().to_string();
        let (problem, remedy) = refused.split_once(" in use: ").unwrap();
        assert!(problem.contains(&port.to_string()), "{refused}");
        let (_, free) = remedy.split_once("or add --peer-port=").unwrap();
        assert_eq!(taken_ports(free.parse().unwrap()).unwrap(), [""; 0]);
        std::fs::create_dir(dir.path().join("s1")).unwrap();
        assert!(demo.check_ports().unwrap_err().to_string().ends_with(" --data-dir=NEW_DIR"));
    }

    #[test]
    fn existing_members_keep_their_scheme() {
        let dir = tempfile::tempdir().unwrap();
        let plain = Demo { data_dir: dir.path().into(), ..parse(&[]).unwrap() };
        let secure = Demo { tls: true, ..plain.clone() };
        assert!(plain.check_scheme().is_ok() && secure.check_scheme().is_ok());
        std::fs::create_dir(dir.path().join("s1")).unwrap();
        plain.check_scheme().unwrap();
        assert!(secure.check_scheme().unwrap_err().to_string().contains("omit --tls"));
        secure.make_certificates().unwrap();
        secure.check_scheme().unwrap();
        assert!(plain.check_scheme().unwrap_err().to_string().contains("add --tls"));
    }

    #[test]
    fn certificates_are_made_once() {
        let dir = tempfile::tempdir().unwrap();
        let demo = Demo { data_dir: dir.path().into(), ..parse(&["--tls"]).unwrap() };
        demo.make_certificates().unwrap();
        let made = std::fs::read(demo.certificate("ca.pem")).unwrap();
        demo.make_certificates().unwrap();
        assert_eq!(std::fs::read(demo.certificate("ca.pem")).unwrap(), made);
        let flags = demo.flags(0);
        assert!(flags.contains(&"--listen-peer-urls=https://127.0.0.1:12380".to_owned()));
        assert!(flags.contains(&format!("--peer-key-file={}", demo.certificate("member-key.pem"))));
    }

    #[tokio::test]
    async fn only_a_terminal_that_closes_ends_the_members() {
        let (with, without) = (hangup(true).unwrap(), hangup(false).unwrap());
        rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::HUP).unwrap();
        with.await;
        assert!(tokio::time::timeout(LOOK, without).await.is_err());
    }

    #[test]
    fn members_name_each_other() {
        let flags = parse(&[]).unwrap().flags(1);
        assert!(flags.contains(&"--name=s2".to_owned()));
        assert!(flags.contains(&"--listen-client-urls=http://127.0.0.1:2380".to_owned()));
        assert!(flags.contains(
            &"--initial-cluster=s1=http://127.0.0.1:12380,s2=http://127.0.0.1:12381,s3=http://127.0.0.1:12382"
                .to_owned()
        ));
    }
}
