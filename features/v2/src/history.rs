//! Recent events and the requests that wait for the next ones.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::ops::Bound;

use bytes::Bytes;
use tokio::sync::mpsc::{Receiver, Sender, channel};

use crate::error::{Code, Error};
use crate::node::Event;
use crate::path::Path;

/// Maximum number of events that are kept.
pub(crate) const EVENTS_MAX: usize = 1000;
/// Maximum number of bytes of their keys and values.
const BYTES_MAX: usize = 64 << 20;
/// Maximum number of events that wait for a slow reader, in addition to earlier ones. Beyond it, the stream ends.
const UNREAD_MAX: usize = 100;

/// Converts an event to the bytes for its readers. Returns `None` if their memory is used up.
type Render<'a> = &'a dyn Fn(&Event) -> Option<Bytes>;

/// Events that a request waits for.
#[derive(Clone, Debug)]
pub(crate) struct Interest {
    /// The node.
    pub(crate) path: Path,
    /// Whether nodes below it count.
    pub(crate) recursive: bool,
    /// Whether the request waits for further events after the first one.
    pub(crate) stream: bool,
    /// Whether the user may read a file at the path. A permission for the directory does not include it.
    pub(crate) sees_file: bool,
    /// Smallest index of an event.
    pub(crate) since: i64,
}

impl Interest {
    /// Whether a past event matches. The removal of a directory matches all paths below it.
    fn matches(&self, event: &Event) -> bool {
        let path = &event.node.path;
        let removes = event.node.dir && event.action.removes();
        let shows_file = !event.node.dir || event.before.as_ref().is_some_and(|node| !node.dir);
        event.index >= self.since
            && !event.refresh
            && (*path == self.path && (self.sees_file || !shows_file)
                || self.recursive && self.path.relative(path.as_bytes()).is_some() && !self.path.hides(path)
                || removes && path.relative(self.path.as_bytes()).is_some())
    }
}

struct Watcher {
    id: u64,
    interest: Interest,
    events: Sender<Bytes>,
}

/// Recent events and waiting requests of a member.
#[derive(Default)]
pub(crate) struct History {
    events: VecDeque<Event>,
    bytes: usize,
    /// Index from which on the events are complete.
    first: i64,
    /// By path.
    watchers: BTreeMap<Bytes, Vec<Watcher>>,
    last_id: u64,
    has_ended: bool,
}

impl History {
    /// Forgets all events and ends all waiting requests, because events before `first` are missing.
    pub(crate) fn restart(&mut self, first: i64) {
        *self = History { first, last_id: self.last_id, has_ended: self.has_ended, ..History::default() };
    }

    /// Ends all waiting requests, also future ones.
    pub(crate) fn end(&mut self) {
        self.has_ended = true;
        self.watchers.clear();
    }

    /// Number of waiting requests.
    #[must_use]
    pub(crate) fn waiting(&self) -> usize {
        self.watchers.values().map(Vec::len).sum()
    }

    /// Waits for events. Returns the id of the request for [`leave`](Self::leave).
    ///
    /// # Errors
    /// The events since the requested index are no longer complete.
    pub(crate) fn watch(
        &mut self,
        interest: Interest,
        render: Render<'_>,
    ) -> Result<(u64, Receiver<Bytes>), Error> {
        if interest.since < self.first {
            let cause = format!("the requested history has been cleared [{}/{}]", self.first, interest.since);
            return Err(Error::new(Code::HistoryCleared, cause));
        }
        let mut past = self.events.iter().filter(|event| interest.matches(event)).peekable();
        let capacity = if interest.stream { EVENTS_MAX + UNREAD_MAX } else { 1 };
        let (sender, receiver) = channel(capacity);
        self.last_id += 1;
        let is_done = past.peek().is_some() && !interest.stream;
        for event in past.take(if interest.stream { EVENTS_MAX } else { 1 }) {
            // The channel has room for all of them.
            let Some(json) = render(event) else { return Ok((self.last_id, receiver)) };
            let _ = sender.try_send(json);
        }
        if !is_done && !self.has_ended {
            let watcher = Watcher { id: self.last_id, interest, events: sender };
            self.watchers.entry(watcher.interest.path.key()).or_default().push(watcher);
        }
        Ok((self.last_id, receiver))
    }

    /// Removes a request that no longer waits.
    pub(crate) fn leave(&mut self, path: &Path, id: u64) {
        if let Some(watchers) = self.watchers.get_mut(path.as_bytes()) {
            // They are in the order of their ids.
            if let Ok(at) = watchers.binary_search_by_key(&id, |watcher| watcher.id) {
                watchers.remove(at);
            }
            if watchers.is_empty() {
                self.watchers.remove(path.as_bytes());
            }
        }
    }

    /// Adds an event and sends it to the requests that wait for it. `removed` has the nodes that were removed with a
    /// directory.
    pub(crate) fn add(&mut self, event: Event, removed: &HashSet<Path>, render: Render<'_>) {
        if !event.refresh && !self.watchers.is_empty() {
            self.notify(&event, removed, render);
        }
        self.bytes += event.size();
        self.events.push_back(event.detached());
        while self.events.len() > EVENTS_MAX || self.bytes > BYTES_MAX && self.events.len() > 1 {
            let oldest = self.events.pop_front();
            self.bytes -= oldest.as_ref().map_or(0, Event::size);
            // Other events with the same index are no longer complete.
            let complete = oldest.map_or(0, |event| event.index + 1);
            self.first = self.events.front().map_or(complete, |next| next.index.max(complete));
        }
    }

    fn notify(&mut self, event: &Event, removed: &HashSet<Path>, render: Render<'_>) {
        let path = &event.node.path;
        let mut keys = vec![path.key()];
        let above = path.ancestors().into_iter().chain([Path::root()]);
        keys.extend(above.map(|path| path.key()));
        if event.node.dir && event.action.removes() {
            let (start, end) = path.inside(b"");
            let below = self.watchers.range::<Bytes, _>((Bound::Included(start), Bound::Excluded(end)));
            let is_removed =
                |key: &&Bytes| Path::of_key((*key).clone()).is_some_and(|path| removed.contains(&path));
            keys.extend(below.map(|(key, _)| key).filter(is_removed).cloned());
        }
        let mut rendered = None;
        for key in keys {
            let Some(watchers) = self.watchers.get_mut(&key) else { continue };
            watchers.retain(|watcher| {
                if !watcher.interest.matches(event) {
                    return true;
                }
                let json = rendered.get_or_insert_with(|| render(event));
                // A full queue ends the stream after the events in it.
                let sent = json.clone().is_some_and(|json| watcher.events.try_send(json).is_ok());
                sent && watcher.interest.stream
            });
            if watchers.is_empty() {
                self.watchers.remove(&key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::Node;
    use crate::record::{Action, Record};

    fn path(text: &'static str) -> Path {
        if text == "/" { Path::root() } else { Path::of_key(text.into()).unwrap() }
    }

    fn event(index: i64, action: Action, key: &'static str, dir: bool) -> Event {
        let node = Node::new(path(key), &Record { dir, ..Record::default() }, index, None);
        Event { index, action, node, before: None, refresh: false, time: 0 }
    }

    fn render(event: &Event) -> Option<Bytes> {
        Some(event.index.to_string().into())
    }

    fn interest(key: &'static str, recursive: bool, since: i64) -> Interest {
        Interest { path: path(key), recursive, stream: false, sees_file: true, since }
    }

    fn removed(paths: &[&'static str]) -> HashSet<Path> {
        paths.iter().map(|text| path(text)).collect()
    }

    /// Children count only for recursive requests, unless they are hidden. The removal of a directory reaches the requests
    /// for its nodes. Events before the requested index do not count.
    #[test]
    fn events_reach_the_requests_that_wait_for_them() {
        let mut history = History::default();
        let mut wait = |interest: Interest| history.watch(interest, &render).unwrap().1;
        let mut exact = wait(interest("/a", false, 1));
        let mut above = wait(interest("/", true, 1));
        let mut hidden = wait(interest("/a/_h", true, 1));
        let mut below = wait(interest("/a/x", false, 1));
        let mut missing = wait(interest("/a/y", false, 1));
        let mut later = wait(interest("/a", true, 5));
        history.add(event(2, Action::Set, "/a/_h/b", false), &HashSet::new(), &render);
        assert_eq!(hidden.try_recv().unwrap(), "2");
        assert!(above.try_recv().is_err() && exact.try_recv().is_err());
        history.add(event(3, Action::Delete, "/a", true), &removed(&["/a/x"]), &render);
        for receiver in [&mut exact, &mut above, &mut below] {
            assert_eq!(receiver.try_recv().unwrap(), "3");
        }
        assert!(missing.try_recv().is_err() && later.try_recv().is_err());
        assert_eq!(history.waiting(), 2);
        history.end();
        assert_eq!(history.waiting(), 0);
    }

    /// A refresh takes a place in the history, but no request receives it.
    #[test]
    fn the_last_1000_events_can_be_read() {
        let mut history = History::default();
        for index in 1..=1500 {
            let mut event = event(index, Action::Set, "/a", false);
            event.refresh = index == 700;
            history.add(event, &HashSet::new(), &render);
        }
        let mut read =
            |since| history.watch(interest("/a", false, since), &render).map(|mut found| found.1.try_recv());
        assert_eq!(read(501), Ok(Ok("501".into())));
        assert_eq!(read(700), Ok(Ok("701".into())));
        assert_eq!(read(500).unwrap_err().cause, "the requested history has been cleared [501/500]");
        assert_eq!(history.waiting(), 0);
    }

    #[test]
    fn a_stream_ends_when_its_reader_is_too_slow() {
        let mut history = History::default();
        history.add(event(1, Action::Set, "/a", false), &HashSet::new(), &render);
        let interest = Interest { stream: true, ..interest("/a", false, 1) };
        let (id, mut events) = history.watch(interest.clone(), &render).unwrap();
        let capacity = i64::try_from(EVENTS_MAX + UNREAD_MAX).unwrap();
        for index in 2..=capacity + 1 {
            history.add(event(index, Action::Set, "/a", false), &HashSet::new(), &render);
        }
        assert_eq!(history.waiting(), 0);
        for index in 1..=capacity {
            assert_eq!(events.try_recv().unwrap(), index.to_string());
        }
        assert!(events.try_recv().is_err());
        history.leave(&interest.path, id);
    }
}
