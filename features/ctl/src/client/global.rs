//! Global flags of all commands, and the connection that they configure.

use std::ffi::OsString;
use std::time::Duration;

use clap::Args;
use stanchion_client::grpc::Method;
use stanchion_client::{Client, Options, TlsSettings, proto};

use crate::client::arguments::bad_arguments;
use crate::client::print::Printer;
use crate::client::remote::{self, Refusal};
use crate::client::settings::{self, Sources};
use crate::client::terminal::ask_password;
use crate::failure::{Failure, error, exit_code};
use crate::numbers;
use crate::output::{Format, complain, shell_word};

/// Global flags. `None` means that the flag is not given; the environment variable or the default applies.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct Global {
    /// Server addresses: `HOST:PORT`, `https://HOST:PORT` or `unix:PATH`. Default: 127.0.0.1:2379
    #[arg(long, global = true, hide = true, value_delimiter = ',', value_name = "strings")]
    endpoints: Vec<String>,
    /// Print the settings in effect
    #[arg(long, global = true, hide = true, value_name = "bool")]
    debug: Option<bool>,
    /// Output format: simple, json, fields, table or protobuf. Default: simple
    #[arg(short = 'w', long, global = true, hide = true, value_name = "string")]
    write_out: Option<String>,
    /// Print keys, values and ids in hexadecimal
    #[arg(long, global = true, hide = true, value_name = "bool")]
    hex: Option<bool>,
    /// Time limit for connecting to a server, or 0 for none. Default: 2s
    #[arg(long, global = true, hide = true, value_name = "duration", value_parser = settings::time)]
    dial_timeout: Option<Duration>,
    /// Time limit for a request. Default: 5s
    #[arg(long, global = true, hide = true, value_name = "duration", value_parser = settings::time)]
    command_timeout: Option<Duration>,
    /// Interval of pings on an open connection, in effect at least 5s. Default: 2s
    #[arg(long, global = true, hide = true, value_name = "duration", value_parser = settings::time)]
    keepalive_time: Option<Duration>,
    /// Time limit for the response to a ping, or 0 for 20s. Default: 6s
    #[arg(long, global = true, hide = true, value_name = "duration", value_parser = settings::time)]
    keepalive_timeout: Option<Duration>,
    /// Maximum size of a request in bytes. Default: 2 MiB
    #[arg(long, global = true, hide = true, value_name = "int", value_parser = numbers::size)]
    max_request_bytes: Option<i64>,
    /// Maximum size of a response in bytes. Default: 2 GiB
    #[arg(long, global = true, hide = true, value_name = "int", value_parser = numbers::size)]
    max_recv_bytes: Option<i64>,
    /// Connect without TLS to endpoints without a scheme. Default: true
    #[arg(long, global = true, hide = true, value_name = "bool")]
    insecure_transport: Option<bool>,
    /// Accept `http` endpoints from DNS. Default: true
    #[arg(long, global = true, hide = true, value_name = "bool")]
    insecure_discovery: Option<bool>,
    /// Do not verify server certificates. Attackers on the network can then read and change the data
    #[arg(long, global = true, hide = true, value_name = "bool")]
    insecure_skip_tls_verify: Option<bool>,
    /// File with the client certificate
    #[arg(long, global = true, hide = true, value_name = "string")]
    cert: Option<OsString>,
    /// File with the private key of the client certificate
    #[arg(long, global = true, hide = true, value_name = "string")]
    key: Option<OsString>,
    /// File with the CA certificates that verify the servers
    #[arg(long, global = true, hide = true, value_name = "string")]
    cacert: Option<OsString>,
    /// User, as `NAME` or `NAME:PASSWORD`. The program prompts for a missing password
    #[arg(long, global = true, hide = true, value_name = "string")]
    user: Option<String>,
    /// Password of the user
    #[arg(long, global = true, hide = true, value_name = "string")]
    password: Option<String>,
    /// Auth token, for example a JWT, instead of a user
    #[arg(long, global = true, hide = true, value_name = "string")]
    auth_jwt_token: Option<String>,
    /// Domain with DNS SRV records of the servers
    #[arg(short = 'd', long, global = true, hide = true, value_name = "string")]
    discovery_srv: Option<String>,
    /// Suffix of the service name in these records
    #[arg(long, global = true, hide = true, value_name = "string")]
    discovery_srv_name: Option<String>,
}

/// An open client with its output settings.
#[derive(Clone, Debug)]
pub(crate) struct Session {
    pub(crate) client: Client,
    pub(crate) printer: Printer,
    /// Endpoints from the flag, the environment or DNS.
    pub(crate) endpoints: Vec<String>,
    pub(crate) limits: Limits,
    pub(crate) tls: TlsSettings,
}

impl Session {
    /// Sends a request and logs a failure.
    pub(crate) async fn call<C: stanchion_client::grpc::Call + Sync>(
        &self,
        request: &C,
    ) -> Result<C::Answer, Refusal> {
        remote::call(&self.client, request).await
    }

    /// Returns a client of one server.
    pub(crate) fn at(&self, endpoint: &str) -> Result<Client, Failure> {
        self.client.at(endpoint).map_err(|error| Failure::new(exit_code::BAD_CONNECTION, error))
    }

    /// Returns the endpoints for commands that query each server: those of all members if `cluster` is true.
    pub(crate) async fn targets(&self, cluster: bool) -> Result<Vec<String>, Failure> {
        if !cluster {
            return Ok(self.endpoints.clone());
        }
        let answer =
            self.call(&proto::MemberListRequest { linearizable: true }).await.map_err(|refusal| {
                let reason = format!("failed to fetch endpoints from etcd cluster member list: {refusal}");
                Failure::new(exit_code::ERROR, reason)
            })?;
        Ok(answer.members.into_iter().flat_map(|member| member.client_ur_ls).collect())
    }
}

impl Global {
    /// Tells whether the user has set a time limit. Some commands have none by default.
    pub(crate) fn has_command_timeout(&self) -> bool {
        let variable = std::env::var_os("ETCDCTL_COMMAND_TIMEOUT");
        self.command_timeout.is_some() || variable.is_some_and(|value| !value.is_empty())
    }

    /// Returns the given flags of the connection as shell assignments for another command, each followed by a space.
    /// Passwords and tokens are left out.
    pub(crate) fn variables(&self) -> String {
        let path = |path: &Option<OsString>| path.as_ref().map(|path| path.to_string_lossy().into_owned());
        let switch = |switch: Option<bool>| switch.map(|switch| switch.to_string());
        let user = self.user.as_ref().and_then(|user| user.split(':').next()).map(str::to_owned);
        let given = [
            ("ENDPOINTS", (!self.endpoints.is_empty()).then(|| self.endpoints.join(","))),
            ("DISCOVERY_SRV", self.discovery_srv.clone()),
            ("DISCOVERY_SRV_NAME", self.discovery_srv_name.clone()),
            ("INSECURE_DISCOVERY", switch(self.insecure_discovery)),
            ("INSECURE_TRANSPORT", switch(self.insecure_transport)),
            ("INSECURE_SKIP_TLS_VERIFY", switch(self.insecure_skip_tls_verify)),
            ("CACERT", path(&self.cacert)),
            ("CERT", path(&self.cert)),
            ("KEY", path(&self.key)),
            ("USER", user),
            ("AUTH_JWT_TOKEN", self.auth_jwt_token.as_ref().map(|_| "TOKEN".to_owned())),
        ];
        let assignment =
            |(name, value): (&str, Option<String>)| Some(format!("ETCDCTL_{name}={} ", shell_word(&value?)));
        given.into_iter().filter_map(assignment).collect()
    }

    /// Opens a session for commands that have no time limit in `etcdctl` either, unless the user sets one. The default
    /// limit then applies only until a server has the request.
    pub(crate) async fn open_without_limit(&self) -> Result<Session, Failure> {
        let mut session = self.open().await?;
        if !self.has_command_timeout() {
            session.client = session.client.awaiting_answers();
        }
        Ok(session)
    }

    /// Reads all settings and creates the client.
    pub(crate) async fn open(&self) -> Result<Session, Failure> {
        self.open_with(SignIn::Required).await
    }

    /// Works like `open`, with a choice about a sign-in that gets no answer.
    pub(crate) async fn open_with(&self, sign_in: SignIn) -> Result<Session, Failure> {
        let mut from = Sources::new(std::env::vars_os());
        let (empty, no_path) = (String::new, OsString::new);
        // Keep the alphabetical order, in which `--debug` prints the settings.
        let token = from.take("auth-jwt-token", self.auth_jwt_token.as_ref(), empty());
        let cacert = from.take("cacert", self.cacert.as_ref(), no_path());
        let cert = from.take("cert", self.cert.as_ref(), no_path());
        let timeout = from.take("command-timeout", self.command_timeout.as_ref(), Duration::from_secs(5));
        let is_debugging = from.take("debug", self.debug.as_ref(), false);
        let dial_timeout = from.take("dial-timeout", self.dial_timeout.as_ref(), Duration::from_secs(2));
        let domain = from.take("discovery-srv", self.discovery_srv.as_ref(), empty());
        let service = from.take("discovery-srv-name", self.discovery_srv_name.as_ref(), empty());
        let endpoints = Some(&self.endpoints).filter(|endpoints| !endpoints.is_empty());
        let endpoints = from.take("endpoints", endpoints, vec!["127.0.0.1:2379".to_owned()]);
        let hex = from.take("hex", self.hex.as_ref(), false);
        let insecure_discovery = from.take("insecure-discovery", self.insecure_discovery.as_ref(), true);
        let skips_verification =
            from.take("insecure-skip-tls-verify", self.insecure_skip_tls_verify.as_ref(), false);
        let insecure_transport = from.take("insecure-transport", self.insecure_transport.as_ref(), true);
        let interval = from.take("keepalive-time", self.keepalive_time.as_ref(), Duration::from_secs(2));
        let keep_alive_timeout =
            from.take("keepalive-timeout", self.keepalive_timeout.as_ref(), Duration::from_secs(6));
        let key = from.take("key", self.key.as_ref(), no_path());
        let receive_max = from.take("max-recv-bytes", self.max_recv_bytes.as_ref(), 0);
        let send_max = from.take("max-request-bytes", self.max_request_bytes.as_ref(), 0);
        let password = from.take("password", self.password.as_ref(), empty());
        let user = from.take("user", self.user.as_ref(), empty());
        let format = from.take("write-out", self.write_out.as_ref(), "simple".to_owned());
        let effective = from.finish()?;
        if is_debugging {
            effective.iter().for_each(|setting| complain(setting));
        }

        for (name, file) in [("cert", &self.cert), ("key", &self.key), ("cacert", &self.cacert)] {
            if file.as_ref().is_some_and(|file| file.is_empty()) {
                let reason = format!("empty string is passed to --{name} option");
                return Err(Failure::new(exit_code::BAD_ARGUMENTS, reason));
            }
        }
        let mut endpoints: Vec<String> = endpoints.iter().map(|one| one.trim().to_owned()).collect();
        if !domain.is_empty() {
            let found = discover(&domain, &service, insecure_discovery).await?;
            // As in etcd's client, the flag applies if DNS has no records.
            endpoints = if found.is_empty() { endpoints } else { found };
        }
        let user = credentials(&user, &password, &token, "Password: ")?;
        let Some(format) = Format::parse(&format) else {
            return Err(Failure::new(exit_code::NOT_SUPPORTED, "unsupported output format"));
        };

        let server_name = Some(domain).filter(|domain| !domain.is_empty() && !insecure_discovery);
        let has_tls = !insecure_transport
            || skips_verification
            || server_name.is_some()
            || [&cert, &key, &cacert].iter().any(|file| !file.is_empty());
        let tls = TlsSettings {
            cert_file: cert.into(),
            key_file: key.into(),
            trusted_ca_file: cacert.into(),
            skips_verification,
            server_name,
            ..TlsSettings::default()
        };
        // As in etcd's client, a dial timeout of 0 means unlimited, and a ping timeout of 0 selects gRPC's default.
        let unless_zero = |time: Duration, other| if time.is_zero() { other } else { time };
        let dial_timeout = unless_zero(dial_timeout, Duration::MAX);
        let keep_alive_timeout = unless_zero(keep_alive_timeout, Duration::from_secs(20));
        let limits =
            Limits { timeout, dial_timeout, interval, keep_alive_timeout, send_max, receive_max, sign_in };
        let client = limits.client(&endpoints, has_tls.then(|| tls.clone()), user, token).await?;
        Ok(Session { client, printer: Printer::new(format, hex), endpoints, limits, tls })
    }
}

/// Effect of a sign-in without an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SignIn {
    /// The command fails with the error of `etcdctl`.
    Required,
    /// The first request repeats it, so that the command can explain the failure.
    MayWait,
}

/// Timeouts and message size limits of a connection. A size of 0 selects the default.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) timeout: Duration,
    dial_timeout: Duration,
    interval: Duration,
    keep_alive_timeout: Duration,
    send_max: i64,
    receive_max: i64,
    sign_in: SignIn,
}

impl Limits {
    /// Creates a client and authenticates if a user is given.
    pub(crate) async fn client(
        &self,
        endpoints: &[String],
        tls: Option<TlsSettings>,
        user: Option<(String, String)>,
        token: String,
    ) -> Result<Client, Failure> {
        let bytes =
            |limit: i64, default| usize::try_from(limit).ok().filter(|&limit| limit > 0).unwrap_or(default);
        let unusable = |reason: String| Failure::new(exit_code::BAD_CONNECTION, reason);
        if endpoints.iter().all(String::is_empty) {
            return Err(unusable("etcdclient: no available endpoints".to_owned()));
        }
        let unusable = |error: stanchion_client::Error| unusable(error.to_string());
        let mut options = Options::new(endpoints)
            .map_err(unusable)?
            .request_timeout(self.timeout)
            .dial_timeout(self.dial_timeout)
            .keep_alive(self.interval, self.keep_alive_timeout)
            .message_bytes_max(bytes(self.send_max, 2 << 20), bytes(self.receive_max, i32::MAX as usize));
        if let Some(tls) = tls {
            options = options.tls(tls);
        }
        if !token.is_empty() {
            options = options.token(token);
        }
        let has_user = user.is_some();
        if let Some((name, password)) = user {
            options = options.user(name, password);
        }
        let client = Client::with_options(options).map_err(bad_arguments)?;
        if !has_user {
            return Ok(client);
        }
        let Err(error) = client.with_timeout(self.dial_timeout).sign_in().await else { return Ok(client) };
        let refusal = Refusal::new(error.clone());
        if self.sign_in == SignIn::MayWait && refusal.is_unanswered() {
            return Ok(client);
        }
        remote::log_failure(&client, remote::LOGGER, Method::Authenticate, &error);
        Err(refusal.with_code(exit_code::BAD_CONNECTION))
    }
}

/// Returns the user of `--user` and `--password`. Prompts for a missing password.
pub(crate) fn credentials(
    user: &str,
    password: &str,
    token: &str,
    prompt: &str,
) -> Result<Option<(String, String)>, Failure> {
    if user.is_empty() || !token.is_empty() {
        return Ok(None);
    }
    if !password.is_empty() {
        return Ok(Some((user.to_owned(), password.to_owned())));
    }
    let (name, password) = match user.split_once(':') {
        Some((name, password)) => (name, password.to_owned()),
        None => (user, ask_password(prompt).map_err(error)?),
    };
    // With an empty name or password, the client does not authenticate.
    Ok((!name.is_empty() && !password.is_empty()).then(|| (name.to_owned(), password)))
}

/// Returns the endpoints from the DNS SRV records of `domain`.
async fn discover(domain: &str, service: &str, accepts_http: bool) -> Result<Vec<String>, Failure> {
    let found = stanchion_client::discover(domain, service).await;
    let found = found.map_err(|error| match error {
        stanchion_client::Error::Unreachable { reason } => Failure::new(exit_code::ERROR, reason),
        error => Failure::new(exit_code::ERROR, error),
    })?;
    let (secure, insecure): (Vec<_>, Vec<_>) =
        found.into_iter().partition(|endpoint| accepts_http || !endpoint.starts_with("http://"));
    for endpoint in insecure {
        complain(&format!("ignoring discovered insecure endpoint {endpoint:?}"));
    }
    Ok(secure)
}
