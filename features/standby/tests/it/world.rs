//! Two clusters and a standby share one archive, through empty starts, restores, promotions, pruning, changes of keys, damage and a
//! failing target. The rule: whenever a leader is green, every listed state restores exactly.
//!
//! `STANCHION_FIRST_SEED` selects other seeds, and `STANCHION_SECONDS` runs further ones for this time.

use std::collections::BTreeMap;
use std::env;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{Rng as _, SeedableRng as _};
use stanchion_backup::archive::{Archive, Period, Point, Unreachable};
use stanchion_backup::archiver::Condition;
use stanchion_backup::format::{Batch, Keys};
use stanchion_backup::name::{History, Name};
use stanchion_backup::objects::Objects;
use stanchion_backup::replay::Error;
use stanchion_disk::{Disk, SimDisk};
use stanchion_standby::follower::Next;
use stanchion_standby::promotion::finish;

use crate::cluster::{Cluster, empty_disk, keys, restored_state};
use crate::follow::{Standby, new_cluster, places, wal_options};
use crate::target::Memory;

const SEEDS: u64 = 3;
const EVENTS: usize = 40;
/// Seconds within which a working leader notices lost objects, or another history.
const ROUND_SECONDS: u64 = 14;
/// Seconds within which a new leader has read all objects of these small archives.
const READING_SECONDS: u64 = 400;
/// The queue merges the times of forgotten entries within this time, in milliseconds.
const PRECISION_MS: u64 = 1100;

struct World {
    seed: u64,
    random: Xoshiro256PlusPlus,
    target: Arc<Memory>,
    now_ms: u64,
    /// Contents of the operator's key file.
    digits: Vec<String>,
    /// All clusters that ever ran, each with the number of the empty one that its data comes from.
    clusters: Vec<(Cluster, usize)>,
    /// The two that run now.
    running: [usize; 2],
    /// The cluster that began each history.
    writers: BTreeMap<History, usize>,
    standby: Standby,
    /// Number of the empty cluster that the standby's data comes from.
    standby_root: Option<usize>,
    /// How often each kind of event and check has happened.
    counts: BTreeMap<&'static str, usize>,
}

impl World {
    fn new(seed: u64) -> World {
        let mut world = World {
            seed,
            random: Xoshiro256PlusPlus::seed_from_u64(seed),
            target: Arc::new(Memory::new(seed)),
            now_ms: 1_000_000,
            digits: vec!["10".to_owned()],
            clusters: Vec::new(),
            running: [0; 2],
            writers: BTreeMap::new(),
            standby: Standby::new(seed),
            standby_root: None,
            counts: BTreeMap::new(),
        };
        world.start(0, &empty_disk(seed), 7, None);
        world.pass(3);
        world.start(1, &empty_disk(seed), 8, None);
        world
    }

    fn draw(&mut self, end: usize) -> usize {
        usize::try_from(self.random.next_u64() % end as u64).unwrap()
    }

    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    fn keys(&self) -> Keys {
        keys(&self.digits.iter().map(String::as_str).collect::<Vec<_>>())
    }

    fn objects(&self) -> Objects {
        Objects::new(self.target.clone(), self.keys()).with_requests(1)
    }

    fn cluster(&mut self, place: usize) -> &mut Cluster {
        &mut self.clusters[self.running[place]].0
    }

    /// Replaces a running cluster.
    fn start(&mut self, place: usize, disk: &SimDisk, id: u64, root: Option<usize>) {
        let seed = self.random.next_u64();
        let mut cluster = Cluster::on(disk, (seed, id), self.target.clone(), self.keys(), self.now_ms);
        cluster.retention_ms = [200_000, 60_000][place];
        cluster.restart_all();
        self.running[place] = self.clusters.len();
        self.clusters.push((cluster, root.unwrap_or(self.clusters.len())));
    }

    fn pass(&mut self, seconds: u64) {
        for _ in 0..seconds {
            for number in self.running {
                let writes = self.draw(4) == 0;
                let cluster = &mut self.clusters[number].0;
                cluster.now_ms = self.now_ms;
                cluster.pass(1, writes);
                for name in self.target.names("/origin_").iter().filter_map(|name| Name::parse(name)) {
                    self.writers.entry(name.history()).or_insert(number);
                }
            }
            self.now_ms += 1000;
        }
    }

    /// Lets the leaders work with a healthy target until they have looked at the archive.
    fn settle(&mut self) {
        self.target.state().failures = 0;
        self.pass(ROUND_SECONDS);
    }

    fn event(&mut self) {
        let (place, member) = (self.draw(2), self.draw(3));
        match self.draw(16) {
            0 => {
                let id = self.cluster(place).id;
                self.start(place, &empty_disk(1), id, None);
                self.count("empty starts");
            }
            1..3 => self.restore(place),
            3..5 => self.promote(place),
            5 => self.change_keys(),
            // The members lack the key file for a while.
            6 if Archive::read(&self.objects()).is_ok_and(|archive| archive.head().is_some()) => {
                for keys in [Keys::default(), self.keys()] {
                    self.cluster(place).keys = keys;
                    self.cluster(place).restart_all();
                    self.pass(3);
                }
            }
            7..9 => self.target.state().failures = [0, 20, 100][member],
            9 => self.cluster(place).elect(member),
            10 => self.cluster(place).restart_all(),
            11 => {
                let cluster = self.cluster(place);
                cluster.truncated = cluster.log.last().map_or(0, Batch::first);
            }
            12 if member == 0 => {
                self.target.state().objects.clear();
                self.count("emptied targets");
                self.settle();
                self.settle();
            }
            12..14 => self.harm(member == 1),
            _ => self.pass(40),
        }
    }

    fn restore(&mut self, place: usize) {
        let Ok(archive) = Archive::read(&self.objects()) else { return };
        let Some(period) = archive.periods().pop() else { return };
        let point = [Point::Newest, Point::Revision(period.from.revision)][self.draw(2)];
        let Ok(disk) = Cluster::restored(&self.objects(), point) else { return };
        let (id, root) = (self.random.next_u64(), self.clusters[self.writers[&period.history]].1);
        self.start(place, &disk, id, Some(root));
        assert!(self.cluster(place).newest().revision > archive.highest_revision(), "seed {}", self.seed);
        self.count("restores");
    }

    fn promote(&mut self, place: usize) {
        let Standby { follower: Some(follower), seen, .. } = &mut self.standby else { return };
        if follower.catch_up(self.now_ms, seen).is_err() {
            return;
        }
        let mut standby = std::mem::replace(&mut self.standby, Standby::new(self.seed));
        let failures = std::mem::take(&mut self.target.state().failures);
        let objects = self.objects();
        let newest = restored_state(&objects, &mut Archive::read(&objects).unwrap(), (None, Point::Newest));
        self.target.state().failures = failures;
        // The standby can have states that the archive has lost since.
        if let Ok((state, _)) = newest {
            let own = standby.seen.state.as_ref().unwrap();
            assert!(
                *own == state || self.counts.contains_key("harms") && own.revision >= state.revision,
                "seed {}",
                self.seed
            );
        }
        standby.follower.take().unwrap().promote(0, self.now_ms).unwrap();
        let disk: Arc<dyn Disk> = Arc::new(standby.disk.clone());
        finish(&disk, &places(), &new_cluster(), wal_options()).unwrap();
        let (id, root) = (self.random.next_u64(), self.standby_root.take());
        self.start(place, &standby.disk, id, root);
        self.count("promotions");
    }

    /// Adds a key, and removes the old one too early.
    fn change_keys(&mut self) {
        let next = u8::from_str_radix(&self.digits[0], 16).unwrap() + 1;
        for digits in [vec![format!("{next:02x}"), self.digits[0].clone()], vec![format!("{next:02x}")]] {
            self.digits = digits;
            for place in 0..2 {
                self.cluster(place).keys = self.keys();
                self.cluster(place).restart_all();
            }
            self.standby.follower = None;
            self.settle();
        }
        self.count("changes of keys");
    }

    /// Deletes or damages an object. A leader needs time to notice it.
    fn harm(&mut self, is_deleted: bool) {
        let mut names = self.target.names("");
        names.retain(|name| name.starts_with("bases/") || name.starts_with("segments/"));
        if names.is_empty() {
            return;
        }
        let name = &names[self.draw(names.len())];
        if is_deleted {
            _ = self.target.state().objects.remove(name)
        } else {
            self.target.damage(name)
        }
        self.count("harms");
        // A leader reads a large object again only after hours, but a new one at once.
        (0..2).for_each(|place| self.cluster(place).restart_all());
        self.settle();
        let began_ms = self.now_ms;
        // Reports have the name of their object as a suffix.
        while self.target.names(name).len() == 1 && !is_deleted {
            if self.now_ms > began_ms + READING_SECONDS * 1000
                || !(0..2).any(|place| self.cluster(place).is_green())
            {
                // No leader cares for this history, so the operator runs `verify` and removes the object.
                let is_own = Archive::read(&self.objects()).unwrap().head()
                    == Name::parse(name).map(|name| name.history());
                assert!(
                    !is_own || !(0..2).any(|place| self.cluster(place).is_green()),
                    "seed {}: {name}",
                    self.seed
                );
                self.target.state().objects.remove(name);
            }
            self.pass(2);
        }
        self.settle();
    }

    /// The standby has only states of clusters, and never changes to the data of an unrelated one.
    fn follow(&mut self) {
        let number = self.running[0];
        self.clusters[number].0.now_ms = self.now_ms;
        while self.standby.step(&self.clusters[number].0).is_ok_and(|next| next == Next::Now) {}
        let Some(state) = &self.standby.seen.state else { return };
        let has = |cluster: &Cluster| {
            cluster.states.get(&state.revision).is_some_and(|known| known.contains(state))
        };
        let roots: Vec<usize> =
            self.clusters.iter().filter(|(cluster, _)| has(cluster)).map(|(_, root)| *root).collect();
        assert!(
            self.standby_root.map_or(!roots.is_empty(), |own| roots.contains(&own)),
            "seed {}: {state:?}",
            self.seed
        );
        if roots.iter().all(|root| *root == roots[0]) {
            self.standby_root = Some(roots[0]);
        }
    }

    fn check(&mut self) {
        for place in 0..2 {
            if matches!(self.cluster(place).condition(), Condition::Refused(_)) {
                self.count("refusals");
            }
        }
        let Some(number) = self.running.into_iter().find(|number| self.clusters[*number].0.is_green()) else {
            return;
        };
        let failures = std::mem::take(&mut self.target.state().failures);
        let (objects, seed) = (self.objects(), self.seed);
        let mut archive = Archive::read(&objects).unwrap();
        for period in archive.periods() {
            self.check_period(&mut archive, &period);
        }
        // The reported time is restorable, and so is the newest state.
        let cluster = &self.clusters[number].0;
        let Condition::Restorable(time_ms) = cluster.condition() else { unreachable!("it is green") };
        let own = archive.periods().into_iter().rfind(|period| self.writers[&period.history] == number);
        assert!(
            own.is_some_and(|own| own.to.time_ms >= time_ms),
            "seed {seed}: {own:?} ends before {time_ms}"
        );
        assert!(archive.plan(Point::Newest).is_ok(), "seed {seed}");
        // Byte 9 tells the encryption.
        assert!(self.target.state().objects.values().all(|object| object[9] == 1), "seed {seed}");
        self.target.state().failures = failures;
        self.count("green checks");
    }

    /// Restores both ends of a period and a state in between.
    fn check_period(&mut self, archive: &mut Archive, period: &Period) {
        let Period { history, from, to, .. } = *period;
        let random = self.random.next_u64();
        let revision =
            from.revision + (random % (to.revision - from.revision + 1).cast_unsigned()).cast_signed();
        let time_ms = from.time_ms + random % (to.time_ms - from.time_ms + 1);
        let ends = [Point::Time(from.time_ms), Point::Time(to.time_ms), Point::Revision(to.revision)];
        let (objects, end) = (self.objects(), ends[self.draw(3)]);
        let cluster = &self.clusters[self.writers[&history]].0;
        for point in
            [end, [Point::Revision(revision), Point::Time(time_ms)][usize::from(random.is_multiple_of(2))]]
        {
            let context = format!("seed {}, {point:?} of {period:?}", self.seed);
            let (state, restored) = match restored_state(&objects, archive, (Some(history), point)) {
                Err(Error::Unreachable(Unreachable::Untimed { .. }))
                    if archive.untimed(period).next().is_some() =>
                {
                    continue;
                }
                restored => restored.unwrap_or_else(|error| panic!("{context}: {error}")),
            };
            assert!(
                cluster.states.get(&state.revision).is_some_and(|known| known.contains(&state)),
                "{context}"
            );
            match point {
                Point::Time(time_ms) => {
                    // Entries without a revision may have no exact time.
                    let earliest = cluster.log.iter().rfind(|batch| batch.time_ms + PRECISION_MS <= time_ms);
                    assert!(
                        earliest.is_none_or(|batch| batch.revision <= state.revision),
                        "{context}: {restored:?}"
                    );
                    assert!(restored.at.index <= cluster.index_at(time_ms), "{context}: {restored:?}");
                }
                _ => assert_eq!(Point::Revision(state.revision), point, "{context}"),
            }
        }
        self.count("periods");
    }
}

#[test]
#[allow(clippy::print_stdout, reason = "random tests print their seeds")]
fn whenever_a_leader_is_green_every_listed_state_restores_exactly() {
    let number = |name| env::var(name).map_or(0, |text| text.parse().unwrap());
    let (first, end) =
        (number("STANCHION_FIRST_SEED"), Instant::now() + Duration::from_secs(number("STANCHION_SECONDS")));
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for seed in (first..).take_while(|seed| *seed < first + SEEDS || Instant::now() < end) {
        let mut world = World::new(seed);
        for _ in 0..EVENTS {
            world.event();
            let seconds = 1 + world.draw(12);
            world.pass(seconds as u64);
            world.follow();
            world.check();
        }
        println!("seed {seed}: {:?}", world.counts);
        world.counts.into_iter().for_each(|(what, count)| *counts.entry(what).or_default() += count);
    }
    assert!(first > 0 || counts.len() == 9 && counts["green checks"] > 30, "{counts:?}");
}
