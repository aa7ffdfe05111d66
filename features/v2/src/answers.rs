//! Forms of answers.

use http::header::{ALLOW, LOCATION};
use http::{HeaderValue, Method, StatusCode};
use serde::Serialize;
use stanchion_front::{HttpResponse, http_response};
use tonic::body::Body;

pub(crate) const JSON: &str = "application/json";
const PLAIN: &str = "text/plain; charset=utf-8";
const HTML: &str = "text/html; charset=utf-8";

/// An answer in JSON.
pub(crate) fn json(status: StatusCode, body: impl Into<bytes::Bytes>) -> HttpResponse {
    http_response(status, JSON, body)
}

/// An answer with `value` in JSON.
pub(crate) fn json_of(status: StatusCode, value: &impl Serialize) -> HttpResponse {
    match serde_json::to_vec(value) {
        Ok(body) => json(status, body),
        Err(error) => message(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()),
    }
}

/// An error of all requests except those for keys. It has a message, but no code.
pub(crate) fn message(status: StatusCode, message: &str) -> HttpResponse {
    json(status, serde_json::json!({ "message": message }).to_string())
}

/// An answer in plain text.
pub(crate) fn text(status: StatusCode, body: impl Into<bytes::Bytes>) -> HttpResponse {
    http_response(status, PLAIN, body)
}

/// An answer without body.
pub(crate) fn empty(status: StatusCode) -> HttpResponse {
    let mut response = HttpResponse::new(Body::empty());
    *response.status_mut() = status;
    response
}

/// Answer to an unknown path.
pub(crate) fn not_found() -> HttpResponse {
    text(StatusCode::NOT_FOUND, "404 page not found\n")
}

/// Answer to a method other than `allowed`.
pub(crate) fn method_not_allowed(allowed: &'static str) -> HttpResponse {
    let mut response = text(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed\n");
    response.headers_mut().insert(ALLOW, HeaderValue::from_static(allowed));
    response
}

/// Sends the client to another path, as Go's HTTP server does.
pub(crate) fn moved(method: &Method, location: &str) -> HttpResponse {
    let Ok(value) = HeaderValue::from_str(location) else { return not_found() };
    let mut response = if matches!(*method, Method::GET | Method::HEAD) {
        let location = location.replace('&', "&amp;").replace('\'', "&#39;");
        let body = format!("<a href=\"{location}\">Moved Permanently</a>.\n\n");
        http_response(StatusCode::MOVED_PERMANENTLY, HTML, body)
    } else {
        empty(StatusCode::MOVED_PERMANENTLY)
    };
    response.headers_mut().insert(LOCATION, value);
    response
}

/// The id of a member or a cluster as a header.
pub(crate) fn hexadecimal(id: u64) -> HeaderValue {
    HeaderValue::from_str(&format!("{id:x}")).unwrap_or_else(|_| HeaderValue::from_static("0"))
}
