//! The gateway between clients and servers on loopback.

use std::net::SocketAddr;
use std::time::Duration;

use clap::Parser as _;
use stanchion_proxy::gateway::{Cli, Command, Gateway, StartError};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// Time limit that only failing tests reach.
const TIMEOUT: Duration = Duration::from_secs(60);

async fn open(flags: &[&str], listener: TcpListener) -> Result<Gateway, StartError> {
    let words = ["gateway", "start"].iter().chain(flags);
    let Command::Start(start) = Cli::try_parse_from(words).unwrap().command;
    Gateway::open(&start, listener).await
}

/// A running gateway.
struct Running {
    address: SocketAddr,
    stop: oneshot::Sender<()>,
    ended: JoinHandle<()>,
}

impl Running {
    async fn start(endpoints: &[SocketAddr], flags: &[&str], finish_timeout: Duration) -> Running {
        let endpoints: Vec<String> = endpoints.iter().map(ToString::to_string).collect();
        let endpoints = format!("--endpoints={}", endpoints.join(","));
        let listener = listen().await;
        let address = listener.local_addr().unwrap();
        let gateway = open(&[&[endpoints.as_str()], flags].concat(), listener).await.unwrap();
        let (stop, stopped) = oneshot::channel();
        let ended = tokio::spawn(async move {
            gateway.serve(1000, finish_timeout, stopped).await.unwrap();
        });
        Running { address, stop, ended }
    }

    async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.address).await.unwrap()
    }

    /// Connects and returns the data that the server sends until it closes the connection.
    async fn answer(&self) -> String {
        let mut text = String::new();
        let mut stream = self.connect().await;
        timeout(TIMEOUT, stream.read_to_string(&mut text)).await.unwrap().unwrap();
        text
    }
}

async fn listen() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").await.unwrap()
}

/// Sends `name` to each client and closes the connection.
fn serve_name(listener: TcpListener, name: &'static str) {
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            stream.write_all(name.as_bytes()).await.unwrap();
        }
    });
}

/// Returns a socket that refuses connections until it listens, and its address.
fn refusing() -> (TcpSocket, SocketAddr) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = socket.local_addr().unwrap();
    (socket, address)
}

#[tokio::test]
async fn endpoints_take_turns_and_a_failed_one_returns() {
    let (a, b, (c, address_c)) = (listen().await, listen().await, refusing());
    let addresses = [a.local_addr().unwrap(), address_c, b.local_addr().unwrap()];
    serve_name(a, "a");
    serve_name(b, "b");
    let gateway = Running::start(&addresses, &["--retry-delay=20ms"], TIMEOUT).await;
    // The second connection meets the failure, which starts a new round.
    for expected in ["a", "a", "b", "a", "b"] {
        assert_eq!(gateway.answer().await, expected);
    }
    serve_name(c.listen(16).unwrap(), "c");
    let returned = async { while gateway.answer().await != "c" {} };
    timeout(TIMEOUT, returned).await.expect("the endpoint is tried again");
    let mut answers = [gateway.answer().await, gateway.answer().await, gateway.answer().await];
    answers.sort();
    assert_eq!(answers, ["a", "b", "c"]);
}

#[tokio::test]
async fn a_cluster_that_restarts_is_reached_before_the_retry() {
    let (socket, address) = refusing();
    let gateway = Running::start(&[address], &["--retry-delay=1h"], TIMEOUT).await;
    assert_eq!(gateway.answer().await, "", "nobody answers, and the connection is closed");
    serve_name(socket.listen(16).unwrap(), "a");
    assert_eq!(gateway.answer().await, "a");
}

#[tokio::test]
async fn a_half_closed_connection_stays_open() {
    let server = listen().await;
    let gateway = Running::start(&[server.local_addr().unwrap()], &[], TIMEOUT).await;
    for client_closes_first in [true, false] {
        let client = gateway.connect().await;
        let (server, _) = server.accept().await.unwrap();
        let (mut first, mut second) = if client_closes_first { (client, server) } else { (server, client) };
        first.write_all(b"question").await.unwrap();
        first.shutdown().await.unwrap();
        let mut text = String::new();
        second.read_to_string(&mut text).await.unwrap();
        assert_eq!(text, "question");
        // The other direction still works after the end of the first one.
        for _ in 0..3 {
            second.write_all(b"answer").await.unwrap();
            let mut part = [0; 6];
            first.read_exact(&mut part).await.unwrap();
            assert_eq!(&part, b"answer");
        }
        drop(second);
        assert_eq!(first.read(&mut [0]).await.unwrap(), 0);
    }
}

#[tokio::test]
async fn both_directions_carry_all_bytes_at_once() {
    const LENGTH: usize = 8 << 20;
    let server = listen().await;
    let gateway = Running::start(&[server.local_addr().unwrap()], &[], TIMEOUT).await;
    let client = gateway.connect().await;
    let (server, _) = server.accept().await.unwrap();
    let exchange = |stream: TcpStream, factor: usize| async move {
        let (mut from, mut to) = stream.into_split();
        let byte = |at: usize, factor: usize| (at * factor % 251) as u8;
        let sent: Vec<u8> = (0..LENGTH).map(|at| byte(at, factor)).collect();
        let sending = tokio::spawn(async move {
            to.write_all(&sent).await.unwrap();
            to.shutdown().await.unwrap();
        });
        let mut received = Vec::new();
        from.read_to_end(&mut received).await.unwrap();
        sending.await.unwrap();
        let other = 10 - factor;
        assert_eq!(received.len(), LENGTH);
        assert!(received.iter().enumerate().all(|(at, found)| *found == byte(at, other)));
    };
    timeout(TIMEOUT, async { tokio::join!(exchange(client, 3), exchange(server, 7)) }).await.unwrap();
}

#[tokio::test]
async fn open_connections_may_finish_after_the_stop() {
    let server = listen().await;
    let gateway = Running::start(&[server.local_addr().unwrap()], &[], TIMEOUT).await;
    let mut client = gateway.connect().await;
    let (mut accepted, _) = server.accept().await.unwrap();
    gateway.stop.send(()).unwrap();
    while TcpStream::connect(gateway.address).await.is_ok() {}
    accepted.write_all(b"late").await.unwrap();
    drop(accepted);
    let mut text = String::new();
    client.read_to_string(&mut text).await.unwrap();
    assert_eq!(text, "late");
    drop(client);
    timeout(TIMEOUT, gateway.ended).await.unwrap().unwrap();
}

#[tokio::test]
async fn connections_that_do_not_finish_are_closed_at_the_limit() {
    let server = listen().await;
    let endpoint = server.local_addr().unwrap();
    let gateway = Running::start(&[endpoint], &[], Duration::from_millis(20)).await;
    let mut client = gateway.connect().await;
    let (mut accepted, _) = server.accept().await.unwrap();
    gateway.stop.send(()).unwrap();
    timeout(TIMEOUT, gateway.ended).await.unwrap().unwrap();
    assert_eq!(client.read(&mut [0]).await.unwrap(), 0);
    assert_eq!(accepted.read(&mut [0]).await.unwrap(), 0);
}

#[tokio::test]
async fn wrong_endpoints_are_refused_with_a_remedy() {
    let listener = listen().await;
    let port = listener.local_addr().unwrap().port();
    let everywhere = TcpListener::bind("0.0.0.0:0").await.unwrap();
    let own = format!("--endpoints=http://localhost:{port}");
    let on_all = format!("--endpoints=127.0.0.1:{}", everywhere.local_addr().unwrap().port());
    for (flags, listener, expected) in [
        (own.as_str(), listener, "is the address on which the gateway listens"),
        (&on_all, everywhere, "is the address on which the gateway listens"),
        ("--endpoints=localhost", listen().await, "invalid endpoint \"localhost\"; write HOST:PORT"),
        ("--endpoints=unix:/run/a.sock", listen().await, "invalid endpoint \"unix:/run/a.sock\""),
        ("--endpoints=", listen().await, "no endpoint is given"),
    ] {
        let error = open(&[flags], listener).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{flags}: {error}");
    }
}
