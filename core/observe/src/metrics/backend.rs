//! Metrics of the database file and of snapshot files.

use super::buckets;
use super::registrar::families;

families! {
    /// `etcd_disk_backend_*`.
    Backend {
        /// Seconds of a commit of the database
        commit_duration: histogram("etcd_disk_backend_commit_duration_seconds", buckets::disk());
        /// Seconds of a defragmentation
        defrag_duration: histogram("etcd_disk_backend_defrag_duration_seconds", buckets::defragmentation());
        /// Seconds of streaming a snapshot of the database
        snapshot_duration:
            histogram("etcd_disk_backend_snapshot_duration_seconds", buckets::backend_snapshot());
        /// 1 while a defragmentation runs, 0 otherwise
        defrag_inflight: gauge("etcd_disk_defrag_inflight");
        /// Seconds of rebalancing in a commit
        commit_rebalance_duration:
            histogram("etcd_debugging_disk_backend_commit_rebalance_duration_seconds", buckets::disk());
        /// Seconds of laying out pages in a commit
        commit_spill_duration:
            histogram("etcd_debugging_disk_backend_commit_spill_duration_seconds", buckets::disk());
        /// Seconds of writing pages in a commit
        commit_write_duration:
            histogram("etcd_debugging_disk_backend_commit_write_duration_seconds", buckets::disk());
    }
}

families! {
    /// `etcd_snap_*`.
    Snap {
        /// Seconds of fsync of a snapshot file
        fsync_duration: histogram("etcd_snap_fsync_duration_seconds", buckets::disk());
        /// Seconds of fsync of a received database
        db_fsync_duration: histogram("etcd_snap_db_fsync_duration_seconds", buckets::disk());
        /// Seconds of saving a received database
        db_save_duration: histogram("etcd_snap_db_save_total_duration_seconds", buckets::snapshot_transfer());
        /// Seconds of encoding a snapshot file
        marshalling_duration:
            histogram("etcd_debugging_snap_save_marshalling_duration_seconds", buckets::disk());
        /// Seconds of saving a snapshot file
        save_duration: histogram("etcd_debugging_snap_save_total_duration_seconds", buckets::disk());
    }
}
