//! One peer: its streams, its senders for POST, its URLs and its status.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use stanchion_raft::{Message, MessageType};
use tokio::sync::{Mutex, Notify, mpsc};
use tokio::task::AbortHandle;

use crate::codec::StreamKind;
use crate::handler::{OutgoingSnapshot, SnapshotOutcome};
use crate::idle::Idle;
use crate::io::Reset;
use crate::pipeline::{PIPELINE_QUEUE, PIPELINE_SENDERS, Sender};
use crate::queue::Pushed;
use crate::reader::Reader;
use crate::shared::Shared;
use crate::status::Status;
use crate::url::{PeerUrl, UrlPick};
use crate::writer::{StreamBody, Writer};
use crate::{probe, snapshot};

/// Connections to one member. Dropping it ends all of them.
pub(crate) struct Peer {
    id: u64,
    shared: Arc<Shared>,
    status: Arc<Status>,
    urls: Arc<UrlPick>,
    message: Arc<Writer>,
    msgapp: Arc<Writer>,
    pipeline: mpsc::Sender<Message>,
    /// The other end of `pipeline`, and a signal that ends its running requests.
    posts: (Arc<Mutex<mpsc::Receiver<Message>>>, Arc<Notify>),
    /// The signal of the connection of `message`.
    reset: stanchion_sync::Mutex<Reset>,
    has_proposals: AtomicBool,
    runs_etcd: AtomicBool,
    heard: Arc<Notify>,
    tasks: Vec<AbortHandle>,
}

/// Relation of a peer to this member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Relation {
    /// A member of the cluster, with streams in both directions.
    Peer,
    /// A sender that is not a known member yet. It gets responses by POST only.
    Remote,
}

impl Peer {
    pub(crate) fn start(
        id: u64,
        urls: Vec<PeerUrl>,
        relation: Relation,
        shared: &Arc<Shared>,
        runtime: &tokio::runtime::Handle,
    ) -> Peer {
        let status = Arc::new(Status::new(id, shared.observer.clone()));
        let urls = Arc::new(UrlPick::new(urls));
        let heard = Arc::new(Notify::new());
        let (pipeline, queue) = mpsc::channel(PIPELINE_QUEUE);
        let queue = Arc::new(Mutex::new(queue));
        let cancelled = Arc::new(Notify::new());
        let idle = Arc::new(Idle::default());
        let mut tasks = Vec::new();
        for _ in 0..PIPELINE_SENDERS {
            let sender = Sender {
                peer_id: id,
                shared: shared.clone(),
                status: status.clone(),
                urls: urls.clone(),
                queue: queue.clone(),
                cancelled: cancelled.clone(),
                idle: idle.clone(),
            };
            tasks.push(runtime.spawn(sender.run()).abort_handle());
        }
        if relation == Relation::Peer {
            for kind in [StreamKind::Message, StreamKind::MsgApp] {
                let reader = Reader {
                    kind,
                    peer_id: id,
                    shared: shared.clone(),
                    status: status.clone(),
                    urls: urls.clone(),
                    heard: heard.clone(),
                };
                tasks.push(runtime.spawn(reader.run()).abort_handle());
            }
            tasks.push(runtime.spawn(probe::run(id, shared.clone(), urls.clone())).abort_handle());
        }
        let writer = |kind| Writer::new(kind, id, shared.clone(), status.clone());
        Peer {
            id,
            shared: shared.clone(),
            message: writer(StreamKind::Message),
            msgapp: writer(StreamKind::MsgApp),
            status,
            urls,
            pipeline,
            posts: (queue, cancelled),
            reset: stanchion_sync::Mutex::default(),
            has_proposals: AtomicBool::new(false),
            runs_etcd: AtomicBool::new(false),
            heard,
            tasks,
        }
    }

    /// Sends a message on the first available channel. If that is full, the message is dropped and the
    /// handler is notified.
    pub(crate) fn send(&self, message: Message) {
        if message.msg_type == MessageType::Prop {
            self.has_proposals.store(true, Ordering::Relaxed);
        }
        let streams: &[&Arc<Writer>] = match message.msg_type {
            MessageType::Snap => &[],
            // Only the general stream ends soon behind a firewall.
            MessageType::App if self.message.is_open() => &[&self.msgapp, &self.message],
            _ => &[&self.message],
        };
        let mut message = message;
        for stream in streams {
            match stream.push(message) {
                Pushed::Taken => return,
                Pushed::Full(lost) => return self.lose(&lost),
                Pushed::Closed(back) => message = back,
            }
        }
        if let Err(error) = self.pipeline.try_send(message) {
            self.lose(&error.into_inner());
        }
    }

    pub(crate) fn discard_proposals(&self) {
        if !self.has_proposals.swap(false, Ordering::Relaxed) {
            return;
        }
        self.reset.lock().notify_one();
        let (queue, cancelled) = &self.posts;
        // A sender keeps the lock only while the queue is empty.
        if let Ok(mut queue) = queue.try_lock() {
            std::iter::from_fn(|| queue.try_recv().ok()).for_each(|message| self.lose(&message));
        }
        cancelled.notify_waiters();
    }

    fn lose(&self, message: &Message) {
        self.shared.observer.send_failed(self.id);
        if message.msg_type == MessageType::App {
            self.shared.observer.append_failed(self.id);
        }
        self.shared.handler.report_unreachable(self.id);
        if message.msg_type == MessageType::Snap {
            self.shared.handler.report_snapshot(self.id, SnapshotOutcome::Failed);
        }
    }

    pub(crate) fn send_snapshot(&self, snapshot: OutgoingSnapshot, runtime: &tokio::runtime::Handle) {
        runtime.spawn(snapshot::send(self.shared.clone(), self.status.clone(), self.urls.clone(), snapshot));
    }

    /// Accepts a stream that the peer has opened.
    pub(crate) fn attach(&self, kind: StreamKind, reset: Reset, runs_etcd: bool) -> StreamBody {
        self.runs_etcd.store(runs_etcd, Ordering::Relaxed);
        // Both readers may be pausing between connection attempts.
        self.heard.notify_waiters();
        match kind {
            StreamKind::Message => {
                *self.reset.lock() = reset;
                self.message.attach()
            }
            StreamKind::MsgApp => self.msgapp.attach(),
        }
    }

    pub(crate) fn update(&self, urls: Vec<PeerUrl>) {
        self.urls.replace(urls);
        self.heard.notify_waiters();
    }

    pub(crate) fn runs_etcd(&self) -> bool {
        self.runs_etcd.load(Ordering::Relaxed)
    }

    pub(crate) fn active_since(&self) -> Option<Instant> {
        self.status.active_since()
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        for task in &self.tasks {
            task.abort();
        }
        self.message.close();
        self.msgapp.close();
    }
}
