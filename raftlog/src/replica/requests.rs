//! The requests that wait for their results, and the tags that identify them in the log.

use std::collections::{BTreeMap, VecDeque, btree_map::Entry::Occupied};

use stanchion_raft::{Entry, ReadState};

use crate::{Failure, Refusal, Service};

/// Bytes at which an entry takes no further command. It is raft's default size of a message.
const BATCH_LEN: usize = 1 << 20;

/// The results that a leader appends in place of a change. Their positions are a part of the format.
static VERDICTS: [Result<(), Refusal>; 7] = [
    Ok(()),
    Err(Refusal::ChangeInProgress),
    Err(Refusal::Lagging),
    Err(Refusal::InvalidMember),
    Err(Refusal::InUse),
    Err(Refusal::NoMember),
    Err(Refusal::LastVoter),
];

/// The last 17 bytes of an entry, or of the context of a change or read.
#[derive(Clone, Copy, Default)]
pub(super) struct Tag {
    session: u64,
    number: u64,
    /// A position in [`VERDICTS`], or 255 for a request.
    verdict: u8,
}

impl Tag {
    pub(super) fn append_to(self, mut data: Vec<u8>) -> Vec<u8> {
        data.reserve_exact(17);
        data.extend_from_slice([self.session, self.number].map(u64::to_le_bytes).as_flattened());
        data.push(self.verdict);
        // The cache of the log counts only the length.
        data.shrink_to_fit();
        data
    }

    /// The data of an entry that ends this request with `verdict`.
    pub(super) fn with_verdict(self, verdict: &Result<(), Refusal>) -> Vec<u8> {
        let verdict = VERDICTS.iter().position(|it| it == verdict).expect("each verdict is listed") as u8;
        Self { verdict, ..self }.append_to(Vec::new())
    }

    pub(super) fn verdict(self) -> Result<(), Refusal> {
        VERDICTS.get(usize::from(self.verdict)).cloned().unwrap_or(Ok(()))
    }

    pub(super) fn split(data: &[u8]) -> Option<(&[u8], Self)> {
        let (&verdict, data) = data.split_last()?;
        let (data, &number) = data.split_last_chunk()?;
        let (data, &session) = data.split_last_chunk()?;
        let [session, number] = [session, number].map(u64::from_le_bytes);
        Some((data, Self { session, number, verdict }))
    }
}

/// Returns the first command of an entry, and the others. Each follows its length in 4 little-endian bytes.
pub(super) fn split_command(commands: &[u8]) -> Option<(&[u8], &[u8])> {
    let (&len, rest) = commands.split_first_chunk()?;
    rest.split_at_checked(u32::from_le_bytes(len) as usize)
}

/// Takes the result of a proposal. A change has no output.
type Done<S> = Box<dyn FnOnce(Result<Option<<S as Service>::Output>, Failure>) + Send>;
type Query<S> = Box<dyn FnOnce(Result<&S, Failure>) + Send>;

/// The requests of one entry: a change, or commands that have waited together. These share the work of raft and of the log.
struct Proposal<S: Service> {
    tag: Tag,
    change: Option<Entry>,
    commands: Vec<u8>,
    /// The requests without a result, in order.
    done: VecDeque<Done<S>>,
    /// The tick from which it is not passed to raft any more.
    deadline: u64,
}

impl<S: Service> Proposal<S> {
    fn fail(self, failure: &Failure) {
        self.done.into_iter().for_each(|done| done(Err(failure.clone())));
    }
}

struct Read<S> {
    number: u64,
    /// The read index; `u64::MAX` until the leader has confirmed one.
    index: u64,
    deadline: u64,
    query: Query<S>,
}

pub(super) struct Requests<S: Service> {
    /// The tag of the newest request.
    tag: Tag,
    /// The current time, and the length of each wait, in ticks.
    now: u64,
    timeout: u64,
    /// Proposals that wait for a leader.
    queued: VecDeque<Proposal<S>>,
    /// Changes that the leader cannot accept yet. The next tick repeats them.
    deferred: Vec<(Proposal<S>, Refusal)>,
    /// Proposals that raft has accepted, by number, with the deadlines for their results.
    sent: BTreeMap<u64, (Proposal<S>, u64)>,
    reads: VecDeque<Read<S>>,
    /// The newest read for which an index was requested in this tick.
    asked: u64,
}

impl<S: Service> Requests<S> {
    pub(super) fn new(session: u64, timeout: u64) -> Self {
        let (now, queued, deferred, sent, reads, asked) = Default::default();
        let tag = Tag { session, number: 0, verdict: u8::MAX };
        Self { tag, now, timeout, queued, deferred, sent, reads, asked }
    }

    pub(super) fn propose(&mut self, command: &[u8], done: Done<S>) {
        let deadline = self.now + self.timeout;
        let proposal = match self.queued.back_mut() {
            Some(it) if it.change.is_none() && it.deadline == deadline && it.commands.len() < BATCH_LEN => it,
            _ => self.begin(),
        };
        proposal.commands.extend_from_slice(&(command.len() as u32).to_le_bytes());
        proposal.commands.extend_from_slice(command);
        proposal.done.push_back(done);
    }

    pub(super) fn change(&mut self, entry: impl FnOnce(Tag) -> Entry, done: Done<S>) {
        let proposal = self.begin();
        (proposal.change, proposal.done) = (Some(entry(proposal.tag)), [done].into());
    }

    /// Queues an empty proposal.
    fn begin(&mut self) -> &mut Proposal<S> {
        self.tag.number += 1;
        let (change, commands, done) = Default::default();
        self.queued.push_back(Proposal {
            tag: self.tag,
            change,
            commands,
            done,
            deadline: self.now + self.timeout,
        });
        self.queued.back_mut().expect("it was just queued")
    }

    pub(super) fn is_own(&self, entry: &Entry) -> bool {
        !entry.is_conf_change()
            && Tag::split(&entry.data).is_some_and(|(_, tag)| tag.session == self.tag.session)
    }

    /// Passes the entries of the queued proposals to `propose`, until it accepts one.
    pub(super) fn submit(&mut self, mut propose: impl FnMut(Entry) -> Result<(), Refusal>) {
        while let Some(mut proposal) = self.queued.pop_front() {
            let (tag, commands) = (proposal.tag, std::mem::take(&mut proposal.commands));
            match propose(proposal.change.clone().unwrap_or_else(|| Entry::normal(tag.append_to(commands)))) {
                Ok(()) => return drop(self.sent.insert(tag.number, (proposal, self.now + self.timeout))),
                Err(why) => proposal.fail(&why.into()),
            }
        }
    }

    /// Ends the next request of the proposal with this tag, if it waits on this node.
    pub(super) fn complete(&mut self, tag: Tag, result: Result<Option<S::Output>, Refusal>) {
        if tag.session == self.tag.session
            && let Occupied(mut sent) = self.sent.entry(tag.number)
        {
            if let Err(why @ (Refusal::ChangeInProgress | Refusal::Lagging)) = result {
                return self.deferred.push((sent.remove().0, why));
            }
            if let Some(done) = sent.get_mut().0.done.pop_front() {
                done(result.map_err(Failure::Refused));
            }
            if sent.get().0.done.is_empty() {
                sent.remove();
            }
        }
    }

    /// Ends the sent proposals with a deadline up to `tick`.
    pub(super) fn abandon(&mut self, tick: u64) {
        let ended = self.sent.extract_if(.., |_, (_, deadline)| *deadline <= tick);
        ended.for_each(|(_, (proposal, _))| proposal.fail(&Failure::Unknown));
    }

    /// Refuses the reads and the queued proposals with a deadline up to `tick`.
    pub(super) fn refuse(&mut self, tick: u64, why: &Refusal) {
        while let Some(proposal) = self.queued.pop_front_if(|it| it.deadline <= tick) {
            proposal.fail(&why.clone().into());
        }
        while let Some(read) = self.reads.pop_front_if(|it| it.deadline <= tick) {
            (read.query)(Err(why.clone().into()));
        }
    }

    pub(super) fn tick(&mut self) {
        (self.now, self.asked) = (self.now + 1, 0);
        for (proposal, why) in self.deferred.drain(..).rev() {
            match proposal.deadline <= self.now {
                true => proposal.fail(&why.into()),
                false => self.queued.push_front(proposal),
            }
        }
        self.abandon(self.now);
        self.refuse(self.now, &Refusal::Unavailable);
    }

    pub(super) fn read(&mut self, query: Query<S>) {
        self.tag.number += 1;
        let (number, deadline) = (self.tag.number, self.now + self.timeout);
        self.reads.push_back(Read { number, index: u64::MAX, deadline, query });
    }

    /// Returns the context of one `read_index` for all waiting reads, if one is due.
    pub(super) fn ask(&mut self) -> Option<Vec<u8>> {
        self.asked = self.reads.back().filter(|it| it.index == u64::MAX && it.number > self.asked)?.number;
        Some(self.tag.append_to(Vec::new()))
    }

    /// Gives a read index to the reads that began before it was requested.
    pub(super) fn confirm(&mut self, state: &ReadState) {
        if let Some((_, tag)) = Tag::split(&state.context).filter(|(_, tag)| tag.session == self.tag.session)
        {
            let unconfirmed = self.reads.range_mut(self.reads.partition_point(|it| it.index != u64::MAX)..);
            unconfirmed.take_while(|it| it.number <= tag.number).for_each(|it| it.index = state.index);
        }
    }

    pub(super) fn serve_reads(&mut self, service: &S, applied: u64) {
        while let Some(read) = self.reads.pop_front_if(|it| it.index <= applied) {
            (read.query)(Ok(service));
        }
    }
}
