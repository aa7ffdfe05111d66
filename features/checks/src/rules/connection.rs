//! Remedies for endpoints that cannot be reached.

use stanchion_client::{Error, Reason};

use crate::survey::Silence;

/// The start of a member that is down, while none is known to run etcd.
pub(super) const START: &str =
    "on its machine, unless it runs etcd: systemctl start stanchion; journalctl -u stanchion";

pub(super) const SECOND_CLUSTER: &str =
    "remove no member before you have compared both, at a member of each: stanchion ctl status";

const MEMBER_IS_DOWN: &str =
    "check --endpoints, and on the machine of a member, unless it runs etcd: systemctl start stanchion";

const MEMBER_STARTS: &str =
    "the process runs, but does not serve yet; if that lasts, its log names what it waits for";

const MEMBER_WAITS: &str = "the member hangs, or it has no quorum, which --user needs. Start the missing members; if they \
                            are lost, see \"No quorum\" in docs/troubleshooting.md";

/// Returns the remedy for an endpoint without a usable answer.
pub fn remedy(silence: &Silence) -> &'static str {
    let waits = match silence {
        Silence::Failed(Error::TimedOut { .. }) => true,
        Silence::Failed(error) => matches!(error.reason(), Some(Reason::NoLeader | Reason::TimedOut)),
        _ => false,
    };
    specific_remedy(silence).unwrap_or(if waits { MEMBER_WAITS } else { MEMBER_IS_DOWN })
}

/// Returns the remedy for a silence that shows that a server runs at the endpoint.
pub(super) fn specific_remedy(silence: &Silence) -> Option<&'static str> {
    match silence {
        Silence::OnlyVotes { .. } => Some(
            "keep it running and start the missing members; name another member in --endpoints for the details. If all members \
             only vote, see \"No sound majority\" in docs/emergencies.md",
        ),
        Silence::Starts => Some(MEMBER_STARTS),
        Silence::WaitsForLeader => Some(
            "keep it running, start the missing members, and check port 2380 between the machines; if a majority is lost, see \
             \"No quorum\" in docs/troubleshooting.md",
        ),
        Silence::Waits(_) => {
            Some("correct the cause in this message, if it lasts; the process then goes on by itself")
        }
        Silence::OtherCluster(_) => Some("remove it from --endpoints"),
        Silence::Forked => Some(SECOND_CLUSTER),
        Silence::Unlisted(_) => Some("stop its process, and remove it from --endpoints"),
        Silence::Proxy => Some("name a member in --endpoints"),
        Silence::Failed(error) => remedy_of_reason(error.diagnosis()?),
        Silence::Sick(_) => Some("use another endpoint; the member returns by itself"),
        Silence::Other(_) => None,
    }
}

fn remedy_of_reason(reason: Reason) -> Option<&'static str> {
    Some(match reason {
        Reason::Learner => "a learner does not list the members: add a voting member to --endpoints",
        Reason::NotServing => MEMBER_STARTS,
        Reason::StandbyWithoutData => {
            "correct the cause in this message; the standby tries again each second"
        }
        Reason::NoClientCertificate => {
            "the member requires a client certificate: add --cert FILE and --key FILE"
        }
        Reason::HandshakeRefused => {
            "the member refuses the client certificate; its log has the reason (\"rejected connection\"); \
             the certificate must be for clients, and from an authority in the member's --trusted-ca-file"
        }
        Reason::CertificateExpired => {
            "issue the member's certificate, or that of its authority, again; or correct the clock of this machine"
        }
        Reason::UnknownAuthority => {
            "add --cacert FILE with the authority that has signed the member's certificate"
        }
        Reason::WrongServerName => {
            "use the member's advertised address in --endpoints, or issue its certificate for this name too"
        }
        Reason::InvalidCertificate => {
            "issue the member's certificate again, with extendedKeyUsage=serverAuth and a subjectAltName for the endpoint"
        }
        Reason::ServerWithoutTls => "the endpoint does not use TLS: write http:// in --endpoints",
        Reason::PlainConnectionEnded => {
            "if the member uses TLS, write https:// in --endpoints, and add --cacert FILE; \
             otherwise it does not serve yet, and its log names what it waits for"
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_type_of_a_silence_selects_its_remedy() {
        let reason = "http://a:1: no answer within 2s".to_owned();
        let limit = std::time::Duration::from_secs(2);
        for (silence, words) in [
            (Silence::Waits("c: tls: certificate required".to_owned()), "goes on by itself"),
            (Silence::Failed(Error::TimedOut { limit, cause: None }), "no quorum"),
            (Silence::Failed(Error::Unreachable { reason }), "systemctl start"),
            (Silence::Proxy, "name a member"),
        ] {
            assert!(remedy(&silence).contains(words), "{silence}: {}", remedy(&silence));
        }
    }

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
            ("http://a:1: connection reset", "https://"),
            ("a:1: Connection reset by peer (os error 104)", "https://"),
            ("a:1: Broken pipe (os error 32)", "https://"),
            ("etcdserver: rpc not supported for learner", "a voting member"),
            ("there is no connection available", "does not serve yet"),
            ("unix:/srv/broken pipe/a: No such file or directory (os error 2)", "systemctl start"),
            ("https://a:1: broken pipe", "systemctl start"),
            ("http://a:1: connection error detected: frame with invalid size", "https://"),
            ("http://mainframe:1: Connection refused (os error 111)", "systemctl start"),
            ("http://a:1: Connection refused (os error 111)", "systemctl start"),
        ] {
            let found = remedy(&Silence::Failed(Error::Unreachable { reason: error.to_owned() }));
            assert!(found.contains(words), "{error}: {found}");
        }
    }
}
