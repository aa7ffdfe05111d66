//! The reasons for which a server refuses a call. etcd tells them apart only by their texts, so this is the one place that
//! reads these texts. It also reads those of failed connections.

/// The reason for which a server has refused a call or canceled a watch. See [`Error::reason`](crate::Error::reason).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Reason {
    /// Only a service of the server writes these keys.
    ReservedKeys,
    /// The member knows no leader.
    NoLeader,
    /// The server does not serve yet.
    NotServing,
    /// Only voting members execute the call.
    Learner,
    /// The member has given up waiting for its cluster.
    TimedOut,
    /// The token is unknown or has expired.
    InvalidToken,
    /// Users or roles have changed since the token was issued, or since the call arrived.
    OldAuthRevision,
    /// The cluster has access control, and the call names no user.
    NoUser,
    /// No user has this name, which may be that of the client's certificate.
    UnknownUser,
    /// The user lacks a permission.
    PermissionDenied,
    /// The cluster has no access control.
    AuthDisabled,
    /// Access control needs the role `root` for the user `root`.
    NoRootRole,
    /// A compaction has removed the revision.
    Compacted,
    /// The cluster has not reached the requested revision.
    FutureRevision,
    /// The alarm `NOSPACE` is active.
    NoSpace,
    /// The request exceeds the server's `--max-request-bytes`.
    RequestTooLarge,
    /// A message exceeds a limit of gRPC in the server or the client.
    MessageTooLarge,
    /// The transaction exceeds the server's `--max-txn-ops`.
    TooManyOperations,
    /// A lease has this id.
    LeaseExists,
    /// The lease has expired, was revoked, or has never existed.
    LeaseNotFound,
    /// The members cannot be changed while one is missing, or its connection is new.
    Unhealthy,
    /// The change would leave the started members without a quorum.
    TooFewStarted,
    /// The cluster has as many learners as it allows.
    TooManyLearners,
    /// The learner must catch up before its promotion.
    LearnerBehind,
    /// The server is a standby that has not read its archive.
    StandbyWithoutData,
    /// The server requires a client certificate.
    NoClientCertificate,
    /// The server has ended the TLS handshake, usually because of the client's certificate.
    HandshakeRefused,
    /// The certificate of the server, or that of its authority, is not valid at this time.
    CertificateExpired,
    /// The client does not trust the authority of the server's certificate.
    UnknownAuthority,
    /// The server's certificate is for other names.
    WrongServerName,
    /// The server's certificate has another fault.
    InvalidCertificate,
    /// The client uses TLS, and the server does not.
    ServerWithoutTls,
    /// The server has accepted a connection without TLS, and ended it. It may require TLS.
    PlainConnectionEnded,
}

/// The ends of messages. Proxies put their own words before them.
const ENDS: [(&str, Reason); 4] = [
    ("are reserved", Reason::ReservedKeys),
    ("etcdserver: no leader", Reason::NoLeader),
    ("there is no connection available", Reason::NotServing),
    ("etcdserver: rpc not supported for learner", Reason::Learner),
];

/// Parts of the other messages, which may go on with details.
const PARTS: [(&str, Reason); 21] = [
    // Its details are errors of the archive, which may have the words of another row.
    ("the standby has no data", Reason::StandbyWithoutData),
    ("request timed out", Reason::TimedOut),
    ("invalid auth token", Reason::InvalidToken),
    ("revision of auth store is old", Reason::OldAuthRevision),
    ("user name is empty", Reason::NoUser),
    ("user name not found", Reason::UnknownUser),
    ("permission denied", Reason::PermissionDenied),
    ("authentication is not enabled", Reason::AuthDisabled),
    ("root user does not have root role", Reason::NoRootRole),
    ("has been compacted", Reason::Compacted),
    ("is a future revision", Reason::FutureRevision),
    ("database space exceeded", Reason::NoSpace),
    ("request is too large", Reason::RequestTooLarge),
    ("larger than max", Reason::MessageTooLarge),
    ("too many operations in txn request", Reason::TooManyOperations),
    ("lease already exists", Reason::LeaseExists),
    ("lease not found", Reason::LeaseNotFound),
    ("unhealthy cluster", Reason::Unhealthy),
    ("not enough started members", Reason::TooFewStarted),
    ("too many learner members", Reason::TooManyLearners),
    ("in sync with leader", Reason::LearnerBehind),
];

/// Parts of the errors of TLS, in lower case. The first matching row counts.
const TLS: [(&str, Reason); 7] = [
    ("tls: certificate required", Reason::NoClientCertificate),
    ("remote error: tls:", Reason::HandshakeRefused),
    ("has expired or is not yet valid", Reason::CertificateExpired),
    ("signed by unknown authority", Reason::UnknownAuthority),
    ("certificate is valid for", Reason::WrongServerName),
    ("failed to verify certificate", Reason::InvalidCertificate),
    ("does not look like a tls handshake", Reason::ServerWithoutTls),
];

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

/// Cuts each address in an error down to its scheme, so that words in a path do not match. An address ends at `: `.
fn without_addresses(error: &str) -> String {
    fn cut(part: &str) -> &str {
        let ends =
            ["://", "unix:", "unixs:"].into_iter().filter_map(|mark| Some(part.find(mark)? + mark.len()));
        &part[..ends.min().unwrap_or(part.len())]
    }
    error.split(": ").map(cut).collect::<Vec<_>>().join(": ")
}

impl Reason {
    /// Returns the reason in the text of any error, which may contain addresses.
    pub(crate) fn of_failure(error: &str) -> Option<Reason> {
        let error = without_addresses(error).to_lowercase();
        let of_tls = TLS.iter().find(|(part, _)| error.contains(part)).map(|(_, reason)| *reason);
        let is_ended = !error.contains("https://") && ACCEPTED.iter().any(|part| error.contains(part));
        Reason::of_message(&error).or(of_tls).or(is_ended.then_some(Reason::PlainConnectionEnded))
    }

    /// Returns the reason that the message of a server names, if it is one of these.
    #[must_use]
    pub fn of_message(message: &str) -> Option<Reason> {
        let by_end = ENDS.iter().find(|(end, _)| message.ends_with(end));
        by_end.or_else(|| PARTS.iter().find(|(part, _)| message.contains(part))).map(|(_, reason)| *reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_messages_of_etcd_have_their_reasons() {
        for (message, reason) in [
            ("etcdserver: no leader", Some(Reason::NoLeader)),
            ("rpc error: code = Unavailable desc = etcdserver: no leader", Some(Reason::NoLeader)),
            (
                "etcdserver: request timed out, possibly due to previous leader failure",
                Some(Reason::TimedOut),
            ),
            ("etcdserver: mvcc: required revision has been compacted", Some(Reason::Compacted)),
            ("grpc: received message larger than max (5 vs. 4)", Some(Reason::MessageTooLarge)),
            (
                "etcdserver: keys with the prefix \"permission denied\" are reserved",
                Some(Reason::ReservedKeys),
            ),
            ("the standby has no data from /a yet: permission denied", Some(Reason::StandbyWithoutData)),
            // This call may have been executed.
            ("election: no leader", None),
            ("etcdserver: leader changed", None),
        ] {
            assert_eq!(Reason::of_message(message), reason, "{message}");
        }
    }
}
