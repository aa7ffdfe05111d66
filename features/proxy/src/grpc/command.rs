//! Command line of the gRPC proxy, with the flags of `etcd grpc-proxy start`.

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::{OsStringValueParser, TypedValueParser};
use clap::{Args, Parser, Subcommand};

use crate::flags::{as_in_go, duration};

/// Serve the clients of a machine with few connections and watches of the cluster
#[derive(Clone, Debug, Parser)]
#[command(name = "grpc-proxy", bin_name = "stanchion grpc-proxy", disable_help_subcommand = true)]
#[command(subcommand_required = true, arg_required_else_help = true)]
pub struct Cli {
    /// The command.
    #[command(subcommand)]
    pub command: Command,
}

/// Commands of the gRPC proxy.
#[derive(Clone, Debug, Subcommand)]
pub enum Command {
    /// Start the gRPC proxy
    Start(Box<Start>),
}

/// Flags of `grpc-proxy start`. As with etcd, the last one of a name counts.
#[derive(Args, Clone, Debug)]
#[command(args_override_self = true, mut_args = as_in_go)]
pub struct Start {
    /// Address for clients
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:23790")]
    pub listen_addr: String,
    /// URL of an additional listener for metrics and health
    #[arg(long, value_name = "URL", default_value = "", hide_default_value = true)]
    pub metrics_addr: String,
    /// File with the certificate for clients
    #[arg(long, value_name = "FILE", default_value = "", hide_default_value = true, value_parser = path())]
    pub(super) cert_file: PathBuf,
    /// File with its private key
    #[arg(long, value_name = "FILE", default_value = "", hide_default_value = true, value_parser = path())]
    pub(super) key_file: PathBuf,
    /// File with the CA certificates that verify clients
    #[arg(long, value_name = "FILE", default_value = "", hide_default_value = true, value_parser = path())]
    pub(super) trusted_ca_file: PathBuf,
    /// File with revoked certificates of clients
    #[arg(long, value_name = "FILE", default_value = "", hide_default_value = true, value_parser = path())]
    pub(super) client_crl_file: PathBuf,
    /// Generate a certificate for clients
    #[arg(long)]
    pub(super) auto_tls: bool,
    /// Validity of a generated certificate in years
    #[arg(long, value_name = "YEARS", default_value_t = 1)]
    pub(super) self_signed_cert_validity: u32,
    /// Cipher suites for clients with TLS 1.2, separated by commas
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub(super) listen_cipher_suites: Vec<String>,
    /// Lowest TLS version for clients
    #[arg(long, value_name = "VERSION", default_value = "TLS1.2")]
    pub(super) tls_min_version: String,
    /// Highest TLS version for clients
    #[arg(long, value_name = "VERSION", default_value = "", hide_default_value = true)]
    pub(super) tls_max_version: String,
    /// Maximum number of concurrent calls of a client connection
    #[arg(long, value_name = "N", default_value_t = u32::MAX, hide_default_value = true)]
    pub(super) max_concurrent_streams: u32,
    /// Minimum interval between two pings of a client
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = duration)]
    pub(super) grpc_keepalive_min_time: Duration,
    /// Interval of pings to idle clients; 0 disables them
    #[arg(long, value_name = "DURATION", default_value = "2h", value_parser = duration)]
    pub(super) grpc_keepalive_interval: Duration,
    /// Maximum wait for the response to such a ping
    #[arg(long, value_name = "DURATION", default_value = "20s", value_parser = duration)]
    pub(super) grpc_keepalive_timeout: Duration,

    /// Client URLs of the members, separated by commas
    #[arg(long, value_name = "URL", value_delimiter = ',', default_value = "127.0.0.1:2379")]
    pub(super) endpoints: Vec<String>,
    /// Interval at which the endpoints are replaced by the members' client URLs; 0 disables it
    #[arg(long, value_name = "DURATION", default_value = "0", value_parser = duration)]
    pub(super) endpoints_auto_sync_interval: Duration,
    /// Domain with DNS SRV records of the members, which replace --endpoints
    #[arg(long, value_name = "DOMAIN", default_value = "", hide_default_value = true)]
    pub(super) discovery_srv: String,
    /// Suffix of the service name in these records
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    pub(super) discovery_srv_name: String,
    /// Accept records of members without TLS
    #[arg(long)]
    pub(super) insecure_discovery: bool,
    /// File with the proxy's certificate for members, which must have no common name
    #[arg(long, value_name = "FILE", default_value = "", hide_default_value = true, value_parser = path())]
    pub(super) cert: PathBuf,
    /// File with its private key
    #[arg(long, value_name = "FILE", default_value = "", hide_default_value = true, value_parser = path())]
    pub(super) key: PathBuf,
    /// File with the CA certificates that verify members
    #[arg(long, value_name = "FILE", default_value = "", hide_default_value = true, value_parser = path())]
    pub(super) cacert: PathBuf,
    /// Accept any certificate of a member; only for tests
    #[arg(long)]
    pub(super) insecure_skip_tls_verify: bool,
    /// Interval of pings to members while calls are open, at least 5s; 0 means 10s
    #[arg(long, value_name = "DURATION", default_value = "0", value_parser = duration)]
    pub(super) dial_keepalive_time: Duration,
    /// Maximum wait for the response to such a ping
    #[arg(long, value_name = "DURATION", default_value = "20s", value_parser = duration)]
    pub(super) dial_keepalive_timeout: Duration,
    /// No effect: the proxy always has open calls
    #[arg(long)]
    pub(super) permit_without_stream: bool,
    /// Maximum size of a request in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 1_572_864)]
    #[arg(value_parser = stanchion_observe::size::parse_as::<u32>)]
    pub(super) max_send_bytes: u32,
    /// Maximum size of a response in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 2_147_483_647)]
    #[arg(value_parser = stanchion_observe::size::parse_as::<u32>)]
    pub(super) max_recv_bytes: u32,

    /// Prefix that the proxy adds to all keys
    #[arg(long, value_name = "PREFIX", default_value = "", hide_default_value = true)]
    pub(super) namespace: String,
    /// Prefix of the keys under which proxies register
    #[arg(long, value_name = "PREFIX", default_value = "", hide_default_value = true)]
    pub(super) resolver_prefix: String,
    /// Time after which a stopped proxy is no longer registered, in seconds
    #[arg(
        long,
        value_name = "SECONDS",
        default_value_t = 0,
        hide_default_value = true,
        allow_hyphen_values = true
    )]
    pub(super) resolver_ttl: i64,
    /// Address that `member list` shows; empty for the members of the cluster
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:23790")]
    pub(super) advertise_client_url: String,
    /// Folder for generated certificates
    #[arg(long, value_name = "DIR", default_value = "default.proxy", value_parser = path())]
    pub(super) data_dir: PathBuf,
    /// Log more details
    #[arg(long)]
    pub debug: bool,
    /// No effect: the proxy has no profiler
    #[arg(long)]
    pub(super) enable_pprof: bool,
    /// No effect: the revisions of a client never go back
    #[arg(long)]
    pub(super) experimental_serializable_ordering: bool,
    /// Not supported
    #[arg(long, value_name = "PREFIX", default_value = "", hide_default_value = true)]
    pub(super) experimental_leasing_prefix: String,
    /// Log each call with one response
    #[arg(long)]
    pub(super) experimental_enable_grpc_logging: bool,
}

impl Start {
    /// Returns the given flags that have no effect, with the reason.
    pub(super) fn without_effect(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        let flags = [
            (self.permit_without_stream, "permit-without-stream", "the proxy always has open calls"),
            (self.enable_pprof, "enable-pprof", "the proxy has no profiler"),
            (
                self.experimental_serializable_ordering,
                "experimental-serializable-ordering",
                "the revisions of a client never go back",
            ),
        ];
        flags.into_iter().filter(|(is_given, ..)| *is_given).map(|(_, flag, reason)| (flag, reason))
    }
}

/// Accepts every path. The empty one means that there is none.
fn path() -> impl TypedValueParser<Value = PathBuf> {
    OsStringValueParser::new().map(PathBuf::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start(flags: &[&str]) -> Result<Start, String> {
        let words = ["grpc-proxy", "start"].iter().chain(flags);
        let Command::Start(start) = Cli::try_parse_from(words).map_err(|error| error.to_string())?.command;
        Ok(*start)
    }

    #[test]
    fn flags_have_etcds_defaults_and_forms() {
        let defaults = start(&[]).unwrap();
        assert_eq!(defaults.listen_addr, "127.0.0.1:23790");
        assert_eq!(defaults.endpoints, ["127.0.0.1:2379"]);
        assert_eq!(defaults.advertise_client_url, "127.0.0.1:23790");
        assert_eq!(defaults.max_send_bytes, 3 << 19);
        assert_eq!(defaults.without_effect().count(), 0);

        let flags = [
            "--endpoints=a:1",
            "--endpoints=b:2",
            "--namespace=a",
            "--namespace=b",
            "--advertise-client-url",
            "",
            "--auto-tls",
            "--enable-pprof",
        ];
        let given = start(&flags).unwrap();
        assert_eq!(given.endpoints, ["a:1", "b:2"]);
        assert_eq!(given.namespace, "b");
        assert_eq!(given.advertise_client_url, "");
        assert!(given.auto_tls);
        assert_eq!(given.without_effect().map(|(flag, _)| flag).collect::<Vec<_>>(), ["enable-pprof"]);
    }

    #[test]
    fn wrong_flags_are_refused_with_a_remedy() {
        for (flag, expected) in [
            ("--endpoint=a:1", "--endpoints"),
            ("--grpc-keepalive-min-time=10", "missing unit in duration \"10\"; write 30s or 1m"),
            ("--max-send-bytes=-1", "--max-send-bytes"),
        ] {
            let error = start(&[flag]).unwrap_err();
            assert!(error.contains(expected), "{flag}: {error}");
        }
    }
}
