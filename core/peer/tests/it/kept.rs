//! Reuse of connections, also after the other side has closed one.

use stanchion_peer::Asker;
use stanchion_raft::MessageType;
use tokio::io::{AsyncWriteExt as _, Interest};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::harness::{Event, Node, SOON, message, read_until};

/// Behaviour of the test server for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Answered,
    AnsweredAndClosed,
    /// It closes the connection without a response.
    Closed,
}

/// First lines of requests by connection, in the order of first use.
type Asked = Vec<Vec<String>>;

/// Test server. `fate` decides by the number of the request on its connection.
struct ByHand {
    url: String,
    asked: watch::Sender<Asked>,
}

impl ByHand {
    async fn start(fate: fn(usize) -> Fate) -> ByHand {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let asked = watch::Sender::default();
        let seen = asked.clone();
        tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                tokio::spawn(converse(stream, seen.clone(), fate));
            }
        });
        ByHand { url, asked }
    }

    /// Number of requests that begin with this text, by connection. Connections without any are omitted.
    fn asked(&self, beginning: &str) -> Vec<usize> {
        counts(&self.asked.borrow(), beginning)
    }

    async fn until_asked(&self, beginning: &str, enough: impl Fn(&[usize]) -> bool) {
        let mut asked = self.asked.subscribe();
        let waiting = asked.wait_for(|all| enough(&counts(all, beginning)));
        tokio::time::timeout(SOON, waiting).await.unwrap().unwrap();
    }
}

fn counts(all: &Asked, beginning: &str) -> Vec<usize> {
    let counts = all.iter().map(|lines| lines.iter().filter(|line| line.starts_with(beginning)).count());
    counts.filter(|count| *count > 0).collect()
}

async fn converse(mut stream: TcpStream, asked: watch::Sender<Asked>, fate: fn(usize) -> Fate) {
    let mut place = None;
    for number in 0.. {
        let Some(line) = request(&mut stream).await else { return };
        let answer = if line.starts_with("POST /raft ") {
            "HTTP/1.1 204 No Content\r\n\r\n".to_owned()
        } else {
            let versions = r#"{"etcdserver":"3.7.1","etcdcluster":"3.7.0","storage":"3.7.0"}"#;
            let body = if line.starts_with("GET /version ") { versions } else { "[]" };
            format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len())
        };
        asked.send_modify(|asked| {
            let place = *place.get_or_insert_with(|| {
                asked.push(Vec::new());
                asked.len() - 1
            });
            asked[place].push(line);
        });
        let fate = fate(number);
        if fate == Fate::Closed {
            return;
        }
        stream.write_all(answer.as_bytes()).await.unwrap();
        if fate == Fate::AnsweredAndClosed {
            return;
        }
    }
}

/// Reads a request and returns its first line; `None` at the end of the connection.
async fn request(stream: &mut TcpStream) -> Option<String> {
    let length = |seen: &[u8]| -> Option<usize> {
        let text = String::from_utf8_lossy(seen);
        let (head, _) = text.split_once("\r\n\r\n")?;
        let body =
            head.lines().find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
        Some(head.len() + 4 + body.unwrap_or(0))
    };
    let seen = read_until(stream, |seen| length(seen).is_some_and(|length| seen.len() >= length)).await;
    Some(String::from_utf8_lossy(&seen).lines().next()?.to_owned())
}

fn asker() -> Asker {
    Asker::new(SOON)
}

#[tokio::test]
async fn questions_share_a_connection() {
    let member = ByHand::start(|_| Fate::Answered).await;
    let asker = asker();
    for _ in 0..5 {
        // Clones share connections and have their own time limits.
        asker.within(2 * SOON).version(&member.url).await.unwrap();
    }
    assert_eq!(member.asked("GET /version"), [5]);
}

#[tokio::test]
async fn a_question_on_a_connection_that_was_closed_is_put_again() {
    // The server closes the connection after a response or instead of one. The client notices it before or
    // during the next request.
    for fate in [(|_| Fate::AnsweredAndClosed) as fn(usize) -> Fate, |number| {
        if number == 0 { Fate::Answered } else { Fate::Closed }
    }] {
        let member = ByHand::start(fate).await;
        let asker = asker();
        for _ in 0..3 {
            asker.version(&member.url).await.unwrap();
        }
        assert!(member.asked("GET /version").len() >= 2, "{:?}", member.asked("GET /version"));
    }
}

#[tokio::test]
async fn a_new_connection_that_gives_no_answer_is_an_error() {
    let member = ByHand::start(|_| Fate::Closed).await;
    asker().version(&member.url).await.unwrap_err();
    assert_eq!(member.asked("GET /version"), [1]);
}

/// A repeated promotion would fail, because the member already votes.
#[tokio::test]
async fn a_promotion_is_asked_for_once_on_a_connection_of_its_own() {
    let member = ByHand::start(|number| if number == 0 { Fate::Answered } else { Fate::Closed }).await;
    let asker = asker();
    asker.version(&member.url).await.unwrap();
    assert!(asker.promote(&member.url, 1, None).await.unwrap().is_empty());
    assert_eq!(member.asked("POST /members/promote/1"), [1]);
    assert_eq!(member.asked("").len(), 2, "the kept connection was not used");
}

#[tokio::test]
async fn posts_share_the_connections_of_their_senders() {
    let member = ByHand::start(|_| Fate::Answered).await;
    let node = Node::start(1).await;
    node.transport.add_remote(2, std::slice::from_ref(&member.url));
    for index in 0..12 {
        node.transport.send([message(MessageType::Heartbeat, 1, 2, index)]);
        member.until_asked("POST /raft ", |posts| posts.iter().sum::<usize>() as u64 == index + 1).await;
    }
    // Four senders are active.
    assert!(member.asked("POST /raft ").len() <= 4);
}

#[tokio::test]
async fn a_post_on_a_connection_that_was_closed_goes_again() {
    let member = ByHand::start(|number| if number == 0 { Fate::Answered } else { Fate::Closed }).await;
    let mut node = Node::start(1).await;
    node.transport.add_remote(2, std::slice::from_ref(&member.url));
    for index in 0..12 {
        node.transport.send([message(MessageType::Heartbeat, 1, 2, index)]);
        // Each connection accepts one request.
        member.until_asked("POST /raft ", |posts| posts.len() as u64 == index + 1).await;
    }
    assert!(node.events.try_recv().is_err(), "nothing was lost");
    assert!(member.asked("POST /raft ").contains(&2), "a kept connection was tried");
}

#[tokio::test]
async fn a_proposal_without_a_response_is_not_posted_again() {
    let member = ByHand::start(|number| if number == 0 { Fate::Answered } else { Fate::Closed }).await;
    let mut node = Node::start(1).await;
    node.transport.add_remote(2, std::slice::from_ref(&member.url));
    node.transport.send([message(MessageType::Prop, 1, 2, 0)]);
    node.until_observed("active 2").await;
    node.transport.send([message(MessageType::Prop, 1, 2, 0)]);
    node.until(|event| *event == Event::Unreachable(2)).await;
    assert_eq!(member.asked("POST /raft "), [2]);
}

#[tokio::test]
async fn discarding_proposals_resets_their_posts() {
    let (mut node, silent) = (Node::start(1).await, TcpListener::bind("127.0.0.1:0").await.unwrap());
    node.transport.add_peer(2, &[format!("http://{}", silent.local_addr().unwrap())]).unwrap();
    node.transport.send([message(MessageType::Prop, 1, 2, 0)]);
    let mut others = Vec::new();
    let stream = loop {
        let (mut stream, _) = silent.accept().await.unwrap();
        if request(&mut stream).await.is_some_and(|line| line.starts_with("POST /raft ")) {
            break stream;
        }
        others.push(stream);
    };
    node.transport.discard_proposals(2);
    // A normal close would cause no error.
    tokio::time::timeout(SOON, stream.ready(Interest::ERROR)).await.unwrap().unwrap();
    assert!(node.events.try_recv().is_err(), "the post has not timed out");
}
