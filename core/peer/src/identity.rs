//! Identity of a member in HTTP headers, and the check whether two members fit together.

use http::header::{HeaderMap, HeaderName, HeaderValue};

use crate::version::ServerVersion;

/// Id of the cluster.
pub(crate) const CLUSTER_ID: HeaderName = HeaderName::from_static("x-etcd-cluster-id");
/// Id of the sender.
pub(crate) const SERVER_FROM: HeaderName = HeaderName::from_static("x-server-from");
/// Release of the sender.
pub(crate) const SERVER_VERSION: HeaderName = HeaderName::from_static("x-server-version");
/// Oldest release that the sender supports.
pub(crate) const MIN_CLUSTER_VERSION: HeaderName = HeaderName::from_static("x-min-cluster-version");
/// Peer URLs of the sender.
pub(crate) const PEER_URLS: HeaderName = HeaderName::from_static("x-peerurls");
/// Id of the receiver, for streams.
pub(crate) const RAFT_TO: HeaderName = HeaderName::from_static("x-raft-to");

/// Oldest release that members of version 3 support.
pub(crate) const OLDEST_CLUSTER: ServerVersion = ServerVersion::new(3, 0, 0);
/// Assumed release if the header is missing.
const UNSTATED: ServerVersion = ServerVersion::new(2, 0, 0);
/// Oldest release with the current stream format.
const OLDEST_STREAMS: (u32, u32) = (2, 1);

/// Identity of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// Id of the cluster.
    pub cluster_id: u64,
    /// Id of the member.
    pub member_id: u64,
    /// etcd release that the member reports.
    pub version: ServerVersion,
    /// Peer URLs that the member advertises.
    pub peer_urls: Vec<String>,
}

/// Reason why two members do not communicate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Mismatch {
    /// The releases are incompatible, or a version is invalid.
    #[error("incompatible version")]
    Version,
    /// The members belong to different clusters.
    #[error("cluster ID mismatch")]
    Cluster,
}

impl Identity {
    /// Headers for a request to another member.
    #[must_use]
    pub fn headers(&self) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(SERVER_FROM, text(&format!("{:x}", self.member_id)));
        headers.insert(SERVER_VERSION, text(&self.version.to_string()));
        headers.insert(MIN_CLUSTER_VERSION, text(&OLDEST_CLUSTER.to_string()));
        headers.insert(CLUSTER_ID, self.cluster_header());
        headers.insert(PEER_URLS, text(&self.peer_urls.join(",")));
        headers
    }

    /// Cluster id in the form of the header.
    #[must_use]
    pub fn cluster_header(&self) -> HeaderValue {
        text(&format!("{:x}", self.cluster_id))
    }

    /// Checks the headers of a request.
    ///
    /// # Errors
    /// [`Mismatch`]. Like in etcd, versions are checked before the cluster.
    pub fn check(&self, headers: &HeaderMap) -> Result<(), Mismatch> {
        let remote = version_in(headers, &SERVER_VERSION)?;
        let remote_oldest = version_in(headers, &MIN_CLUSTER_VERSION)?;
        if remote.minor_of() < OLDEST_CLUSTER.minor_of() || remote_oldest.minor_of() > self.version.minor_of()
        {
            return Err(Mismatch::Version);
        }
        // Compared as text, like in etcd. An id with leading zeros does not match.
        if headers.get(CLUSTER_ID) != Some(&self.cluster_header()) {
            return Err(Mismatch::Cluster);
        }
        Ok(())
    }

    /// Id and peer URLs of the sender, if both headers exist.
    #[must_use]
    pub fn sender(headers: &HeaderMap) -> Option<(u64, Vec<String>)> {
        Some((sender_id(headers)?, sender_urls(headers)?))
    }
}

/// Id of the sender, if the header exists.
pub(crate) fn sender_id(headers: &HeaderMap) -> Option<u64> {
    u64::from_str_radix(headers.get(SERVER_FROM)?.to_str().ok()?, 16).ok()
}

/// Peer URLs of the sender, if the header exists.
pub(crate) fn sender_urls(headers: &HeaderMap) -> Option<Vec<String>> {
    let urls = headers.get(PEER_URLS)?.to_str().ok()?;
    let urls: Vec<String> = urls.split(',').filter(|url| !url.is_empty()).map(str::to_owned).collect();
    (!urls.is_empty()).then_some(urls)
}

/// Whether the release in a response has the current stream format.
pub(crate) fn streams_fit(headers: &HeaderMap) -> bool {
    version_in(headers, &SERVER_VERSION).is_ok_and(|version| version.minor_of() >= OLDEST_STREAMS)
}

fn version_in(headers: &HeaderMap, name: &HeaderName) -> Result<ServerVersion, Mismatch> {
    let Some(value) = headers.get(name) else { return Ok(UNSTATED) };
    value.to_str().ok().and_then(|text| text.parse().ok()).ok_or(Mismatch::Version)
}

/// Creates a header value. Ids, versions and URLs are visible ASCII; other text is omitted.
fn text(value: &str) -> HeaderValue {
    HeaderValue::from_str(value).unwrap_or_else(|_| HeaderValue::from_static(""))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity() -> Identity {
        Identity {
            cluster_id: 0xcafe,
            member_id: 0x1f,
            version: ServerVersion::new(3, 7, 1),
            peer_urls: vec!["http://127.0.0.1:2380".into(), "http://127.0.0.1:2381".into()],
        }
    }

    #[test]
    fn members_of_one_cluster_fit_and_introduce_themselves() {
        let headers = identity().headers();
        assert_eq!(identity().check(&headers), Ok(()));
        assert_eq!(Identity::sender(&headers), Some((0x1f, identity().peer_urls)));
        assert_eq!(headers[MIN_CLUSTER_VERSION], "3.0.0");
    }

    #[test]
    fn versions_are_checked_before_the_cluster() {
        let with = |name: HeaderName, value: Option<&str>| {
            let mut headers = identity().headers();
            match value {
                Some(value) => headers.insert(name, HeaderValue::from_str(value).unwrap()),
                None => headers.remove(name),
            };
            identity().check(&headers)
        };
        for (name, value, expected) in [
            (SERVER_VERSION, Some("3.0.0"), Ok(())),
            (SERVER_VERSION, Some("99.0.0"), Ok(())),
            (SERVER_VERSION, Some("2.9.0"), Err(Mismatch::Version)),
            (SERVER_VERSION, None, Err(Mismatch::Version)),
            (SERVER_VERSION, Some("three"), Err(Mismatch::Version)),
            (MIN_CLUSTER_VERSION, Some("3.8.0"), Err(Mismatch::Version)),
            (MIN_CLUSTER_VERSION, None, Ok(())),
            (CLUSTER_ID, Some("0cafe"), Err(Mismatch::Cluster)),
            (CLUSTER_ID, Some("cafe"), Ok(())),
            (CLUSTER_ID, None, Err(Mismatch::Cluster)),
        ] {
            assert_eq!(with(name.clone(), value), expected, "{name} {value:?}");
        }
    }
}
