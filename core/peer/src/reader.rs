//! Receiving end of a stream: connects to the peer, reads messages, and connects again after an error.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use http::{HeaderValue, Method, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use stanchion_raft::MessageType;
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::client::{PeerError, empty, read_whole, timed_out, with_cause};
use crate::codec::{Frame, StreamDecoder, StreamKind};
use crate::evidence::{CONFIRMATION, Opener};
use crate::identity::{RAFT_TO, streams_fit};
use crate::shared::Shared;
use crate::status::Status;
use crate::url::UrlPick;

/// Longest body of a refusal in bytes.
const REFUSAL_LIMIT: usize = 64 << 10;

/// Reader of one stream of one peer.
pub(crate) struct Reader {
    pub(crate) kind: StreamKind,
    pub(crate) peer_id: u64,
    pub(crate) shared: Arc<Shared>,
    pub(crate) status: Arc<Status>,
    pub(crate) urls: Arc<UrlPick>,
    /// Notified when the peer opens a connection. The reader then connects at once.
    pub(crate) heard: Arc<Notify>,
}

impl Reader {
    pub(crate) async fn run(self) {
        let usual = self.shared.timing.redial;
        let mut pause = usual;
        loop {
            let failure = match self.dial().await {
                Ok(body) => {
                    let _open = self.status.open_stream(Opener::Own);
                    self.read(body, &mut pause).await
                }
                Err(failure) => failure,
            };
            self.status.deactivate(self.activity(), &failure);
            if self.kind == StreamKind::Message && failure.is_refusal() {
                pause = pause.min(self.report_end().await.unwrap_or(pause));
            }
            match failure {
                // The member may not believe the report, so the reader goes on.
                PeerError::Removed => self.shared.handler.removed_by(self.peer_id),
                PeerError::Garbled(_) => {
                    self.status.garbled(self.activity());
                    self.shared.observer.receive_failed(self.peer_id);
                }
                _ => {}
            }
            self.rest(pause).await;
            pause = (pause * 2).clamp(usual / 16, usual * 10);
        }
    }

    /// Reports the end of the peer's process, if it has led, its streams are lost, and nothing listens at any of its URLs.
    /// Returns the time after which to look again.
    async fn report_end(&self) -> Option<Duration> {
        let led_term = self.status.led_term();
        let loss = self.status.loss().filter(|_| led_term > 0)?;
        let unconfirmed = CONFIRMATION.saturating_sub(loss.ended.elapsed());
        if !unconfirmed.is_zero() {
            return Some(unconfirmed);
        }
        for url in self.urls.all().iter() {
            let refused = timeout(self.shared.timing.dial, self.shared.dialler.is_refused(url)).await;
            if refused != Ok(true) {
                return None;
            }
        }
        let is_lost = self.status.loss() == Some(loss);
        let again = is_lost && self.shared.handler.leader_ended(self.peer_id, led_term, loss.began);
        again.then_some(self.shared.timing.redial)
    }

    /// Pauses between connection attempts. A connection from the peer shows that it is reachable and ends a long pause,
    /// but not before the usual one is over.
    async fn rest(&self, pause: Duration) {
        let usual = self.shared.timing.redial;
        tokio::time::sleep(pause.min(usual)).await;
        if pause > usual {
            let _ = timeout(pause - usual, self.heard.notified()).await;
        }
    }

    fn activity(&self) -> &'static str {
        match self.kind {
            StreamKind::Message => "message stream from peer",
            StreamKind::MsgApp => "msgapp stream from peer",
        }
    }

    async fn dial(&self) -> Result<Incoming, PeerError> {
        let url = self.urls.pick();
        let opened = self.open(&url).await;
        if opened.is_err() {
            self.urls.failed(&url);
        }
        opened
    }

    async fn open(&self, url: &crate::url::PeerUrl) -> Result<Incoming, PeerError> {
        let identity = &self.shared.identity;
        let mut connection = self.shared.connect(url).await?;
        let mut headers = identity.headers();
        if let Ok(to) = HeaderValue::from_str(&format!("{:x}", self.peer_id)) {
            headers.insert(RAFT_TO, to);
        }
        let path = format!("/raft/stream/{}/{:x}", self.kind.path(), identity.member_id);
        let answering = connection.send(Method::GET, &path, headers, empty());
        let response = timeout(self.shared.timing.read, answering)
            .await
            .map_err(|_| timed_out("the stream's answer"))??;
        // A process that waits to become a member names no release.
        if response.status() != StatusCode::SERVICE_UNAVAILABLE && !streams_fit(response.headers()) {
            return Err(PeerError::Unsupported);
        }
        match response.status() {
            StatusCode::OK => Ok(response.into_body()),
            StatusCode::GONE => Err(PeerError::Removed),
            status => {
                let reading = read_whole(response, REFUSAL_LIMIT);
                let whole = timeout(self.shared.timing.read, reading)
                    .await
                    .map_err(|_| timed_out("the refusal"))??;
                Err(PeerError::Refused { status, text: whole.text() })
            }
        }
    }

    /// Reads until an error. After a valid message, the next pause is the usual one. There is no pause at the end of a
    /// stream that has lasted longer.
    async fn read(&self, body: Incoming, pause: &mut Duration) -> PeerError {
        let mut is_readable = false;
        let began = Instant::now();
        let failure = self.read_messages(body, &mut is_readable).await;
        let usual = self.shared.timing.redial;
        match is_readable {
            true if began.elapsed() > usual => *pause = Duration::ZERO,
            true => *pause = usual,
            false => {}
        }
        failure
    }

    async fn read_messages(&self, mut body: Incoming, is_readable: &mut bool) -> PeerError {
        let mut decoder = StreamDecoder::new(self.kind, self.shared.identity.member_id, self.peer_id);
        let mut buf = BytesMut::new();
        loop {
            let piece = match timeout(self.shared.timing.read, body.frame()).await {
                Err(_) => return timed_out("the peer's next sign of life").into(),
                Ok(None) => return io::Error::from(io::ErrorKind::UnexpectedEof).into(),
                Ok(Some(Err(error))) => return with_cause(error).into(),
                Ok(Some(Ok(frame))) => frame.into_data().unwrap_or_default(),
            };
            self.shared.observer.received(self.peer_id, piece.len());
            if buf.is_empty() {
                buf = BytesMut::from(piece);
            } else {
                buf.extend_from_slice(&piece);
            }
            loop {
                let before = buf.len();
                let frame = match decoder.decode(&mut buf) {
                    Ok(Some(frame)) => frame,
                    Ok(None) => break,
                    Err(error) => return error.into(),
                };
                if !*is_readable {
                    *is_readable = true;
                    self.status.readable(self.activity());
                }
                if let Frame::Message(message) = frame {
                    if matches!(message.msg_type, MessageType::App | MessageType::Heartbeat) {
                        self.status.leads(message.term);
                    }
                    if message.msg_type == MessageType::App {
                        self.shared.observer.append_received(self.peer_id, before - buf.len());
                    }
                    // A stream has no response that could contain the refusal.
                    let _ = self.shared.handler.process(*message);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use stanchion_raft::Message;
    use stanchion_sync::Mutex;
    use tokio::net::TcpListener;

    use super::*;
    use crate::dialler::Dialler;
    use crate::handler::{Handler, Refused, SnapshotOutcome, SnapshotSink, Unobserved};
    use crate::identity::Identity;
    use crate::refusals::Refusals;
    use crate::shared::{Schedule, Timing};
    use crate::url::parse_all;
    use crate::version::ServerVersion;

    /// Records the reports that a leader has ended.
    #[derive(Default)]
    struct Ended(Mutex<Vec<(u64, u64)>>);

    impl Handler for Ended {
        fn process(&self, _: Message) -> Result<(), Refused> {
            Ok(())
        }
        fn is_removed(&self, _: u64) -> bool {
            false
        }
        fn report_unreachable(&self, _: u64) {}
        fn leader_ended(&self, member_id: u64, term: u64, _: Instant) -> bool {
            self.0.lock().push((member_id, term));
            true
        }
        fn report_snapshot(&self, _: u64, _: SnapshotOutcome) {}
        fn removed_by(&self, _: u64) {}
        fn receive_snapshot(&self, _: &Message) -> io::Result<Box<dyn SnapshotSink>> {
            Err(io::ErrorKind::Unsupported.into())
        }
    }

    #[tokio::test]
    async fn the_end_of_a_leader_is_reported_if_nothing_is_left_of_it() {
        let (first, second) = (
            TcpListener::bind("127.0.0.1:0").await.unwrap(),
            TcpListener::bind("127.0.0.1:0").await.unwrap(),
        );
        let urls = [&first, &second].map(|listener| format!("http://{}", listener.local_addr().unwrap()));
        let handler = Arc::new(Ended::default());
        let shared = Arc::new(Shared {
            identity: Identity {
                cluster_id: 1,
                member_id: 1,
                version: ServerVersion::new(3, 7, 1),
                peer_urls: Vec::new(),
            },
            timing: Timing::for_election(Duration::from_secs(60)),
            dialler: Dialler::default(),
            handler: handler.clone(),
            observer: Arc::new(Unobserved),
            refusals: Refusals::default(),
            schedule: Schedule::new(),
        });
        let reader = Reader {
            kind: StreamKind::Message,
            peer_id: 2,
            status: Arc::new(Status::new(2, shared.observer.clone())),
            urls: Arc::new(UrlPick::new(parse_all(&urls).unwrap())),
            heard: Arc::default(),
            shared,
        };
        let reports = async || {
            while let Some(pause) = reader.report_end().await
                && handler.0.lock().is_empty()
            {
                tokio::time::sleep(pause).await;
            }
            std::mem::take(&mut *handler.0.lock())
        };
        let open = || [Opener::Peer, Opener::Own].map(|opener| reader.status.open_stream(opener));
        reader.status.leads(5);
        drop((first, open()));
        assert_eq!(reports().await, [], "one of its addresses accepts connections");
        drop(second);
        let [from_peer, from_here] = open();
        drop(from_here);
        assert_eq!(reports().await, [], "a stream from the peer is open, so only a proxy has ended");
        drop(from_peer);
        let began = Instant::now();
        assert_eq!(reports().await, [(2, 5)]);
        assert!(began.elapsed() > CONFIRMATION / 2, "a live peer has no time to return");
        let follower = Reader { status: Arc::new(Status::new(2, reader.shared.observer.clone())), ..reader };
        drop([Opener::Peer, Opener::Own].map(|opener| follower.status.open_stream(opener)));
        assert_eq!(follower.report_end().await, None, "it has never led");
    }
}
