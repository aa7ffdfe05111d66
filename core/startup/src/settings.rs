//! Converts the configuration to the settings of `node` and `front`.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use stanchion_config::Config;
use stanchion_front::{Limits, LimitsFile, memory_limit};
use stanchion_member::Budget;
use stanchion_node::peers::PeersConfig;
use stanchion_node::runtime::{CorruptionChecks, RuntimeConfig, SharedLogins};
use stanchion_observe::duration;
use stanchion_replica::boot::Bootstrap;
use stanchion_replica::consensus::TruncationPolicy;
use stanchion_replica::member::Retention;
use stanchion_tokens::TokenProvider;

use crate::tls::Tls;

/// Smallest size of the entries between two truncations of the log, in bytes. Each truncation delays writes by several syncs.
const SNAPSHOT_BYTES_MIN: u64 = 8 << 20;

/// Returns the settings of the threads, without the audit log, the observer and the reconciler.
pub fn runtime_config(
    config: &Config,
    tls: &Tls,
    bootstrap: Bootstrap,
    initial_peers: Vec<(u64, Vec<String>)>,
    token_provider: Arc<TokenProvider>,
    logins: SharedLogins,
) -> Result<RuntimeConfig> {
    let checkpoints = config.feature_gates.enabled("LeaseCheckpoint");
    let (budget, log) = (budget(config), TruncationPolicy::default());
    Ok(RuntimeConfig {
        data_dir: config.data_dir.clone(),
        wal_dir: config.dedicated_wal_dir.then(|| config.wal_dir.clone()),
        directories: Arc::default(),
        bootstrap,
        tick: config.heartbeat_interval,
        election_ticks: u32::try_from(config.election_ticks()).context("--election-timeout")?,
        request_timeout: config.request_timeout(),
        max_request_bytes: config.max_request_bytes,
        budget,
        write_buffer_memory: budget.write_buffer(),
        quota_bytes: config.quota_backend_bytes,
        max_learners: config.max_learners,
        pre_vote: config.pre_vote,
        truncation: TruncationPolicy {
            snapshot_count: config.snapshot_count,
            catch_up_entries: config.snapshot_catchup_entries,
            snapshot_bytes: (budget.log() as u64 / 2).clamp(SNAPSHOT_BYTES_MIN, log.snapshot_bytes),
            log_bytes: log.log_bytes.min(budget.log() as u64 / 2),
        },
        retention: Retention { segments: count(config.max_wals), snapshots: count(config.max_snapshots) },
        commit_interval: config.backend_batch_interval,
        commit_changes: config.backend_batch_limit,
        compaction_batch: config.fixes_compaction_batch.then_some(config.compaction_batch_limit),
        compaction_pause: config.fixes_compaction_pause.then_some(config.compaction_sleep_interval),
        lease_checkpoint_interval: checkpoints.then_some(Duration::from_secs(300)),
        wal_zero_fill: config.wal_zero_fill,
        unsafe_no_fsync: config.unsafe_no_fsync,
        force_new_cluster: config.force_new_cluster,
        strict_reconfig_check: config.strict_reconfig_check,
        warning_apply_duration: config.warning_apply_duration,
        hold_cluster_version: config.hold_cluster_version,
        downgrade_check: (!config.downgrade_check_time.is_zero()).then_some(config.downgrade_check_time),
        auto_compaction: config.auto_compaction,
        auto_free_space: config.auto_free_space,
        corruption: corruption_checks(config),
        scrub_interval: (!config.scrub_interval.is_zero()).then_some(config.scrub_interval),
        repairs_per_day: count(config.max_repairs_per_day),
        initial_election_tick_advance: config.initial_election_tick_advance,
        token_provider,
        logins,
        audit: None,
        observer: None,
        reconciler: None,
        peers: PeersConfig {
            advertised: config.initial_advertise_peer_urls.iter().map(ToString::to_string).collect(),
            initial_peers,
            election: config.election_timeout,
            avoids_sick_members: config.avoid_sick_members,
            request_timeout: config.request_timeout(),
            read_timeout: config.raft_read_timeout,
            write_timeout: config.raft_write_timeout,
            dialler: tls.dialler.clone(),
        },
    })
}

/// Parses `--auth-token` and loads its keys.
pub fn token_provider(config: &Config) -> Result<Arc<TokenProvider>> {
    let duration = |text: &str| u64::try_from(duration::parse(text).ok()?).ok().map(Duration::from_nanos);
    Ok(Arc::new(TokenProvider::read(&config.auth_token, duration).context("--auth-token")?))
}

fn corruption_checks(config: &Config) -> CorruptionChecks {
    let gates = &config.feature_gates;
    CorruptionChecks {
        initial: gates.enabled("InitialCorruptCheck"),
        period: (!config.corrupt_check_time.is_zero()).then_some(config.corrupt_check_time),
        compaction_period: gates.enabled("CompactHashCheck").then_some(config.compact_hash_check_time),
    }
}

/// Converts a number of files. Values that do not fit mean unlimited.
fn count(files: u64) -> usize {
    usize::try_from(files).unwrap_or(usize::MAX)
}

/// Returns the limits for clients.
pub fn limits(config: &Config, max_connections: usize) -> Limits {
    let set = |duration: Duration| (!duration.is_zero()).then_some(duration);
    Limits {
        max_request_bytes: config.max_request_bytes,
        max_txn_ops: config.max_txn_ops,
        max_connections,
        client_memory: budget(config).0,
        max_concurrent_streams: config.max_concurrent_streams,
        watch_progress_interval: config.watch_progress_notify_interval,
        simple_token_ttl: config.auth_token_ttl,
        election_timeout: config.election_timeout,
        request_timeout: config.request_timeout(),
        stop_on_defrag: config.feature_gates.enabled("StopGRPCServiceOnDefrag"),
        warn_unary: config.warning_unary_request_duration,
        keepalive_min: config.grpc_keepalive_min_time,
        keepalive_interval: set(config.grpc_keepalive_interval),
        keepalive_timeout: set(config.grpc_keepalive_timeout).unwrap_or(Duration::from_secs(20)),
        cors: config.cors.clone(),
        host_whitelist: config.host_whitelist.clone(),
        gateway: config.enable_grpc_gateway,
        bcrypt_cost: config.bcrypt_cost,
        client_cert_auth: config.client_tls.client_cert_auth,
    }
}

/// Converts `--client-memory-percent` to bytes.
pub fn budget(config: &Config) -> Budget {
    let percent = config.client_memory_percent;
    let bytes = if percent == 0 { u64::MAX } else { (memory_limit() / 100).saturating_mul(percent) };
    Budget(usize::try_from(bytes).unwrap_or(usize::MAX))
}

/// Reads the file of `--limits-file`.
pub fn limits_file(config: &Config) -> Result<Option<LimitsFile>> {
    let read = config.limits_file.as_deref().map(LimitsFile::read).transpose();
    read.map_err(|error| anyhow::anyhow!("--limits-file {error}"))
}
