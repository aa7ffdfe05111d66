//! Recognizes requests from pages of other origins.

use http::header::{HOST, ORIGIN};
use stanchion_front::HttpRequest;

/// Whether a request comes from the console's own pages or from a program that is not a browser.
///
/// Browsers send `Sec-Fetch-Site` over TLS and to the local machine, and `Origin` with each POST.
pub(crate) fn is_own(request: &HttpRequest) -> bool {
    let headers = request.headers();
    if let Some(site) = headers.get("sec-fetch-site") {
        return site.as_bytes() == b"same-origin";
    }
    let Some(origin) = headers.get(ORIGIN) else { return true };
    // HTTP/2 can have the host in the URI.
    let host = request.uri().authority().map(|host| host.as_str().as_bytes());
    let host = host.or_else(|| headers.get(HOST).map(|host| host.as_bytes()));
    let origin = origin.as_bytes();
    let origin = [&b"http://"[..], b"https://"].iter().find_map(|scheme| origin.strip_prefix(*scheme));
    origin.is_some() && origin == host
}

#[cfg(test)]
mod tests {
    use tonic::body::Body;

    use super::*;

    #[test]
    fn other_origins_are_recognized() {
        let own = |headers: &[(&str, &str)]| {
            let mut request = http::Request::post("/console/data/keys");
            for (name, value) in headers {
                request = request.header(*name, *value);
            }
            is_own(&request.body(Body::empty()).unwrap())
        };
        assert!(own(&[("host", "a:2379")]), "not a browser");
        assert!(own(&[("host", "a:2379"), ("origin", "http://a:2379")]));
        assert!(own(&[("host", "a:2379"), ("sec-fetch-site", "same-origin")]));
        for foreign in ["http://b:2379", "http://a", "http://a:2380", "null", ""] {
            assert!(!own(&[("host", "a:2379"), ("origin", foreign)]), "{foreign}");
        }
        for site in ["cross-site", "same-site", "none"] {
            let headers = [("host", "a"), ("origin", "http://a"), ("sec-fetch-site", site)];
            assert!(!own(&headers), "{site}");
        }
        let request =
            http::Request::post("https://a:2379/console/data/keys").header("origin", "https://a:2379");
        assert!(is_own(&request.body(Body::empty()).unwrap()), "HTTP/2");
    }
}
