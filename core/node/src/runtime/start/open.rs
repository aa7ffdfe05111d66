//! Opens or creates the data directory of a member.

use std::sync::Arc;

use stanchion_disk::Disk;
use stanchion_mvcc::{StoreOptions, StoreSettings};
use stanchion_observe::metrics::Metrics;
use stanchion_replica::apply;
use stanchion_replica::boot::{Booted, Layout};
use stanchion_replica::force::{check_not_interrupted, force_new_cluster};
use stanchion_replica::member::DatabaseFiles;
use stanchion_replica::membership::auto::delete_agreements;
use stanchion_replica::repair::{self, Journal, Now, Recipient, Start};
use stanchion_replica::version::Version;

use crate::runtime::checkpoints;
use crate::runtime::config::RuntimeConfig;
use crate::runtime::directories::GuardedDisk;
use crate::runtime::disk_space;
use crate::runtime::start::error::StartError;
use crate::runtime::supervisor;
use crate::shared::{SharedJournal, Supervision, own_version};
use crate::{millis, unix_ms};

/// An open data directory.
pub(crate) struct Opened {
    pub(crate) booted: Booted,
    pub(crate) files: DatabaseFiles,
    pub(crate) supervision: Arc<Supervision>,
    pub(crate) recipient: Arc<Recipient>,
}

/// Recovers or repairs the log and the store, or creates them. Logs the findings of the recovery.
pub(crate) fn open(
    disk: Arc<dyn Disk>,
    config: &RuntimeConfig,
    metrics: &Arc<Metrics>,
) -> Result<Opened, StartError> {
    let layout = Layout::new(&config.data_dir, config.wal_dir.as_deref());
    let disk: Arc<dyn Disk> =
        Arc::new(GuardedDisk { disk, directories: config.directories.clone(), layout: layout.clone() });
    layout.move_outer_files(&*disk)?;
    let supervision =
        Supervision::new(SharedJournal::new(Journal::open(disk.clone(), &layout), metrics.clone()));
    let apply_config = apply::Config {
        quota_bytes: config.quota_bytes,
        max_learners: config.max_learners,
        lease: stanchion_lease::Config {
            min_ttl_seconds: (config.election_ms() * 3 / 2).div_ceil(1000).cast_signed(),
            retry_ms: millis(config.request_timeout),
            checkpoint_interval_ms: config.lease_checkpoint_interval.map(millis),
        },
    };
    let mut store_options = StoreSettings::from(StoreOptions {
        sync: !config.unsafe_no_fsync,
        checkpoint: Some(layout.checkpoint.clone()),
        ..StoreOptions::default()
    })
    .with_checksums(supervision.handler());
    let wal_options =
        stanchion_wal::Options::default().sync(!config.unsafe_no_fsync).zero_fill(config.wal_zero_fill);
    let start = Start {
        disk: disk.clone(),
        layout: layout.clone(),
        config: apply_config,
        options: store_options.clone(),
        wal_options,
        bootstrap: config.bootstrap.clone(),
        repairs_per_day: config.repairs_per_day,
        is_forced: config.force_new_cluster,
    };
    let now = Now { seconds: unix_ms() / 1000, free: disk_space::free(&layout.snap).unwrap_or(u64::MAX) };
    let repair::Opened { mut booted, stall } =
        supervision.journal.change(|journal| start.open(journal, now))?;
    if stall.is_none()
        && !booted.applier.store().is_verified()
        && disk.exists(&layout.log_end).unwrap_or(false)
    {
        tracing::warn!(
            path = %layout.db.display(),
            "the checksums of the database are void, because another program has written to it; only a comparison with \
             other members can reveal wrong data"
        );
    }
    if config.unsafe_no_fsync {
        // This run does not renew the end, which may belong to a former log. The file is usually missing.
        let _ = disk.remove_file(&layout.log_end);
    }
    if config.reconciler.as_ref().is_some_and(|reconciler| reconciler.list.is_some()) {
        delete_agreements(&*disk, &layout)?;
    }
    if let Some(repair) = booted.recovery.as_ref().and_then(|recovery| recovery.repair.as_ref()) {
        tracing::warn!(?repair, "the log's torn end was cut off");
    }
    if let Some(loss) = &booted.short_log {
        tracing::warn!(
            loss,
            remedy = "none if this directory is a copy; otherwise check the disk, and restore a backup with these writes",
            "the log lacks its newest writes; the member starts without them"
        );
    }
    if let Some(reason) = &booted.unused_checkpoint
        && booted.applier.store().is_checkpoint_due()
    {
        checkpoints::report_unused(&layout.checkpoint, reason);
    }
    disk_space::warn_if_low(&*disk, &layout, booted.start.base.index);
    if let Some(applied) = booted.rebuilt_after {
        tracing::warn!(applied, "the database is missing or old; applying the log behind it");
    }
    if let Some(cluster) = booted.applier.cluster_version().and_then(Version::parse)
        && cluster > own_version()
    {
        return Err(StartError::NewerCluster { cluster });
    }
    if !config.force_new_cluster {
        check_not_interrupted(&*disk, &layout)?;
    } else if booted.recovery.is_none() {
        // As in etcd. A wrong path must not turn a founder or a joining member into an empty cluster of its own.
        tracing::warn!(data_dir = %config.data_dir.display(), "--force-new-cluster has no effect on a new data directory");
    } else {
        let gone = force_new_cluster(&*disk, &layout, &mut booted)?;
        let gone: Vec<String> = gone.iter().map(|id| format!("{id:x}")).collect();
        tracing::warn!(removed = gone.join(","), "forcing restart member: this member goes on alone");
    }
    supervisor::create(&supervision, &start, &booted, stall, config);
    store_options.options.restore_threads = restore_threads();
    let recipient = Arc::new(Recipient::new(Start { options: store_options.clone(), ..start }, &booted));
    let files = DatabaseFiles { disk, layout, options: store_options, snapshots: booted.snapshots.clone() };
    Ok(Opened { booted, files, supervision, recipient })
}

/// Number of threads that read a received database. Half of the processors stay free, because the member
/// serves clients meanwhile.
fn restore_threads() -> usize {
    std::thread::available_parallelism().map_or(1, |processors| processors.get().div_ceil(2))
}
