//! The leader notices changes of its archive, and damage costs only the states that need the object.

use std::path::Path;
use std::sync::Arc;

use stanchion_backup::archive::{Archive, Point, Retention, Unreachable};
use stanchion_backup::archiver::KvHash;
use stanchion_backup::format::{Keys, decode_hash, encode_hash, open, seal};
use stanchion_backup::replay::Error;
use stanchion_backup::verify::{read_all, safe_pruning, trial};
use stanchion_disk::{Disk, SimDisk};

use crate::cluster::{Cluster, State, restored_state};

fn archived() -> Cluster {
    let mut cluster = Cluster::new(1, Keys::default());
    cluster.pass(12, true);
    cluster.pass(3, false);
    cluster
}

/// A cluster with two archived bases, and writes before and after the second one.
fn with_two_bases() -> Cluster {
    let mut cluster = archived();
    cluster.now_ms += cluster.retention_ms / 2;
    cluster.pass(8, true);
    cluster.pass(3, false);
    assert_eq!(cluster.target.names("/complete").len(), 2);
    cluster
}

fn restored(cluster: &Cluster, point: Point) -> Result<State, Error> {
    let objects = cluster.objects();
    restored_state(&objects, &mut Archive::read(&objects)?, (None, point)).map(|(state, _)| state)
}

#[test]
fn the_leader_repairs_lost_and_damaged_objects() {
    for (part, is_deleted) in [
        ("", true),
        ("bases/", true),
        ("/complete", false),
        ("/00000000", true),
        ("segments/", true),
        ("segments/", false),
    ] {
        let mut cluster = archived();
        let mut names = cluster.target.names(part);
        names.retain(|name| part == "segments/" || !name.starts_with("segments/") || part.is_empty());
        if part == "segments/" {
            names = vec![names.swap_remove(3)];
        }
        for name in &names {
            if is_deleted {
                _ = cluster.target.state().objects.remove(name)
            } else {
                cluster.target.damage(name)
            }
        }
        assert!(restored(&cluster, Point::Newest).is_err(), "{part}");
        cluster.pass(if is_deleted { 15 } else { 90 }, false);
        assert!(cluster.is_green(), "{part}");
        assert_eq!(restored(&cluster, Point::Newest).unwrap(), cluster.newest(), "{part}");
        let mut archive = Archive::read(&cluster.objects()).unwrap();
        let listed = archive.periods();
        read_all(&cluster.objects(), &mut archive, None).unwrap();
        assert_eq!(archive.periods(), listed, "{part}: the list knows the damage");
    }
}

#[test]
fn a_write_that_the_target_drops_is_repeated() {
    let mut cluster = archived();
    cluster.target.state().lost_writes = 12;
    cluster.pass(12, true);
    assert!(!cluster.is_green());
    cluster.pass(5, false);
    assert_eq!(restored(&cluster, Point::Newest).unwrap(), cluster.newest());
    assert_eq!(cluster.target.names("/complete").len(), 1, "there is no gap");
}

#[test]
fn an_older_base_replaces_a_damaged_one() {
    let cluster = with_two_bases();
    let complete = cluster.target.names("/complete").pop().unwrap();
    cluster.target.damage(&complete.replace("complete", "00000000"));
    assert_eq!(restored(&cluster, Point::Newest).unwrap(), cluster.newest());
    let mut archive = Archive::read(&cluster.objects()).unwrap();
    let nothing = Retention { period_ms: 0, until_ms: cluster.now_ms };
    assert!(archive.obsolete(nothing, |_| true).names().count() > 2);
    let pruning = safe_pruning(&cluster.objects(), &mut archive, nothing, |_| true);
    assert!(pruning.groups[0].is_empty(), "{pruning:?}");
}

#[test]
fn the_leader_keeps_the_older_base_of_a_damaged_one() {
    let mut cluster = with_two_bases();
    let bases = cluster.target.names("/complete");
    cluster.target.damage(&bases[1].replace("complete", "00000000"));
    cluster.pass(cluster.retention_ms / 1000 + 40, false);
    assert!(cluster.target.names("/complete").contains(&bases[0]));
    assert_eq!(cluster.target.names("damaged/").len(), 1);
    cluster.pass(cluster.retention_ms / 1000 + 40, false);
    assert!(
        !cluster.target.names("/complete").contains(&bases[0]) && cluster.target.names("damaged/").is_empty()
    );
}

#[test]
fn a_damaged_segment_costs_the_states_up_to_the_next_base() {
    let cluster = with_two_bases();
    cluster.target.damage(&cluster.target.names("segments/")[3]);
    let mut archive = Archive::read(&cluster.objects()).unwrap();
    read_all(&cluster.objects(), &mut archive, None).unwrap();
    let [before, after] = archive.periods()[..] else { panic!("two periods") };
    for revision in before.from.revision..=after.to.revision {
        let is_listed = revision <= before.to.revision || revision >= after.from.revision;
        match restored(&cluster, Point::Revision(revision)) {
            Ok(state) => assert!(is_listed && cluster.states[&revision].contains(&state), "{revision}"),
            Err(Error::Unreachable(Unreachable::Gap { cause, .. })) => {
                assert!(!is_listed && cause.contains("CRC"))
            }
            Err(error) => panic!("{revision}: {error}"),
        }
    }
}

#[test]
fn a_trial_restore_has_the_hash_of_the_cluster() {
    let mut cluster = archived();
    let run = |cluster: &Cluster| {
        let (objects, disk): (_, Arc<dyn Disk>) = (cluster.objects(), Arc::new(SimDisk::new(1)));
        trial(&objects, &mut Archive::read(&objects)?, None, &disk, Path::new("db"))
    };
    cluster.pass(55, true);
    cluster.pass(3, false);
    let done = run(&cluster).unwrap();
    assert!(done.hash.revision > 50 && done.end.revision == cluster.newest().revision, "{done:?}");
    let name = cluster.target.names("/hash_").pop().unwrap();
    let recorded =
        decode_hash(open(&name, &cluster.target.state().objects[&name], &cluster.keys).unwrap()).unwrap();
    let other = seal(&name, &encode_hash(KvHash { hash: !recorded.hash, ..recorded }), &cluster.keys);
    cluster.target.state().objects.insert(name, other);
    assert!(matches!(run(&cluster), Err(Error::Hash { .. })));
}

#[test]
fn the_leader_reads_a_small_newest_base_each_minute() {
    let mut cluster = archived();
    cluster.target.damage(&cluster.target.names("/complete")[0].replace("complete", "00000000"));
    assert!(restored(&cluster, Point::Newest).is_err());
    cluster.pass(75, false);
    assert_eq!(restored(&cluster, Point::Newest).unwrap(), cluster.newest());
}
