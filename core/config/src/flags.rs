//! Table of all flags: name, kind, default, config-file key and help text.
//!
//! The command line, the environment and the config file all use this table. The environment variable of a
//! flag is `ETCD_` followed by the flag's name in upper case, with `-` replaced by `_`.

#[path = "former_flags.rs"]
mod former;

/// Type of a flag's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Boolean: `1 t T TRUE true True` and the corresponding words for false. On the command line, a value
    /// needs the `=` form.
    Bool,
    /// Unsigned integer with at most this many bits, in Go syntax (`0x10`, `0b1`, `1_000`).
    Uint(u32),
    /// Signed 64-bit integer in Go syntax.
    Int,
    /// Number of bytes: an integer in Go syntax, or a number with a unit (`8GB`, `500Mi`).
    Size { is_signed: bool },
    /// Duration: Go syntax on the command line (`1h30m`), integer nanoseconds in a config file.
    Duration,
    /// Duration that is not negative, also in days (`7d`). A config file has this text or nanoseconds.
    Period,
    /// Arbitrary text.
    Text,
    /// One of these words.
    Word(&'static [&'static str]),
    /// Comma-separated words, or a list in a config file.
    List,
    /// Comma-separated listen or advertise URLs.
    Urls,
    /// Feature gates in the form `Name=bool,…`.
    Gates,
}

/// Definition of a flag.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Flag {
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    /// Default value in command-line syntax.
    pub(crate) default: &'static str,
    /// Dotted config-file key; `None` if the flag cannot be set in the file.
    pub(crate) file_key: Option<&'static str>,
    pub(crate) help: &'static str,
    pub(crate) support: Support,
}

/// Effect of setting a flag to a value other than its default.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Support {
    /// The flag is fully supported.
    Full,
    /// The flag is accepted without effect. The member logs a warning with this reason.
    NoEffect(&'static str),
    /// The flag is a former name of this flag.
    Renamed(&'static str),
    /// The flag is a former way to set this feature gate.
    Gate(&'static str),
    /// The flag is a former way to give this flag this value.
    Implies(&'static str, &'static str),
    /// The flag has no effect on a member with data, as in etcd. A new member refuses it with this remedy.
    OnlyWithData(&'static str),
}

impl Flag {
    const fn with(self, support: Support) -> Flag {
        Flag { support, ..self }
    }
}

/// Titled group of flags, in the order of the help text.
pub(crate) struct Section {
    pub(crate) title: &'static str,
    pub(crate) flags: &'static [Flag],
}

const fn flag(name: &'static str, kind: Kind, default: &'static str, help: &'static str) -> Flag {
    Flag { name, kind, default, file_key: Some(name), help, support: Support::Full }
}

const fn keyed(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    file_key: &'static str,
    help: &'static str,
) -> Flag {
    Flag { name, kind, default, file_key: Some(file_key), help, support: Support::Full }
}

const fn unkeyed(name: &'static str, kind: Kind, default: &'static str, help: &'static str) -> Flag {
    Flag { name, kind, default, file_key: None, help, support: Support::Full }
}

use Kind::{Bool, Duration, Gates, Int, List, Period, Size, Text, Uint, Urls, Word};

/// Defines the sections of the help text. The comment of a flag is its help.
macro_rules! flags {
    ($($title:literal {
        $(#[doc = $help:literal] $new:ident($($arg:expr),* $(,)?) $(.$set:ident($($value:expr),*))*;)*
    })*) => {
        const SECTIONS: &[Section] = &[$(Section {
            title: $title,
            flags: &[$($new($($arg,)* $help.trim_ascii_start())$(.$set($($value),*))*),*],
        }),*];
    };
}

/// Flags that etcd accepts and silently ignores. They are parsed like boolean flags.
pub(crate) const IGNORED: &[&str] = &[
    "cluster-active-size",
    "cluster-remove-delay",
    "cluster-sync-interval",
    "config",
    "force",
    "max-result-buffer",
    "max-retry-attempts",
    "peer-heartbeat-interval",
    "peer-election-timeout",
    "retry-interval",
    "snapshot",
    "v",
    "vv",
    "test.coverprofile",
    "test.outputdir",
];

flags! {
    "Member" {
        /// Human-readable name for this member.
        flag("name", Text, "default");
        /// Path to the data directory (default "<name>.etcd").
        flag("data-dir", Text, "");
        /// Path to a dedicated directory for the write-ahead log.
        flag("wal-dir", Text, "");
        /// Applied entries that trigger a raft snapshot.
        flag("snapshot-count", Uint(64), "10000");
        /// Entries kept behind a snapshot for slow followers.
        flag("snapshot-catchup-entries", Uint(64), "5000");
        /// Time (ms) between heartbeats of the leader.
        flag("heartbeat-interval", Uint(64), "100");
        /// Time (ms) without a leader after which an election starts.
        flag("election-timeout", Uint(64), "1000");
        /// Shorten the wait for the first election after boot.
        flag("initial-election-tick-advance", Bool, "true");
        /// URLs to accept peer traffic on.
        flag("listen-peer-urls", Urls, "http://localhost:2380");
        /// URLs to accept client traffic on.
        flag("listen-client-urls", Urls, "http://localhost:2379");
        /// URLs for clients that speak HTTP only; splits HTTP from gRPC.
        flag("listen-client-http-urls", Urls, "");
        /// Extra URLs that serve metrics and health only.
        flag("listen-metrics-urls", Urls, "");
        /// Snapshot files to keep (0 keeps all).
        flag("max-snapshots", Uint(64), "5");
        /// WAL segment files to keep (0 keeps all).
        flag("max-wals", Uint(64), "5");
        /// Raise an alarm above this database size, such as 8GiB (0: 2 GiB, negative: no quota).
        flag("quota-backend-bytes", Size { is_signed: true }, "0");
        /// Structure of the free pages: map or array.
        flag("backend-bbolt-freelist-type", Text, "")
            .with(Support::NoEffect("the free pages are kept in one form"));
        /// Longest time before pending writes are committed (0: 100ms).
        flag("backend-batch-interval", Duration, "0s");
        /// Pending operations that trigger a commit (0: 10000).
        flag("backend-batch-limit", Int, "0");
        /// Operations permitted in one list of a transaction.
        flag("max-txn-ops", Uint(64), "128");
        /// Largest client request, in bytes or with a unit.
        flag("max-request-bytes", Size { is_signed: false }, "1572864");
        /// Share of memory for the traffic of clients: messages, queues, events, log and write buffer (0: no limit).
        flag("client-memory-percent", Uint(64), "50");
        /// File with rates of clients and sizes of prefixes; changes need no restart (not in etcd).
        flag("limits-file", Text, "");
        /// Concurrent streams per client connection.
        flag("max-concurrent-streams", Uint(32), "4294967295");
        /// Clients that ping more often are disconnected.
        flag("grpc-keepalive-min-time", Duration, "5s");
        /// Period of server pings to idle clients (at least 1s).
        flag("grpc-keepalive-interval", Duration, "2h0m0s");
        /// Wait for a ping's answer before closing (at least 1s).
        flag("grpc-keepalive-timeout", Duration, "20s");
        /// Set SO_REUSEPORT on listeners.
        keyed("socket-reuse-port", Bool, "false", "socket-options.reuse-port");
        /// Set SO_REUSEADDR on listeners (always done).
        keyed("socket-reuse-address", Bool, "false", "socket-options.reuse-address");
        /// Read deadline on peer connections (at least 5s).
        unkeyed("raft-read-timeout", Duration, "5s");
        /// Write deadline on peer connections (at least 5s; sixfold for streams).
        unkeyed("raft-write-timeout", Duration, "5s");
        /// Serve the JSON gateway.
        flag("enable-grpc-gateway", Bool, "true");
        /// Serve the console for browsers on /console/ (not in etcd).
        flag("enable-console", Bool, "false");
        /// Let the console change data and members (not in etcd).
        flag("console-writes", Bool, "false");
        /// Serve the v2 API under /v2 (removed in etcd 3.6).
        flag("enable-v2", Bool, "false");
        /// Keep all used memory in RAM, including the pages of the database.
        flag("memory-mlock", Bool, "false");
        /// Feature gates as Name=true,Other=false. The flag may be repeated.
        flag("feature-gates", Gates, "");
        /// Keep the cluster and storage version found, so that the way back to an older etcd stays open (not in etcd).
        flag("hold-cluster-version", Bool, "false");
    }
    "Clustering" {
        /// Peer URLs told to the other members.
        flag("initial-advertise-peer-urls", Urls, "http://localhost:2380");
        /// Members for bootstrapping, name=url,….
        flag("initial-cluster", Text, "default=http://localhost:2380");
        /// Whether to bootstrap or to join.
        flag("initial-cluster-state", Word(&["new", "existing"]), "new");
        /// Salt of the cluster and member ids.
        flag("initial-cluster-token", Text, "etcd-cluster");
        /// Found, join and resize the cluster according to the list of members (not in etcd).
        flag("auto-join", Bool, "false");
        /// File with the value of --initial-cluster, which --auto-join follows without a restart (not in etcd).
        flag("initial-cluster-file", Text, "");
        /// Leadership moves to the current voter with the highest number (not in etcd).
        flag("leader-priority", Uint(32), "0");
        /// Client URLs published in the member list.
        flag("advertise-client-urls", Urls, "http://localhost:2379");
        /// v3 discovery endpoints.
        keyed("discovery-endpoints", List, "", "discovery-config.client.endpoints");
        /// v3 discovery token.
        keyed("discovery-token", Text, "", "discovery-config.token");
        /// Dial timeout.
        keyed("discovery-dial-timeout", Duration, "2s", "discovery-config.client.dial-timeout");
        /// Request timeout.
        keyed("discovery-request-timeout", Duration, "5s", "discovery-config.client.request-timeout");
        /// Ping period.
        keyed("discovery-keepalive-time", Duration, "2s", "discovery-config.client.keepalive-time");
        /// Ping timeout.
        keyed("discovery-keepalive-timeout", Duration, "6s", "discovery-config.client.keepalive-timeout");
        /// Plain connection to the discovery service.
        keyed(
            "discovery-insecure-transport",
            Bool,
            "true",
            "discovery-config.client.secure.insecure-transport",
        );
        /// Do not verify the discovery service's certificate.
        keyed(
            "discovery-insecure-skip-tls-verify",
            Bool,
            "false",
            "discovery-config.client.secure.insecure-skip-tls-verify",
        );
        /// Client certificate for discovery.
        keyed("discovery-cert", Text, "", "discovery-config.client.secure.cert");
        /// Client key for discovery.
        keyed("discovery-key", Text, "", "discovery-config.client.secure.key");
        /// CA bundle for discovery.
        keyed("discovery-cacert", Text, "", "discovery-config.client.secure.cacert");
        /// user or user:password.
        keyed("discovery-user", Text, "", "discovery-config.client.auth.username");
        /// Password for discovery.
        keyed("discovery-password", Text, "", "discovery-config.client.auth.password");
        /// Fallback after a failure of v2 discovery.
        flag("discovery-fallback", Word(&["exit", "proxy"]), "exit")
            .with(Support::NoEffect("v2 discovery is not available"));
        /// DNS SRV domain to bootstrap from.
        flag("discovery-srv", Text, "");
        /// Suffix of the SRV service names.
        flag("discovery-srv-name", Text, "");
        /// Refuse membership changes that would lose the quorum.
        flag("strict-reconfig-check", Bool, "true");
        /// Run raft's extra election phase.
        flag("pre-vote", Bool, "true");
        /// A sick member gives up the leadership; a sick or damaged one forwards clients.
        flag("avoid-sick-members", Bool, "true");
        /// Retention of automatic compaction (0: off).
        flag("auto-compaction-retention", Text, "0");
        /// "periodic" or "revision".
        flag("auto-compaction-mode", Text, "periodic");
        /// Near the quota: compact old revisions, defragment, and disarm NOSPACE.
        flag("auto-free-space", Bool, "false");
        /// Keys in etcd's v2 store prevent the start; the values after write-only drop them.
        flag(
            "v2-deprecation",
            Word(&["not-yet", "write-only", "write-only-skip-check", "write-only-drop-data", "gone"]),
            "write-only",
        );
        /// Learners allowed at the same time.
        flag("max-learners", Int, "1");
        /// Make existing data a one-member cluster of this node.
        flag("force-new-cluster", Bool, "false");
    }
    "Security" {
        /// Server certificate for clients.
        keyed("cert-file", Text, "", "client-transport-security.cert-file");
        /// Its key.
        keyed("key-file", Text, "", "client-transport-security.key-file");
        /// Own client certificate.
        keyed("client-cert-file", Text, "", "client-transport-security.client-cert-file");
        /// Its key.
        keyed("client-key-file", Text, "", "client-transport-security.client-key-file");
        /// Require client certificates.
        keyed("client-cert-auth", Bool, "false", "client-transport-security.client-cert-auth");
        /// Revocation list for client certificates (DER or PEM).
        unkeyed("client-crl-file", Text, "");
        /// Names a client certificate must be valid for.
        keyed("client-cert-allowed-hostname", List, "", "client-transport-security.allowed-hostname");
        /// CA bundle for clients.
        keyed("trusted-ca-file", Text, "", "client-transport-security.trusted-ca-file");
        /// Self-signed certificate for clients.
        keyed("auto-tls", Bool, "false", "client-transport-security.auto-tls");
        /// Certificate for peers.
        keyed("peer-cert-file", Text, "", "peer-transport-security.cert-file");
        /// Its key.
        keyed("peer-key-file", Text, "", "peer-transport-security.key-file");
        /// Outgoing peer certificate.
        keyed("peer-client-cert-file", Text, "", "peer-transport-security.client-cert-file");
        /// Its key.
        keyed("peer-client-key-file", Text, "", "peer-transport-security.client-key-file");
        /// Require peer certificates.
        keyed("peer-client-cert-auth", Bool, "false", "peer-transport-security.client-cert-auth");
        /// CA bundle for peers.
        keyed("peer-trusted-ca-file", Text, "", "peer-transport-security.trusted-ca-file");
        /// Self-signed certificate for peers.
        keyed("peer-auto-tls", Bool, "false", "peer-transport-security.auto-tls");
        /// Revocation list for peer certificates (DER or PEM).
        unkeyed("peer-crl-file", Text, "");
        /// Common names allowed for peers.
        keyed("peer-cert-allowed-cn", List, "", "peer-transport-security.allowed-cn");
        /// Names a peer certificate must be valid for.
        keyed("peer-cert-allowed-hostname", List, "", "peer-transport-security.allowed-hostname");
        /// Do not compare a peer certificate's names with its address.
        keyed(
            "peer-skip-client-san-verification",
            Bool,
            "false",
            "peer-transport-security.skip-client-san-verification",
        );
        /// Validity of generated certificates in years.
        flag("self-signed-cert-validity", Uint(64), "1");
        /// TLS 1.2 cipher suites.
        flag("cipher-suites", List, "");
        /// TLS1.2 or TLS1.3.
        flag("tls-min-version", Text, "TLS1.2");
        /// TLS1.2 or TLS1.3 (empty: newest).
        flag("tls-max-version", Text, "");
        /// Origins for CORS.
        flag("cors", Text, "*");
        /// Host names accepted in HTTP requests on plaintext listeners.
        flag("host-whitelist", Text, "*");
    }
    "Auth" {
        /// Token provider: simple, or jwt,option=value,….
        flag("auth-token", Text, "simple");
        /// Cost of password hashing, 4 to 31.
        flag("bcrypt-cost", Uint(64), "10");
        /// File with a password for root: enables access control at the start if it is off (not in etcd).
        flag("root-password-file", Text, "");
        /// Life of simple tokens in seconds.
        flag("auth-token-ttl", Uint(64), "300");
    }
    "Logging, profiling and tracing" {
        /// zap. capnslog of etcd 3.4 is accepted, but gives the same lines.
        flag("logger", Text, "zap");
        /// default, stderr, stdout, file paths, systemd/journal.
        flag("log-outputs", List, "default");
        /// debug, info, warn, error, dpanic, panic or fatal.
        flag("log-level", Text, "info");
        /// json or console. Without this flag, a terminal gets console with colours.
        flag("log-format", Text, "json");
        /// Rotate the single log file.
        flag("enable-log-rotation", Bool, "false");
        /// Limits of the rotation: MiB of a file, days and number of old files (0: no limit).
        flag(
            "log-rotation-config-json",
            Text,
            r#"{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}"#
        );
        /// File for the audit log, or stderr (empty: no audit log).
        flag("audit-log", Text, "");
        /// What the audit log records: changes of users, roles, members and alarms; also writes; or all calls.
        flag("audit-log-events", Word(&["admin", "writes", "calls"]), "admin");
        /// If the audit log's target is slow: let calls wait, or drop lines and count them.
        flag("audit-log-when-full", Word(&["block", "drop"]), "block");
        /// Serve /debug/pprof/.
        flag("enable-pprof", Bool, "false").with(Support::NoEffect(
            "this server is not written in Go; use a profiler of the system such as perf"
        ));
        /// basic, or extensive with latency histograms per RPC.
        flag("metrics", Text, "basic");
        /// Export spans over OTLP.
        flag("enable-distributed-tracing", Bool, "false");
        /// HOST:PORT of the collector, for gRPC without TLS.
        flag("distributed-tracing-address", Text, "localhost:4317");
        /// Service name attribute.
        flag("distributed-tracing-service-name", Text, "etcd");
        /// Instance id attribute.
        flag("distributed-tracing-instance-id", Text, "");
        /// Traced calls per million. The decision of a caller that sends traceparent has priority.
        flag("distributed-tracing-sampling-rate", Int, "0");
    }
    "Checks, compaction and tuning" {
        /// Pause between checks of all files and of the peers' hashes (0: off).
        flag("scrub-interval", Duration, "12h0m0s");
        /// Repairs of damaged files after which the member stops (0: no repairs).
        flag("max-repairs-per-day", Uint(32), "3");
        /// Period of the full hash comparison with peers (0: off).
        flag("corrupt-check-time", Duration, "0s");
        /// Period of the comparison of compaction hashes.
        flag("compact-hash-check-time", Duration, "1m0s");
        /// Revisions deleted per compaction batch (0: follows the time of a batch).
        flag("compaction-batch-limit", Int, "0");
        /// Pause between compaction batches (0: 1ms).
        flag("compaction-sleep-interval", Duration, "0s");
        /// Period of watch progress notifications (0: 10m).
        flag("watch-progress-notify-interval", Duration, "0s");
        /// Warn when applying takes longer.
        flag("warning-apply-duration", Duration, "100ms");
        /// Warn when a request takes longer.
        flag("warning-unary-request-duration", Duration, "300ms");
        /// Defragment at start if this much is freed (0: never).
        flag("bootstrap-defrag-threshold-megabytes", Uint(64), "0");
        /// Period of the downgrade monitor.
        flag("downgrade-check-time", Duration, "5s");
        /// Fill log segments with zeros before small syncs: faster syncs, more bytes written.
        flag("wal-zero-fill", Bool, "true");
        /// Skip fsync: a crash loses data.
        flag("unsafe-no-fsync", Bool, "false");
    }
    "Backup" {
        /// Archive all writes in this directory or bucket (empty: no backup).
        flag("backup-to", Text, "");
        /// Period in which every state can be restored, such as 7d or 36h (at least 1h).
        flag("backup-retention", Period, "168h0m0s");
        /// File with lines NAME=value for a bucket (empty: the environment), such as AWS_ACCESS_KEY_ID.
        flag("backup-credentials-file", Text, "");
        /// File with keys that encrypt the backup, the newest first.
        flag("backup-key-file", Text, "");
    }
    "Process" {
        /// Path to a config file; all other flags and variables, except --hold-cluster-version, are then ignored.
        unkeyed("config-file", Text, "");
        /// Print the version and exit.
        unkeyed("version", Bool, "false");
    }
}

/// Returns the sections of the help text.
pub(crate) fn sections() -> impl Iterator<Item = &'static Section> {
    SECTIONS.iter().chain([&former::SECTION])
}

/// Returns all flags, section by section.
pub(crate) fn all() -> impl Iterator<Item = &'static Flag> {
    sections().flat_map(|section| section.flags)
}

/// Returns a flag of this file at compile time. An unknown name stops the compilation.
const fn present(name: &str) -> Flag {
    let (mut section, mut at) = (0, 0);
    while !SECTIONS[section].flags[at].name.eq_ignore_ascii_case(name) {
        (section, at) =
            if at + 1 < SECTIONS[section].flags.len() { (section, at + 1) } else { (section + 1, 0) };
    }
    SECTIONS[section].flags[at]
}

/// Returns the flag with this name.
pub(crate) fn find(name: &str) -> Option<&'static Flag> {
    all().find(|flag| flag.name == name)
}

/// Returns the default of an existing flag in command-line syntax.
pub(crate) fn default(name: &str) -> &'static str {
    find(name).unwrap_or_else(|| panic!("no flag {name}")).default
}

/// Returns the environment variable of a flag.
pub(crate) fn env_name(flag: &str) -> String {
    format!("ETCD_{}", flag.to_uppercase().replace('-', "_"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::value::Value;

    #[test]
    fn names_are_unique_and_every_default_parses() {
        let mut names: Vec<_> = all().map(|f| f.name).chain(IGNORED.iter().copied()).collect();
        let count = names.len();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), count);
        for flag in all() {
            Value::parse(flag.kind, flag.default).unwrap_or_else(|e| panic!("{}: {e}", flag.name));
        }
    }

    #[test]
    fn environment_names() {
        assert_eq!(env_name("initial-cluster"), "ETCD_INITIAL_CLUSTER");
    }
}
