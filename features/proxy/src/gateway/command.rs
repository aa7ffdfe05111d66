//! Command line of the gateway, with the flags of `etcd gateway start`.

use std::ffi::OsString;
use std::path::Path;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};

use super::StartError;
use super::endpoint::{self, Endpoint};
use crate::flags::{as_in_go, duration};

/// Forward TCP connections to the members of a cluster
#[derive(Clone, Debug, Parser)]
#[command(name = "gateway", bin_name = "stanchion gateway", disable_help_subcommand = true)]
#[command(subcommand_required = true, arg_required_else_help = true)]
pub struct Cli {
    /// The command.
    #[command(subcommand)]
    pub command: Command,
}

/// Commands of the gateway.
#[derive(Clone, Debug, Subcommand)]
pub enum Command {
    /// Start the gateway
    Start(Start),
}

/// Flags of `gateway start`. As with etcd, the last one of a name counts.
#[derive(Args, Clone, Debug)]
#[command(args_override_self = true, mut_args = as_in_go)]
pub struct Start {
    /// Address on which the gateway accepts connections
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:23790")]
    pub listen_addr: String,
    /// Client addresses of the members, separated by commas
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', default_value = "127.0.0.1:2379")]
    endpoints: Vec<String>,
    /// Domain with DNS SRV records of the members, which replace --endpoints
    #[arg(long, value_name = "DOMAIN", default_value = "", hide_default_value = true)]
    discovery_srv: String,
    /// Suffix of the service name in these records
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    discovery_srv_name: String,
    /// Accept records of members without TLS, and do not verify certificates
    #[arg(long)]
    insecure_discovery: bool,
    /// File with the CA certificates that verify members from DNS
    #[arg(long, value_name = "FILE", default_value = "", hide_default_value = true)]
    trusted_ca_file: OsString,
    /// Pause before a failed endpoint is tried again; 0 means 5m
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = duration)]
    retry_delay: Duration,
}

impl Start {
    /// Returns the endpoints from DNS if a domain is given, and from the list otherwise.
    pub(super) async fn endpoints(&self) -> Result<Vec<Endpoint>, StartError> {
        if self.discovery_srv.is_empty() {
            return endpoint::of_list(&self.endpoints);
        }
        let (domain, service) = (&self.discovery_srv, &self.discovery_srv_name);
        let records = stanchion_client::discover_records(domain, service).await.map_err(|error| {
            let reason = match error {
                stanchion_client::Error::Unreachable { reason } => reason,
                error => error.to_string(),
            };
            StartError::Records { domain: domain.clone(), reason }
        })?;
        let ca_file = Path::new(&self.trusted_ca_file);
        endpoint::of_records(&records, domain, self.insecure_discovery, ca_file)
    }

    /// Returns the pause before a failed endpoint is tried again. As in etcd, 0 selects 5 minutes.
    pub(super) fn retry_delay(&self) -> Duration {
        if self.retry_delay.is_zero() { Duration::from_secs(300) } else { self.retry_delay }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start(flags: &[&str]) -> Result<Start, String> {
        let words = ["gateway", "start"].iter().chain(flags);
        let Command::Start(start) = Cli::try_parse_from(words).map_err(|error| error.to_string())?.command;
        Ok(start)
    }

    #[test]
    fn flags_have_etcds_defaults_and_forms() {
        let defaults = start(&[]).unwrap();
        assert_eq!(defaults.listen_addr, "127.0.0.1:23790");
        assert_eq!(defaults.endpoints, ["127.0.0.1:2379"]);
        assert_eq!(defaults.retry_delay(), Duration::from_secs(60));
        assert!(!defaults.insecure_discovery);

        let flags = ["--endpoints=a:1,b:2", "--endpoints", "c:3", "--insecure-discovery", "--retry-delay=0"];
        let given = start(&flags).unwrap();
        assert_eq!(given.endpoints, ["a:1", "b:2", "c:3"]);
        assert!(given.insecure_discovery);
        assert_eq!(given.retry_delay(), Duration::from_secs(300));
        assert!(!start(&["--insecure-discovery=false"]).unwrap().insecure_discovery);
        assert_eq!(start(&["--trusted-ca-file="]).unwrap().trusted_ca_file, "");
    }

    #[test]
    fn wrong_flags_are_refused_with_a_remedy() {
        for (flag, expected) in [
            ("--endpoint=a:1", "--endpoints"),
            ("--retry-delay=10", "missing unit in duration \"10\"; write 30s or 1m"),
            ("--retry-delay=-1s", "the duration is negative"),
            ("--insecure-discovery=perhaps", "'--insecure-discovery[=<BOOL>]'"),
            ("a:1", "unexpected argument 'a:1'"),
        ] {
            let error = start(&[flag]).unwrap_err();
            assert!(error.contains(expected), "{flag}: {error}");
        }
    }
}
