//! [`Config`]: every setting with its own type and its default. Rules between settings are in `validate`.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use stanchion_observe::audit::{Effect, Settings as AuditSettings};
use stanchion_observe::logging::Rotation;
use stanchion_observe::{duration, trace};
use stanchion_replica::membership::parse_urls;
use stanchion_tls::Settings as TlsSettings;

use super::flags;
use super::gates::{self, FeatureGates};
use super::initial;
use super::settings::Settings;
use super::{Endpoint, InvalidConfig, Notice, advertise, machine, tls};
pub use stanchion_replica::space::AutoCompaction;

/// Discovery service, which is another etcd cluster.
#[derive(Clone)]
pub struct Discovery {
    /// Client URLs of the service.
    pub endpoints: Vec<String>,
    /// Name of the new cluster in the service. A name can be used once.
    pub token: String,
    /// Time limit for a connection.
    pub dial_timeout: Duration,
    /// Time limit for a request.
    pub request_timeout: Duration,
    /// Interval of HTTP/2 pings, and the time limit for a response.
    pub keepalive: (Duration, Duration),
    /// User name and password, if the service requires them.
    pub user: Option<(String, String)>,
    /// TLS settings for endpoints without a scheme.
    pub tls: Option<TlsSettings>,
}

/// Hides the password.
impl fmt::Debug for Discovery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hidden = |password: &str| if password.is_empty() { "" } else { "***" };
        f.debug_struct("Discovery")
            .field("endpoints", &self.endpoints)
            .field("token", &self.token)
            .field("dial_timeout", &self.dial_timeout)
            .field("request_timeout", &self.request_timeout)
            .field("keepalive", &self.keepalive)
            .field("user", &self.user.as_ref().map(|(name, password)| (name, hidden(password))))
            .field("tls", &self.tls)
            .finish()
    }
}

/// Validated configuration of a member. Field names correspond to etcd's flags.
#[derive(Clone, Debug)]
pub struct Config {
    /// Name of this member.
    pub name: String,
    /// Data directory.
    pub data_dir: PathBuf,
    /// Directory of the write-ahead log. Defaults to `<data-dir>/member/wal`.
    pub wal_dir: PathBuf,
    /// Whether `--wal-dir` was set.
    pub dedicated_wal_dir: bool,
    /// Number of applied entries between two snapshots.
    pub snapshot_count: u64,
    /// Number of log entries kept before a snapshot, for followers that lag.
    pub snapshot_catchup_entries: u64,
    /// Duration of a raft tick.
    pub heartbeat_interval: Duration,
    /// Election timeout.
    pub election_timeout: Duration,
    /// Whether to advance the clock at boot to one tick before the election timeout.
    pub initial_election_tick_advance: bool,
    /// Listen URLs for peers.
    pub listen_peer_urls: Vec<Endpoint>,
    /// Listen URLs for clients.
    pub listen_client_urls: Vec<Endpoint>,
    /// Listen URLs for HTTP only. If empty, the client listeners serve both HTTP and gRPC.
    pub listen_client_http_urls: Vec<Endpoint>,
    /// Additional listen URLs for metrics and health checks.
    pub listen_metrics_urls: Vec<Endpoint>,
    /// Maximum number of snapshot files to keep; 0 means unlimited.
    pub max_snapshots: u64,
    /// Maximum number of WAL segments to keep; 0 means unlimited.
    pub max_wals: u64,
    /// Storage quota in bytes; `None` means unlimited.
    pub quota_backend_bytes: Option<u64>,
    /// Maximum delay before pending writes are committed.
    pub backend_batch_interval: Duration,
    /// Number of pending operations that triggers a commit.
    pub backend_batch_limit: usize,
    /// Maximum number of operations in one list of a transaction.
    pub max_txn_ops: usize,
    /// Maximum request size in bytes.
    pub max_request_bytes: usize,
    /// Percentage of memory for the traffic of clients; 0 means unlimited.
    pub client_memory_percent: u64,
    /// File with rates of clients and sizes of prefixes.
    pub limits_file: Option<PathBuf>,
    /// Maximum number of HTTP/2 streams per connection.
    pub max_concurrent_streams: u32,
    /// Minimum accepted interval between client pings.
    pub grpc_keepalive_min_time: Duration,
    /// Interval between server pings, at least 1 s.
    pub grpc_keepalive_interval: Duration,
    /// Timeout for the response to a ping, at least 1 s.
    pub grpc_keepalive_timeout: Duration,
    /// Whether to set `SO_REUSEPORT`.
    pub socket_reuse_port: bool,
    /// Whether to set `SO_REUSEADDR`.
    pub socket_reuse_address: bool,
    /// Whether to serve the JSON gateway.
    pub enable_grpc_gateway: bool,
    /// Whether to serve the console for browsers.
    pub enable_console: bool,
    /// Whether the console allows changes.
    pub console_writes: bool,
    /// Whether to serve the v2 API.
    pub enable_v2: bool,
    /// Whether to keep all used memory in RAM.
    pub memory_mlock: bool,
    /// Feature gates.
    pub feature_gates: FeatureGates,
    /// Whether to keep the existing cluster and storage versions instead of raising them.
    pub hold_cluster_version: bool,
    /// Whether the member starts on a directory with keys of etcd's v2 store, and drops them.
    pub drop_v2_keys: bool,
    /// Peer URLs advertised to other members.
    pub initial_advertise_peer_urls: Vec<Endpoint>,
    /// Initial members as `name=url,…`. Defaults to this member with its advertised URLs.
    pub initial_cluster: String,
    /// Whether the member joins an existing cluster.
    pub join_existing: bool,
    /// Token that makes the generated IDs unique to this cluster.
    pub initial_cluster_token: String,
    /// Whether the members found, join and resize their cluster by themselves.
    pub auto_join: bool,
    /// File from which `initial_cluster` was read. That is empty if the file is invalid and the member has a log.
    pub initial_cluster_file: Option<PathBuf>,
    /// Priority of this member as the leader.
    pub leader_priority: u32,
    /// Discovery service through which the initial members find each other.
    pub discovery: Option<Discovery>,
    /// DNS domain whose SRV records list the initial members.
    pub discovery_srv: Option<String>,
    /// Suffix of the SRV service names; may be empty.
    pub discovery_srv_name: String,
    /// Client URLs published to the cluster.
    pub advertise_client_urls: Vec<Endpoint>,
    /// Whether to reject membership changes that would lose the quorum.
    pub strict_reconfig_check: bool,
    /// Whether to run a pre-vote before an election.
    pub pre_vote: bool,
    /// Automatic compaction.
    pub auto_compaction: AutoCompaction,
    /// Whether the v2 API compacts the history, because no retention is given.
    pub v2_compacts: bool,
    /// Whether to free space automatically when the database nears its quota.
    pub auto_free_space: bool,
    /// Whether a sick member gives up the leadership and forwards its clients.
    pub avoid_sick_members: bool,
    /// Maximum number of learners.
    pub max_learners: usize,
    /// Whether to reset the membership to this member alone.
    pub force_new_cluster: bool,
    /// Maximum idle time of a peer connection before it is closed.
    pub raft_read_timeout: Duration,
    /// Maximum time in which a peer accepts no data before the connection is closed.
    pub raft_write_timeout: Duration,
    /// TLS settings for client connections.
    pub client_tls: TlsSettings,
    /// Whether to generate a certificate for client connections if none is configured.
    pub client_auto_tls: bool,
    /// TLS settings for peer connections.
    pub peer_tls: TlsSettings,
    /// Whether to generate a certificate for peer connections if none is configured.
    pub peer_auto_tls: bool,
    /// Whether to skip the check of a peer's certificate against its address.
    pub peer_skip_client_san_verification: bool,
    /// Validity of generated certificates in years.
    pub self_signed_cert_validity: u32,
    /// Names of the allowed TLS 1.2 cipher suites; empty means all.
    pub cipher_suites: Vec<String>,
    /// Allowed CORS origins; `*` alone allows all.
    pub cors: Vec<String>,
    /// Host names accepted in HTTP requests; `*` alone accepts all.
    pub host_whitelist: Vec<String>,
    /// Unparsed configuration of the authentication tokens.
    pub auth_token: String,
    /// Cost of the bcrypt password hash: the binary logarithm of its rounds.
    pub bcrypt_cost: u32,
    /// File with the password with which the member enables access control.
    pub root_password_file: Option<PathBuf>,
    /// Lifetime of simple tokens.
    pub auth_token_ttl: Duration,
    /// Log outputs.
    pub log_outputs: Vec<String>,
    /// Minimum log level.
    pub log_level: String,
    /// Log format: `json` or `console`.
    pub log_format: String,
    /// Whether the operator chose the log format or the logger.
    pub log_format_is_chosen: bool,
    /// Rotation of the log file; `None` if disabled.
    pub log_rotation: Option<Rotation>,
    /// Export of spans; `None` if disabled.
    pub distributed_tracing: Option<trace::Settings>,
    /// Audit log; `None` if disabled.
    pub audit_log: Option<AuditSettings>,
    /// Whether to export latency histograms per RPC.
    pub extensive_metrics: bool,
    /// Number of revisions deleted per compaction batch.
    pub compaction_batch_limit: usize,
    /// Pause between compaction batches.
    pub compaction_sleep_interval: Duration,
    /// Whether a flag has set one of the two, so that the size of the batches does not follow the load.
    pub fixes_compaction_batch: bool,
    /// Whether a flag has set the pause, so that it does not follow the load.
    pub fixes_compaction_pause: bool,
    /// Interval of watch progress notifications.
    pub watch_progress_notify_interval: Duration,
    /// Duration after which an apply is logged as slow.
    pub warning_apply_duration: Duration,
    /// Duration after which a request is logged as slow.
    pub warning_unary_request_duration: Duration,
    /// Minimum free space in the database file that triggers a defragmentation at start, in bytes; 0 disables
    /// it.
    pub bootstrap_defrag_threshold_bytes: u64,
    /// Pause between two passes of the scrubber; zero disables it.
    pub scrub_interval: Duration,
    /// Number of repairs within a day after which a damaged member stops; 0 disables repairs.
    pub max_repairs_per_day: u64,
    /// Interval of the comparison of KV hashes between members; zero disables it.
    pub corrupt_check_time: Duration,
    /// Interval of the comparison of compaction hashes.
    pub compact_hash_check_time: Duration,
    /// Interval of the downgrade monitor.
    pub downgrade_check_time: Duration,
    /// Whether to fill log segments with zeros before use.
    pub wal_zero_fill: bool,
    /// Whether to skip all syncs. A crash then loses data.
    pub unsafe_no_fsync: bool,
    /// Continuous backup; `None` if disabled.
    pub backup: Option<Backup>,
    /// File with the keys of an archive, also without a backup.
    pub backup_key_file: Option<PathBuf>,
    /// File with the credentials for an archive in a cloud, also without a backup.
    pub backup_credentials_file: Option<PathBuf>,
}

/// Settings of the continuous backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backup {
    /// URL or directory of the archive.
    pub to: String,
    /// Period in which every state can be restored.
    pub retention: Duration,
    /// File with the keys of the archive.
    pub key_file: Option<PathBuf>,
    /// File with the credentials for a cloud; `None` for those of the environment.
    pub credentials_file: Option<PathBuf>,
}

impl Config {
    /// Returns the maximum duration of a request: 5 s plus two election timeouts.
    #[must_use]
    pub fn request_timeout(&self) -> Duration {
        Duration::from_secs(5) + 2 * self.election_timeout
    }

    /// Returns the local address for connections to peers if the gate `SetMemberLocalAddr` is enabled. This
    /// is the first advertised address that other machines can reach.
    #[must_use]
    pub fn local_address(&self) -> Option<IpAddr> {
        if !self.feature_gates.enabled("SetMemberLocalAddr") {
            return None;
        }
        let hosts = self.initial_advertise_peer_urls.iter().filter_map(Endpoint::host_and_port);
        let mut addresses = hosts.filter_map(|(host, _)| host.parse::<IpAddr>().ok());
        addresses.find(|address| !address.is_loopback() && !address.is_unspecified())
    }

    /// Returns the election timeout in ticks.
    #[must_use]
    pub fn election_ticks(&self) -> usize {
        usize::try_from(self.election_timeout.as_millis() / self.heartbeat_interval.as_millis().max(1))
            .unwrap_or(usize::MAX)
    }

    pub(crate) fn from_settings(s: &Settings, notices: &mut Vec<Notice>) -> Result<Self, InvalidConfig> {
        // A negative quota means none.
        let retention = Some("auto-compaction-retention").filter(|name| s.text(name).starts_with('-'));
        for name in s.negative().filter(|name| *name != "quota-backend-bytes").chain(retention) {
            notices.push(Notice::warn(format!("--{name} is negative, and counts as 0")));
        }
        let name = s.text("name");
        let data_dir = path(s, "data-dir").unwrap_or_else(|| format!("{name}.etcd").into());
        let wal_dir = path(s, "wal-dir");
        let advertised_peers = advertised_peers(s, &name, notices)?;
        let initial_cluster_file = path(s, "initial-cluster-file");
        let initial_cluster = if let Some(file) = &initial_cluster_file {
            let wal_dir = wal_dir.clone().unwrap_or_else(|| data_dir.join("member/wal"));
            match super::read_member_list(file) {
                // The log has the members. The member reports the file, and changes nothing until it is valid.
                Err(_) if super::validate::has_log(&wal_dir) => String::new(),
                read => read.map_err(InvalidConfig::verify)?,
            }
        } else if s.is_set("initial-cluster") {
            initial::normalize(&s.text("initial-cluster"))
        } else {
            advertised_peers.iter().map(|url| format!("{name}={url}")).collect::<Vec<_>>().join(",")
        };
        let v2_compacts = s.bool("enable-v2") && !s.is_set("auto-compaction-retention");
        Ok(Self {
            dedicated_wal_dir: wal_dir.is_some(),
            wal_dir: wal_dir.unwrap_or_else(|| data_dir.join("member/wal")),
            name,
            data_dir,
            snapshot_count: default_if_zero(s.uint("snapshot-count"), 10_000),
            snapshot_catchup_entries: default_if_zero(s.uint("snapshot-catchup-entries"), 5_000),
            heartbeat_interval: Duration::from_millis(s.uint("heartbeat-interval")),
            election_timeout: Duration::from_millis(s.uint("election-timeout")),
            initial_election_tick_advance: s.bool("initial-election-tick-advance"),
            listen_peer_urls: endpoints(s, "listen-peer-urls")?,
            listen_client_urls: endpoints(s, "listen-client-urls")?,
            listen_client_http_urls: endpoints(s, "listen-client-http-urls")?,
            listen_metrics_urls: endpoints(s, "listen-metrics-urls")?,
            max_snapshots: s.uint("max-snapshots"),
            max_wals: s.uint("max-wals"),
            quota_backend_bytes: match s.int("quota-backend-bytes") {
                0 => Some(2 << 30),
                n => u64::try_from(n).ok(),
            },
            backend_batch_interval: positive(s, "backend-batch-interval", Duration::from_millis(100)),
            backend_batch_limit: positive_count(s, "backend-batch-limit", 10_000),
            max_txn_ops: to_usize(s.uint("max-txn-ops")),
            // gRPC encodes the message length in 32 bits.
            max_request_bytes: to_usize(s.uint("max-request-bytes").min(u64::from(u32::MAX))),
            client_memory_percent: s.uint("client-memory-percent"),
            limits_file: path(s, "limits-file"),
            // 0 means unlimited, as in grpc-go.
            max_concurrent_streams: match u32::try_from(s.uint("max-concurrent-streams")) {
                Ok(0) | Err(_) => u32::MAX,
                Ok(n) => n,
            },
            grpc_keepalive_min_time: positive(s, "grpc-keepalive-min-time", Duration::ZERO),
            grpc_keepalive_interval: at_least_a_second(s, "grpc-keepalive-interval", 7200, notices),
            grpc_keepalive_timeout: at_least_a_second(s, "grpc-keepalive-timeout", 20, notices),
            socket_reuse_port: s.bool("socket-reuse-port"),
            socket_reuse_address: s.bool("socket-reuse-address"),
            enable_grpc_gateway: s.bool("enable-grpc-gateway"),
            enable_console: s.bool("enable-console"),
            console_writes: s.bool("console-writes"),
            enable_v2: s.bool("enable-v2"),
            memory_mlock: s.bool("memory-mlock"),
            feature_gates: FeatureGates::new(
                gates::parse(&s.text("feature-gates")).map_err(InvalidConfig::verify)?,
            ),
            hold_cluster_version: s.bool("hold-cluster-version"),
            drop_v2_keys: matches!(
                &*s.text("v2-deprecation"),
                "write-only-skip-check" | "write-only-drop-data" | "gone"
            ),
            initial_advertise_peer_urls: advertised_peers,
            initial_cluster,
            join_existing: s.text("initial-cluster-state") == "existing",
            initial_cluster_token: s.text("initial-cluster-token"),
            auto_join: s.bool("auto-join"),
            initial_cluster_file,
            leader_priority: u32::try_from(s.uint("leader-priority")).unwrap_or(u32::MAX),
            discovery: s.is_set("discovery-endpoints").then(|| discovery(s, notices)),
            discovery_srv: Some(s.text("discovery-srv")).filter(|domain| !domain.is_empty()),
            discovery_srv_name: s.text("discovery-srv-name"),
            advertise_client_urls: advertised(s, "advertise-client-urls", "listen-client-urls", notices)?,
            strict_reconfig_check: s.bool("strict-reconfig-check"),
            pre_vote: s.bool("pre-vote"),
            auto_compaction: auto_compaction(
                &s.text("auto-compaction-mode"),
                &s.text("auto-compaction-retention"),
            )?,
            v2_compacts,
            // Clients of v2 can neither defragment nor disarm an alarm.
            auto_free_space: s.bool("auto-free-space") || v2_compacts && !s.is_set("auto-free-space"),
            max_learners: usize::try_from(s.int("max-learners")).unwrap_or(0),
            force_new_cluster: s.bool("force-new-cluster"),
            raft_read_timeout: at_least_5_seconds(s, "raft-read-timeout", notices),
            raft_write_timeout: at_least_5_seconds(s, "raft-write-timeout", notices),
            client_tls: tls::of_clients(s)?,
            client_auto_tls: s.bool("auto-tls"),
            peer_tls: tls::of_peers(s)?,
            peer_auto_tls: s.bool("peer-auto-tls"),
            peer_skip_client_san_verification: s.bool("peer-skip-client-san-verification"),
            self_signed_cert_validity: u32::try_from(s.uint("self-signed-cert-validity")).unwrap_or(u32::MAX),
            cipher_suites: s.list("cipher-suites"),
            cors: words(&s.text("cors")),
            host_whitelist: words(&s.text("host-whitelist")),
            auth_token: s.text("auth-token"),
            bcrypt_cost: bcrypt_cost(s, notices),
            root_password_file: path(s, "root-password-file"),
            auth_token_ttl: Duration::from_secs(default_if_zero(s.uint("auth-token-ttl"), 300)),
            log_outputs: log_outputs(s),
            log_level: s.text("log-level"),
            log_format: s.text("log-format"),
            log_format_is_chosen: s.is_set("log-format") || s.is_set("logger"),
            log_rotation: log_rotation(s, notices)?,
            distributed_tracing: distributed_tracing(s)?,
            audit_log: audit_log(s),
            extensive_metrics: s.text("metrics") == "extensive",
            compaction_batch_limit: positive_count(s, "compaction-batch-limit", 1_000),
            fixes_compaction_batch: s.int("compaction-batch-limit") > 0
                || s.nanos("compaction-sleep-interval") > 0,
            fixes_compaction_pause: s.nanos("compaction-sleep-interval") > 0,
            compaction_sleep_interval: positive(s, "compaction-sleep-interval", Duration::from_millis(10)),
            watch_progress_notify_interval: positive(
                s,
                "watch-progress-notify-interval",
                Duration::from_secs(600),
            )
            .max(Duration::from_millis(100)),
            warning_apply_duration: positive(s, "warning-apply-duration", Duration::ZERO),
            warning_unary_request_duration: positive(
                s,
                "warning-unary-request-duration",
                Duration::from_millis(300),
            ),
            bootstrap_defrag_threshold_bytes: s
                .uint("bootstrap-defrag-threshold-megabytes")
                .saturating_mul(1 << 20),
            scrub_interval: positive(s, "scrub-interval", Duration::ZERO),
            max_repairs_per_day: s.uint("max-repairs-per-day"),
            corrupt_check_time: positive(s, "corrupt-check-time", Duration::ZERO),
            compact_hash_check_time: positive(s, "compact-hash-check-time", Duration::ZERO),
            downgrade_check_time: positive(s, "downgrade-check-time", Duration::ZERO),
            avoid_sick_members: s.bool("avoid-sick-members"),
            wal_zero_fill: s.bool("wal-zero-fill"),
            unsafe_no_fsync: s.bool("unsafe-no-fsync"),
            backup: backup(s, notices),
            backup_key_file: path(s, "backup-key-file"),
            backup_credentials_file: path(s, "backup-credentials-file"),
        })
    }
}

/// Returns each log output once.
fn log_outputs(s: &Settings) -> Vec<String> {
    let outputs: BTreeSet<String> = s.list("log-outputs").into_iter().collect();
    if outputs.is_empty() { vec!["default".to_owned()] } else { outputs.into_iter().collect() }
}

fn log_rotation(s: &Settings, notices: &mut Vec<Notice>) -> Result<Option<Rotation>, InvalidConfig> {
    if !s.bool("enable-log-rotation") {
        return Ok(None);
    }
    let outputs = log_outputs(s);
    let files =
        outputs.iter().filter(|output| !matches!(output.as_str(), "default" | "stderr" | "stdout")).count();
    if files > 1 || files == 0 && outputs.len() == 1 {
        return Err(InvalidConfig::verify(
            "--log-outputs requires a single file path when --log-rotate-config-json is defined",
        ));
    }
    let json = s.text("log-rotation-config-json");
    for key in Rotation::unknown_keys(&json) {
        let known = Rotation::KEYS.join(", ");
        notices.push(Notice::warn(format!(
            "--log-rotation-config-json: {key:?} is ignored; the keys are {known}"
        )));
    }
    Rotation::parse(&json).map(Some).map_err(InvalidConfig::verify)
}

fn distributed_tracing(s: &Settings) -> Result<Option<trace::Settings>, InvalidConfig> {
    if !s.bool("enable-distributed-tracing") {
        return Ok(None);
    }
    let rate = s.int("distributed-tracing-sampling-rate");
    let Ok(calls_per_million @ ..=1_000_000) = u32::try_from(rate) else {
        return Err(InvalidConfig::verify(format!(
            "--distributed-tracing-sampling-rate must be between 0 and 1000000 (set to {rate})"
        )));
    };
    Ok(Some(trace::Settings {
        address: s.text("distributed-tracing-address"),
        service_name: s.text("distributed-tracing-service-name"),
        instance_id: s.text("distributed-tracing-instance-id"),
        calls_per_million,
    }))
}

fn audit_log(s: &Settings) -> Option<AuditSettings> {
    let weakest = match s.text("audit-log-events").as_str() {
        "admin" => Effect::Administration,
        "writes" => Effect::Data,
        _ => Effect::Nothing,
    };
    let settings = AuditSettings {
        target: s.text("audit-log"),
        weakest,
        blocks: s.text("audit-log-when-full") == "block",
    };
    Some(settings).filter(|settings| !settings.target.is_empty())
}

/// Returns the path in a setting, if it is not empty.
fn path(s: &Settings, name: &'static str) -> Option<PathBuf> {
    Some(s.text(name)).filter(|path| !path.is_empty()).map(PathBuf::from)
}

fn backup(s: &Settings, notices: &mut Vec<Notice>) -> Option<Backup> {
    const MIN: Duration = Duration::from_secs(3600);
    let to = s.text("backup-to");
    if to.is_empty() {
        return None;
    }
    let retention = positive(s, "backup-retention", Duration::ZERO);
    if retention < MIN {
        notices.push(Notice::warn("backup-retention increased to minimum value: 1h"));
    }
    Some(Backup {
        to,
        retention: retention.max(MIN),
        key_file: path(s, "backup-key-file"),
        credentials_file: path(s, "backup-credentials-file"),
    })
}

fn discovery(s: &Settings, notices: &mut Vec<Notice>) -> Discovery {
    let (user, password) = (s.text("discovery-user"), s.text("discovery-password"));
    let user = match user.split_once(':') {
        Some((name, password)) => Some((name.to_owned(), password.to_owned())),
        None if user.is_empty() => None,
        None => Some((user, password)),
    };
    let tls = TlsSettings {
        cert_file: s.text("discovery-cert").into(),
        key_file: s.text("discovery-key").into(),
        trusted_ca_file: s.text("discovery-cacert").into(),
        skips_verification: s.bool("discovery-insecure-skip-tls-verify"),
        ..TlsSettings::default()
    };
    let files = [&tls.cert_file, &tls.key_file, &tls.trusted_ca_file];
    let is_set = tls.skips_verification || files.iter().any(|file| !file.as_os_str().is_empty());
    Discovery {
        tls: (is_set || !s.bool("discovery-insecure-transport")).then_some(tls),
        endpoints: s.list("discovery-endpoints"),
        token: s.text("discovery-token"),
        dial_timeout: positive(s, "discovery-dial-timeout", Duration::from_secs(2)),
        request_timeout: positive(s, "discovery-request-timeout", Duration::from_secs(5)),
        keepalive: (
            at_least_a_second(s, "discovery-keepalive-time", 2, notices),
            at_least_a_second(s, "discovery-keepalive-timeout", 6, notices),
        ),
        user,
    }
}

fn default_if_zero(n: u64, default: u64) -> u64 {
    if n == 0 { default } else { n }
}

fn to_usize(n: u64) -> usize {
    usize::try_from(n).unwrap_or(usize::MAX)
}

/// Returns a duration, or `default` if it is zero or negative.
fn positive(s: &Settings, name: &str, default: Duration) -> Duration {
    match u64::try_from(s.nanos(name)) {
        Ok(0) | Err(_) => default,
        Ok(nanos) => Duration::from_nanos(nanos),
    }
}

/// Returns a gRPC keepalive setting of at least 1 s. Zero and negative values select the default, as in
/// grpc-go. Very short intervals, such as 7200 ns from a missing unit, would break connections.
fn at_least_a_second(
    s: &Settings,
    name: &'static str,
    default_seconds: u64,
    notices: &mut Vec<Notice>,
) -> Duration {
    const MIN: Duration = Duration::from_secs(1);
    let given = positive(s, name, Duration::from_secs(default_seconds));
    if given < MIN {
        notices.push(Notice::warn(format!("{name} increased to minimum value: 1s")));
    }
    given.max(MIN)
}

/// Returns a timeout for peer connections with etcd's minimum of 5 s.
fn at_least_5_seconds(s: &Settings, name: &'static str, notices: &mut Vec<Notice>) -> Duration {
    const MIN: Duration = Duration::from_secs(5);
    let given = positive(s, name, Duration::ZERO);
    if given < MIN {
        notices.push(Notice::info(format!("{name} increased to minimum value: 5s")));
    }
    given.max(MIN)
}

/// Returns the bcrypt cost. Like etcd, it replaces an invalid cost with the default, 10.
fn bcrypt_cost(s: &Settings, notices: &mut Vec<Notice>) -> u32 {
    match u32::try_from(s.uint("bcrypt-cost")) {
        Ok(cost @ 4..=31) => cost,
        _ => {
            notices.push(Notice::warn("use default bcrypt cost instead of the invalid given cost"));
            10
        }
    }
}

fn positive_count(s: &Settings, name: &str, default: usize) -> usize {
    match usize::try_from(s.int(name)) {
        Ok(0) | Err(_) => default,
        Ok(n) => n,
    }
}

fn words(text: &str) -> Vec<String> {
    text.split(',').filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

fn endpoints(s: &Settings, name: &str) -> Result<Vec<Endpoint>, InvalidConfig> {
    parse_urls(&s.list(name)).map_err(InvalidConfig::verify)
}

/// Returns the advertised URLs of the flag `name`. A default that other machines cannot use is replaced by
/// URLs derived from the listen URLs.
fn advertised(
    s: &Settings,
    name: &'static str,
    listen: &str,
    notices: &mut Vec<Notice>,
) -> Result<Vec<Endpoint>, InvalidConfig> {
    let given = endpoints(s, name)?;
    let [default] = &given[..] else { return Ok(given) };
    if default.to_string() != flags::default(name) {
        return Ok(given);
    }
    let mut found = None;
    let better = advertise::from_listeners(default, s.is_set(name), &endpoints(s, listen)?, || {
        found = Some(machine::address());
        found.flatten()
    });
    match found {
        Some(Some(host)) => notices.push(
            Notice::info("detected default host for advertise").with("host", host.to_string()).with("flag", name),
        ),
        Some(None) => notices.push(
            Notice::warn("failed to detect default host: this machine has no default route; set the URLs that others use")
                .with("flag", name),
        ),
        None => {}
    }
    Ok(better.unwrap_or(given))
}

/// Returns the advertised peer URLs like [`advertised`]. The default is kept if `--initial-cluster` contains
/// it for this member.
fn advertised_peers(
    s: &Settings,
    name: &str,
    notices: &mut Vec<Notice>,
) -> Result<Vec<Endpoint>, InvalidConfig> {
    const FLAG: &str = "initial-advertise-peer-urls";
    let default = flags::default(FLAG);
    let entries = initial::entries(&s.text("initial-cluster")).unwrap_or_default();
    let is_named = |(member, url): &(String, Endpoint)| member == name && url.to_string() == default;
    if s.is_set("initial-cluster") && entries.iter().any(is_named) {
        return endpoints(s, FLAG);
    }
    advertised(s, FLAG, "listen-peer-urls", notices)
}

fn auto_compaction(mode: &str, retention: &str) -> Result<AutoCompaction, InvalidConfig> {
    match mode {
        "periodic" | "revision" => {}
        "" => return Err(InvalidConfig::verify("undefined auto-compaction-mode")),
        other => return Err(InvalidConfig::verify(format!("unknown auto-compaction-mode {other:?}"))),
    }
    if retention.is_empty() {
        return Ok(AutoCompaction::Off);
    }
    // A plain number means hours or revisions, depending on the mode. Anything else is parsed as a duration
    // in both modes.
    let nanos = match (retention.parse::<i64>(), mode) {
        (Ok(n), "revision") => n,
        (Ok(hours), _) => hours.saturating_mul(3600 * duration::SECOND),
        (Err(_), _) => {
            duration::parse(retention).or_else(|_| duration::parse_period(retention)).map_err(|e| {
                InvalidConfig::verify(format!("error parsing CompactionRetention: {e}"))
                    .with("flag", "--auto-compaction-retention")
            })?
        }
    };
    Ok(match (u64::try_from(nanos), mode) {
        (Ok(0) | Err(_), _) => AutoCompaction::Off,
        (Ok(_), "revision") => AutoCompaction::Revision(nanos),
        (Ok(nanos), _) => AutoCompaction::Periodic(Duration::from_nanos(nanos)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{run, warnings};
    use crate::value::Value;

    fn config(set: &[(&'static str, Value)]) -> (Config, Vec<String>) {
        let mut notices = Vec::new();
        let config = Config::from_settings(&Settings::new(set.to_vec(), true), &mut notices).unwrap();
        (config, notices.into_iter().map(|notice| notice.message).collect())
    }

    #[test]
    fn a_mistake_in_a_flag_is_not_called_a_failed_discovery() {
        let day = AutoCompaction::Periodic(Duration::from_secs(24 * 3600));
        assert_eq!(auto_compaction("periodic", "1d"), Ok(day));
        for (flag, words) in [
            ("--auto-compaction-retention=1y", "--auto-compaction-retention"),
            ("--cipher-suites=x", "cipher suite"),
            ("--listen-peer-urls=https://127.0.0.1:1", "--peer-cert-file"),
            ("--initial-cluster=other=http://localhost:2380", "local name"),
        ] {
            let refusal = run(&[flag]).unwrap_err().to_string();
            assert!(refusal.starts_with("failed to verify flags") && refusal.contains(words), "{refusal}");
        }
    }

    #[test]
    fn pings_are_a_second_apart_or_have_their_default() {
        let second = Duration::from_secs(1);
        for (nanos, interval, timeout) in [
            (7200, second, second),
            (0, 7200 * second, 20 * second),
            (-1, 7200 * second, 20 * second),
            (30 * duration::SECOND, 30 * second, 30 * second),
        ] {
            let of = |name| (name, Value::Duration(nanos));
            let (config, notices) = config(&[of("grpc-keepalive-interval"), of("grpc-keepalive-timeout")]);
            assert_eq!((config.grpc_keepalive_interval, config.grpc_keepalive_timeout), (interval, timeout));
            let raised =
                notices.iter().any(|text| text == "grpc-keepalive-interval increased to minimum value: 1s");
            assert_eq!(raised, nanos == 7200, "{notices:?}");
        }
    }

    #[test]
    fn values_that_have_no_effect_cause_a_warning() {
        let warned = |flags: &[&str]| warnings(&run(flags).unwrap().1);
        for (name, value) in [
            ("compaction-batch-limit", "-5"),
            ("compaction-sleep-interval", "-1s"),
            ("scrub-interval", "-1h"),
            ("auto-compaction-retention", "-1"),
        ] {
            let warned = warned(&[&format!("--{name}={value}")]);
            assert!(warned.contains(&format!("--{name} is negative")), "{warned}");
        }
        assert_eq!(
            warned(&["--quota-backend-bytes=-1", "--compaction-batch-limit=0"]).matches("negative,").count(),
            0
        );
        let json = r#"--log-rotation-config-json={"MaxSize": 1, "max_backups": 7}"#;
        let warned = warned(&["--enable-log-rotation", "--log-outputs=member.log", json]);
        assert!(warned.contains(r#""max_backups" is ignored"#) && !warned.contains("MaxSize"), "{warned}");
    }

    #[test]
    fn connections_of_members_wait_at_least_5_seconds() {
        let of = |name, seconds| (name, Value::Duration(seconds * duration::SECOND));
        let (config, notices) = config(&[of("raft-read-timeout", 1), of("raft-write-timeout", 9)]);
        assert_eq!(config.raft_read_timeout, Duration::from_secs(5));
        assert_eq!(config.raft_write_timeout, Duration::from_secs(9));
        assert!(notices.contains(&"raft-read-timeout increased to minimum value: 5s".to_owned()));
    }

    #[test]
    fn sizes_and_counts_that_libraries_cannot_take_are_bounded() {
        let (config, _) = config(&[
            ("max-request-bytes", Value::Uint(u64::MAX)),
            ("max-concurrent-streams", Value::Uint(0)),
        ]);
        assert_eq!((config.max_request_bytes, config.max_concurrent_streams), (u32::MAX as usize, u32::MAX));
    }

    #[test]
    fn retention_is_hours_a_duration_or_revisions() {
        let hour = Duration::from_secs(3600);
        for (mode, retention, expected) in [
            ("periodic", "0", AutoCompaction::Off),
            ("periodic", "", AutoCompaction::Off),
            ("periodic", "2", AutoCompaction::Periodic(2 * hour)),
            ("periodic", "30m", AutoCompaction::Periodic(hour / 2)),
            ("revision", "1000", AutoCompaction::Revision(1000)),
            ("revision", "1h", AutoCompaction::Revision(3_600_000_000_000)),
        ] {
            assert_eq!(auto_compaction(mode, retention).unwrap(), expected, "{mode} {retention}");
        }
        let err = auto_compaction("periodic", "foo").unwrap_err();
        assert_eq!(err.fields[0].1, "error parsing CompactionRetention: time: invalid duration \"foo\"");
        assert_eq!(
            auto_compaction("foo", "1").unwrap_err().fields[0].1,
            "unknown auto-compaction-mode \"foo\""
        );
    }
}
