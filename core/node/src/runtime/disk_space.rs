//! Free space of the disk: detection of a full one, and a warning at start that names the files that the member no
//! longer needs.

use std::io;
use std::path::{Path, PathBuf};

use stanchion_disk::Disk;
use stanchion_replica::boot::Layout;
use stanchion_wal::{SEGMENT_SIZE, SegmentName};

/// Logs a warning if the disk has no space for another log segment. `base` is the index after which a start reads
/// the log.
///
/// A member stops when it cannot write. A service manager starts it again, so the warning is repeated.
pub(super) fn warn_if_low(disk: &dyn Disk, layout: &Layout, base: u64) {
    let low = [&layout.wal, &layout.snap]
        .into_iter()
        .find_map(|dir| Some((dir, free(dir).filter(|free| *free < SEGMENT_SIZE)?)));
    let Some((dir, free)) = low else { return };
    let list = |dir: &Path| disk.list(dir).unwrap_or_default();
    let broken = [&layout.wal, &layout.snap].into_iter().flat_map(|dir| {
        let names = list(dir).into_iter().filter(|name| name.ends_with(".broken"));
        names.map(|name| dir.join(name)).collect::<Vec<_>>()
    });
    let removable: Vec<PathBuf> = broken.chain(unneeded(&layout.wal, &list(&layout.wal), base)).collect();
    tracing::warn!(
        dir = %dir.display(),
        free,
        ?removable,
        "the disk is nearly full, and the member stops when it cannot write: free some space; of the member's own \
         files, remove none but the removable ones"
    );
}

/// Whether an operation failed because the disk, or a quota of the file system, is full.
pub(super) fn is_full(error: &(dyn std::error::Error + 'static)) -> bool {
    let causes = std::iter::successors(Some(error), |error| error.source());
    let mut kinds = causes.filter_map(|cause| cause.downcast_ref().map(io::Error::kind));
    kinds.any(|kind| matches!(kind, io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded))
}

/// Free bytes of the file system of a file or directory.
pub(super) fn free(dir: &Path) -> Option<u64> {
    let found = rustix::fs::statvfs(dir).ok()?;
    Some(found.f_bavail.saturating_mul(found.f_frsize))
}

/// Log segments whose entries are all at or before `base`, oldest first.
fn unneeded(wal: &Path, names: &[String], base: u64) -> Vec<PathBuf> {
    let mut segments: Vec<SegmentName> = names.iter().filter_map(|name| SegmentName::parse(name)).collect();
    segments.sort_unstable();
    let needed = segments.iter().rposition(|segment| segment.index <= base).unwrap_or(0);
    segments[..needed].iter().map(|segment| wal.join(segment.to_string())).collect()
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use stanchion_api::etcdserverpb as pb;
    use stanchion_api::raft_request::RequestKind;
    use stanchion_disk::{Faults, SimDisk};
    use stanchion_member::refusal::{DISK_FULL, RpcError};
    use stanchion_member::{Caller, Member as _};
    use stanchion_observe::metrics::Metrics;
    use std::sync::Arc;

    use super::super::Runtime;
    use super::super::versions::tests::config;
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_only_voter_serves_reads_while_its_disk_is_full() {
        let disk = SimDisk::new(1);
        let metrics = Arc::new(Metrics::new(false).unwrap());
        let config = config(Path::new("/data"));
        let runtime = Runtime::start_on(Arc::new(disk.clone()), config, &metrics).await.unwrap();
        let member = &runtime.handle;
        let mut revision = 0;
        let mut put = async || {
            let put = pb::PutRequest { key: "k".into(), value: vec![7; 4096].into(), ..Default::default() };
            let put = member.propose(Caller::default(), RequestKind::Put, put.encode_to_vec().into()).await?;
            revision = pb::PutResponse::decode(put).unwrap().header.unwrap().revision;
            Ok::<_, RpcError>(())
        };
        put().await.unwrap();
        disk.set_faults(Faults { space_bytes: Some(0), ..Faults::default() });
        // The log continues in the space that it has allocated.
        let refusal = loop {
            if let Err(refusal) = put().await {
                break refusal;
            }
        };
        assert_eq!(refusal, DISK_FULL);
        let range = pb::RangeRequest { key: "k".into(), ..Default::default() };
        let found = member.range(Caller::default(), range).await.unwrap().into_bytes();
        let found = pb::RangeResponse::decode(found).unwrap();
        assert_eq!(found.kvs[0].mod_revision, revision, "acknowledged writes are visible");
        assert_eq!(member.status().await.unwrap().errors, [DISK_FULL.message]);
        runtime.stop();
    }

    #[test]
    fn segments_that_a_start_reads_are_needed() {
        let name = |seq, index| SegmentName { seq, index }.to_string();
        let names = [name(2, 20), "1.tmp".to_owned(), name(0, 0), name(1, 10)];
        for (base, expected) in [(0, 0), (9, 0), (10, 1), (19, 1), (20, 2), (99, 2)] {
            let unneeded = unneeded(Path::new("/wal"), &names, base);
            let all = [name(0, 0), name(1, 10)].map(|name| Path::new("/wal").join(name));
            assert_eq!(unneeded, all[..expected], "{base}");
        }
    }
}
