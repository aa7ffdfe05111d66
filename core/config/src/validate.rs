//! Validation of the complete configuration, in etcd's order and with etcd's messages.

use std::collections::BTreeSet;
use std::path::Path;

use stanchion_observe::duration;

use super::flags::{self, Kind, Support};
use super::initial::{Match, compare, entries};
use super::settings::Settings;
use super::value::Value;
use super::{Config, Endpoint, InvalidConfig, Notice, directory, stray};
use stanchion_observe::logging::parse_level;

/// Validates a configuration and adds warnings to `notices`.
pub(crate) fn check(c: &Config, s: &Settings, notices: &mut Vec<Notice>) -> Result<(), InvalidConfig> {
    bindable(c)?;
    advertised(c, s)?;
    bootstrap_method(s)?;
    super::auto_join::check(c, s)?;
    timers(c)?;
    checks(c, s)?;
    logging(c, s)?;
    stray::check(c, s, notices)?;
    directory::check(c, notices)?;
    unsupported(c, s, notices)?;
    if !has_log(&c.wal_dir) {
        initial_cluster(c)?;
    }
    tls_for_https(c)?;
    split_http(c)?;
    console(c)?;
    advise(c, s, notices);
    Ok(())
}

fn bindable(c: &Config) -> Result<(), InvalidConfig> {
    [&c.listen_peer_urls, &c.listen_client_urls, &c.listen_client_http_urls, &c.listen_metrics_urls]
        .into_iter()
        .flatten()
        .try_for_each(Endpoint::check_bindable)
        .map_err(InvalidConfig::verify)
}

fn advertised(c: &Config, s: &Settings) -> Result<(), InvalidConfig> {
    let hostless = |url: &Endpoint| url.host_and_port().is_some_and(|(host, _)| host.is_empty());
    if let Some(url) = c.initial_advertise_peer_urls.iter().find(|u| hostless(u)) {
        let list = join(&c.initial_advertise_peer_urls);
        return Err(InvalidConfig::verify(format!(
            "--initial-advertise-peer-urls {list:?} must be \"host:port\" (unexpected empty host ({url}))"
        )));
    }
    if let Some(url) = c.advertise_client_urls.iter().find(|u| hostless(u)) {
        let list = join(&c.advertise_client_urls);
        return Err(InvalidConfig::verify(format!(
            "--advertise-client-urls {list:?} must be in the format \"host:port\", \"unix:/path/to/socket\" or \
             \"unixs:/path/to/socket\" (unexpected empty host ({url}))"
        )));
    }
    if !s.from_file && s.is_set("listen-client-urls") && !s.is_set("advertise-client-urls") {
        return Err(InvalidConfig::verify(
            "--advertise-client-urls is required when --listen-client-urls is set explicitly",
        ));
    }
    Ok(())
}

fn bootstrap_method(s: &Settings) -> Result<(), InvalidConfig> {
    let methods = ["initial-cluster", "discovery-endpoints", "discovery-srv"];
    if methods.into_iter().filter(|m| s.is_set(m)).count() > 1 {
        return Err(InvalidConfig::verify(
            "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \
             \"discovery-endpoints\" or \"discovery-srv\"",
        ));
    }
    if s.is_set("discovery-endpoints") != s.is_set("discovery-token") {
        return Err(InvalidConfig::verify("both --discovery-token and --discovery-endpoints must be set"));
    }
    if s.is_set("discovery-endpoints") && s.list("discovery-endpoints").iter().any(String::is_empty) {
        return Err(InvalidConfig::verify("--discovery-endpoints must not contain empty endpoints"));
    }
    Ok(())
}

fn timers(c: &Config) -> Result<(), InvalidConfig> {
    let (heartbeat, election) = (c.heartbeat_interval.as_millis(), c.election_timeout.as_millis());
    if heartbeat == 0 {
        return Err(InvalidConfig::verify("--heartbeat-interval must be >0 (set to 0ms)"));
    }
    if election == 0 {
        return Err(InvalidConfig::verify("--election-timeout must be >0 (set to 0ms)"));
    }
    if 5 * heartbeat > election {
        return Err(InvalidConfig::verify(format!(
            "--election-timeout[{election}ms] should be at least as 5 times as --heartbeat-interval[{heartbeat}ms]"
        )));
    }
    if election > 50_000 {
        return Err(InvalidConfig::verify(format!(
            "--election-timeout[{election}ms] is too long, and should be set less than 50000ms"
        )));
    }
    Ok(())
}

fn checks(c: &Config, s: &Settings) -> Result<(), InvalidConfig> {
    let period = s.nanos("compact-hash-check-time");
    if period <= 0 {
        let period = duration::format(period);
        return Err(InvalidConfig::verify(format!("--compact-hash-check-time must be >0 (set to {period})")));
    }
    let gates = &c.feature_gates;
    if gates.enabled("LeaseCheckpointPersist") && !gates.enabled("LeaseCheckpoint") {
        return Err(InvalidConfig::verify(
            "enabling feature gate LeaseCheckpointPersist requires enabling feature gate LeaseCheckpoint",
        ));
    }
    Ok(())
}

fn logging(c: &Config, s: &Settings) -> Result<(), InvalidConfig> {
    match s.text("logger").as_str() {
        "zap" | "capnslog" => {}
        other => return Err(InvalidConfig::fatal(format!("unknown logger option {other:?}"))),
    }
    if parse_level(&c.log_level).is_none() {
        return Err(InvalidConfig {
            exit_code: 2,
            ..InvalidConfig::fatal(format!("unrecognized level: {:?}", c.log_level))
        });
    }
    if !["json", "console"].contains(&c.log_format.as_str()) {
        return Err(InvalidConfig::fatal(format!(
            "unknown log format: {}, supported values json, console",
            c.log_format
        )));
    }
    if c.log_outputs.len() > 1 && c.log_outputs.iter().any(|o| o == "default") {
        return Err(InvalidConfig::fatal("multi logoutput for \"default\" is not supported yet"));
    }
    Ok(())
}

/// Returns whether the member has a log. Its membership then comes from the log, because it may have changed
/// since the cluster was created.
pub(super) fn has_log(wal_dir: &Path) -> bool {
    // An unreadable directory is reported when it is opened.
    stanchion_wal::exists(&stanchion_disk::RealDisk, wal_dir).unwrap_or(false)
}

/// Checks that the initial cluster contains this member with exactly its advertised URLs.
/// [`confirm_advertised`](super::confirm_advertised) later resolves host names if necessary.
fn initial_cluster(c: &Config) -> Result<(), InvalidConfig> {
    if c.discovery.is_some() || c.discovery_srv.is_some() {
        // The list comes from discovery later.
        return Ok(());
    }
    let failed = |error: String| InvalidConfig::verify(error);
    let all = entries(&c.initial_cluster).map_err(failed)?;
    let own = all.iter().filter(|(name, _)| *name == c.name);
    let own: Vec<Endpoint> = own.map(|(_, url)| url.clone()).collect();
    if own.is_empty() {
        return Err(failed(format!(
            "couldn't find local name {:?} in the initial cluster configuration",
            c.name
        )));
    }
    if let Match::Different(error) = compare(&c.name, &own, &c.initial_advertise_peer_urls) {
        return Err(failed(error));
    }
    // A member may have several URLs, but a URL must not occur twice.
    let urls: BTreeSet<Endpoint> = all.iter().map(|(_, url)| url.canonical()).collect();
    if urls.len() < all.len() {
        let mut list: Vec<String> = all.iter().map(|(name, url)| format!("{name}={url}")).collect();
        list.sort();
        return Err(failed(format!("initial cluster {} has duplicate url", list.join(","))));
    }
    Ok(())
}

/// Checks that a certificate is configured for every URL that requires TLS.
fn tls_for_https(c: &Config) -> Result<(), InvalidConfig> {
    let refuse = |error: String| Err(InvalidConfig::verify(error));
    if !c.client_auto_tls && c.client_tls.is_empty() {
        let mut urls = c.listen_client_urls.iter().chain(&c.listen_client_http_urls);
        if let Some(url) = urls.find(|url| url.is_tls()) {
            return refuse(format!(
                "TLS key/cert (--cert-file, --key-file) must be provided for client url {url} with HTTPS scheme"
            ));
        }
        if let Some(url) = c.listen_metrics_urls.iter().find(|url| url.is_tls()) {
            return refuse(format!(
                "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url {url}"
            ));
        }
    }
    match c.listen_peer_urls.iter().find(|url| url.is_tls()) {
        Some(url) if !c.peer_auto_tls && c.peer_tls.is_empty() => refuse(format!(
            "cannot listen on TLS for {}: KeyFile and CertFile are not presented (--peer-cert-file, --peer-key-file)",
            url.host
        )),
        _ => Ok(()),
    }
}

/// The console's pages use the JSON API.
fn console(c: &Config) -> Result<(), InvalidConfig> {
    if c.enable_console && !c.enable_grpc_gateway {
        return Err(InvalidConfig::verify("--enable-console needs --enable-grpc-gateway=true"));
    }
    if c.console_writes && !c.enable_console {
        return Err(InvalidConfig::verify("--console-writes needs --enable-console"));
    }
    Ok(())
}

fn split_http(c: &Config) -> Result<(), InvalidConfig> {
    match c.listen_client_http_urls.iter().find(|url| c.listen_client_urls.contains(url)) {
        Some(url) => Err(InvalidConfig::verify(format!(
            "cannot bind both --listen-client-urls and --listen-client-http-urls on the same url {url}"
        ))),
        None => Ok(()),
    }
}

/// Warns of flags without effect, and refuses those of missing features.
fn unsupported(c: &Config, s: &Settings, notices: &mut Vec<Notice>) -> Result<(), InvalidConfig> {
    if c.enable_v2 && !s.text("experimental-enable-v2v3").is_empty() {
        return Err(InvalidConfig::verify(
            "--experimental-enable-v2v3 is not available, and --enable-v2 does not serve the keys below its prefix; \
             remove the flag and write these keys again with the v2 API",
        ));
    }
    for flag in flags::all() {
        // Setting a flag to its default value enables nothing.
        if !s.is_set(flag.name) || Value::parse(flag.kind, flag.default).as_ref() == Ok(&s.get(flag.name)) {
            continue;
        }
        let reason = match flag.support {
            Support::Full | Support::Renamed(_) | Support::Gate(_) | Support::Implies(..) => continue,
            Support::NoEffect(reason) => reason,
            Support::OnlyWithData(_) if has_log(&c.wal_dir) => "the member has data",
            Support::OnlyWithData(remedy) => {
                return Err(InvalidConfig::verify(format!("--{}: {remedy}", flag.name)));
            }
        };
        notices.push(Notice::warn(format!("--{} has no effect: {reason}", flag.name)));
    }
    Ok(())
}

fn advise(c: &Config, s: &Settings, notices: &mut Vec<Notice>) {
    // A small number such as `7200` was probably meant as seconds, not nanoseconds.
    let durations = flags::all().filter(|flag| {
        s.from_file && matches!(flag.kind, Kind::Duration | Kind::Period) && s.is_set(flag.name)
    });
    for (flag, nanos) in durations.map(|flag| (flag.name, s.nanos(flag.name))) {
        if (1..1_000_000).contains(&nanos) {
            notices.push(
                Notice::warn(
                    "durations in a config file are nanoseconds: this one is shorter than a millisecond",
                )
                .with("key", flag)
                .with("value", duration::format(nanos)),
            );
        }
    }
    for suite in c.client_tls.protocol.skipped_suites() {
        notices.push(Notice::warn("skipped a weak TLS cipher suite").with("cipher-suite", suite));
    }
    if s.text("logger") == "capnslog" {
        notices.push(Notice::warn("--logger=capnslog is removed in v3.5; log lines have the form of zap"));
    }
    if s.is_set("max-snapshots") {
        notices.push(Notice::warn("--max-snapshots is deprecated in 3.6 and will be decommissioned in 3.8."));
    }
    if !s.is_set("data-dir") {
        notices.push(
            Notice::info("'data-dir' was empty; using default")
                .with("data-dir", c.data_dir.display().to_string()),
        );
    }
    if c.quota_backend_bytes.is_some_and(|quota| quota > 8 << 30) {
        notices.push(Notice::warn("quota exceeds the maximum value"));
    }
    if c.max_request_bytes > 10 << 20 {
        notices.push(Notice::warn("exceeded recommended request limit"));
    }
    if c.unsafe_no_fsync {
        notices.push(Notice::warn(
            "running with unsafe-no-fsync: writes are acknowledged before they are on disk; a crash loses data",
        ));
    }
}

fn join(urls: &[Endpoint]) -> String {
    urls.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use crate::testing::{error, run, warnings};

    #[test]
    fn the_defaults_pass_and_a_name_alone_makes_its_cluster() {
        let (config, _) = run(&[]).unwrap();
        assert_eq!(config.initial_cluster, "default=http://localhost:2380");
        assert_eq!(config.wal_dir.to_str(), Some("default.etcd/member/wal"));
        assert_eq!(config.election_ticks(), 10);
        let (config, _) = run(&["--name=m1"]).unwrap();
        assert_eq!(config.initial_cluster, "m1=http://localhost:2380");
        assert_eq!(config.data_dir.to_str(), Some("m1.etcd"));
    }

    #[test]
    fn timers_are_checked() {
        assert_eq!(error(&["--heartbeat-interval=0"]), "--heartbeat-interval must be >0 (set to 0ms)");
        assert_eq!(
            error(&["--election-timeout=400"]),
            "--election-timeout[400ms] should be at least as 5 times as --heartbeat-interval[100ms]"
        );
        assert_eq!(
            error(&["--election-timeout=60000"]),
            "--election-timeout[60000ms] is too long, and should be set less than 50000ms"
        );
    }

    #[test]
    fn urls_are_checked() {
        assert_eq!(
            error(&["--listen-client-urls=http://127.0.0.1:2379"]),
            "--advertise-client-urls is required when --listen-client-urls is set explicitly"
        );
        assert_eq!(
            error(&["--listen-client-urls=http://example.com:2379", "--advertise-client-urls=http://a:1"]),
            "expected IP in URL for binding (http://example.com:2379)"
        );
        assert_eq!(
            error(&["--advertise-client-urls=http://:2379"]),
            "--advertise-client-urls \"http://:2379\" must be in the format \"host:port\", \"unix:/path/to/socket\" \
             or \"unixs:/path/to/socket\" (unexpected empty host (http://:2379))"
        );
    }

    #[test]
    fn the_initial_cluster_must_hold_this_member() {
        assert_eq!(
            error(&["--name=x", "--initial-cluster=y=http://localhost:2380"]),
            "couldn't find local name \"x\" in the initial cluster configuration"
        );
        assert_eq!(
            error(&["--initial-cluster=default=http://localhost:1"]),
            "--initial-cluster has default=http://localhost:1 but missing from \
             --initial-advertise-peer-urls=http://localhost:2380"
        );
    }

    #[test]
    fn no_two_members_share_a_url_and_a_name_may_have_two() {
        for list in [
            "default=http://localhost:2380,b=http://localhost:2380",
            "b=http://h:1,default=http://localhost:2380,c=http://h:1",
        ] {
            let mut sorted: Vec<&str> = list.split(',').collect();
            sorted.sort_unstable();
            let expected = format!("initial cluster {} has duplicate url", sorted.join(","));
            assert_eq!(error(&[&format!("--initial-cluster={list}")]), expected);
        }
        run(&["--initial-cluster=default=http://localhost:2380,b=http://h:1,b=http://h:2"]).unwrap();
        // Both URLs have this member's name, so both must be advertised.
        assert_eq!(
            error(&["--initial-cluster=default=http://localhost:2380,default=http://h:1"]),
            "--initial-cluster has default=http://h:1 but missing from \
             --initial-advertise-peer-urls=http://localhost:2380"
        );
    }

    #[test]
    fn rotation_needs_one_file_and_valid_limits() {
        let rotate = "--enable-log-rotation";
        for outputs in ["--log-outputs=default", "--log-outputs=a.log,b.log"] {
            assert!(error(&[rotate, outputs]).contains("requires a single file path"), "{outputs}");
        }
        let broken = "--log-rotation-config-json={";
        assert!(error(&[rotate, "--log-outputs=a.log", broken]).starts_with("improperly formatted"));
        run(&[broken]).unwrap();
        assert_eq!(
            run(&[rotate, "--log-outputs=a.log,stderr,a.log"]).unwrap().0.log_outputs,
            ["a.log", "stderr"]
        );
    }

    #[test]
    fn the_sampling_rate_is_a_share_of_a_million() {
        for rate in ["-1", "1000001"] {
            let rate = format!("--distributed-tracing-sampling-rate={rate}");
            assert!(error(&["--enable-distributed-tracing", &rate]).contains("between 0 and 1000000"));
        }
    }

    #[test]
    fn a_weak_suite_among_good_ones_causes_a_warning() {
        let suites = "--cipher-suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_RSA_WITH_AES_256_GCM_SHA384";
        let warned = warnings(&run(&[suites]).unwrap().1);
        assert!(
            warned.lines().count() == 1 && warned.contains("TLS_RSA_WITH_AES_256_GCM_SHA384"),
            "{warned}"
        );
    }

    #[test]
    fn the_console_needs_the_flags_that_it_depends_on() {
        let gateway = error(&["--enable-console", "--enable-grpc-gateway=false"]);
        assert_eq!(gateway, "--enable-console needs --enable-grpc-gateway=true");
        assert_eq!(error(&["--console-writes"]), "--console-writes needs --enable-console");
        run(&["--enable-console", "--console-writes"]).unwrap();
    }

    #[test]
    fn a_url_with_tls_needs_a_certificate() {
        let client = "--advertise-client-urls=https://127.0.0.1:1";
        assert_eq!(
            error(&["--listen-client-urls=https://127.0.0.1:1", client]),
            "TLS key/cert (--cert-file, --key-file) must be provided for client url https://127.0.0.1:1 with HTTPS scheme"
        );
        assert!(error(&["--listen-metrics-urls=https://127.0.0.1:1"]).starts_with(
            "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url"
        ));
        assert!(
            error(&["--listen-peer-urls=https://127.0.0.1:1"])
                .starts_with("cannot listen on TLS for 127.0.0.1:1")
        );
        for flag in ["--auto-tls", "--cert-file=x"] {
            run(&["--listen-client-urls=https://127.0.0.1:1", client, flag]).unwrap();
        }
    }

    #[test]
    fn versions_and_suites_that_cannot_be_had_are_refused() {
        for (flag, text) in [
            (
                "--tls-min-version=TLS1.1",
                "unexpected TLS version \"TLS1.1\" (must be one of: TLS1.2, TLS1.3)",
            ),
            ("--cipher-suites=FOO", "unexpected TLS cipher suite \"FOO\""),
            (
                "--cipher-suites=TLS_RSA_WITH_AES_128_CBC_SHA",
                "TLS cipher suite \"TLS_RSA_WITH_AES_128_CBC_SHA\" is not",
            ),
        ] {
            assert!(error(&[flag]).starts_with(text), "{flag}");
        }
    }

    #[test]
    fn a_duration_without_unit_causes_a_warning() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config.yml");
        std::fs::write(&path, "corrupt-check-time: 600\nwarning-apply-duration: 100000000\n").unwrap();
        let (_, notices) = run(&[&format!("--config-file={}", path.display())]).unwrap();
        let warned: Vec<_> =
            notices.iter().filter(|notice| notice.message.contains("are nanoseconds")).collect();
        assert_eq!(warned.len(), 1, "{warned:?}");
        assert_eq!(
            warned[0].fields,
            [("key", "corrupt-check-time".to_owned()), ("value", "600ns".to_owned())]
        );
    }

    #[test]
    fn a_bad_log_level_exits_with_2() {
        let refusal = run(&["--log-level=loud"]).unwrap_err();
        assert_eq!((refusal.exit_code, refusal.message.as_str()), (2, "unrecognized level: \"loud\""));
    }

    #[test]
    fn positional_arguments_are_refused() {
        assert_eq!(error(&["foo"]), "\"foo\" is not a valid flag");
    }
}
