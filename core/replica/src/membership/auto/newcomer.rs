//! A process without a log. It founds a cluster together with all others, or waits until a cluster has added its id.
//!
//! A founding takes two rounds. A process that finds all listed ones empty derives a cluster from their ids, records it, and shows
//! its agreement. A process that sees the same agreement of all founds this cluster, and so does each one that sees the cluster
//! running. If a process ends meanwhile, the ids and thus the cluster differ. The second cluster needs the agreement of all again,
//! which no founder of the first one gives.
//!
//! The disk may be an old copy of a member that has voted since. The process therefore takes only these ids:
//!
//! - an id that derives from its own random number, which no file has;
//! - the id of an agreement on its disk, if all other founders answer and no log has an entry of a leader;
//! - the id of a member that an operator has added for its URLs, and that has never started.

use std::collections::BTreeSet;
use std::sync::Arc;

use stanchion_disk::Disk;

use super::agreements::{Agreements, bootstrap_of_log, remains, set_aside};
use super::descriptor::{Empty, Running, State};
use super::list::Listed;
use super::{Answers, Descriptor, List, Membership, Settings, Wait};
use crate::boot::{BootError, Bootstrap, Identity, Layout, NewCluster};
use crate::is_mutant;
use crate::membership::replacement::{called, normal, overlap};
use crate::membership::{Member, bootstrap_member_id};

/// Number of agreements that the file keeps. Each further one needs a restart or another list during the founding.
const FOUNDINGS_MAX: usize = 16;
/// Number of callers that a process remembers, and of URLs of each.
const CALLERS_MAX: usize = 8;

/// Result of a round of a [`Newcomer`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    /// Begin another round.
    Wait(Vec<Wait>),
    /// Start from the log that the directory has now, because its volume was mounted late.
    Open(Bootstrap),
    /// Start as an initial member of this cluster.
    Found(NewCluster),
    /// Start as a member that a running cluster has added.
    Join {
        /// Ids of the member and the cluster.
        identity: Identity,
        /// The other members.
        others: Vec<Member>,
        /// Whether files of a former member were moved to [`Layout::former`].
        has_set_aside: bool,
    },
}

/// State of a process without a log.
#[derive(Debug)]
pub struct Newcomer {
    disk: Arc<dyn Disk>,
    layout: Layout,
    settings: Settings,
    /// The random number of this process.
    number: u64,
    agreements: Agreements,
    /// The clusters to which this process has agreed. Other agreements come from the disk.
    own: BTreeSet<u64>,
    /// The clusters of agreements from the disk that serve without this process.
    missed: BTreeSet<u64>,
    /// The peer URLs of members that have called it, until an empty process answers there.
    callers: BTreeSet<Vec<String>>,
    /// See [`Empty::agreed`].
    agreed: Option<u64>,
    /// See [`Empty::obstacle`].
    obstacle: Option<String>,
}

impl Newcomer {
    /// Reads the agreements on the disk. The id of the process derives from `random`.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn open(
        disk: Arc<dyn Disk>,
        layout: Layout,
        settings: Settings,
        random: u64,
    ) -> Result<Newcomer, BootError> {
        let kept = read_agreements(&*disk, &layout)?;
        // The file must not reveal the id of this process.
        let agreements = kept.unwrap_or(Agreements { number: !random, foundings: Vec::new() });
        // A killed process may have left the file without a sync.
        agreements.save(&*disk, &layout)?;
        let (own, missed, callers, agreed, obstacle) = Default::default();
        Ok(Newcomer {
            disk,
            layout,
            settings,
            number: random,
            agreements,
            own,
            missed,
            callers,
            agreed,
            obstacle,
        })
    }

    /// Notes that a member of a cluster has called the peer port. It forbids a founding, and is asked in each round.
    pub fn handle_call(&mut self, mut peer_urls: Vec<String>) {
        peer_urls.truncate(CALLERS_MAX);
        if self.callers.len() < CALLERS_MAX {
            self.callers.insert(peer_urls);
        }
    }

    /// The descriptor to show until the next round has ended.
    #[must_use]
    pub fn descriptor(&self, list: &List) -> Descriptor {
        let empty = Empty {
            id: self.id(list),
            founder_ids: self.founder_ids().collect(),
            agreed: self.agreed,
            obstacle: self.obstacle.clone(),
        };
        let (name, peer_urls) = (self.settings.name.clone(), self.settings.urls_in(Some(list)));
        Descriptor { name, peer_urls, list: Some(list.clone()), state: State::Empty(empty) }
    }

    /// All ids that this process may still take.
    #[must_use]
    pub fn ids(&self, list: &List) -> Vec<u64> {
        self.founder_ids().chain([self.id(list)]).collect()
    }

    /// The URLs to ask in a round. The own ones reveal a second process.
    #[must_use]
    pub fn urls(&self, list: &List) -> BTreeSet<String> {
        self.listed_urls(list).into_iter().chain(self.callers.iter().flatten().cloned()).collect()
    }

    /// The URLs of this list, and of the lists to which it has agreed.
    fn listed_urls(&self, list: &List) -> BTreeSet<String> {
        let founders = self.agreements.foundings.iter().flat_map(|founding| &founding.members);
        list.urls().chain(founders.flat_map(|(_, urls)| urls)).cloned().collect()
    }

    /// Whether the answers allow a new cluster. Only then does [`decide`](Self::decide) need its `traces`.
    #[must_use]
    pub fn finds_all_empty(&self, list: &List, answers: &Answers) -> bool {
        self.founders(list, answers, &self.descriptor(list)).is_ok()
    }

    /// Whether no member can add this process. Only then does [`decide`](Self::decide) need [`Answers::add_membership`].
    #[must_use]
    pub fn needs_operator(&self, list: &List, answers: &Answers) -> bool {
        let own = self.descriptor(list);
        !answers.running().any(|(member, running)| running.is_current && admits(member, &own))
    }

    /// Ends a round in which the list is unknown for this reason.
    ///
    /// # Errors
    /// Errors of the file system. The process must stop.
    pub fn decide_without_list(&mut self, cause: String) -> Result<Next, BootError> {
        Ok(self
            .read_disk()?
            .map_or_else(|| Next::Wait(vec![Wait::new(&self.settings.name, cause)]), Next::Open))
    }

    /// Ends a round. `traces` describes other evidence of a cluster, such as its archive. It prevents a new one.
    ///
    /// # Errors
    /// Errors of the file system. The process must stop.
    pub fn decide(
        &mut self,
        list: &List,
        answers: &Answers,
        traces: Option<String>,
    ) -> Result<Next, BootError> {
        if let Some(bootstrap) = self.read_disk()? {
            return Ok(Next::Open(bootstrap));
        }
        let own = self.descriptor(list);
        (self.agreed, self.obstacle) = (None, None);
        self.callers.retain(|urls| answers.descriptor_at(urls).and_then(Descriptor::empty).is_none());
        // A caller with this list is a cluster that moves to the listed machines.
        let answers = &answers.concerning(&self.listed_urls(list), list);
        if let Some(founding) = self.running_founding(answers) {
            self.record(&founding)?;
            return Ok(Next::Found(founding));
        }
        if self.needs_operator(list, answers)
            && refusal(list, answers, &own).is_none()
            && let Some((member_id, Membership { cluster_id, members, .. })) = added_by_hand(answers, &own)
        {
            return self.take(Identity { member_id, cluster_id: *cluster_id }, members.members());
        }
        if answers.running().next().is_some() {
            return self.join(list, answers, &own);
        }
        let founders = match self.founders(list, answers, &own) {
            Ok(founders) => founders,
            Err(waits) => return Ok(Next::Wait(waits)),
        };
        self.obstacle = self.own_obstacle()?.or_else(|| self.caller()).or(traces);
        if let Some(obstacle) = &self.obstacle {
            return Ok(Next::Wait(vec![Wait::new(&self.settings.name, obstacle)]));
        }
        let founding = self.founding_of(&founders);
        let cluster_id = founding.identity()?.cluster_id;
        self.record(&founding)?;
        self.own.insert(cluster_id);
        self.agreed = Some(cluster_id);
        let undecided = founders.iter().filter(|(_, empty)| empty.agreed != Some(cluster_id));
        let wait = |(descriptor, empty): &(&Descriptor, &Empty)| {
            let reason = empty.obstacle.as_deref().unwrap_or("it has not agreed to the new cluster yet");
            Wait::new(&descriptor.name, reason)
        };
        let waits: Vec<Wait> = undecided.map(wait).collect();
        let all_agree = waits.is_empty() || is_mutant!(FoundedWithoutAgreement);
        Ok(if all_agree { Next::Found(founding) } else { Next::Wait(waits) })
    }

    /// Follows a volume that was mounted over the directory. Returns the input for a start if it has a log.
    fn read_disk(&mut self) -> Result<Option<Bootstrap>, BootError> {
        if let Some(bootstrap) = bootstrap_of_log(&*self.disk, &self.layout)? {
            return Ok(Some(bootstrap));
        }
        let mut stored = read_agreements(&*self.disk, &self.layout)?.unwrap_or_default();
        if stored != self.agreements {
            stored.foundings.retain(|founding| !self.agreements.foundings.contains(founding));
            self.agreements.foundings.splice(..0, stored.foundings);
            self.agreements.save(&*self.disk, &self.layout)?;
        }
        Ok(None)
    }

    /// Returns the running cluster in which this process may take the id of an initial member.
    fn running_founding(&mut self, answers: &Answers) -> Option<NewCluster> {
        let of =
            |cluster_id| answers.running().map(|(_, it)| it).filter(move |it| it.cluster_id == cluster_id);
        let agreed: Vec<u64> = self.foundings().map(|(_, identity)| identity.cluster_id).collect();
        // Such a cluster replaces the id as soon as the descriptor lacks it.
        self.missed.extend(
            agreed.into_iter().filter(|id| !self.own.contains(id) && of(*id).any(|it| it.is_current)),
        );
        let is_unused = |founding: &NewCluster, cluster_id| {
            let mut others = founding.members.iter().filter(|(name, _)| *name != self.settings.name);
            !self.missed.contains(&cluster_id)
                && of(cluster_id).all(|running| running.is_founding)
                && others.all(|(_, urls)| answers.descriptor_at(urls).is_some())
        };
        let found = self.foundings().find(|(founding, Identity { cluster_id, .. })| {
            of(*cluster_id).next().is_some()
                && (self.own.contains(cluster_id)
                    || is_unused(founding, *cluster_id)
                    || is_mutant!(OldAgreementTrusted))
        });
        found.map(|(founding, _)| founding.clone())
    }

    fn founder_ids(&self) -> impl Iterator<Item = u64> {
        let open = self.foundings().filter(|(_, identity)| !self.missed.contains(&identity.cluster_id));
        open.map(|(_, identity)| identity.member_id)
    }

    fn caller(&self) -> Option<String> {
        Some(format!(
            "a member of a cluster calls it, or has done so, from {}; give both the same list. For a new cluster, stop that \
             member and restart this process",
            self.callers.first()?.join(",")
        ))
    }

    fn id(&self, list: &List) -> u64 {
        bootstrap_member_id(&self.settings.urls_in(Some(list)), &format!("{:x}", self.number))
    }

    fn foundings(&self) -> impl Iterator<Item = (&NewCluster, Identity)> {
        self.agreements.foundings.iter().filter_map(|founding| Some((founding, founding.identity().ok()?)))
    }

    /// Makes `founding` the last agreement in the file.
    fn record(&mut self, founding: &NewCluster) -> Result<(), BootError> {
        let foundings = &mut self.agreements.foundings;
        if foundings.last() == Some(founding) {
            return Ok(());
        }
        foundings.retain(|other| other != founding);
        foundings.drain(..foundings.len().saturating_sub(FOUNDINGS_MAX - 1));
        foundings.push(founding.clone());
        self.agreements.save(&*self.disk, &self.layout)
    }

    /// Returns the descriptors of all listed processes if they are empty and have this list.
    fn founders<'a>(
        &self,
        list: &List,
        answers: &'a Answers,
        own: &'a Descriptor,
    ) -> Result<Vec<(&'a Descriptor, &'a Empty)>, Vec<Wait>> {
        if let Some(refusal) = refusal(list, answers, own) {
            return Err(vec![refusal]);
        }
        let founder = |listed: &Listed| {
            let urls = &listed.peer_urls;
            let descriptor = if listed.name == own.name { Some(own) } else { answers.descriptor_at(urls) };
            let descriptor = descriptor.ok_or_else(|| answers.absence(urls))?;
            match descriptor.empty() {
                None => Err("it is a member of a cluster".to_owned()),
                Some(_) if !listed.is(&descriptor.name, &descriptor.peer_urls) => {
                    Err(format!("it is called {}", descriptor.name))
                }
                Some(_) if !descriptor.has_list(list) => Err("it has another list of members".to_owned()),
                Some(empty) => Ok((descriptor, empty)),
            }
        };
        let (mut founders, mut waits) = (Vec::new(), self.former_founders(list, answers));
        for listed in list.members() {
            match founder(listed) {
                Ok(founder) => founders.push(founder),
                Err(_) if is_mutant!(SilenceMeansEmpty) => {}
                Err(cause) if answers.is_plain(&listed.peer_urls) => {
                    let reason = format!(
                        "{cause}; only a voter with this flag can add a member. Without one, run 'member remove' for a \
                         former id of {0}, and 'member add {0} --peer-urls={1}', with --learner if it shall not vote",
                        own.name,
                        own.peer_urls.join(",")
                    );
                    waits.push(Wait::new(listed.called(), reason));
                }
                Err(cause) => {
                    let reason = format!("{cause}; a new cluster needs all initial members, empty");
                    waits.push(Wait::new(listed.called(), reason));
                }
            }
        }
        if waits.is_empty() { Ok(founders) } else { Err(waits) }
    }

    /// Returns the processes that have left the list, and may have founded a cluster to which this one has agreed.
    fn former_founders(&self, list: &List, answers: &Answers) -> Vec<Wait> {
        let mut waits = Vec::new();
        for (founding, identity) in self.foundings() {
            for (name, urls) in founding.members.iter().filter(|(_, urls)| !list.covers(urls)) {
                let empty = answers.descriptor_at(urls).and_then(Descriptor::empty);
                if *name != self.settings.name
                    && empty.is_none_or(|it| it.agreed == Some(identity.cluster_id))
                {
                    let reason = format!(
                        "it may have founded a cluster with the previous list; start it, or delete {}",
                        self.layout.agreements.display()
                    );
                    waits.push(Wait::new(name, reason));
                }
            }
        }
        waits
    }

    fn own_obstacle(&self) -> Result<Option<String>, BootError> {
        if !self.settings.may_found {
            return Ok(Some(
                "all members are empty, but it has --initial-cluster-state=existing. Only if the cluster has never \
                 had data, remove this flag or ETCD_INITIAL_CLUSTER_STATE from its settings, and restart it"
                    .to_owned(),
            ));
        }
        // After an agreement, files can only be those of an interrupted founding.
        let found = remains(&*self.disk, &self.layout)?.filter(|_| self.agreements.foundings.is_empty());
        Ok(found.map(|dir| {
            format!(
                "no member has a log, but {} has data of a cluster; restore it (stanchion util recover), or choose another --data-dir",
                dir.display()
            )
        }))
    }

    /// The same founders give the same ids in all processes, and other nonces give other ids.
    fn founding_of(&self, founders: &[(&Descriptor, &Empty)]) -> NewCluster {
        NewCluster {
            token: founders
                .iter()
                .map(|(_, empty)| format!("{:016x}", empty.id))
                .collect::<Vec<_>>()
                .concat(),
            members: founders
                .iter()
                .map(|(descriptor, _)| (descriptor.name.clone(), descriptor.peer_urls.clone()))
                .collect(),
            name: self.settings.name.clone(),
        }
    }

    /// Takes the id if the running cluster has added it.
    fn join(&mut self, list: &List, answers: &Answers, own: &Descriptor) -> Result<Next, BootError> {
        let id = self.id(list);
        // With a snapshot of its memory, even the own id can have voted.
        let has_started = |member: &Member| member.id == id && !(member.is_learner && member.name.is_empty());
        if answers.running().any(|(_, it)| it.removed.contains(&id) || it.members.iter().any(has_started)) {
            self.number = id;
            return Ok(Next::Wait(vec![Wait::new(
                &own.name,
                "its id was removed or used before it started",
            )]));
        }
        let is_own = |member: &&Member| {
            member.id == id || is_mutant!(FormerIdTaken) && overlap(&member.peer_urls, &own.peer_urls)
        };
        for (_, Running { cluster_id, members, .. }) in answers.running() {
            if let Some(member_id) = members.iter().find(is_own).map(|member| member.id) {
                return self.take(Identity { member_id, cluster_id: *cluster_id }, members.iter());
            }
        }
        Ok(Next::Wait(refusal(list, answers, own).map_or_else(|| admission(answers, own), |wait| vec![wait])))
    }

    fn take<'a>(
        &self,
        identity: Identity,
        members: impl Iterator<Item = &'a Member>,
    ) -> Result<Next, BootError> {
        let others = members.filter(|member| member.id != identity.member_id).cloned().collect();
        Ok(Next::Join { identity, others, has_set_aside: set_aside(&*self.disk, &self.layout)? })
    }
}

fn read_agreements(disk: &dyn Disk, layout: &Layout) -> Result<Option<Agreements>, BootError> {
    Ok(Agreements::read(disk, layout)?.filter(|_| !is_mutant!(AgreementsForgotten)))
}

/// Returns the id of a member at the own URLs that has never started, with its cluster. A lagging member may not know of the start,
/// so the evidence is that of a current member, or of all other voters.
fn added_by_hand<'a>(answers: &'a Answers, own: &Descriptor) -> Option<(u64, &'a Membership)> {
    let unstarted = |membership: &Membership| {
        let is_own = |it: &&Member| it.name.is_empty() && normal(&it.peer_urls) == normal(&own.peer_urls);
        membership.members.members().find(is_own).map(|member| member.id)
    };
    answers.memberships().values().find_map(|membership| {
        let id = unstarted(membership)?;
        let agrees = |voter: &Member| {
            voter.peer_urls.iter().any(|url| answers.memberships().get(url).and_then(unstarted) == Some(id))
        };
        let is_sure =
            membership.is_current || membership.members.voters().all(|it| it.id == id || agrees(it));
        is_sure.then_some((id, membership))
    })
}

/// Says why this process cannot be a member at all.
fn refusal(list: &List, answers: &Answers, own: &Descriptor) -> Option<Wait> {
    let id = |descriptor: &Descriptor| descriptor.empty().map(|empty| empty.id);
    let mut members = answers.running().flat_map(|(_, running)| &running.members);
    let is_unlisted = answers.running().all(|(descriptor, _)| !admits(descriptor, own));
    let reason = if !list.names(&own.name) {
        "its own list of members does not name it".to_owned()
    } else if answers.is_plain(&own.peer_urls)
        || answers.descriptor_at(&own.peer_urls).is_some_and(|descriptor| id(descriptor) != id(own))
    {
        "it is refused, because another process answers at its peer URL".to_owned()
    } else {
        let namesake = members.find(|it| it.name == own.name && !overlap(&it.peer_urls, &own.peer_urls));
        let urls = namesake.filter(|_| is_unlisted)?.peer_urls.join(",");
        format!("it is refused, because the member at {urls} has this name")
    };
    Some(Wait::new(&own.name, reason))
}

fn admits(member: &Descriptor, newcomer: &Descriptor) -> bool {
    member.list.as_ref().is_some_and(|list| list.admits(&newcomer.name, &newcomer.peer_urls))
}

/// Says why a running cluster has not added this process.
fn admission(answers: &Answers, own: &Descriptor) -> Vec<Wait> {
    let current: Vec<_> = answers.running().filter(|(_, running)| running.is_current).collect();
    if current.is_empty() {
        let is_added = |it: &Member| it.name.is_empty() && overlap(&it.peer_urls, &own.peer_urls);
        let advice = match answers.running().all(|(_, it)| it.voters().any(is_added)) {
            true => {
                ". If 'member add' has added this member and it has never run, start it once with --auto-join=false, \
                     the settings that this command has printed, and no --initial-cluster-file"
            }
            false => "",
        };
        let members = answers.running().take(1).flat_map(|(_, running)| &running.members);
        let runs = |member: &Member| {
            answers.is_plain(&member.peer_urls) || answers.running().any(|(_, it)| it.member_id == member.id)
        };
        let missing = members.filter(|member| !member.is_learner && !runs(member));
        let missing: Vec<String> = missing.map(called).collect();
        let reason = format!(
            "only a majority of the cluster can add it, and these voters do not run: {}{advice}. If they are lost, \
             see 'No quorum' in docs/troubleshooting.md",
            missing.join(", ")
        );
        return vec![Wait::new(&own.name, reason)];
    }
    let is_own = |wait: &&Wait| wait.member == own.name || wait.member == own.peer_urls.join(",");
    if let Some(wait) = current.iter().flat_map(|(_, running)| &running.waits).find(is_own) {
        return vec![wait.clone()];
    }
    if current.iter().any(|(descriptor, _)| admits(descriptor, own)) {
        return vec![Wait::new(&own.name, "the cluster has not added it yet")];
    }
    let wait = |(descriptor, _): &(&Descriptor, &Running)| match descriptor.list {
        Some(_) => Wait::new(&descriptor.name, format!("its list of members lacks {}", own.name)),
        None => Wait::new(&descriptor.name, "it runs without --auto-join"),
    };
    current.iter().map(wait).collect()
}
