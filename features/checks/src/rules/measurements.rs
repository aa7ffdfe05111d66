//! Checks of the members' metrics: database, disk, network, clocks and certificates.

use stanchion_replica::space::disk::FreeSpace;

use super::finding::{Finding, Severity};
use crate::metrics::{Histogram, Metrics};
use crate::survey::{Answer, Cluster, Seen};
use crate::text::{shell_word, size};

/// Free space in a database file, in bytes, below which fragmentation is not reported.
const FREE_BYTES_MAX: i64 = 100 << 20;
/// Limit for WAL syncs in seconds: the default heartbeat interval.
const FSYNC_MAX: f64 = 0.1;
/// Limit for commits of the database in seconds. Each has two syncs, and clients rarely wait for it.
const COMMIT_MAX: f64 = 0.5;
/// Limit for peer round trips in seconds, from etcd's alert rule for slow members.
const ROUND_TRIP_MAX: f64 = 0.15;
/// Minimum number of samples for a meaningful 99th percentile.
const COUNT_MIN: f64 = 100.0;
/// Number of slow samples that suffices among fewer. A slow disk needs long for a hundred syncs.
const SLOW_COUNT_MIN: f64 = 10.0;
/// Maximum clock difference in seconds. Server clocks are known only in whole seconds.
const CLOCK_DIFFERENCE_MAX: f64 = 2.0;
const DAY: f64 = 24.0 * 60.0 * 60.0;

/// Checks all members. `now` is the Unix time in seconds.
pub(super) fn check(cluster: &Cluster, now: f64) -> Vec<Finding> {
    let mut findings = Vec::new();
    for seen in &cluster.members {
        let Ok(answer) = &seen.answer else { continue };
        findings.extend(late_space(cluster, seen, answer).or_else(|| quota(seen, answer)));
        findings.extend(disk_space(seen, answer));
        findings.extend(fragmentation(seen, answer));
        match &answer.metrics {
            Ok(metrics) => {
                findings.extend(log_disk(seen, metrics).or_else(|| database_disk(seen, metrics)));
                findings.extend(peers(cluster, seen, metrics));
                findings.extend(certificates(seen, metrics, now));
                findings.extend(client_certificates(seen, metrics, now));
            }
            Err(reason) => findings.push(Finding::new(
                Severity::Note,
                "metrics",
                seen.name(),
                format!("disk, network and certificates were not checked: {reason}"),
                "read them at the address of --listen-metrics-urls or --listen-client-http-urls: curl http://HOST:2381/metrics",
            )),
        }
    }
    findings.extend(history(cluster));
    findings.extend(clocks(cluster));
    findings
}

/// Finds a file of Stanchion that exceeds its quota, although the data of the cluster does not.
fn late_space(cluster: &Cluster, seen: &Seen, answer: &Answer) -> Option<Finding> {
    let (quota, is_stanchion) = (answer.quota()?, answer.disk_free().is_some());
    let has_room = cluster.answers().any(|(_, it)| it.status.db_size_in_use < quota / 10 * 9);
    (is_stanchion && has_room && answer.status.db_size > quota && answer.alarms().next().is_none()).then(|| {
        let [file, quota] = [answer.status.db_size, quota].map(|bytes| size(bytes.unsigned_abs()));
        Finding::new(
            Severity::Warning,
            "quota",
            seen.name(),
            format!("the database file has {file}, more than its quota of {quota}; writes go on, but the disk can fill"),
            "look for a slow disk, damage or a running snapshot; the file shrinks by itself afterwards",
        )
    })
}

fn quota(seen: &Seen, answer: &Answer) -> Option<Finding> {
    let quota = answer.quota()? as f64;
    let share = 100.0 * answer.status.db_size as f64 / quota;
    let severity = match share {
        95.0.. => Severity::Error,
        80.0.. => Severity::Warning,
        _ => return None,
    };
    // etcd's quota also counts free pages.
    let remedy = if (answer.status.db_size_in_use as f64) < quota / 2.0 {
        format!("stanchion ctl defrag --endpoints={}", shell_word(&answer.endpoint))
    } else {
        "see what takes the space (stanchion ctl du), or restart the members with a larger --quota-backend-bytes".to_owned()
    };
    Some(Finding::new(
        severity,
        "quota",
        seen.name(),
        format!(
            "the database has {} of its quota of {} ({share:.0} %); at 100 % the cluster can refuse writes",
            size(answer.status.db_size.unsigned_abs()),
            size(quota as u64)
        ),
        remedy,
    ))
}

pub(super) fn disk_space(seen: &Seen, answer: &Answer) -> Option<Finding> {
    let free = answer.disk_free().map(|free| format!(" ({} are free)", size(free))).unwrap_or_default();
    let (severity, fact) = match answer.space() {
        FreeSpace::Enough => return None,
        FreeSpace::Low => (Severity::Warning, format!("the disk has little space left{free}")),
        FreeSpace::Full => (Severity::Error, format!("the disk is full{free}")),
    };
    let remedy = "on its machine, free space on the file system of the data directory; see \"Full disk\" in docs/emergencies.md";
    Some(Finding::new(severity, "disk-space", seen.name(), fact, remedy))
}

fn fragmentation(seen: &Seen, answer: &Answer) -> Option<Finding> {
    let (total, used) = (answer.status.db_size, answer.status.db_size_in_use);
    let free = total - used;
    (free > FREE_BYTES_MAX && free > used).then(|| {
        Finding::new(
            Severity::Warning,
            "fragmentation",
            seen.name(),
            format!(
                "{} of the database file of {} are free",
                size(free.unsigned_abs()),
                size(total.unsigned_abs())
            ),
            format!("stanchion ctl defrag --endpoints={}", shell_word(&answer.endpoint)),
        )
    })
}

fn log_disk(seen: &Seen, metrics: &Metrics) -> Option<Finding> {
    let time = slow(&metrics.histogram("etcd_disk_wal_fsync_duration_seconds", None), FSYNC_MAX)?;
    Some(Finding::new(
        Severity::Warning,
        "slow-disk",
        seen.name(),
        format!("1 % of the writes to the log take more than {:.0} ms", time * 1e3),
        "move the log to a faster disk with --wal-dir, and see who else uses the disk: iostat -x 1",
    ))
}

fn database_disk(seen: &Seen, metrics: &Metrics) -> Option<Finding> {
    let time = slow(&metrics.histogram("etcd_disk_backend_commit_duration_seconds", None), COMMIT_MAX)?;
    Some(Finding::new(
        Severity::Warning,
        "slow-disk",
        seen.name(),
        format!("1 % of the commits of the database take more than {:.0} ms", time * 1e3),
        "move the data directory to a faster disk, and see who else uses the disk: iostat -x 1",
    ))
}

fn peers(cluster: &Cluster, seen: &Seen, metrics: &Metrics) -> Vec<Finding> {
    const NAME: &str = "etcd_network_peer_round_trip_time_seconds";
    let peers = cluster.members.iter().filter(|peer| peer.member.id != seen.member.id);
    let slow_peer = |peer: &Seen| {
        let id = format!("{:x}", peer.member.id);
        let time = slow(&metrics.histogram(NAME, Some(("To", &id))), ROUND_TRIP_MAX)?;
        Some(Finding::new(
            Severity::Warning,
            "slow-peer",
            seen.name(),
            format!("1 % of the round trips to {} take more than {:.0} ms", peer.name(), time * 1e3),
            "measure the network between the machines (ping HOST), or raise --heartbeat-interval and --election-timeout",
        ))
    };
    peers.filter_map(slow_peer).collect()
}

/// Returns the 99th percentile in seconds, if it exceeds `limit`.
fn slow(times: &Histogram, limit: f64) -> Option<f64> {
    let exceeding = |quantile| times.quantile(quantile).filter(|time| *time > limit);
    let count = times.count();
    let is_meaningful =
        count >= COUNT_MIN || count > SLOW_COUNT_MIN && exceeding(1.0 - SLOW_COUNT_MIN / count).is_some();
    exceeding(0.99).filter(|_| is_meaningful)
}

fn certificates(seen: &Seen, metrics: &Metrics, now: f64) -> Vec<Finding> {
    let expiring = metrics.by_label("stanchion_certificate_expiry_timestamp_seconds", "file");
    let finding = |(file, end): (&str, f64)| {
        let days = (end - now) / DAY;
        let (severity, fact) = match days {
            ..0.0 => (Severity::Error, format!("the certificate {file} expired {:.0} days ago", -days)),
            ..30.0 => (Severity::Warning, format!("the certificate {file} expires in {days:.0} days")),
            _ => return None,
        };
        let remedy =
            format!("replace the file, then check it: openssl x509 -noout -enddate -in {}", shell_word(file));
        Some(Finding::new(severity, "certificate", seen.name(), fact, remedy))
    };
    expiring.filter_map(finding).collect()
}

/// Names the clients with a certificate that ends soon. The member reports no others.
fn client_certificates(seen: &Seen, metrics: &Metrics, now: f64) -> Vec<Finding> {
    let finding = |(name, end): (&str, f64)| {
        let days = ((end - now) / DAY).max(0.0);
        let fact = format!("the client {name:?} uses a certificate that expires in {days:.0} days");
        let remedy = "give that program a renewed certificate, and let it connect again";
        Finding::new(Severity::Warning, "certificate", seen.name(), fact, remedy)
    };
    metrics.by_label("stanchion_client_certificate_expiry_timestamp_seconds", "name").map(finding).collect()
}

/// Reports a large number of old revisions, which indicates that no compaction runs.
fn history(cluster: &Cluster) -> Option<Finding> {
    let metrics = cluster.members.iter().find_map(Seen::metrics)?;
    let revision = metrics.value("etcd_debugging_mvcc_current_revision")?;
    let compacted = metrics.value("etcd_debugging_mvcc_compact_revision")?.max(0.0);
    let keys = metrics.value("etcd_debugging_mvcc_keys_total")?;
    let kept = revision - compacted;
    // A busy cluster writes many revisions between two compactions, so the limit is higher after a first
    // compaction.
    let allowed = if compacted == 0.0 { 10_000.0 } else { 100_000.0 };
    (kept > allowed && kept > 10.0 * keys).then(|| {
        let last = if compacted == 0.0 { "never".to_owned() } else { format!("at revision {compacted}") };
        Finding::new(
            Severity::Warning,
            "no-compaction",
            "cluster",
            format!("{kept} revisions are kept for {keys} keys; the last compaction was {last}"),
            format!("restart the members with --auto-compaction-retention=1h; until then: stanchion ctl compact {revision}"),
        )
    })
}

fn clocks(cluster: &Cluster) -> Option<Finding> {
    let ahead = cluster.members.iter().filter_map(|seen| Some((seen.metrics()?.clock_ahead?, seen.name())));
    let mut ahead: Vec<(f64, String)> = ahead.collect();
    ahead.sort_by(|(a, _), (b, _)| a.total_cmp(b));
    let ((slowest, slow), (fastest, fast)) = (ahead.first()?, ahead.last()?);
    (fastest - slowest > CLOCK_DIFFERENCE_MAX).then(|| {
        Finding::new(
            Severity::Warning,
            "clocks",
            "cluster",
            format!("the clock of {fast} is {:.0} s ahead of that of {slow}", fastest - slowest),
            "on both machines: timedatectl set-ntp true",
        )
    })
}
