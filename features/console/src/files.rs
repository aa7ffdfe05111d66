//! The static files of the pages.

use std::sync::LazyLock;

use http::header::{self, HeaderName, HeaderValue};
use http::{Method, StatusCode};
use http_body_util::Full;
use sha2::{Digest as _, Sha256};
use stanchion_front::{HttpRequest, HttpResponse};
use tonic::body::Body;

use crate::ROOT;

const HTML: &str = "text/html; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";
const SVG: &str = "image/svg+xml";

/// Only files of this server may be loaded, and no page of another server may contain the console.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self'; \
                      form-action 'none'; frame-ancestors 'none'; base-uri 'none'";

struct File {
    /// Name in the URL; empty for the first page.
    name: &'static str,
    kind: &'static str,
    content: &'static [u8],
}

macro_rules! files {
    ($($script:literal,)*) => {
        &[
            File { name: "", kind: HTML, content: include_bytes!("../pages/index.html") },
            File { name: "style.css", kind: CSS, content: include_bytes!("../pages/style.css") },
            File { name: "icon.svg", kind: SVG, content: include_bytes!("../pages/icon.svg") },
            $(File { name: $script, kind: SCRIPT, content: include_bytes!(concat!("../pages/", $script)) },)*
        ]
    };
}

const FILES: &[File] = files! {
    "access.js",
    "api.js",
    "backup.js",
    "change.js",
    "chart.js",
    "checks.js",
    "clients.js",
    "code.js",
    "commands.js",
    "diff.js",
    "dom.js",
    "edit.js",
    "expiring.js",
    "forms.js",
    "history.js",
    "json.js",
    "keys.js",
    "kubernetes.js",
    "label.js",
    "leases.js",
    "load.js",
    "locks.js",
    "login.js",
    "main.js",
    "maintenance.js",
    "overview.js",
    "protobuf.js",
    "search.js",
    "space.js",
    "status.js",
    "table.js",
    "text.js",
    "topology.js",
    "tree.js",
    "undo.js",
    "users.js",
    "value.js",
    "watching.js",
    "yaml.js",
};

/// Entity tags in the order of [`FILES`].
static TAGS: LazyLock<Vec<HeaderValue>> = LazyLock::new(|| {
    let tag = |file: &File| {
        let digest = Sha256::digest(file.content);
        let digits = hex::encode(&digest[..8]);
        HeaderValue::try_from(format!("\"{digits}\"")).expect("digits are valid in a header")
    };
    FILES.iter().map(tag).collect()
});

/// Answers a request for a file.
pub(crate) fn answer(request: &HttpRequest) -> HttpResponse {
    let Some(name) = request.uri().path().strip_prefix(ROOT) else {
        let mut response = empty(StatusCode::PERMANENT_REDIRECT);
        response.headers_mut().insert(header::LOCATION, HeaderValue::from_static(ROOT));
        return response;
    };
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        return empty(StatusCode::METHOD_NOT_ALLOWED);
    }
    let Some(place) = FILES.iter().position(|file| file.name == name) else {
        return empty(StatusCode::NOT_FOUND);
    };
    let (file, tag) = (&FILES[place], &TAGS[place]);
    let mut response = if request.headers().get(header::IF_NONE_MATCH) == Some(tag) {
        empty(StatusCode::NOT_MODIFIED)
    } else {
        HttpResponse::new(Body::new(Full::new(file.content.into())))
    };
    let headers = response.headers_mut();
    let fixed: [(HeaderName, &'static str); 6] = [
        (header::CONTENT_TYPE, file.kind),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
        (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
        // The browser asks each time, so that the pages always fit the server.
        (header::CACHE_CONTROL, "no-cache"),
    ];
    for (name, value) in fixed {
        headers.insert(name, HeaderValue::from_static(value));
    }
    headers.insert(header::ETAG, tag.clone());
    response
}

fn empty(status: StatusCode) -> HttpResponse {
    let mut response = HttpResponse::new(Body::empty());
    *response.status_mut() = status;
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_files_fit_into_400_kilobytes() {
        let size: usize = FILES.iter().map(|file| file.content.len()).sum();
        assert!(size <= 400_000, "{size}");
    }

    #[test]
    fn a_known_file_is_not_sent_again() {
        let ask = |tag: &str| {
            let request = http::Request::get("/console/main.js").header("if-none-match", tag);
            answer(&request.body(Body::empty()).unwrap())
        };
        let first = ask("\"other\"");
        assert_eq!(first.status(), StatusCode::OK);
        assert!(first.headers()["content-security-policy"].to_str().unwrap().contains("default-src 'none'"));
        let again = ask(first.headers()["etag"].to_str().unwrap());
        assert_eq!(again.status(), StatusCode::NOT_MODIFIED);
    }
}
