//! Remedies for endpoints that cannot be reached.

use stanchion_client::Reason;

use crate::survey::IS_PROXY;
use crate::waits::{IS_WAITING, ONLY_VOTES};

/// Words in the error of an endpoint, and the remedy. The first row with matching words counts.
const REMEDIES: [(&str, &str); 12] = [
    (
        ONLY_VOTES,
        "keep it running and start the missing members; name another member in --endpoints for the details",
    ),
    (IS_WAITING, "correct the cause in this message, if it lasts; the process then goes on by itself"),
    (IS_PROXY, "name a member in --endpoints"),
    ("the standby has no data", "correct the cause in this message; the standby tries again each second"),
    ("belongs to another cluster", "remove it from --endpoints"),
    ("tls: certificate required", "the member requires a client certificate: add --cert FILE and --key FILE"),
    (
        "remote error: tls:",
        "the member refuses the client certificate; its log has the reason (\"rejected connection\"); \
         the certificate must be for clients, and from an authority in the member's --trusted-ca-file",
    ),
    (
        "has expired or is not yet valid",
        "issue the member's certificate, or that of its authority, again; or correct the clock of this machine",
    ),
    (
        "signed by unknown authority",
        "add --cacert FILE with the authority that has signed the member's certificate",
    ),
    (
        "certificate is valid for",
        "use the member's advertised address in --endpoints, or issue its certificate for this name too",
    ),
    (
        "failed to verify certificate",
        "issue the member's certificate again, with extendedKeyUsage=serverAuth and a subjectAltName for the endpoint",
    ),
    ("does not look like a TLS handshake", "the endpoint does not use TLS: write http:// in --endpoints"),
];

/// The start of a member that is down, while none is known to run etcd.
pub(super) const START: &str =
    "on its machine, unless it runs etcd: systemctl start stanchion; journalctl -u stanchion";

const MEMBER_IS_DOWN: &str =
    "check --endpoints, and on the machine of a member, unless it runs etcd: systemctl start stanchion";

const MEMBER_STARTS: &str =
    "the process runs, but does not serve yet; if that lasts, its log names what it waits for";

const MEMBER_WAITS: &str = "the member hangs, or it has no quorum, which --user needs. Start the missing members; if they \
                            are lost, see \"No quorum\" in docs/troubleshooting.md";

/// Errors of connections that a server has accepted. One with TLS closes them, or sends an alert that is not an HTTP/2 frame.
/// Each has a blank, so that no host name matches.
const ACCEPTED: [&str; 6] = [
    "broken pipe",
    "connection reset",
    "the server ended the connection",
    "connection closed",
    "frame with invalid size",
    "connection error",
];

/// Returns the remedy for the error of an endpoint.
pub fn remedy(error: &str) -> &'static str {
    let is_connected = !error.starts_with("no server can be reached");
    let is_unanswered = error.contains("no answer within")
        || matches!(Reason::of_message(error), Some(Reason::NoLeader | Reason::TimedOut));
    let waits = is_connected && is_unanswered;
    specific_remedy(error).unwrap_or(if waits { MEMBER_WAITS } else { MEMBER_IS_DOWN })
}

/// Returns the remedy for an error that shows that a server runs at the endpoint.
pub(super) fn specific_remedy(error: &str) -> Option<&'static str> {
    match Reason::of_message(error) {
        Some(Reason::Learner) => {
            return Some("a learner does not list the members: add a voting member to --endpoints");
        }
        Some(Reason::NotServing) => return Some(MEMBER_STARTS),
        _ => {}
    }
    let error = error.to_lowercase();
    let known = REMEDIES.iter().find(|(words, _)| error.contains(&words.to_lowercase()));
    let lacks_tls = !error.contains("https://") && ACCEPTED.iter().any(|words| error.contains(words));
    let use_tls = "if the member uses TLS, write https:// in --endpoints, and add --cacert FILE; \
                   otherwise it does not serve yet, and its log names what it waits for";
    known.map(|(_, remedy)| *remedy).or(lacks_tls.then_some(use_tls))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_certificates_have_remedies_of_their_own() {
        for (error, words) in [
            ("https://a:1: remote error: tls: certificate required", "--cert FILE"),
            ("https://a:1: remote error: tls: unknown certificate authority", "--trusted-ca-file"),
            ("https://a:1: x509: certificate signed by unknown authority", "--cacert FILE"),
            (
                "x509: certificate signed by unknown authority (possibly because of \"x509: certificate has expired or \
                 is not yet valid: current time",
                "clock",
            ),
            ("https://a:1: x509: certificate is valid for b, not a", "advertised address"),
            ("https://a:1: tls: first record does not look like a TLS handshake", "http://"),
            ("http://a:1: broken pipe", "https://"),
            ("no server can be reached: http://a:1: connection reset", "https://"),
            ("a:1: Connection reset by peer (os error 104)", "https://"),
            ("a:1: Broken pipe (os error 32)", "https://"),
            ("etcdserver: rpc not supported for learner", "a voting member"),
            ("there is no connection available", "does not serve yet"),
            ("the process runs, and waits for c: tls: certificate required", "goes on by itself"),
            ("no answer within 2s", "no quorum"),
            ("no server can be reached: http://a:1: no answer within 2s", "systemctl start"),
            ("https://a:1: broken pipe", "systemctl start"),
            ("http://a:1: connection error detected: frame with invalid size", "https://"),
            ("http://mainframe:1: Connection refused (os error 111)", "systemctl start"),
            ("http://a:1: Connection refused (os error 111)", "systemctl start"),
        ] {
            assert!(remedy(error).contains(words), "{error}: {}", remedy(error));
        }
    }
}
