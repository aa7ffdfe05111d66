//! HTTP/2 client that builds its own frames. Client libraries cannot send such frames in one piece after a
//! pause.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

pub(crate) const DATA: u8 = 0;
pub(crate) const HEADERS: u8 = 1;
pub(crate) const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
pub(crate) const PING: u8 = 6;
const GOAWAY: u8 = 7;
pub(crate) const WINDOW_UPDATE: u8 = 8;

pub(crate) const END_STREAM: u8 = 1;
pub(crate) const END_HEADERS: u8 = 4;
const ACK: u8 = 1;

/// Maximum flow-control window.
pub(crate) const ANY: u32 = i32::MAX as u32;

/// Opens a connection and waits for the server's settings. The server may send `window` bytes per stream.
pub(crate) async fn connect(address: &str, window: u32) -> TcpStream {
    let mut connection = TcpStream::connect(address).await.unwrap();
    let mut frames = Frames(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec());
    frames.add(SETTINGS, 0, 0, &[&[0, 4][..], &window.to_be_bytes()].concat());
    frames.add(WINDOW_UPDATE, 0, 0, &(1u32 << 30).to_be_bytes());
    frames.send(&mut connection).await;
    while receive(&mut connection).await.0 != SETTINGS {}
    let mut learned = Frames::default();
    learned.add(SETTINGS, ACK, 0, &[]);
    learned.send(&mut connection).await;
    connection
}

/// Frames to be sent.
#[derive(Default)]
pub(crate) struct Frames(Vec<u8>);

impl Frames {
    pub(crate) fn add(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        self.0.extend(&(payload.len() as u32).to_be_bytes()[1..]);
        self.0.extend([kind, flags]);
        self.0.extend(stream.to_be_bytes());
        self.0.extend(payload);
    }

    /// Adds the headers of a gRPC call. `path` must be shorter than 127 bytes.
    pub(crate) fn call(&mut self, stream: u32, path: &str) {
        self.request(0, stream, "POST", path);
    }

    /// Adds the headers of a request. `method` and `path` must be shorter than 127 bytes.
    pub(crate) fn request(&mut self, flags: u8, stream: u32, method: &str, path: &str) {
        // The names and `http` are from HPACK's static table; method and path are literals.
        let mut head = vec![0x86];
        for (name, value) in [(0x02, method), (0x04, path)] {
            head.extend([name, value.len() as u8]);
            head.extend(value.as_bytes());
        }
        head.extend(b"\x0f\x10\x10application/grpc");
        self.add(HEADERS, END_HEADERS | flags, stream, &head);
    }

    /// Adds a frame with one gRPC message.
    pub(crate) fn message(&mut self, flags: u8, stream: u32, message: &[u8]) {
        let prefixed = [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat();
        self.add(DATA, flags, stream, &prefixed);
    }

    pub(crate) async fn send(self, to: &mut TcpStream) {
        to.write_all(&self.0).await.unwrap();
    }
}

/// Receives the next frame: type, flags, stream and payload.
pub(crate) async fn receive(from: &mut TcpStream) -> (u8, u8, u32, Vec<u8>) {
    let mut head = [0; 9];
    from.read_exact(&mut head).await.unwrap();
    let [a, b, c, kind, flags, stream @ ..] = head;
    let mut payload = vec![0; u32::from_be_bytes([0, a, b, c]) as usize];
    from.read_exact(&mut payload).await.unwrap();
    assert_ne!(kind, GOAWAY, "{}", payload.escape_ascii());
    (kind, flags, u32::from_be_bytes(stream), payload)
}
