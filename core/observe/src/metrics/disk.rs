//! Metrics of the write-ahead log.

use super::buckets;
use super::registrar::families;

families! {
    /// `etcd_disk_wal_*`.
    Wal {
        /// Seconds of fsync of the write-ahead log
        fsync_duration: histogram("etcd_disk_wal_fsync_duration_seconds", buckets::disk());
        /// Seconds of writing to the write-ahead log
        write_duration: histogram("etcd_disk_wal_write_duration_seconds", buckets::disk());
        /// Bytes written to the write-ahead log
        write_bytes: gauge("etcd_disk_wal_write_bytes_total");
    }
}
