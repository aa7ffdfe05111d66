//! Fuzz targets: one function for each piece of code that parses untrusted bytes.
//!
//! libFuzzer calls them through `fuzz_targets/`. The test `tests/mutations.rs` calls them with random changes
//! of their seeds.

#[cfg(feature = "api")]
mod api_txn;
#[cfg(feature = "auth")]
mod auth_requests;
#[cfg(feature = "backup")]
mod backup_object;
#[cfg(feature = "bolt")]
mod bolt_open;
#[cfg(feature = "ctl")]
mod ctl_import_json;
#[cfg(feature = "ctl")]
mod ctl_import_v2;
#[cfg(feature = "ctl")]
mod ctl_wal_request;
#[cfg(any(feature = "raftlog", feature = "wal"))]
mod faults;
#[cfg(feature = "front")]
mod front_limits;
#[cfg(feature = "lease")]
mod lease_requests;
#[cfg(feature = "mvcc")]
mod mvcc_checkpoint;
#[cfg(feature = "mvcc")]
mod mvcc_ops;
#[cfg(feature = "mvcc")]
mod mvcc_restore;
#[cfg(feature = "observe")]
mod observe_traceparent;
#[cfg(feature = "peer")]
mod peer_stream;
#[cfg(feature = "raft")]
mod raft_message;
#[cfg(feature = "raft")]
mod raft_step;
#[cfg(feature = "raftlog")]
mod raftlog_faults;
#[cfg(feature = "replica")]
mod replica_descriptor;
#[cfg(feature = "snap")]
mod snap_load;
#[cfg(feature = "store")]
mod store_ops;
#[cfg(feature = "tls")]
mod tls_certificate;
#[cfg(feature = "tls")]
mod tls_files;
#[cfg(feature = "v2")]
mod v2_requests;
#[cfg(feature = "wal")]
mod wal_faults;
#[cfg(feature = "wal")]
mod wal_open;
#[cfg(feature = "wal")]
mod wal_record;
#[cfg(feature = "watch")]
mod watch_interval_tree;

use arbitrary::{Arbitrary, Unstructured};

type Target = fn(&[u8]);

/// The targets of the selected features by name, `<crate>_<subject>`.
pub const TARGETS: &[(&str, Target)] = &[
    #[cfg(feature = "api")]
    ("api_txn", api_txn::run),
    #[cfg(feature = "auth")]
    ("auth_requests", auth_requests::run),
    #[cfg(feature = "backup")]
    ("backup_object", backup_object::run),
    #[cfg(feature = "bolt")]
    ("bolt_open", bolt_open::run),
    #[cfg(feature = "ctl")]
    ("ctl_import_json", ctl_import_json::run),
    #[cfg(feature = "ctl")]
    ("ctl_import_v2", ctl_import_v2::run),
    #[cfg(feature = "ctl")]
    ("ctl_wal_request", ctl_wal_request::run),
    #[cfg(feature = "front")]
    ("front_limits", front_limits::run),
    #[cfg(feature = "lease")]
    ("lease_requests", lease_requests::run),
    #[cfg(feature = "mvcc")]
    ("mvcc_checkpoint", mvcc_checkpoint::run),
    #[cfg(feature = "mvcc")]
    ("mvcc_ops", mvcc_ops::run),
    #[cfg(feature = "mvcc")]
    ("mvcc_restore", mvcc_restore::run),
    #[cfg(feature = "observe")]
    ("observe_traceparent", observe_traceparent::run),
    #[cfg(feature = "peer")]
    ("peer_stream", peer_stream::run),
    #[cfg(feature = "raft")]
    ("raft_message", raft_message::run),
    #[cfg(feature = "raft")]
    ("raft_step", raft_step::run),
    #[cfg(feature = "raftlog")]
    ("raftlog_faults", raftlog_faults::run),
    #[cfg(feature = "replica")]
    ("replica_descriptor", replica_descriptor::run),
    #[cfg(feature = "snap")]
    ("snap_load", snap_load::run),
    #[cfg(feature = "store")]
    ("store_ops", store_ops::run),
    #[cfg(feature = "tls")]
    ("tls_certificate", tls_certificate::run),
    #[cfg(feature = "tls")]
    ("tls_files", tls_files::run),
    #[cfg(feature = "v2")]
    ("v2_requests", v2_requests::run),
    #[cfg(feature = "wal")]
    ("wal_faults", wal_faults::run),
    #[cfg(feature = "wal")]
    ("wal_open", wal_open::run),
    #[cfg(feature = "wal")]
    ("wal_record", wal_record::run),
    #[cfg(feature = "watch")]
    ("watch_interval_tree", watch_interval_tree::run),
];

/// Runs a target on one input. It panics if the tested code violates its contract.
///
/// # Panics
/// Also panics if the target does not exist.
pub fn run(name: &str, input: &[u8]) {
    let (_, target) = TARGETS.iter().find(|(known, _)| *known == name).expect("a target of this name");
    target(input);
}

/// Runs a target with structured input. Like libFuzzer, it skips inputs that cannot be converted.
pub fn structured<T: for<'a> Arbitrary<'a>>(input: &[u8], target: fn(T)) {
    if let Ok(value) = T::arbitrary_take_rest(Unstructured::new(input)) {
        target(value);
    }
}

/// Modification that damages a file.
#[derive(Arbitrary, Clone, Debug, PartialEq, Eq)]
pub enum Edit {
    /// Overwrites the byte at `at`.
    Byte {
        /// Offset modulo the file's length.
        at: u32,
        /// New value.
        to: u8,
    },
    /// Overwrites eight bytes from `at`. File formats store lengths, IDs and checksums in such words.
    Word {
        /// Offset modulo the file's length.
        at: u32,
        /// New value in little-endian order.
        to: u64,
    },
    /// Copies the 4,096-byte page `from` over the page `to`. The content is then valid but in the wrong
    /// place.
    Page {
        /// Page number modulo the number of whole pages.
        from: u16,
        /// Page number modulo the number of whole pages.
        to: u16,
    },
    /// Truncates the file.
    Truncate {
        /// New length modulo the old length.
        len: u32,
    },
}

const PAGE: usize = 4096;

/// Applies `edits` to `file` in order. An edit is skipped if the file is too short for it.
pub fn damage(mut file: Vec<u8>, edits: &[Edit]) -> Vec<u8> {
    for edit in edits {
        let len = file.len();
        if len == 0 {
            break;
        }
        match *edit {
            Edit::Byte { at, to } => file[at as usize % len] = to,
            Edit::Word { at, to } => {
                let at = at as usize % len;
                let end = len.min(at + 8);
                file[at..end].copy_from_slice(&to.to_le_bytes()[..end - at]);
            }
            Edit::Page { from, to } if len >= PAGE => {
                let pages = len / PAGE;
                let from = from as usize % pages * PAGE;
                file.copy_within(from..from + PAGE, to as usize % pages * PAGE);
            }
            Edit::Page { .. } => {}
            Edit::Truncate { len: to } => file.truncate(to as usize % len),
        }
    }
    file
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_edit_hits_the_place_it_names() {
        let file: Vec<u8> = (0..3 * PAGE).map(|i| (i / PAGE) as u8).collect();
        let edits = [
            Edit::Page { from: 2, to: 0 },
            Edit::Byte { at: 5, to: 0xaa },
            Edit::Word { at: 3 * PAGE as u32 - 4, to: 0x0807_0605_0403_0201 },
        ];
        let damaged = damage(file, &edits);
        assert_eq!(damaged[..6], [2, 2, 2, 2, 2, 0xaa]);
        assert_eq!(damaged[PAGE], 1);
        assert_eq!(damaged[3 * PAGE - 5..], [2, 1, 2, 3, 4]);
        assert_eq!(damage(damaged, &[Edit::Truncate { len: 7 }]).len(), 7);
    }

    #[test]
    fn an_empty_file_stays_empty() {
        assert_eq!(damage(Vec::new(), &[Edit::Byte { at: 9, to: 1 }]), Vec::<u8>::new());
    }
}
