//! HTTP headers and trailers of a gRPC status.

use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use tonic::Status;

const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
const GRPC_MESSAGE: HeaderName = HeaderName::from_static("grpc-message");
/// As the gRPC specification requires, `%` and bytes outside 0x20 to 0x7E are escaped. `tonic` also escapes spaces and
/// other characters, which Erlang's client does not decode.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');

/// Adds `grpc-status` and `grpc-message` to `headers`.
pub(crate) fn add(headers: &mut HeaderMap, status: &Status) {
    headers.insert(GRPC_STATUS, HeaderValue::from(status.code() as i32));
    if !status.message().is_empty()
        && let Ok(message) = HeaderValue::try_from(utf8_percent_encode(status.message(), ESCAPED).to_string())
    {
        headers.insert(GRPC_MESSAGE, message);
    }
}

/// Trailers of a successful call.
pub(crate) fn succeeded() -> HeaderMap {
    HeaderMap::from_iter([(GRPC_STATUS, HeaderValue::from_static("0"))])
}

/// Trailers of a failed call.
pub(crate) fn failed(status: &Status) -> HeaderMap {
    let mut trailers = HeaderMap::new();
    add(&mut trailers, status);
    trailers
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    #[test]
    fn only_unprintable_bytes_and_percent_signs_are_encoded() {
        for (message, expected) in [
            ("election: no leader", "election: no leader"),
            ("a \"b\" <c> {d} #e? `f` ~", "a \"b\" <c> {d} #e? `f` ~"),
            ("100%\r\n\u{7f}é", "100%25%0D%0A%7F%C3%A9"),
        ] {
            let mut headers = HeaderMap::new();
            add(&mut headers, &Status::not_found(message));
            assert_eq!(
                (&headers["grpc-status"], &headers["grpc-message"]),
                (&"5".parse().unwrap(), &expected.parse().unwrap())
            );
            let read = Status::from_header_map(&headers).unwrap();
            assert_eq!((read.code(), read.message()), (Code::NotFound, message));
        }
    }

    #[test]
    fn an_empty_message_has_no_header() {
        let mut headers = HeaderMap::new();
        add(&mut headers, &Status::unavailable(""));
        assert_eq!(headers.len(), 1);
    }
}
