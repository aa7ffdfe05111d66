//! Sends single messages by POST, to peers without an open stream and to senders that are not members yet.

use std::sync::Arc;
use std::time::Instant;

use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use stanchion_raft::{Message, MessageType};
use tokio::sync::{Mutex, Notify, mpsc};
use tokio::time::timeout;

use crate::client::{PeerError, Whole, timed_out};
use crate::codec::SENT_FORM;
use crate::handler::SnapshotOutcome;
use crate::idle::{Idle, Question, Reuse};
use crate::shared::Shared;
use crate::status::Status;
use crate::url::UrlPick;

/// Maximum number of waiting messages.
pub(crate) const PIPELINE_QUEUE: usize = 64;
/// Number of concurrent requests per peer.
pub(crate) const PIPELINE_SENDERS: usize = 4;
const ANSWER_LIMIT: usize = 64 << 10;

/// Checks the response to a message.
pub(crate) fn judge(answer: &Whole) -> Result<(), PeerError> {
    match answer.status {
        StatusCode::NO_CONTENT => Ok(()),
        StatusCode::FORBIDDEN => Err(PeerError::Removed),
        status => Err(PeerError::Refused { status, text: answer.text() }),
    }
}

/// One of the concurrent senders of a peer.
pub(crate) struct Sender {
    pub(crate) peer_id: u64,
    pub(crate) shared: Arc<Shared>,
    pub(crate) status: Arc<Status>,
    pub(crate) urls: Arc<UrlPick>,
    pub(crate) queue: Arc<Mutex<mpsc::Receiver<Message>>>,
    /// Ends the request for a proposal.
    pub(crate) cancelled: Arc<Notify>,
    pub(crate) idle: Arc<Idle>,
}

impl Sender {
    pub(crate) async fn run(self) {
        loop {
            let next = self.queue.lock().await.recv().await;
            let Some(message) = next else { return };
            let is_snapshot = message.msg_type == MessageType::Snap;
            let is_append = message.msg_type == MessageType::App;
            let began = Instant::now();
            let posted = tokio::select! {
                posted = self.post(&message) => posted,
                () = self.cancelled.notified(), if message.msg_type == MessageType::Prop => continue,
            };
            match posted {
                Ok(bytes) => {
                    self.status.activate();
                    self.shared.observer.sent(self.peer_id, bytes);
                    if is_append {
                        self.shared.observer.append_sent(self.peer_id, bytes, began.elapsed());
                    }
                    if is_snapshot {
                        self.shared.handler.report_snapshot(self.peer_id, SnapshotOutcome::Finished);
                    }
                }
                Err(error) => {
                    self.status.fail_request("post to peer", &error);
                    self.shared.observer.send_failed(self.peer_id);
                    if is_append {
                        self.shared.observer.append_failed(self.peer_id);
                    }
                    self.shared.handler.report_unreachable(self.peer_id);
                    if is_snapshot {
                        self.shared.handler.report_snapshot(self.peer_id, SnapshotOutcome::Failed);
                    }
                    if matches!(error, PeerError::Removed) {
                        self.shared.handler.removed_by(self.peer_id);
                    }
                }
            }
        }
    }

    /// Sends a message. Raft tolerates one that arrives twice, but would append a proposal twice.
    async fn post(&self, message: &Message) -> Result<usize, PeerError> {
        let question = Question {
            method: Method::POST,
            path: "/raft",
            headers: post_headers(&self.shared, "application/protobuf"),
            body: message.encode(SENT_FORM).into(),
            answer_limit: ANSWER_LIMIT,
            reuse: if message.msg_type == MessageType::Prop { Reuse::OrFail } else { Reuse::OrRepeat },
        };
        let url = self.urls.pick();
        let url_text = url.to_string();
        let posting = self.idle.ask(&url_text, &question, self.shared.connect(&url));
        match timeout(self.shared.timing.post, posting).await.map_err(|_| timed_out("the post"))? {
            Ok(answer) => judge(&answer).map(|()| question.body.len()),
            Err(error) => {
                self.urls.failed(&url);
                Err(error.into())
            }
        }
    }
}

/// Headers of a POST request.
pub(crate) fn post_headers(shared: &Shared, content_type: &'static str) -> HeaderMap {
    let mut headers = shared.identity.headers();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers
}
