//! Tests of the member as the source of an archive.

use std::sync::Mutex;

use prost::bytes::Bytes;
use stanchion_disk::SimDisk;

use super::*;
use crate::target::{Directory, Listed, TargetError};

/// Time without progress after which the test's image is closed.
const LIMIT: Duration = Duration::from_secs(1);

/// A target that hangs when a base is written.
#[derive(Debug)]
struct Hanging {
    objects: Directory,
    began: mpsc::UnboundedSender<()>,
    /// The target answers when the other end is dropped.
    answers: Mutex<Receiver<()>>,
}

impl Target for Hanging {
    fn put(&self, name: &str, object: Bytes) -> Result<(), TargetError> {
        if name.starts_with("bases/") {
            let _ = self.began.send(());
            let _ = self.answers.lock().unwrap().recv();
        }
        self.objects.put(name, object)
    }

    fn get(&self, name: &str) -> Result<Bytes, TargetError> {
        self.objects.get(name)
    }

    fn list_part(&self, folder: &str, after: &str) -> Result<Listed, TargetError> {
        self.objects.list_part(folder, after)
    }

    fn delete(&self, _name: &str) -> Result<(), TargetError> {
        Ok(())
    }
}

/// A leader with an endless database. Passes on the sender of each image's pieces.
struct Endless {
    tokio: Handle,
    images: mpsc::UnboundedSender<mpsc::Sender<Vec<u8>>>,
}

impl Source for Endless {
    fn cluster_id(&self) -> u64 {
        7
    }

    fn has_leader(&self) -> bool {
        true
    }

    fn leads(&self) -> bool {
        true
    }

    fn image(&self) -> Result<Image, String> {
        let (sender, pieces) = mpsc::channel(1);
        self.images.send(sender.clone()).map_err(|error| error.to_string())?;
        self.tokio.spawn(async move { while sender.send(vec![0; 1 << 20]).await.is_ok() {} });
        let mut pieces = while_taken(&self.tokio, pieces, LIMIT);
        let pieces = iter::from_fn(move || pieces.blocking_recv()).map(|piece| Ok(piece.into()));
        Ok(Image { revision: 1, time_ms: unix_ms(), size: u64::MAX, pieces: Box::new(pieces) })
    }

    fn hash(&self) -> Receiver<Result<KvHash, String>> {
        unreachable!("no base is complete")
    }

    fn entry(&self, _index: u64) -> Result<Option<Entry>, String> {
        Ok(None)
    }

    fn entries(&self, _index: u64, _term: u64) -> Result<Written, String> {
        Ok(Box::new(iter::empty()))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_target_that_hangs_keeps_nothing_of_the_member() {
    let (answer, answers) = unbounded();
    let (began, mut hangs) = mpsc::unbounded_channel();
    let (images, mut opened) = mpsc::unbounded_channel();
    let metrics = Arc::new(Metrics::new(false).unwrap());
    let disk = Arc::new(SimDisk::new(1));
    let lineage = LineageFile::new(disk.clone(), &Layout::new(Path::new("data"), None));
    let objects = Directory::new(disk, Path::new("."), "a");
    let target = Arc::new(Hanging { objects, began, answers: Mutex::new(answers) });
    let backup = Backup::new(target, "archive", Keys::default(), Duration::from_secs(3600));
    let (recent, observer) = (backup.recent.clone(), backup.observer());
    let entry = |index| Entry { index, term: 1, ..Entry::normal(vec![0; 1000]) };
    observer.applied(&[entry(1)], 1);
    let running = backup.run(Endless { tokio: Handle::current(), images }, lineage, metrics.clone()).unwrap();
    let image = opened.recv().await.unwrap();
    hangs.recv().await.unwrap();
    image.closed().await;
    assert_eq!(running.target.running().map(|operation| operation.name), Some("write"), "it still hangs");

    // The member goes on. Entries that wait for a long time leave the memory.
    let archived = metrics.server.backup_archived.get();
    (2..100).for_each(|index| observer.applied(&[entry(index)], index.cast_signed()));
    assert_eq!(recent.first(), Some(1));
    recent.expire(unix_ms() + 120_000);
    assert_eq!(recent.first(), Some(99));
    assert_eq!(metrics.server.backup_archived.get(), archived, "the metric shows the delay");

    // The thread goes on when the target answers.
    drop(answer);
    opened.recv().await.expect("another image for the base");
    running.stop();
}

#[tokio::test]
async fn a_database_that_lacks_applied_entries_is_no_base() {
    let base = |is_behind| {
        let image = stanchion_member::Image {
            size: 9,
            version: String::new(),
            is_behind,
            pieces: mpsc::channel(1).1,
        };
        base_of(&Handle::current(), image, 7).map(|base| (base.revision, base.size))
    };
    assert_eq!(base(false), Ok((7, 9)));
    assert!(base(true).unwrap_err().contains("the disk is full"));
}

#[test]
fn a_pause_is_no_jump_of_the_clock() {
    let start = Instant::now();
    let mut clock = Clock { wall_ms: 1000, monotonic: start };
    let mut advance = |wall_ms, seconds| clock.advance(wall_ms, start + Duration::from_secs(seconds));
    assert_eq!(advance(601_500, 600), None);
    assert_eq!(advance(605_500, 601), Some(601_500));
    assert_eq!(advance(500_000, 602), None);
}

#[test]
fn a_time_of_a_wrong_clock_hides_no_late_backup() {
    let metrics = Metrics::new(false).unwrap();
    for (now_ms, followed, expected) in
        [(500_000, 59, 500), (900_000, 0, 500), (400_000, 0, UNVERIFIED), (500_000, 60, UNVERIFIED)]
    {
        publish(&metrics, Condition::Restorable(500_000));
        withdraw(&metrics, now_ms, Duration::from_secs(followed));
        assert_eq!(metrics.server.backup_archived.get(), expected);
    }
}
