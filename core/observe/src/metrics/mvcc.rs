//! Metrics of the key-value store.

use super::buckets;
use super::registrar::families;

families! {
    /// `etcd_mvcc_*`.
    Mvcc {
        /// Size of the database file in bytes
        db_size: gauge("etcd_mvcc_db_total_size_in_bytes");
        /// Size of the database without free pages in bytes
        db_size_in_use: gauge("etcd_mvcc_db_total_size_in_use_in_bytes");
        /// Open read transactions of the database
        open_read_transactions: gauge("etcd_mvcc_db_open_read_transactions");
        /// Ranges seen by this member
        ranges: counter("etcd_mvcc_range_total");
        /// Puts seen by this member
        puts: counter("etcd_mvcc_put_total");
        /// Deletes seen by this member
        deletes: counter("etcd_mvcc_delete_total");
        /// Transactions seen by this member
        txns: counter("etcd_mvcc_txn_total");
        /// Seconds of hashing the whole database
        hash_duration: histogram("etcd_mvcc_hash_duration_seconds", buckets::hash());
        /// Seconds of hashing up to a revision
        hash_rev_duration: histogram("etcd_mvcc_hash_rev_duration_seconds", buckets::hash());
    }
}
