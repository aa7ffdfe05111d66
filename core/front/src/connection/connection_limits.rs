//! Limits of the HTTP library for client connections, set to the values of gRPC's Go server and Go's HTTP
//! server.
//!
//! With the library's defaults, a client that exceeds a limit loses its connection with all calls and lease
//! renewals. etcd keeps the connection in these cases:
//!
//! | limit | default | here | cause |
//! |---|---|---|---|
//! | abandoned calls in one read | 20 | 65,536 | deadlines pass while the server is paused |
//! | streams that the library resets | 1,024 | none | long life of a connection |
//! | small DATA frames in memory | 2,200 | 66,000 | thousands of lease keep-alives at once |
//! | headers of a gRPC call | 16 KiB | 16 MiB | large tokens |
//! | headers of an HTTP/1.1 request | 100, 408 KiB | 1,000, 1 MiB | large tokens, chains of proxies |
//! | pause between HTTP/1.1 requests | 300 s | none | pooled connections |
//! | unsent bytes of a stream | 400 KiB | 32 KiB | clients that do not read |

use hyper_util::rt::TokioTimer;
use hyper_util::server::conn::auto;
use stanchion_member::Budget;

use crate::Limits;
use crate::connection::executor::CallExecutor;

/// Maximum number of calls that clients may cancel before the server has processed them. Each uses about 1 kB
/// until then.
const ABANDONED_CALLS: usize = 65_536;

/// Flow-control window of a connection for unread request bytes, without those that wait for their turn. The library allows
/// half of the window for the overhead of small DATA frames, of which each counts as 256 bytes. `link_window` limits the bytes
/// on their way.
const CONNECTION_WINDOW: u32 = 32 << 20;

/// Smallest flow-control window of a stream for unread request bytes.
const STREAM_WINDOW: u32 = 256 << 10;

/// Largest window that HTTP/2 allows, in bytes.
const WINDOW_MAX: u32 = (1 << 31) - 1;

/// Length of a gRPC message prefix in bytes. It is the smallest DATA frame that clients send.
const SMALLEST_FRAME: u32 = 5;

// Flow control stops a client before one stream can exhaust the budget for small frames.
const _: () = assert!(STREAM_WINDOW / SMALLEST_FRAME * (256 - SMALLEST_FRAME) < CONNECTION_WINDOW / 2);

/// Maximum size of the headers of a gRPC call, in bytes, as in gRPC's Go server.
const GRPC_HEADER_BYTES: u32 = 16 << 20;

/// Maximum size of the head of an HTTP/1.1 request, in bytes, as in Go's HTTP server.
const HTTP1_HEADER_BYTES: usize = (1 << 20) + 4096;

/// Maximum number of headers in an HTTP/1.1 request. Go has no limit; the library reserves 64 bytes for each.
const HTTP1_HEADERS: usize = 1000;

/// Unsent response bytes at which a stream stops producing messages. A single message may be longer. One more
/// frame is prepared, so a stream uses about as much memory as in gRPC's Go server, whose write quota is 64
/// KiB.
const UNSENT_BYTES: usize = 32 << 10;

/// Returns the part of a connection's window for requests that wait for their turn, in bytes.
fn waiting_window(limits: &Limits) -> u32 {
    Budget(limits.client_memory).waiting().min((WINDOW_MAX - CONNECTION_WINDOW) as usize) as u32
}

/// Returns the window of a stream in bytes. The largest request needs one round trip if 1,024 of them can wait with full
/// windows, and 8 if 128 can. These shares also fit into the budget for small frames.
pub(crate) fn stream_window(limits: &Limits) -> u32 {
    let largest = u32::try_from(limits.max_message_bytes()).unwrap_or(u32::MAX);
    let window =
        |round_trips: u32, requests: u32| (largest / round_trips).min(waiting_window(limits) / requests);
    window(1, 1024).max(window(8, 128)).max(STREAM_WINDOW)
}

/// Creates a builder for connections that run their calls on `executor`.
pub(crate) fn builder(limits: &Limits, executor: CallExecutor) -> auto::Builder<CallExecutor> {
    let mut builder = auto::Builder::new(executor);
    builder
        .http1()
        .timer(TokioTimer::new())
        // Otherwise the library copies bodies, and their memory would count as free.
        .writev(true)
        .header_read_timeout(None)
        .max_headers(HTTP1_HEADERS)
        .max_buf_size(HTTP1_HEADER_BYTES);
    builder
        .http2()
        .timer(TokioTimer::new())
        .auto_date_header(false)
        .max_concurrent_streams(limits.max_concurrent_streams)
        .max_pending_accept_reset_streams(ABANDONED_CALLS)
        .max_local_error_reset_streams(None)
        // Waiting requests must not use up the window, because those that have their turn could then not arrive.
        .initial_connection_window_size(CONNECTION_WINDOW + waiting_window(limits))
        .initial_stream_window_size(stream_window(limits))
        .max_header_list_size(GRPC_HEADER_BYTES)
        .max_send_buf_size(UNSENT_BYTES)
        .keep_alive_interval(limits.keepalive_interval)
        .keep_alive_timeout(limits.keepalive_timeout);
    builder
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_of_a_stream_grows_with_the_memory_and_the_largest_request() {
        let kib = |memory_mib: usize, max_request_bytes| {
            stream_window(&Limits { client_memory: memory_mib << 20, max_request_bytes, ..Limits::default() })
                >> 10
        };
        assert_eq!([128, 512, 2048, 3072].map(|memory| kib(memory, 1536 << 10)), [256, 256, 1024, 1536]);
        assert_eq!([128, 512].map(|memory| kib(memory, 10 << 20)), [512, 1344]);
    }
}
