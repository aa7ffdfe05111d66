//! Errors of calls, watches, leases and locks.

use std::fmt;
use std::time::Duration;

use crate::Reason;

macro_rules! codes {
    ($($code:ident = $number:literal,)+) => {
        /// A gRPC status code.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[allow(missing_docs, reason = "gRPC's documentation describes them")]
        #[repr(u8)]
        pub enum Code { $($code = $number,)+ }

        impl Code {
            /// Returns the code with this number, or [`Unknown`](Code::Unknown) if the number is not assigned.
            #[must_use]
            pub fn from_number(number: u32) -> Code {
                match number { $($number => Code::$code,)+ _ => Code::Unknown }
            }
        }
    };
}

codes! {
    Ok = 0,
    Canceled = 1,
    Unknown = 2,
    InvalidArgument = 3,
    DeadlineExceeded = 4,
    NotFound = 5,
    AlreadyExists = 6,
    PermissionDenied = 7,
    ResourceExhausted = 8,
    FailedPrecondition = 9,
    Aborted = 10,
    OutOfRange = 11,
    Unimplemented = 12,
    Internal = 13,
    Unavailable = 14,
    DataLoss = 15,
    Unauthenticated = 16,
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// Reason why a call, watch, lease or lock failed.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The server rejected the call.
    #[error("{message}")]
    Refused {
        /// The status code.
        code: Code,
        /// The server's message, for example `etcdserver: permission denied`.
        message: String,
    },
    /// No server has received the call, so it can be retried safely.
    #[error("no server can be reached: {reason}")]
    Unreachable {
        /// The error of each endpoint.
        reason: String,
    },
    /// The connection ended before the response arrived. A write may have been applied.
    #[error("the connection to {endpoint} ended before the answer: {reason}")]
    Lost {
        /// The server.
        endpoint: String,
        /// The last error of the connection.
        reason: String,
    },
    /// No response arrived in time. A write may have been applied.
    #[error("no answer within {limit:?}{}", .cause.as_ref().map(|cause| format!("; last error: {cause}")).unwrap_or_default())]
    TimedOut {
        /// The time limit of the call.
        limit: Duration,
        /// The error of the previous attempt.
        cause: Option<Box<Error>>,
    },
    /// The response is not valid for an etcd server.
    #[error("{endpoint} does not answer like an etcd server: {what}")]
    Malformed {
        /// The server.
        endpoint: String,
        /// Description of the protocol error.
        what: String,
    },
    /// A setting or argument is invalid.
    #[error("{0}")]
    Invalid(String),
    /// A compaction has removed revisions that the watch needs.
    #[error(
        "the history before revision {first_revision} has been compacted; read the keys again and watch from there"
    )]
    Compacted {
        /// The first revision from which a watch can start.
        first_revision: i64,
    },
    /// The server canceled a watch.
    #[error("watch canceled: {reason}")]
    WatchCanceled {
        /// The server's reason.
        reason: String,
    },
    /// The lease has expired or was revoked. Its keys are deleted.
    #[error("the lease {id:x} has expired or was revoked")]
    LeaseLost {
        /// The lease.
        id: i64,
    },
    /// Another session holds the lock.
    #[error("the lock is held by another session")]
    Locked,
    /// The session is no longer the leader of the election.
    #[error("not the leader of the election")]
    NotLeader,
    /// The election has no leader.
    #[error("the election has no leader")]
    NoLeader,
}

impl Error {
    /// Returns the status code, if a server sent one.
    #[must_use]
    pub fn code(&self) -> Option<Code> {
        match self {
            Error::Refused { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// Returns the reason for which a server has refused the call or canceled the watch, if it is a known one.
    #[must_use]
    pub fn reason(&self) -> Option<Reason> {
        match self {
            Error::Refused { message, .. } | Error::WatchCanceled { reason: message } => {
                Reason::of_message(message)
            }
            Error::Compacted { .. } => Some(Reason::Compacted),
            _ => None,
        }
    }

    /// Returns the probable cause, for advice to a user. Unlike [`reason`](Self::reason), it also considers failed connections
    /// and the last attempt before a timeout. So it does not tell whether the call was executed.
    #[must_use]
    pub fn diagnosis(&self) -> Option<Reason> {
        Reason::of_failure(&self.to_string())
    }

    /// Tells whether a write that failed with this error may have been applied.
    #[must_use]
    pub fn may_have_happened(&self) -> bool {
        match self {
            Error::Lost { .. } | Error::TimedOut { .. } | Error::Malformed { .. } => true,
            Error::Refused { code, .. } => {
                matches!(code, Code::Unavailable | Code::DeadlineExceeded | Code::Unknown | Code::Canceled)
            }
            _ => false,
        }
    }

    /// Tells whether the server rejected the call before executing it, because it knows no leader, does not serve yet,
    /// is a learner or requires a new token.
    pub(crate) fn has_done_nothing(&self) -> bool {
        self.wants_token()
            || matches!(self.reason(), Some(Reason::Learner | Reason::NoLeader | Reason::NotServing))
    }

    /// Tells whether only voting members execute the call, and the server is none.
    pub(crate) fn is_from_learner(&self) -> bool {
        self.reason() == Some(Reason::Learner)
    }

    /// Tells whether a retry on another server, or later on the same one, may succeed.
    pub(crate) fn is_passing(&self) -> bool {
        matches!(self, Error::Unreachable { .. } | Error::Lost { .. })
            || self.code() == Some(Code::Unavailable)
    }

    /// Tells whether users or roles have changed since the server received the call. It has not executed the call.
    pub(crate) fn is_from_changed_permissions(&self) -> bool {
        matches!(self, Error::Refused { .. }) && self.reason() == Some(Reason::OldAuthRevision)
    }

    /// Tells whether the server requires a new token. The server has not executed the call.
    pub(crate) fn wants_token(&self) -> bool {
        matches!(self.reason(), Some(Reason::InvalidToken | Reason::OldAuthRevision | Reason::NoUser))
    }
}
