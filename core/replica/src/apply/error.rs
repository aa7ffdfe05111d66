//! Refused requests, and errors after which a member must stop. All members reach the same verdict.

/// A committed request that was refused. The entry counts as applied, the store is unchanged (except for
/// [`NoSpace`](ApplyError::NoSpace) and [`Unanswered`](ApplyError::Unanswered)), and the proposer gets this error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// A put keeps the value or lease of a key that does not exist.
    #[error("key not found")]
    KeyNotFound,
    /// A request without a key. `front` should have refused it.
    #[error("key is not provided")]
    EmptyKey,
    /// The lease does not exist.
    #[error("requested lease not found")]
    LeaseNotFound,
    /// The lease already exists.
    #[error("lease already exists")]
    LeaseExists,
    /// The time to live exceeds the maximum.
    #[error("too large lease TTL")]
    LeaseTtlTooLarge,
    /// The revision is below the compact revision, or equal to it in a compaction.
    #[error("required revision has been compacted")]
    Compacted,
    /// The revision does not exist yet.
    #[error("required revision is a future revision")]
    Future,
    /// The database exceeds its quota. If the alarm was already active, the request had no effect. If this
    /// request exceeded the quota, it took effect, and the alarm follows.
    #[error("database space exceeded")]
    NoSpace,
    /// The alarm for corrupt data is active.
    #[error("corrupt cluster")]
    Corrupt,
    /// The request needs a damaged row, and the cluster has no other member.
    #[error("{what}")]
    Damaged {
        /// The key and the damage.
        what: String,
    },
    /// The request took effect as on all other members, but this one cannot respond.
    #[error("the request is applied, but its response needs a damaged row")]
    Unanswered,
    /// An invalid membership change.
    #[error(transparent)]
    Membership(#[from] crate::membership::ChangeError),
    /// Missing permission, or an invalid change of users and roles.
    #[error(transparent)]
    Auth(#[from] stanchion_auth::Error),
    /// A request that this version does not know. Committed entries cause [`Fatal::Entry`] instead.
    #[error("unknown request: {what}")]
    Unknown {
        /// Description of the request.
        what: String,
    },
}

/// An error after which the member must stop: it may not apply or acknowledge anything more.
#[derive(Debug, thiserror::Error)]
pub enum Fatal {
    /// Error of the store.
    #[error("entry {index} cannot be applied: {source}")]
    Store {
        /// Index of the entry.
        index: u64,
        /// Cause.
        source: stanchion_mvcc::Error,
    },
    /// This version cannot apply a committed entry exactly. Continuing would make the member's data differ
    /// from that of the others.
    #[error(
        "committed entry {index} cannot be applied: {what}; start the release that wrote it on this directory, or \
         remove the member from the cluster and add it again (a learner with --learner)"
    )]
    Entry {
        /// Index of the entry.
        index: u64,
        /// The unknown part of the entry.
        what: String,
    },
    /// The stored state cannot be loaded.
    #[error("the stored state cannot be loaded: {what}")]
    Load {
        /// Cause.
        what: String,
        /// A record cannot be decoded, so no release has written it like this.
        is_damage: bool,
    },
}

/// Reason why this version cannot decode an entry.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Undecodable(pub(crate) String);

/// Reason why a read or a write has no result.
#[derive(Debug)]
pub enum Failure {
    /// The request is invalid for the current state.
    Refused(ApplyError),
    /// Error of the store.
    Store(stanchion_mvcc::Error),
}

impl Failure {
    pub(super) fn is_damaged_key(&self) -> bool {
        matches!(self, Failure::Store(stanchion_mvcc::Error::DamagedKey { .. }))
    }
}

impl From<ApplyError> for Failure {
    fn from(refusal: ApplyError) -> Self {
        Failure::Refused(refusal)
    }
}

impl From<stanchion_mvcc::Error> for Failure {
    fn from(error: stanchion_mvcc::Error) -> Self {
        use stanchion_mvcc::Error;
        Failure::Refused(match error {
            Error::Future { .. } => ApplyError::Future,
            Error::Compacted { .. } => ApplyError::Compacted,
            Error::KeyNotFound { .. } => ApplyError::KeyNotFound,
            Error::EmptyKey => ApplyError::EmptyKey,
            other => return Failure::Store(other),
        })
    }
}

impl From<stanchion_lease::Error> for Failure {
    fn from(error: stanchion_lease::Error) -> Self {
        use stanchion_lease::Error;
        Failure::Refused(match error {
            Error::Exists { .. } => ApplyError::LeaseExists,
            Error::NotFound { .. } | Error::ZeroId => ApplyError::LeaseNotFound,
            Error::TtlTooLarge { .. } => ApplyError::LeaseTtlTooLarge,
        })
    }
}

impl From<stanchion_auth::Error> for Failure {
    fn from(error: stanchion_auth::Error) -> Self {
        Failure::Refused(error.into())
    }
}

impl From<prost::DecodeError> for Failure {
    fn from(error: prost::DecodeError) -> Self {
        Failure::Refused(ApplyError::Unknown { what: format!("a stored pair cannot be decoded: {error}") })
    }
}
