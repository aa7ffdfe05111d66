//! Watches that resume after failures, without gaps or duplicates.

use std::time::{Duration, Instant};

use crate::Reason;
use bytes::Bytes;
use stanchion_api::etcdserverpb::{
    ResponseHeader, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
    watch_create_request, watch_request,
};
use stanchion_api::mvccpb::Event;

use crate::client::{Client, Open, jittered};
use crate::error::{Code, Error};
use crate::grpc::{Connection, Method};
use crate::keys::{interval, move_below};
use crate::wrap::Prefix;

/// Minimum and maximum delay between two attempts to open a stream. After a stream that has lasted longer than the
/// maximum, the first attempt follows at once.
const PAUSE_MIN: Duration = Duration::from_millis(25);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Watch id of the answers to progress requests, which concern all watches of a stream.
const ALL_WATCHES: i64 = -1;

/// Events of a watch in revision order. The events of one revision are never split.
#[derive(Clone, Debug, PartialEq)]
pub struct Changes {
    /// Response header. Its revision is that of the store when the server sent the events.
    pub header: ResponseHeader,
    /// The events; empty for a progress report.
    pub events: Vec<Event>,
}

/// Builder of a watch.
#[derive(Clone, Debug)]
#[must_use = "a watch begins with `open`"]
pub struct Watch<'a> {
    client: &'a Client,
    request: WatchCreateRequest,
    /// Namespace prefix, which is removed from the keys of events.
    hidden: Bytes,
    resumes: bool,
    needs_leader: bool,
}

impl Client {
    /// Watches a key or a range of keys.
    pub fn watch(&self, key: impl Into<Vec<u8>>) -> Watch<'_> {
        let request = WatchCreateRequest { key: key.into().into(), fragment: true, ..Default::default() };
        Watch { client: self, request, hidden: Bytes::new(), resumes: true, needs_leader: true }
    }
}

impl Watch<'_> {
    interval!(request);

    /// Starts with the events of `revision`. By default, the watch starts with the first change after
    /// [`open`](Self::open).
    pub fn from_revision(mut self, revision: i64) -> Self {
        self.request.start_revision = revision;
        self
    }

    /// Returns the previous pair with each event.
    pub fn prev_kv(mut self) -> Self {
        self.request.prev_kv = true;
        self
    }

    /// Requests periodic progress reports while no event matches (etcd: every 10 minutes).
    pub fn progress_notify(mut self) -> Self {
        self.request.progress_notify = true;
        self
    }

    /// Excludes puts.
    pub fn no_put(mut self) -> Self {
        self.request.filters.push(watch_create_request::FilterType::Noput.into());
        self
    }

    /// Excludes deletions.
    pub fn no_delete(mut self) -> Self {
        self.request.filters.push(watch_create_request::FilterType::Nodelete.into());
        self
    }

    /// Lets the server send large responses whole, so the limit of [`Options::message_bytes_max`](crate::Options::message_bytes_max)
    /// applies to them. etcd needs minutes to split a response with 100,000 small events.
    pub fn no_fragments(mut self) -> Self {
        self.request.fragment = false;
        self
    }

    /// Watches the same keys in a store in which all keys begin with `prefix`.
    pub fn below(mut self, prefix: &Prefix) -> Self {
        self.hidden = prefix.add(b"");
        self
    }

    /// Ends the watch with [`Error::Lost`] or [`Error::Unreachable`] where it would resume. A cache needs this, because the
    /// cluster may have been restored from a backup during the interruption.
    pub fn without_resuming(mut self) -> Self {
        self.resumes = false;
        self
    }

    /// Keeps the watch at a server without a leader, which gets no events. A watch with a fixed token needs this, because it
    /// cannot be opened again after the token has expired. [`WatchServer::refusal`] tells when to try another server.
    pub fn without_leader(mut self) -> Self {
        self.needs_leader = false;
        self
    }

    /// Opens the watch and waits for the server's confirmation. All later changes are reported.
    ///
    /// # Errors
    /// [`Error::Compacted`], [`Error::WatchCanceled`], or those of any call.
    pub async fn open(mut self) -> Result<Watcher, Error> {
        if !self.hidden.is_empty() {
            move_below(&self.hidden, &mut self.request.key, &mut self.request.range_end);
        }
        let mut watcher = Watcher {
            client: self.client.clone(),
            request: self.request,
            hidden: self.hidden.len(),
            resumes: self.resumes,
            needs_leader: self.needs_leader,
            open: None,
            is_created: false,
            header: ResponseHeader::default(),
            was_requested: false,
            fragments: Vec::new(),
            pause: PAUSE_MIN,
            opened: Instant::now(),
            ended: None,
        };
        let limit = self.client.request_timeout();
        match tokio::time::timeout(limit, watcher.created()).await {
            Ok(created) => created.map(|()| watcher),
            Err(_) => Err(Error::TimedOut { limit, cause: None }),
        }
    }
}

/// The server of an open watch.
#[derive(Debug)]
pub struct WatchServer {
    client: Client,
    connection: Connection,
}

impl WatchServer {
    /// Waits until the server keeps refusing new watches, because it has no leader, or is sick and cannot forward.
    /// Open watches may stay there without events. Later calls of the client go to another server.
    pub async fn refusal(&self) -> Error {
        self.client.watch_refusal(&self.connection).await
    }
}

/// An open watch. Dropping it cancels the watch.
#[derive(Debug)]
pub struct Watcher {
    client: Client,
    /// The request for resuming. `start_revision` is the first revision that was not returned yet.
    request: WatchCreateRequest,
    hidden: usize,
    resumes: bool,
    needs_leader: bool,
    open: Option<Open>,
    is_created: bool,
    /// Header of the newest response.
    header: ResponseHeader,
    was_requested: bool,
    /// Events of an incomplete response that the server has split.
    fragments: Vec<Event>,
    pause: Duration,
    /// Time at which the last stream was opened.
    opened: Instant,
    /// The error that ended the watch.
    ended: Option<Error>,
}

impl Watcher {
    /// Returns the next changes. Waits while there are none and while no server is reachable. Dropping the
    /// future loses no event.
    ///
    /// # Errors
    /// [`Error::Compacted`] or [`Error::WatchCanceled`]: the watch has ended.
    pub async fn next(&mut self) -> Result<Changes, Error> {
        loop {
            if let Some(changes) = self.step().await? {
                return Ok(changes);
            }
        }
    }

    /// Returns the revision at which the watch continues.
    #[must_use]
    pub fn next_revision(&self) -> i64 {
        self.request.start_revision
    }

    /// Returns the header of the server's newest response, which may be the one that ended the watch.
    #[must_use]
    pub fn header(&self) -> ResponseHeader {
        self.header
    }

    /// Tells whether the newest response has answered [`request_progress`](Self::request_progress). Other progress reports
    /// are periodic.
    #[must_use]
    pub fn was_requested(&self) -> bool {
        self.was_requested
    }

    /// Requests a progress report from the server. [`next`](Self::next) returns it as changes without events,
    /// after all earlier changes. The client ignores the reports of etcd before 3.4.25 and 3.5.8, because they
    /// may arrive before earlier changes.
    pub fn request_progress(&mut self) {
        let request = WatchRequest {
            request_union: Some(watch_request::RequestUnion::ProgressRequest(WatchProgressRequest {})),
        };
        if let Some(open) = &mut self.open {
            // `next` detects a broken stream.
            let _ = open.stream.send(&request, false);
        }
    }

    /// Returns the present server, unless the watch is interrupted.
    #[must_use]
    pub fn server(&self) -> Option<WatchServer> {
        Some(WatchServer { client: self.client.clone(), connection: self.open.as_ref()?.connection.clone() })
    }

    async fn created(&mut self) -> Result<(), Error> {
        while !self.is_created {
            // There are no changes before the confirmation.
            self.step().await?;
        }
        Ok(())
    }

    /// Handles one response, or one failure.
    async fn step(&mut self) -> Result<Option<Changes>, Error> {
        if let Some(ended) = &self.ended {
            return Err(ended.clone());
        }
        let Some(open) = &mut self.open else {
            self.reopen().await?;
            return Ok(None);
        };
        let failure = match open.stream.next::<WatchResponse>().await {
            Ok(Some(response)) if is_requested_progress(&response) && !open.has_ordered_progress().await => {
                return Ok(None);
            }
            Ok(Some(response)) => match self.accept(response) {
                Ok(changes) => {
                    self.pause = PAUSE_MIN;
                    return Ok(changes);
                }
                Err(failure) => failure,
            },
            Ok(None) => {
                Error::Refused { code: Code::Unavailable, message: "the server ended the watch".to_owned() }
            }
            Err(failure) => failure,
        };
        self.fragments.clear();
        self.is_created = false;
        let Some(open) = self.open.take() else { return Ok(None) };
        if !self.resumes {
            let endpoint = open.stream.endpoint().to_owned();
            self.ended = Some(Error::Lost { endpoint, reason: failure.to_string() });
        }
        if let Err(failure) = self.client.recover_stream(failure, &open).await {
            self.ended = Some(failure.clone());
            return Err(failure);
        }
        drop(open);
        if !self.resumes {
            return Ok(None);
        }
        if self.opened.elapsed() > PAUSE_MAX {
            self.pause = Duration::ZERO;
        }
        self.wait().await;
        Ok(None)
    }

    async fn reopen(&mut self) -> Result<(), Error> {
        let create = watch_request::RequestUnion::CreateRequest(self.request.clone());
        let opened = match self.client.open(Method::Watch, self.needs_leader).await {
            Ok(mut open) => {
                open.stream.send(&WatchRequest { request_union: Some(create) }, false).map(|()| open)
            }
            Err(error) => Err(error),
        };
        match opened {
            Ok(open) => (self.open, self.opened) = (Some(open), Instant::now()),
            Err(error) if error.is_passing() && self.resumes => self.wait().await,
            Err(error) => return Err(error),
        }
        Ok(())
    }

    async fn wait(&mut self) {
        tokio::time::sleep(jittered(self.pause)).await;
        self.pause = (self.pause * 2).clamp(PAUSE_MIN, PAUSE_MAX);
    }

    fn accept(&mut self, response: WatchResponse) -> Result<Option<Changes>, Error> {
        let header = response.header.unwrap_or_default();
        self.header = header;
        self.was_requested = is_requested_progress(&response);
        if response.canceled {
            if response.compact_revision > 0 {
                return Err(Error::Compacted { first_revision: response.compact_revision });
            }
            let reason = response.cancel_reason;
            // The member has lost its leader. Another member may know the leader.
            if Reason::of_message(&reason) == Some(Reason::NoLeader) {
                return Err(Error::Refused { code: Code::Unavailable, message: reason });
            }
            return Err(Error::WatchCanceled { reason });
        }
        if response.created {
            self.is_created = true;
            if self.request.start_revision == 0 {
                self.request.start_revision = header.revision + 1;
            }
            return Ok(None);
        }
        self.fragments.extend(response.events);
        if response.fragment {
            return Ok(None);
        }
        let mut events = std::mem::take(&mut self.fragments);
        let last = events.last().and_then(|event| event.kv.as_ref()).map(|kv| kv.mod_revision);
        // A progress report confirms that all events up to its revision were sent.
        let covered = last.unwrap_or(header.revision);
        self.request.start_revision = self.request.start_revision.max(covered + 1);
        if self.hidden > 0 {
            for kv in events.iter_mut().flat_map(|event| event.kv.iter_mut().chain(&mut event.prev_kv)) {
                kv.key = kv.key.slice(self.hidden.min(kv.key.len())..);
            }
        }
        Ok(Some(Changes { header, events }))
    }
}

/// Tells whether a response answers a progress request. Periodic reports have the id of their watch.
fn is_requested_progress(response: &WatchResponse) -> bool {
    response.watch_id == ALL_WATCHES && !response.created && !response.canceled && response.events.is_empty()
}
