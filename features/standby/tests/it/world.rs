//! Two clusters and a standby share one archive, through empty starts, restores, promotions, pruning, changes of keys, damage and a
//! failing target. Disks return to earlier states or are absent for one start, members join and fall behind, and clocks jump both
//! ways. The rule: whenever a leader is green, every listed state restores exactly, and no recent state is pruned.
//!
//! `STANCHION_FIRST_SEED` selects other seeds, and `STANCHION_SECONDS` runs further ones for this time.

use std::collections::{BTreeMap, BTreeSet};
use std::env;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{Rng as _, SeedableRng as _};
use stanchion_backup::archive::{Archive, Period, Point, Unreachable};
use stanchion_backup::archiver::Condition;
use stanchion_backup::format::{Batch, Keys};
use stanchion_backup::name::{Base, History, Name, Position};
use stanchion_backup::note::{Kind, Note};
use stanchion_backup::objects::Objects;
use stanchion_backup::replay::Error;
use stanchion_disk::{Disk, SimDisk};
use stanchion_standby::follower::Next;
use stanchion_standby::promotion::finish;

use crate::cluster::{Cluster, empty_disk, keys, restored_state};
use crate::follow::{Standby, new_cluster, places, wal_options};
use crate::target::Memory;

const SEEDS: u64 = 5;
const EVENTS: usize = 60;
/// Seconds within which a working leader notices lost objects, or another history.
const ROUND_SECONDS: u64 = 14;
/// Seconds within which a new leader has read all objects of these small archives.
const READING_SECONDS: u64 = 400;
/// The queue merges the times of forgotten entries within this time, in milliseconds.
const PRECISION_MS: u64 = 1100;
/// Retention of the two running clusters, in milliseconds.
const RETENTION_MS: [u64; 2] = [200_000, 60_000];
const YEAR_MS: i64 = 365 * 24 * 60 * 60 * 1000;
/// Steps of a clock, in milliseconds.
const JUMPS_MS: [i64; 4] = [YEAR_MS, -YEAR_MS, 300_000, -300_000];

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
    /// Difference between the clock at each of the two places and the true time, in milliseconds.
    ahead_ms: [i64; 2],
    /// For each cluster, the lengths of its log at which its clock was set back.
    set_back: BTreeMap<usize, Vec<usize>>,
    /// Clusters on earlier states of disks, which have not started yet.
    images: Vec<usize>,
    /// The clusters that have announced themselves as writers of each history.
    writers: BTreeMap<History, BTreeSet<usize>>,
    /// Bases with the last true time at which they had the newest state, since the last loss of objects.
    needed: BTreeMap<Base, u64>,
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
            now_ms: 50 * YEAR_MS.cast_unsigned(),
            digits: vec!["10".to_owned()],
            clusters: Vec::new(),
            running: [0; 2],
            ahead_ms: [0; 2],
            set_back: BTreeMap::new(),
            images: Vec::new(),
            writers: BTreeMap::new(),
            needed: BTreeMap::new(),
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
        let mut cluster =
            Cluster::on(disk, (seed, id), self.target.clone(), self.keys(), self.clock_ms(place));
        if root.is_none() {
            // The first request of a real cluster publishes the attributes of a member.
            cluster.write();
        }
        self.clusters.push((cluster, root.unwrap_or(self.clusters.len())));
        self.run(place, self.clusters.len() - 1);
    }

    /// Starts a cluster in the place of a running one.
    fn run(&mut self, place: usize, number: usize) {
        self.running[place] = number;
        self.set_clock(place);
        (self.cluster(place).retention_ms, self.cluster(place).keys) = (RETENTION_MS[place], self.keys());
        self.cluster(place).restart_all();
    }

    fn clock_ms(&self, place: usize) -> u64 {
        self.now_ms.strict_add_signed(self.ahead_ms[place])
    }

    fn set_clock(&mut self, place: usize) {
        let (number, clock_ms) = (self.running[place], self.clock_ms(place));
        let cluster = &mut self.clusters[number].0;
        if clock_ms < std::mem::replace(&mut cluster.now_ms, clock_ms) {
            self.set_back.entry(number).or_default().push(cluster.log.len());
        }
    }

    fn pass(&mut self, seconds: u64) {
        for _ in 0..seconds {
            for place in 0..2 {
                let (number, writes) = (self.running[place], self.draw(4) == 0);
                self.clusters[number].0.pass(1, writes);
                for name in self.target.names("/writer_").iter().filter_map(|name| Name::parse(name)) {
                    let Name::Note(Note { history, kind: Kind::Writer(id), .. }) = name else { continue };
                    if self.clusters[number].0.writers.contains(&id) {
                        self.writers.entry(history).or_default().insert(number);
                    }
                }
            }
            self.now_ms += 1000;
        }
    }

    /// Keeps the present state of a cluster's disks.
    fn take_image(&mut self, place: usize) {
        let (number, seed) = (self.running[place], self.random.next_u64());
        let (cluster, root) = &self.clusters[number];
        self.images.push(self.clusters.len());
        self.set_back.insert(self.clusters.len(), self.set_back.get(&number).cloned().unwrap_or_default());
        self.clusters.push((cluster.copy(seed), *root));
    }

    /// Lets the leaders work with a healthy target until they have looked at the archive.
    fn settle(&mut self) {
        self.target.state().failures = 0;
        self.pass(ROUND_SECONDS);
    }

    fn event(&mut self) {
        let (place, member) = (self.draw(2), self.draw(3));
        // The operator follows the advice of the refusals.
        if (0..2).all(|place| matches!(self.cluster(place).condition(), Condition::Refused(_))) {
            self.restore(place);
            self.settle();
        }
        match self.draw(26) {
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
                self.needed.clear();
                self.count("emptied targets");
                self.settle();
                self.settle();
            }
            12..14 => self.harm(member == 1),
            14..17 => {
                self.ahead_ms[place] += JUMPS_MS[self.draw(JUMPS_MS.len())];
                self.set_clock(place);
                self.count("jumps of clocks");
            }
            17..19 => self.take_image(place),
            // In the place of its original, this is a rollback. In the other place, both run.
            19..21 if !self.images.is_empty() => {
                let image = self.draw(self.images.len());
                let number = self.images.swap_remove(image);
                self.run(place, number);
                self.count("earlier disks");
            }
            21 => {
                let (number, id) = (self.running[place], self.cluster(place).id);
                self.start(place, &empty_disk(1), id, None);
                self.pass(12);
                self.run(place, number);
                self.count("absent disks");
            }
            22 => self.cluster(place).cut_off = Some(member),
            23 => {
                self.cluster(place).join(member);
                self.cluster(place).elect(member);
            }
            _ => self.pass(40),
        }
    }

    /// Number of the empty cluster that the data of a history comes from.
    fn root(&self, history: History) -> usize {
        let roots: BTreeSet<usize> =
            self.writers[&history].iter().map(|number| self.clusters[*number].1).collect();
        assert_eq!(roots.len(), 1, "seed {}: unrelated clusters write {history}", self.seed);
        roots.into_iter().sum()
    }

    fn restore(&mut self, place: usize) {
        let Ok(archive) = Archive::read(&self.objects()) else { return };
        let Some(period) = archive.periods().pop() else { return };
        let point = [Point::Newest, Point::Revision(period.from.revision)][self.draw(2)];
        let Ok(disk) = Cluster::restored(&self.objects(), point) else { return };
        let (id, root) = (self.random.next_u64(), self.root(period.history));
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
        self.needed.clear();
        self.settle();
    }

    /// The standby has only states of clusters, and never changes to the data of an unrelated one.
    fn follow(&mut self) {
        let number = self.running[0];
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
        let own =
            archive.periods().into_iter().rfind(|period| self.writers[&period.history].contains(&number));
        assert!(
            own.is_some_and(|own| own.to.time_ms >= time_ms),
            "seed {seed}: {own:?} ends before {time_ms}"
        );
        assert!(archive.plan(Point::Newest).is_ok(), "seed {seed}");
        self.needed.retain(|_, needed_ms| *needed_ms + RETENTION_MS[1] > self.now_ms + ROUND_SECONDS * 1000);
        for base in self.needed.keys() {
            assert!(archive.bases(base.history).any(|kept| kept == *base), "seed {seed}: {base:?} is pruned");
        }
        self.needed.insert(archive.plan(Point::Newest).unwrap().base, self.now_ms);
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
        self.root(history);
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
            let has = |number: &usize| {
                let known = self.clusters[*number].0.states.get(&state.revision);
                known.is_some_and(|known| known.contains(&state))
                    && match point {
                        Point::Time(time_ms) => self.had(*number, restored.at, time_ms),
                        _ => Point::Revision(state.revision) == point,
                    }
            };
            assert!(self.writers[&history].iter().any(has), "{context}: {restored:?}");
        }
        self.count("periods");
    }

    /// Whether a cluster had the state at `at` when its clock showed a time. A clock that was set back shows times twice.
    fn had(&self, number: usize, at: Position, time_ms: u64) -> bool {
        let log = &self.clusters[number].0.log;
        let set_back = self.set_back.get(&number).into_iter().flatten().copied();
        let bounds: Vec<usize> = [0].into_iter().chain(set_back).chain([log.len()]).collect();
        bounds.windows(2).any(|bounds| {
            let last = |time_ms| {
                let count =
                    bounds[0] + log[bounds[0]..bounds[1]].partition_point(|batch| batch.time_ms <= time_ms);
                log[..count].last()
            };
            // Entries without a revision may have no exact time.
            last(time_ms - PRECISION_MS).is_none_or(|batch| batch.revision <= at.revision)
                && at.index <= last(time_ms).map_or(0, Batch::last)
        })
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
    assert!(first > 0 || counts.len() == 12 && counts["green checks"] > 30, "{counts:?}");
}
