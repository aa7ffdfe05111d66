//! Plain HTTP on the client port: rules for all requests, version, metrics, and dispatch to the JSON gateway.

pub(crate) mod debug;
pub(crate) mod entrance;
pub(crate) mod health;
pub(crate) mod service;
pub(crate) mod websocket;

use std::io::Write as _;
use std::sync::Arc;
use std::time::SystemTime;

use flate2::Compression;
use flate2::write::GzEncoder;
use http::{HeaderMap, HeaderValue, Method, StatusCode, Uri};
use http_body_util::Full;
use tonic::body::Body;

use crate::connection::accept::CommonName;
use crate::http::entrance::Entrance;
use crate::{Front, HttpRequest, HttpResponse, methods};

pub(crate) const PLAIN: &str = "text/plain; charset=utf-8";
const JSON: &str = "application/json";
const HTML: &str = "text/html; charset=utf-8";
pub(crate) const METRICS: &str = "text/plain; version=0.0.4; charset=utf-8; escaping=underscores";

/// Serves a request on a client listener.
pub(crate) async fn serve(front: Arc<Front>, mut request: HttpRequest) -> HttpResponse {
    let mut service = front.service_for(request.uri().path());
    if let Some(uri) = service.as_ref().and_then(|service| service.forwards(&request)) {
        *request.uri_mut() = uri;
        service = None;
    }
    if service.is_none() && !unescape(&mut request) {
        return refusal(StatusCode::BAD_REQUEST, "400 Bad Request");
    }
    rewrite_beta(&mut request);
    if let Some(host) = unknown_host(&front, &request) {
        return misdirected(&host);
    }
    let cors = cors(&front, request.headers());
    let mut response = match service {
        _ if request.method() == Method::OPTIONS => HttpResponse::new(Body::empty()),
        Some(service) => {
            let entrance = Entrance::new(front, request.extensions(), service.reserved());
            service.answer(request, entrance).await
        }
        None => dispatch(front, request).await,
    };
    if let Some(origin) = cors {
        let headers = response.headers_mut();
        headers.insert(
            http::header::ACCESS_CONTROL_ALLOW_METHODS,
            HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE"),
        );
        headers.insert(http::header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        headers.insert(
            http::header::ACCESS_CONTROL_ALLOW_HEADERS,
            HeaderValue::from_static("accept, content-type, authorization"),
        );
    }
    response
}

/// Serves a request on a metrics listener.
pub(crate) async fn serve_metrics(front: Arc<Front>, mut request: HttpRequest) -> HttpResponse {
    let service = front.service_for(request.uri().path());
    if let Some(service) = service.filter(|service| service.serves_metrics()) {
        // Certificates identify no callers here.
        return service.answer(request, Entrance::new(front, &http::Extensions::new(), None)).await;
    }
    if !unescape(&mut request) {
        return refusal(StatusCode::BAD_REQUEST, "400 Bad Request");
    }
    match request.uri().path() {
        "/metrics" => metrics(&front, request.headers()),
        path if path == "/health" || health::is_check(path) => dispatch(front, request).await,
        _ => not_found(),
    }
}

/// Error for clients with a certificate. The gateway ignores certificates, so the client would act as another
/// user.
const COMMON_NAME_IGNORED: &str =
    "CommonName of client sending a request against gateway will be ignored and not used as expected";

fn has_common_name(request: &HttpRequest) -> bool {
    request.extensions().get::<CommonName>().is_some_and(|CommonName(name)| !name.is_empty())
}

async fn dispatch(front: Arc<Front>, request: HttpRequest) -> HttpResponse {
    let path = request.uri().path();
    if let Some(cleaned) = cleaned(path) {
        return redirect(&request, &cleaned);
    }
    if path.starts_with("/v3/") && front.limits.gateway {
        if front.limits.client_cert_auth && front.backend.auth_is_enabled() && has_common_name(&request) {
            return refusal(StatusCode::BAD_REQUEST, COMMON_NAME_IGNORED);
        }
        if websocket::is_asked_for(request.headers()) {
            return websocket::serve(front, request);
        }
        return methods::serve_json(front, request).await;
    }
    if path == "/metrics" {
        return metrics(&front, request.headers());
    }
    if path == "/config/local/log"
        && let Some(log) = &front.log
    {
        let entrance = Entrance::new(front.clone(), request.extensions(), None);
        return debug::set_log_level(log, request, entrance).await;
    }
    let known = matches!(path, "/version" | "/health" | "/debug/vars") || health::is_check(path);
    if !known {
        return not_found();
    }
    if request.method() != Method::GET {
        return method_not_allowed("GET");
    }
    let query = health::Query::of(&request);
    match path {
        "/version" => version(&front),
        "/debug/vars" => debug::vars(&front),
        "/health" => health::health(&front, &query).await,
        path => health::checks(&front, path, &query).await,
    }
}

/// Decodes escapes such as `%2F` in the path, as Go's HTTP server does before routing. Returns `false` if an
/// escape is malformed.
fn unescape(request: &mut HttpRequest) -> bool {
    let uri = request.uri();
    if !uri.path().contains('%') {
        return true;
    }
    let Ok(path) = unescaped(uri.path().as_bytes()) else { return false };
    let path = String::from_utf8_lossy(&path).into_owned();
    let whole = match uri.query() {
        Some(query) => format!("{path}?{query}"),
        None => path.clone(),
    };
    // No route contains a character that must be escaped. Such a path is left as it is and leads to 404.
    if let Ok(decoded) = whole.parse::<Uri>()
        && decoded.path() == path
    {
        *request.uri_mut() = decoded;
    }
    true
}

/// Decodes escapes such as `%2F`.
///
/// # Errors
/// The first `%` that lacks two hexadecimal digits, with the two bytes after it. Go refuses such a text.
pub fn unescaped(text: &[u8]) -> Result<Vec<u8>, &[u8]> {
    let mut escapes =
        (0..text.len()).filter(|at| text[*at] == b'%').map(|at| &text[at..text.len().min(at + 3)]);
    match escapes.find(|escape| escape.len() < 3 || !escape[1..].iter().all(u8::is_ascii_hexdigit)) {
        Some(malformed) => Err(malformed),
        None => Ok(percent_encoding::percent_decode(text).collect()),
    }
}

fn rewrite_beta(request: &mut HttpRequest) {
    let uri = request.uri();
    let Some(rest) = uri.path_and_query().and_then(|p| p.as_str().strip_prefix("/v3beta/")) else { return };
    if let Ok(rewritten) = format!("/v3/{rest}").parse() {
        *request.uri_mut() = rewritten;
    }
}

fn allows_all(list: &[String]) -> bool {
    list.is_empty() || list.iter().any(|entry| entry == "*")
}

/// Marks requests that arrived over TLS. They need no host check, because browsers verify the server's
/// certificate.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Encrypted;

/// Returns the host of a request if it is missing in the whitelist.
fn unknown_host(front: &Front, request: &HttpRequest) -> Option<String> {
    let allowed = &front.limits.host_whitelist;
    if allows_all(allowed) || request.extensions().get::<Encrypted>().is_some() {
        return None;
    }
    let host = request.headers().get("host").map(|h| String::from_utf8_lossy(h.as_bytes()).into_owned());
    let host = host.unwrap_or_default();
    let name = match host.rsplit_once(':') {
        Some((name, port)) if !port.ends_with(']') => name,
        _ => &host,
    };
    let name = name.trim_start_matches('[').trim_end_matches(']');
    (!allowed.iter().any(|entry| entry == name)).then(|| name.to_owned())
}

fn misdirected(host: &str) -> HttpResponse {
    let body = format!(
        "\netcd received your request, but the Host header was unrecognized.\n\n\
         To fix this, choose one of the following options:\n\
         - Enable TLS, then any HTTPS request will be allowed.\n\
         - Add the hostname you want to use to the whitelist in settings.\n  - e.g. etcd --host-whitelist {host:?}\n\n\
         This requirement has been added to help prevent \"DNS Rebinding\" attacks (CVE-2018-5702).\n"
    );
    refusal(StatusCode::MISDIRECTED_REQUEST, body)
}

/// Returns the origin that may read the response, if any.
fn cors(front: &Front, headers: &HeaderMap) -> Option<HeaderValue> {
    let allowed = &front.limits.cors;
    if allows_all(allowed) {
        return Some(HeaderValue::from_static("*"));
    }
    let origin = headers.get("origin")?;
    allowed.iter().any(|entry| entry.as_bytes() == origin.as_bytes()).then(|| origin.clone())
}

fn version(front: &Front) -> HttpResponse {
    let versions = front.backend.versions();
    let body = format!(
        r#"{{"etcdserver":"{}","etcdcluster":"{}","storage":"{}"}}"#,
        versions.server,
        versions.cluster.as_deref().unwrap_or("not_decided"),
        versions.storage.as_deref().unwrap_or("unknown"),
    );
    text(StatusCode::OK, JSON, body)
}

/// Returns the metrics. They are compressed if the client accepts gzip, because they are large and
/// repetitive.
fn metrics(front: &Front, headers: &HeaderMap) -> HttpResponse {
    let plain = front.metrics_text();
    let accepted = headers.get_all("accept-encoding").iter().filter_map(|value| value.to_str().ok());
    if !accepted.flat_map(|value| value.split(',')).any(|coding| coding.trim() == "gzip") {
        return dated(text(StatusCode::OK, METRICS, plain));
    }
    let mut packed = GzEncoder::new(Vec::with_capacity(plain.len() / 8), Compression::fast());
    match packed.write_all(&plain).and_then(|()| packed.finish()) {
        Ok(packed) => {
            let mut response = dated(text(StatusCode::OK, METRICS, packed));
            response.headers_mut().insert("content-encoding", HeaderValue::from_static("gzip"));
            response
        }
        Err(error) => text(StatusCode::INTERNAL_SERVER_ERROR, PLAIN, format!("{error}\n")),
    }
}

/// Adds the present time, with which tools compare the times in metrics. hyper's own header stands still after the clock is
/// set back.
fn dated(mut response: HttpResponse) -> HttpResponse {
    let date = HeaderValue::try_from(httpdate::fmt_http_date(SystemTime::now()));
    response.headers_mut().extend(date.ok().map(|date| (http::header::DATE, date)));
    response
}

pub(crate) fn method_not_allowed(allowed: &'static str) -> HttpResponse {
    let mut response = refusal(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed\n");
    response.headers_mut().insert("allow", HeaderValue::from_static(allowed));
    response
}

/// Response for an unknown path.
pub(crate) fn not_found() -> HttpResponse {
    refusal(StatusCode::NOT_FOUND, "404 page not found\n")
}

/// Creates an error response in plain text, with the extra header of Go's HTTP server.
pub(crate) fn refusal(status: StatusCode, body: impl Into<bytes::Bytes>) -> HttpResponse {
    let mut response = text(status, PLAIN, body);
    response.headers_mut().insert("x-content-type-options", HeaderValue::from_static("nosniff"));
    response
}

/// Returns the path without duplicate slashes and dot segments, or `None` if it has none. A trailing slash is
/// kept.
fn cleaned(path: &str) -> Option<String> {
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    let mut cleaned = format!("/{}", parts.join("/"));
    if path.ends_with('/') && !cleaned.ends_with('/') {
        cleaned.push('/');
    }
    (cleaned != path).then_some(cleaned)
}

/// Redirects the client to the cleaned path, as Go's HTTP server does.
fn redirect(request: &HttpRequest, cleaned: &str) -> HttpResponse {
    let location = match request.uri().query() {
        Some(query) => format!("{cleaned}?{query}"),
        None => cleaned.to_owned(),
    };
    let Ok(value) = HeaderValue::from_str(&location) else { return not_found() };
    let mut response = if matches!(*request.method(), Method::GET | Method::HEAD) {
        let body = format!("<a href=\"{}\">Temporary Redirect</a>.\n\n", escaped(&location));
        text(StatusCode::TEMPORARY_REDIRECT, HTML, body)
    } else {
        let mut response = HttpResponse::new(Body::empty());
        *response.status_mut() = StatusCode::TEMPORARY_REDIRECT;
        response
    };
    response.headers_mut().insert("location", value);
    response
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&#34;")
        .replace('\'', "&#39;")
}

/// Creates a response with a body of the content type `kind`.
pub fn text(status: StatusCode, kind: &'static str, body: impl Into<bytes::Bytes>) -> HttpResponse {
    let mut response = HttpResponse::new(Body::new(Full::new(body.into())));
    *response.status_mut() = status;
    response.headers_mut().insert("content-type", HeaderValue::from_static(kind));
    response
}

#[cfg(test)]
mod tests {
    use super::{cleaned, unescaped};

    #[test]
    fn escapes_are_decoded_once() {
        assert_eq!(unescaped(b"/v3/kv%2Frange").unwrap(), b"/v3/kv/range");
        assert_eq!(unescaped(b"/%76%65%252F").unwrap(), b"/ve%2F");
        for wrong in ["/%", "/%2", "/%zz", "/%+1", "/%é"] {
            assert_eq!(unescaped(wrong.as_bytes()), Err(&wrong.as_bytes()[1..]), "{wrong}");
        }
    }

    #[test]
    fn unclean_paths_are_redirected() {
        for path in ["/", "/v3/kv/range", "/v3/kv/range/", "/version"] {
            assert_eq!(cleaned(path), None, "{path}");
        }
        for (path, clean) in [
            ("/v3//kv/range", "/v3/kv/range"),
            ("//", "/"),
            ("/v3/./kv/../kv/range/", "/v3/kv/range/"),
            ("/../../version", "/version"),
        ] {
            assert_eq!(cleaned(path).as_deref(), Some(clean), "{path}");
        }
    }
}
