//! The headers of a gRPC call. The checks, their order and their errors are those of gRPC's Go server.

use std::time::Duration;

use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode};
use stanchion_member::refusal::DEADLINE;
use tokio::time::Instant;
use tonic::Status;

use crate::grpc::GrpcResponse;
use crate::grpc::message::{Answer, refused};

const GRPC_ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
const GRPC_TYPE: &[u8] = b"application/grpc";

/// The options of a call with valid headers.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Head {
    pub(super) deadline: Option<Instant>,
    /// The call has named gzip as its encoding.
    pub(super) has_gzip: bool,
    accepts_gzip: bool,
    has_unknown_encoding: bool,
    has_subtype: bool,
}

impl Head {
    /// Checks the headers of a request. The error is the response.
    pub(crate) fn of<B>(request: &Request<B>) -> Result<Head, Box<GrpcResponse>> {
        let mut head = Head::default();
        head.read(request).map(|()| head).map_err(|(code, status)| {
            let mut response = head.respond(request.headers(), Err(status));
            *response.status_mut() = code;
            Box::new(response)
        })
    }

    /// The last one of several values counts.
    fn read<B>(&mut self, request: &Request<B>) -> Result<(), (StatusCode, Status)> {
        let (mut is_grpc, mut hosts, mut timeout, mut malformed) = (false, 0, None, None);
        for (name, value) in request.headers() {
            match name.as_str() {
                "content-type" => {
                    is_grpc |= subtype(value).is_some();
                    self.has_subtype |= subtype(value).is_some_and(|it| !it.is_empty());
                }
                "grpc-encoding" => {
                    self.has_gzip = value == "gzip";
                    self.has_unknown_encoding = !matches!(value.as_bytes(), b"" | b"identity" | b"gzip");
                }
                "grpc-accept-encoding" => {
                    self.accepts_gzip |=
                        value.as_bytes().split(|it| *it == b',').any(|it| it.trim_ascii() == b"gzip")
                }
                "grpc-timeout" => match timeout_of(value) {
                    Ok(time) => timeout = Some(time),
                    Err(cause) => malformed = Some(format!("malformed grpc-timeout: {cause}")),
                },
                "host" => hosts += 1,
                name if name.ends_with("-bin") => malformed = check_binary(name, value).err().or(malformed),
                _ => {}
            }
        }
        if hosts > 1 {
            let authorities = request.uri().authority().iter().count();
            let counts = format!("num values of :authority: {authorities}, num values of host: {hosts}");
            let text = format!("{counts}, both must only have 1 value as per HTTP/2 spec");
            return Err((StatusCode::BAD_REQUEST, Status::internal(text)));
        }
        if !is_grpc {
            let text =
                format!("invalid gRPC request content-type {:?}", last(request.headers(), CONTENT_TYPE));
            return Err((StatusCode::UNSUPPORTED_MEDIA_TYPE, Status::invalid_argument(text)));
        }
        if let Some(text) = malformed {
            return Err((StatusCode::BAD_REQUEST, Status::internal(text)));
        }
        if request.method() != Method::POST {
            let method = request.method().as_str();
            let text = format!("Received a HEADERS frame with :method {method:?} which should be POST");
            return Err((StatusCode::METHOD_NOT_ALLOWED, Status::internal(text)));
        }
        if timeout == Some(Duration::ZERO) {
            return Err((StatusCode::OK, DEADLINE.into()));
        }
        self.deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        Ok(())
    }

    /// Whether the responses use gzip. etcd also sends it to a client that does not accept it, which fails the calls of tonic.
    pub(super) fn compresses(self) -> bool {
        self.has_gzip && self.accepts_gzip
    }

    /// Refuses an unknown encoding. This check follows that of the method's name.
    pub(super) fn check_encoding(self, headers: &HeaderMap) -> Result<(), Status> {
        if !self.has_unknown_encoding {
            return Ok(());
        }
        let name = last(headers, GRPC_ENCODING);
        Err(Status::unimplemented(format!("grpc: Decompressor is not installed for grpc-encoding {name:?}")))
    }

    /// Returns the time until the deadline.
    pub(super) fn time_left(self) -> Option<Duration> {
        self.deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()))
    }

    /// Completes the response to a request with these `headers`. It repeats their subtype and their encoding.
    pub(crate) fn respond(self, headers: &HeaderMap, result: Result<GrpcResponse, Status>) -> GrpcResponse {
        let mut response = result.unwrap_or_else(|status| refused(&status));
        if self.compresses() && !matches!(response.body(), Answer::Ended) {
            response.headers_mut().insert(GRPC_ENCODING, HeaderValue::from_static("gzip"));
        }
        if self.has_subtype
            && let Some(subtype) = headers.get_all(CONTENT_TYPE).iter().rev().find_map(subtype)
            && let Ok(kind) = HeaderValue::try_from([GRPC_TYPE, b"+", subtype].concat())
        {
            response.headers_mut().insert(CONTENT_TYPE, kind);
        }
        response
    }
}

fn last(headers: &HeaderMap, name: HeaderName) -> HeaderValue {
    headers.get_all(name).iter().next_back().cloned().unwrap_or(HeaderValue::from_static(""))
}

/// Returns the subtype of a content type, which may be empty, or `None` if the type is not gRPC.
fn subtype(kind: &HeaderValue) -> Option<&[u8]> {
    match kind.as_bytes().strip_prefix(GRPC_TYPE)? {
        subtype @ [] | [b'+' | b';', subtype @ ..] => Some(subtype),
        _ => None,
    }
}

/// Checks that a value is base64, with or without padding.
fn check_binary(name: &str, value: &HeaderValue) -> Result<(), String> {
    let text = value.as_bytes();
    let digits = text.iter().take_while(|it| it.is_ascii_alphanumeric() || b"+/".contains(it)).count();
    let at = match (digits % 4, &text[digits..]) {
        (0 | 2 | 3, b"") | (2, b"==") | (3, b"=") => return Ok(()),
        _ => digits.min(text.len() - 1),
    };
    Err(format!(
        "malformed binary metadata {value:?} in header {name:?}: illegal base64 data at input byte {at}"
    ))
}

/// Parses a timeout of at most eight digits.
fn timeout_of(value: &HeaderValue) -> Result<Duration, String> {
    let text = String::from_utf8_lossy(value.as_bytes());
    match (text.len(), text.strip_suffix(['H', 'M', 'S', 'm', 'u', 'n'])) {
        (..2, _) => Err(format!("transport: timeout string is too short: {value:?}")),
        (10.., _) => Err(format!("transport: timeout string is too long: {value:?}")),
        (_, None) => Err(format!("transport: timeout unit is not recognized: {value:?}")),
        (_, Some(number)) => parse_timeout(&text)
            .filter(|_| !number.starts_with('+'))
            .ok_or_else(|| format!("strconv.ParseUint: parsing {number:?}: invalid syntax")),
    }
}

/// Parses an integer followed by its unit: H, M, S, m, u or n.
pub(crate) fn parse_timeout(text: &str) -> Option<Duration> {
    let unit = text.chars().last()?;
    let number = text.strip_suffix(unit)?.parse::<u64>().ok()?;
    Some(match unit {
        'H' => Duration::from_secs(number.checked_mul(3600)?),
        'M' => Duration::from_secs(number.checked_mul(60)?),
        'S' => Duration::from_secs(number),
        'm' => Duration::from_millis(number),
        'u' => Duration::from_micros(number),
        'n' => Duration::from_nanos(number),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_headers_get_the_statuses_of_etcd() {
        for (method, name, value, expected) in [
            ("POST", "content-type", "application/grpc+proto", None),
            ("POST", "content-type", "application/grpc-web", Some("415 3")),
            ("POST", "grpc-timeout", "99999999H", None),
            ("POST", "grpc-timeout", "0n", Some("200 4")),
            ("POST", "grpc-timeout", "5", Some("400 13")),
            ("POST", "grpc-timeout", "+5S", Some("400 13")),
            ("POST", "grpc-timeout", "5é", Some("400 13")),
            ("POST", "trace-bin", "YQ", None),
            ("POST", "trace-bin", "YQ==", None),
            ("POST", "trace-bin", "YQ=", Some("400 13")),
            ("GET", "grpc-timeout", "0n", Some("405 13")),
        ] {
            let mut request =
                Request::builder().method(method).header(CONTENT_TYPE, GRPC_TYPE).body(()).unwrap();
            request.headers_mut().insert(name, value.parse().unwrap());
            let refusal = Head::of(&request).err().map(|response| {
                format!(
                    "{} {}",
                    response.status().as_u16(),
                    response.headers()["grpc-status"].to_str().unwrap()
                )
            });
            assert_eq!(refusal.as_deref(), expected, "{method} {name}: {value}");
        }
    }
}
