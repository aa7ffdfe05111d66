//! Settings of an embedded member, and its start.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::thread;

use bytes::Bytes;
use http::{Request, Response};
use stanchion_client::{self as client, Client, Code, Options};
use stanchion_startup::log::log_notices;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, watch};

use super::host::{Host, Order, State};
use super::routes::{Route, Routes};
use super::{Embedded, Error, FreePort};
use crate::config::{Config, Endpoint, Flags, setters};
use crate::front::{HttpService, LocalListener};
use crate::logging::Control;
use crate::runtime::AppliedObserver;
use crate::serve::run_member;

/// Maximum number of connections of the program's own clients that wait to be accepted.
const BACKLOG: usize = 128;

/// Settings of an [`Embedded`] member.
///
/// Each flag of the server is a method with the same name and default, except those for the log of the process. The member opens
/// only the ports that are set, and advertises them unless other URLs are set. Port 0 selects a free port. Variables such as
/// `ETCD_NAME` have no effect. [`start`](Self::start) reports invalid values.
#[derive(Clone, Default)]
#[must_use]
pub struct Builder {
    flags: Flags,
    config: Option<Config>,
    routes: Vec<Route>,
    services: Vec<Arc<dyn HttpService>>,
    pub(crate) observer: Option<Arc<dyn AppliedObserver>>,
    process_log: Option<Control>,
}

impl fmt::Debug for Builder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder").field("flags", &self.flags).finish_non_exhaustive()
    }
}

impl Builder {
    /// Starts the member, and waits until it serves clients. That takes as long as a majority of its cluster is missing.
    /// Dropping the future stops the member.
    ///
    /// # Errors
    /// The reason, with a remedy. The member has released everything then.
    pub async fn start(self) -> Result<Embedded, Error> {
        let member = self.spawn()?;
        match member.ready().await {
            Ok(()) => Ok(member),
            Err(error) => member.released().await.and(Err(error)),
        }
    }

    /// Starts the member and returns at once. [`Embedded::ready`] waits for it. One task can thus start all members of a cluster.
    ///
    /// # Errors
    /// A setting is invalid, or the system has no port or thread.
    pub fn spawn(self) -> Result<Embedded, Error> {
        let Builder { flags, config, routes, mut services, observer, process_log } = self;
        let (config, ports) = match config {
            Some(config) if flags.is_empty() => (config, Vec::new()),
            Some(_) => {
                return Err(Error::Settings(format!("`config` contains all settings; leave out {flags:?}")));
            }
            None => load(flags)?,
        };
        check_features(&config)?;
        let (connect, connections) = mpsc::channel(BACKLOG);
        let options = Options::local(move || connect_locally(&connect));
        let new_client = || Client::with_options(options.clone()).map_err(anyhow::Error::from);
        if !routes.is_empty() {
            // A connection runs on the runtime that has opened it, so the routes have their own.
            services.push(Arc::new(Routes::new(routes, new_client()?, config.max_request_bytes)?));
        }
        if !services.is_empty()
            && config.listen_client_urls.is_empty()
            && config.listen_client_http_urls.is_empty()
        {
            let reason =
                "`route` and `http_service` need `listen_client_urls`: the member has no client port";
            return Err(Error::Settings(reason.to_owned()));
        }
        let client = new_client()?;
        let (order, ordered) = watch::channel(Order::Run);
        let (report, state) = watch::channel(State::Starting);
        let clients = LocalListener::new(connections);
        let host = Host { clients, services, observer, process_log, order: ordered, state: report };
        let settings = config.clone();
        let thread = thread::Builder::new().name("member".to_owned()).spawn(move || {
            run_member(&settings, &host);
            drop(ports);
            drop(host);
        });
        let thread = thread.map_err(|error| Error::Start(format!("no thread for the member: {error}")))?;
        Ok(Embedded { config, options, client, order, state, thread })
    }

    /// Takes all settings from a command line or a config file that [`config::load`](crate::config::load) has read. The defaults
    /// are then those of the server, and no other setting may be given.
    pub fn config(mut self, config: Config) -> Builder {
        self.config = Some(config);
        self
    }

    /// Answers HTTP requests for `path` on the client port. A path that ends with `/` also matches all paths below it. The longest
    /// matching path counts.
    ///
    /// `handler` gets the request with its whole body, at most `max_request_bytes`, and a client of this member. It runs on the
    /// member's workers and must not block. TLS, `cors` and `host_whitelist` apply; users and roles do not.
    pub fn route<Answer, Body>(
        mut self,
        path: impl Into<String>,
        handler: impl Fn(Request<Bytes>, Client) -> Answer + Send + Sync + 'static,
    ) -> Builder
    where
        Answer: Future<Output = Response<Body>> + Send + 'static,
        Body: Into<Bytes>,
    {
        self.routes.push(Route::new(path.into(), handler));
        self
    }

    /// Adds a service to the client port. Unlike a [`route`](Self::route), it can stream bodies, check the caller's permissions
    /// and write to the audit log.
    pub fn http_service(mut self, service: Arc<dyn HttpService>) -> Builder {
        self.services.push(service);
        self
    }

    /// Lets the member set the level of this log, and the scheduling of all threads of the process.
    pub(crate) fn own_process(mut self, log: Control) -> Builder {
        self.process_log = Some(log);
        self
    }
}

/// The flags of the server.
impl Builder {
    setters!();
}

/// Completes and checks the flags. Returns the reservations for port 0, too.
fn load(mut flags: Flags) -> Result<(Config, Vec<FreePort>), Error> {
    let mut ports = Vec::new();
    for name in ["listen-client-urls", "listen-client-http-urls", "listen-metrics-urls", "listen-peer-urls"] {
        if let Some(urls) = flags.get(name).filter(|urls| !urls.is_empty()) {
            let urls =
                urls.split(',').map(|url| with_port(url, &mut ports)).collect::<Result<Vec<_>, _>>()?;
            flags.set_list(name, urls);
        }
    }
    if !ports.is_empty() && !cfg!(target_os = "linux") {
        flags.set("socket-reuse-port", true);
    }
    if flags.set_default("listen-client-urls", "") {
        flags.set_default("advertise-client-urls", "");
    }
    let needs_peers = [
        "initial-cluster",
        "initial-advertise-peer-urls",
        "initial-cluster-file",
        "discovery-srv",
        "discovery-endpoints",
    ];
    if flags.set_default("listen-peer-urls", "")
        && let Some(name) = needs_peers.into_iter().find(|name| flags.get(name).is_some())
    {
        let name = name.replace('-', "_");
        return Err(Error::Settings(format!(
            "`{name}` needs `listen_peer_urls`: other members must reach this one"
        )));
    }
    let (config, notices) = flags.load().map_err(|error| Error::Settings(error.to_string()))?;
    let mut advertised = config.advertise_client_urls.iter().chain(&config.initial_advertise_peer_urls);
    if let Some(url) = advertised.find(|url| host_without_port(url).is_some()) {
        let remedy = "leave the setting out to advertise the assigned port, or reserve a `FreePort`";
        return Err(Error::Settings(format!("{url} cannot be advertised; {remedy}")));
    }
    log_notices(&notices);
    Ok((config, ports))
}

/// Replaces port 0 in a URL by a reserved port. Other texts stay as they are, also invalid ones.
fn with_port(text: &str, ports: &mut Vec<FreePort>) -> Result<String, Error> {
    let Ok(url) = Endpoint::parse(text) else { return Ok(text.to_owned()) };
    let host: IpAddr = match host_without_port(&url).map(|host| (host, host.parse())) {
        Some((_, Ok(address))) => address,
        Some(("localhost", _)) => Ipv4Addr::LOCALHOST.into(),
        Some(("", _)) => Ipv4Addr::UNSPECIFIED.into(),
        _ => return Ok(text.to_owned()),
    };
    let port = FreePort::reserve_on(host)
        .map_err(|error| Error::Start(format!("cannot listen on {url}: {error}")))?;
    let url = Endpoint { host: port.address().to_string(), ..url };
    ports.push(port);
    Ok(url.to_string())
}

/// Returns the host of a URL with port 0.
fn host_without_port(url: &Endpoint) -> Option<&str> {
    url.host_and_port().filter(|(_, port)| *port == "0").map(|(host, _)| host)
}

/// Refuses settings that need a missing cargo feature.
fn check_features(config: &Config) -> Result<(), Error> {
    let missing = [
        (config.backup.is_some(), cfg!(feature = "backup"), "backup_to", "backup"),
        (config.enable_console, cfg!(feature = "console"), "enable_console", "console"),
        (config.enable_v2, cfg!(feature = "v2"), "enable_v2", "v2"),
    ];
    match missing.into_iter().find(|(is_set, is_compiled, ..)| *is_set && !is_compiled) {
        Some((.., setting, feature)) => Err(Error::Settings(format!(
            "`{setting}` needs the cargo feature `{feature}` of stanchion-server"
        ))),
        None => Ok(()),
    }
}

/// Connects a client to the member with a pair of sockets.
fn connect_locally(member: &mpsc::Sender<UnixStream>) -> Result<UnixStream, client::Error> {
    let unreachable = |reason: String| client::Error::Unreachable { reason };
    let (own, other) = UnixStream::pair().map_err(|error| unreachable(error.to_string()))?;
    match member.try_send(other) {
        Ok(()) => Ok(own),
        Err(TrySendError::Full(_)) => Err(unreachable("the member accepts no clients yet".to_owned())),
        // A repetition cannot succeed.
        Err(TrySendError::Closed(_)) => Err(client::Error::Refused {
            code: Code::FailedPrecondition,
            message: Error::Stopped.to_string(),
        }),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::time::Duration;

    use stanchion_client::Kv as _;
    use stanchion_raft::Entry;

    use super::*;

    /// Panics in the applier once it is armed.
    #[derive(Debug, Default)]
    struct Bug(AtomicBool);

    impl AppliedObserver for Bug {
        fn applied(&self, entries: &[Entry], _: i64) {
            let is_trigger = |entry: &Entry| entry.data.windows(7).any(|part| part == b"trigger");
            assert!(!(self.0.load(Ordering::SeqCst) && entries.iter().any(is_trigger)), "a bug");
        }
    }

    #[tokio::test]
    async fn a_panic_ends_only_the_member() {
        let (dir, bug) = (tempfile::tempdir().unwrap(), Arc::new(Bug::default()));
        let builder = Builder { observer: Some(bug.clone()), ..Embedded::builder().data_dir(dir.path()) };
        let client_of = |member: &Embedded| member.client().with_timeout(Duration::from_secs(120));
        let member = builder.clone().start().await.unwrap();
        bug.0.store(true, Ordering::SeqCst);
        assert!(client_of(&member).put("trigger", "").await.unwrap_err().may_have_happened());
        let failure = Err(Error::Failed("a thread has panicked: a bug".to_owned()));
        assert_eq!(member.ended().await, failure);
        assert_eq!(member.stop().await, failure);

        bug.0.store(false, Ordering::SeqCst);
        let member = builder.start().await.unwrap();
        assert_eq!(client_of(&member).get("trigger").await.unwrap().kvs[0].version, 1);
        member.stop().await.unwrap();
    }
}
