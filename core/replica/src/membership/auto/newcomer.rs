//! A process without a log. It founds a cluster together with all others, or waits until a cluster has added its id.
//!
//! A founding takes two rounds. A process that finds all listed ones empty derives a cluster from their nonces, records it,
//! and shows its agreement. A process that sees the same agreement of all founds this cluster, and so does each one that
//! sees the cluster running. If a disk is lost meanwhile, the nonces and thus the cluster differ. The second cluster needs
//! the agreement of all again, which no founder of the first one gives.

use std::collections::BTreeSet;
use std::sync::Arc;

use stanchion_disk::Disk;

use super::descriptor::{Empty, Running, State};
use super::list::Listed;
use super::nonce::{Nonce, remains, set_aside};
use super::{Answers, Descriptor, List, Settings, Wait};
use crate::boot::{BootError, Identity, Layout, NewCluster};
use crate::is_mutant;
use crate::membership::replacement::{called, overlap};
use crate::membership::{Member, bootstrap_member_id};

/// Number of agreements that the nonce keeps. Each further one needs a lost disk or another list during the founding.
const FOUNDINGS_MAX: usize = 16;

/// Result of a round of a [`Newcomer`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    /// Begin another round.
    Wait(Vec<Wait>),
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
    nonce: Nonce,
    /// See [`Empty::agreed`].
    agreed: Option<u64>,
    /// See [`Empty::obstacle`].
    obstacle: Option<String>,
}

impl Newcomer {
    /// Reads the nonce, or creates one from `random`.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn open(
        disk: Arc<dyn Disk>,
        layout: Layout,
        settings: Settings,
        random: u64,
    ) -> Result<Newcomer, BootError> {
        let kept = Nonce::read(&*disk, &layout)?.filter(|_| !is_mutant!(NonceForgotten));
        let nonce = kept.unwrap_or(Nonce { number: random, foundings: Vec::new() });
        // A killed process may have left the file without a sync.
        nonce.save(&*disk, &layout)?;
        Ok(Newcomer { disk, layout, settings, nonce, agreed: None, obstacle: None })
    }

    /// The descriptor to show until the next round has ended.
    #[must_use]
    pub fn descriptor(&self, list: &List) -> Descriptor {
        let empty = Empty {
            id: self.id(list),
            founder_ids: self.foundings().map(|(_, identity)| identity.member_id).collect(),
            agreed: self.agreed,
            obstacle: self.obstacle.clone(),
        };
        let (name, peer_urls) = (self.settings.name.clone(), self.settings.urls_in(Some(list)));
        Descriptor { name, peer_urls, list: Some(list.clone()), state: State::Empty(empty) }
    }

    /// All ids that this process may still take.
    #[must_use]
    pub fn ids(&self, list: &List) -> Vec<u64> {
        self.foundings().map(|(_, identity)| identity.member_id).chain([self.id(list)]).collect()
    }

    /// The URLs to ask in a round. The own ones reveal a second process.
    #[must_use]
    pub fn urls(&self, list: &List) -> BTreeSet<String> {
        let founders = self.nonce.foundings.iter().flat_map(|founding| &founding.members);
        list.urls().chain(founders.flat_map(|(_, urls)| urls)).cloned().collect()
    }

    /// Whether the answers allow a new cluster. Only then does [`decide`](Self::decide) need its `traces`.
    #[must_use]
    pub fn finds_all_empty(&self, list: &List, answers: &Answers) -> bool {
        self.founders(list, answers, &self.descriptor(list)).is_ok()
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
        let own = self.descriptor(list);
        (self.agreed, self.obstacle) = (None, None);
        let runs = |cluster_id| answers.running().any(|(_, running)| running.cluster_id == cluster_id);
        let founded = self.foundings().find(|(_, identity)| runs(identity.cluster_id));
        if let Some(founding) = founded.map(|(founding, _)| founding.clone()) {
            self.record(&founding)?;
            return Ok(Next::Found(founding));
        }
        if answers.running().next().is_some() {
            return self.join(list, answers, &own);
        }
        let founders = match self.founders(list, answers, &own) {
            Ok(founders) => founders,
            Err(waits) => return Ok(Next::Wait(waits)),
        };
        self.obstacle = self.own_obstacle()?.or(traces);
        if let Some(obstacle) = &self.obstacle {
            return Ok(Next::Wait(vec![Wait::new(&self.settings.name, obstacle)]));
        }
        let founding = self.founding_of(&founders);
        let cluster_id = founding.identity()?.cluster_id;
        self.record(&founding)?;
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

    /// The URLs make the id differ between copies of one directory.
    fn id(&self, list: &List) -> u64 {
        bootstrap_member_id(&self.settings.urls_in(Some(list)), &format!("{:x}", self.nonce.number))
    }

    fn foundings(&self) -> impl Iterator<Item = (&NewCluster, Identity)> {
        self.nonce.foundings.iter().filter_map(|founding| Some((founding, founding.identity().ok()?)))
    }

    /// Makes `founding` the last agreement of the nonce.
    fn record(&mut self, founding: &NewCluster) -> Result<(), BootError> {
        let foundings = &mut self.nonce.foundings;
        if foundings.last() == Some(founding) {
            return Ok(());
        }
        foundings.retain(|other| other != founding);
        foundings.drain(..foundings.len().saturating_sub(FOUNDINGS_MAX - 1));
        foundings.push(founding.clone());
        self.nonce.save(&*self.disk, &self.layout)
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
                    let reason = format!("{cause}; only a voter with this flag can add a member");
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
                        self.layout.nonce.display()
                    );
                    waits.push(Wait::new(name, reason));
                }
            }
        }
        waits
    }

    fn own_obstacle(&self) -> Result<Option<String>, BootError> {
        if !self.settings.may_found {
            return Ok(Some("all members are empty, but it has --initial-cluster-state=existing".to_owned()));
        }
        // After an agreement, files can only be those of an interrupted founding.
        let found = remains(&*self.disk, &self.layout)?.filter(|_| self.nonce.foundings.is_empty());
        Ok(found.map(|dir| {
            format!(
                "no member has a log, but {} has data of a cluster; restore it (stanchion util snapshot restore), or \
                 delete it for a new cluster",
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
        if answers.running().any(|(_, running)| running.removed.contains(&id)) {
            self.nonce = Nonce { number: id, foundings: Vec::new() };
            self.nonce.save(&*self.disk, &self.layout)?;
            return Ok(Next::Wait(vec![Wait::new(&own.name, "its id was removed before it started")]));
        }
        let is_own = |member: &&Member| {
            member.id == id || is_mutant!(FormerIdTaken) && overlap(&member.peer_urls, &own.peer_urls)
        };
        for (_, Running { cluster_id, members, .. }) in answers.running() {
            if let Some(member_id) = members.iter().find(is_own).map(|member| member.id) {
                return Ok(Next::Join {
                    identity: Identity { member_id, cluster_id: *cluster_id },
                    others: members.iter().filter(|member| member.id != member_id).cloned().collect(),
                    has_set_aside: set_aside(&*self.disk, &self.layout)?,
                });
            }
        }
        Ok(Next::Wait(refusal(list, answers, own).map_or_else(|| admission(answers, own), |wait| vec![wait])))
    }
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
        let members = answers.running().take(1).flat_map(|(_, running)| &running.members);
        let runs = |member: &Member| {
            answers.is_plain(&member.peer_urls) || answers.running().any(|(_, it)| it.member_id == member.id)
        };
        let missing = members.filter(|member| !member.is_learner && !runs(member));
        let missing: Vec<String> = missing.map(called).collect();
        let reason = format!(
            "only a majority of the cluster can add it, and these voters do not run: {}. If they are lost, restore a backup",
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
