//! Errors that clients receive: a gRPC code and etcd's exact message. Clients compare the messages, so they
//! must not change.

use std::borrow::Cow;
use std::fmt;

pub use tonic::Code;
use tonic::Status;

/// An error response to a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RpcError {
    /// gRPC status code.
    pub code: Code,
    /// gRPC status message.
    pub message: Cow<'static, str>,
}

impl RpcError {
    /// Creates an error with a fixed message.
    pub const fn fixed(code: Code, message: &'static str) -> Self {
        RpcError { code, message: Cow::Borrowed(message) }
    }

    /// Creates an error that is not in the catalogue. It has the code `Unknown` and its own message.
    pub fn unknown(message: impl fmt::Display) -> Self {
        RpcError { code: Code::Unknown, message: Cow::Owned(message.to_string()) }
    }

    /// Whether this is the error `kind` of the catalogue, with or without details after its message.
    pub fn is(&self, kind: &RpcError) -> bool {
        self.code == kind.code && self.message.starts_with(&*kind.message)
    }

    /// Formats the status as Go does inside another message, for example in the cancel reason of a watch.
    pub fn go_text(&self) -> String {
        format!("rpc error: code = {:?} desc = {}", self.code, self.message)
    }
}

impl fmt::Display for RpcError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for RpcError {}

impl From<stanchion_auth::Error> for RpcError {
    fn from(error: stanchion_auth::Error) -> Self {
        use stanchion_auth::Error;
        match error {
            Error::RootUserNotExist => ROOT_USER_MISSING,
            Error::RootRoleNotExist => ROOT_ROLE_MISSING,
            Error::UserAlreadyExist => USER_EXISTS,
            Error::UserEmpty => USER_EMPTY,
            Error::UserNotFound => USER_NOT_FOUND,
            Error::RoleAlreadyExist => ROLE_EXISTS,
            Error::RoleNotFound => ROLE_NOT_FOUND,
            Error::RoleEmpty => ROLE_EMPTY,
            Error::PermissionNotGiven => PERMISSION_MISSING,
            Error::AuthFailed => AUTH_FAILED,
            Error::NoPasswordUser => NO_PASSWORD_USER,
            Error::PermissionDenied => PERMISSION_DENIED,
            Error::RoleNotGranted => ROLE_NOT_GRANTED,
            Error::PermissionNotGranted => PERMISSION_NOT_GRANTED,
            Error::AuthNotEnabled => AUTH_NOT_ENABLED,
            Error::AuthOldRevision => AUTH_OLD_REVISION,
            Error::InvalidAuthToken => INVALID_TOKEN,
            Error::InvalidAuthMgmt => INVALID_AUTH_MANAGEMENT,
            Error::VerifyOnly => VERIFY_ONLY,
        }
    }
}

impl From<RpcError> for Status {
    fn from(refusal: RpcError) -> Self {
        Status::new(refusal.code, refusal.message)
    }
}

/// An error with the explanation that the manual gives.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Explained {
    /// The error.
    pub refusal: RpcError,
    /// Cause of the error.
    pub cause: &'static str,
    /// Action that resolves the error.
    pub remedy: &'static str,
}

macro_rules! catalogue {
    ($(#[doc = $cause:literal] $name:ident = $code:ident $text:literal, $remedy:literal;)*) => {
        $(#[doc = $cause] pub const $name: RpcError = RpcError::fixed(Code::$code, $text);)*

        /// All errors with a fixed message, for tests and for finding an error by its message.
        pub const ALL: &[RpcError] = &[$($name,)*];

        /// All errors with a fixed message, with cause and remedy.
        pub const EXPLAINED: &[Explained] =
            &[$(Explained { refusal: $name, cause: $cause, remedy: $remedy },)*];
    };
}

catalogue! {
    /// Empty key in a request, an operation or a compare.
    EMPTY_KEY = InvalidArgument "etcdserver: key is not provided",
        "Give a key. All keys: key `\\0` and range end `\\0`.";
    /// `ignore_value` or `ignore_lease` on a missing key; a transaction's operation without a request.
    KEY_NOT_FOUND = InvalidArgument "etcdserver: key not found",
        "Put the key first, or leave `ignore_value` and `ignore_lease` out.";
    /// A value together with `ignore_value`.
    VALUE_PROVIDED = InvalidArgument "etcdserver: value is provided", "Leave out the value, or `ignore_value`.";
    /// A lease together with `ignore_lease`.
    LEASE_PROVIDED = InvalidArgument "etcdserver: lease is provided", "Leave out the lease, or `ignore_lease`.";
    /// More operations than `--max-txn-ops`.
    TOO_MANY_OPS = InvalidArgument "etcdserver: too many operations in txn request",
        "Split the transaction, or raise `--max-txn-ops` on all members.";
    /// Two writes of one transaction meet.
    DUPLICATE_KEY = InvalidArgument "etcdserver: duplicate key given in txn request",
        "Write each key once in a transaction.";
    /// Metadata `client-api-version` is not UTF-8.
    INVALID_CLIENT_API_VERSION = InvalidArgument "etcdserver: invalid client api version",
        "Send a version such as `3.7`, or none.";
    /// Unknown sort order or target.
    INVALID_SORT = InvalidArgument "etcdserver: invalid sort option", "Use an order and a target of the API.";
    /// The revision is below the compacted one, or a compaction names that one again.
    COMPACTED = OutOfRange "etcdserver: mvcc: required revision has been compacted",
        "Read the current state and go on from its revision. Keep more history with `--auto-compaction-retention`.";
    /// The revision is above the current one.
    FUTURE_REVISION = OutOfRange "etcdserver: mvcc: required revision is a future revision",
        "Use a revision of this cluster. After a restore, restart the client.";
    /// Alarm NOSPACE: quota reached or disk full.
    NO_SPACE = ResourceExhausted "etcdserver: mvcc: database space exceeded",
        "`stanchion ctl doctor` names the cause and remedy.";
    /// No such lease.
    LEASE_NOT_FOUND = NotFound "etcdserver: requested lease not found",
        "Grant a new lease: this one has expired or was revoked.";
    /// The lease id is in use.
    LEASE_EXISTS = FailedPrecondition "etcdserver: lease already exists",
        "Choose another id, or 0 to let the server choose.";
    /// TTL above 9,000,000,000 seconds.
    LEASE_TTL_TOO_LARGE = OutOfRange "etcdserver: too large lease TTL", "Ask for less than 9,000,000,000 seconds.";
    /// The watch call was cancelled.
    WATCH_CANCELED = Cancelled "etcdserver: watch canceled", "Create the watch again.";
    /// The new member's id is in use.
    MEMBER_EXISTS = FailedPrecondition "etcdserver: member ID already exist",
        "Repeat the request a second later: the id depends on the time.";
    /// A peer URL belongs to another member.
    PEER_URL_EXISTS = FailedPrecondition "etcdserver: Peer URLs already exists",
        "Remove the member that has the URL first, or use another one.";
    /// Strict reconfiguration check: too few started voters.
    NOT_ENOUGH_STARTED = Unknown "etcdserver: re-configuration failed due to not enough started members",
        "Start the members that were added before, then repeat the request.";
    /// Peer URLs that cannot be used.
    BAD_MEMBER_URLS = InvalidArgument "etcdserver: given member URLs are invalid",
        "Give URLs of the form `http://ADDRESS:PORT`.";
    /// Unknown or removed member.
    MEMBER_NOT_FOUND = NotFound "etcdserver: member not found", "Take the id from `stanchion ctl member list`.";
    /// Promotion of a voter.
    NOT_A_LEARNER = FailedPrecondition "etcdserver: can only promote a learner member",
        "Nothing is left to do: the member votes already.";
    /// Promotion of a learner that lags.
    LEARNER_NOT_READY = FailedPrecondition "etcdserver: can only promote a learner member which is in sync with leader",
        "Wait until the learner has caught up, then repeat the request.";
    /// More learners than `--max-learners`.
    TOO_MANY_LEARNERS = FailedPrecondition "etcdserver: too many learner members in cluster",
        "Promote or remove a learner first, or raise `--max-learners`.";
    /// The wrapped request exceeds `--max-request-bytes`.
    REQUEST_TOO_LARGE = InvalidArgument "etcdserver: request is too large",
        "Send less at once, or raise `--max-request-bytes` on all members.";
    /// The client's waiting requests use up their memory, it is far above its rate, or applying lags too far behind committing.
    TOO_MANY_REQUESTS = Unknown "etcdserver: too many requests",
        "Repeat the request after a pause. If it persists, look for a slow disk, and for a heavy client in `stanchion ctl top`.";
    /// A put would exceed the size of a prefix in the limits file. The prefix and its limit follow the message.
    PREFIX_FULL = ResourceExhausted "etcdserver: prefix is at its size limit",
        "Delete keys with this prefix, or raise its size in the file of `--limits-file`.";
    /// Auth is off.
    AUTH_NOT_ENABLED = FailedPrecondition "etcdserver: authentication is not enabled",
        "Leave out user and password, or enable access control.";
    /// Enabling auth without the user `root`.
    ROOT_USER_MISSING = FailedPrecondition "etcdserver: root user does not exist", "Add the user `root` first.";
    /// Enabling auth while the user `root` lacks the role `root`.
    ROOT_ROLE_MISSING = FailedPrecondition "etcdserver: root user does not have root role",
        "Grant the role `root` to the user `root` first.";
    /// The user exists already.
    USER_EXISTS = FailedPrecondition "etcdserver: user name already exists",
        "Change the existing user, or choose another name.";
    /// No credentials, or a user without a name.
    USER_EMPTY = InvalidArgument "etcdserver: user name is empty", "Log in: give a user and a password.";
    /// The role exists already.
    ROLE_EXISTS = FailedPrecondition "etcdserver: role name already exists",
        "Change the existing role, or choose another name.";
    /// A role without a name.
    ROLE_EMPTY = InvalidArgument "etcdserver: role name is empty", "Give a name.";
    /// Unknown user or wrong password.
    AUTH_FAILED = InvalidArgument "etcdserver: authentication failed, invalid user ID or password",
        "Check user and password.";
    /// A password for a user without one.
    NO_PASSWORD_USER = Unknown "auth: authentication failed, password was given for no password user",
        "Use the client certificate of this user.";
    /// A grant without a permission.
    PERMISSION_MISSING = InvalidArgument "etcdserver: permission not given", "Give a permission with a key and a type.";
    /// The user does not hold the role.
    ROLE_NOT_GRANTED = FailedPrecondition "etcdserver: role is not granted to the user", "Nothing is left to do.";
    /// The role does not have the permission.
    PERMISSION_NOT_GRANTED = FailedPrecondition "etcdserver: permission is not granted to the role",
        "Name the key and range end exactly as they were granted.";
    /// An unknown, expired or malformed token.
    INVALID_TOKEN = Unauthenticated "etcdserver: invalid auth token",
        "Log in again. Official clients do this by themselves.";
    /// A change after which no user could sign in, or an invalid range.
    INVALID_AUTH_MANAGEMENT = InvalidArgument "etcdserver: invalid auth management",
        "Keep the user `root` with its role while access control is on; give a valid range.";
    /// Users or permissions changed since the caller was identified.
    AUTH_OLD_REVISION = InvalidArgument "etcdserver: revision of auth store is old",
        "Log in again. Official clients do this by themselves.";
    /// The member has only the public key for tokens.
    VERIFY_ONLY = Unknown "auth: token signing attempted with verify-only key",
        "Give the member the private key in `--auth-token`.";
    /// No such user.
    USER_NOT_FOUND = FailedPrecondition "etcdserver: user name not found", "Take the name from `stanchion ctl user list`.";
    /// No such role.
    ROLE_NOT_FOUND = FailedPrecondition "etcdserver: role name not found", "Take the name from `stanchion ctl role list`.";
    /// The permission is missing.
    PERMISSION_DENIED = PermissionDenied "etcdserver: permission denied",
        "Grant a role of the user the permission for these keys.";
    /// No leader is known.
    NO_LEADER = Unavailable "etcdserver: no leader",
        "Start enough members for a majority, and check the network between them.";
    /// Only the leader can do this.
    NOT_LEADER = FailedPrecondition "etcdserver: not leader", "Send the request to the leader.";
    /// The leader changed while the request waited.
    LEADER_CHANGED = Unavailable "etcdserver: leader changed",
        "Repeat reads. A write may have taken effect: look first.";
    /// The member stops.
    STOPPED = Unavailable "etcdserver: server stopped", "Use another member.";
    /// The request timeout passed.
    TIMEOUT = Unavailable "etcdserver: request timed out", "Repeat reads. A write may have taken effect: look first.";
    /// The write was probably lost with its leader, or the request timeout passed around the loss.
    TIMEOUT_LEADER_LOSS = Unavailable "etcdserver: request timed out, possibly due to previous leader failure",
        "As above; the members have elected a new leader meanwhile.";
    /// The request timeout passed without a connection to the leader or a quorum.
    TIMEOUT_CONNECTION_LOST = Unavailable "etcdserver: request timed out, possibly due to connection lost",
        "Check the network between the members.";
    /// The applied index did not catch up within a second.
    TIMEOUT_APPLY = Unavailable "etcdserver: request timed out, waiting for the applied index took too long",
        "Repeat the request. If it persists, the member is overloaded.";
    /// Strict reconfiguration check: no safe quorum is connected.
    UNHEALTHY = Unavailable "etcdserver: unhealthy cluster",
        "Wait until all members are connected, then repeat the request.";
    /// The alarm CORRUPT is active.
    CORRUPT = DataLoss "etcdserver: corrupt cluster",
        "`stanchion ctl doctor` names the members that differ. Compare their data, because the majority can be wrong. Repair the wrong side, then disarm the alarm.";
    /// A learner does not serve this.
    LEARNER = FailedPrecondition "etcdserver: rpc not supported for learner",
        "Use another member, or promote this one.";
    /// The process starts, waits for its vote, or is too damaged for this write. etcd's client repeats each call after this message.
    NOT_SERVING_YET = Unavailable "there is no connection available",
        "Use another member, or wait. The request had no effect. `stanchion ctl status` at another member tells what this one waits for.";
    /// The transferee is unknown or a learner.
    BAD_TRANSFEREE = FailedPrecondition "etcdserver: bad leader transferee", "Name a voter.";
    /// A target that is no `X.Y` or `X.Y.Z`.
    DOWNGRADE_FORMAT = InvalidArgument "etcdserver: wrong downgrade target version format",
        "Give a version such as `3.6`.";
    /// A target that is not exactly one minor below.
    DOWNGRADE_TARGET = InvalidArgument "etcdserver: invalid downgrade target version",
        "Give the minor release before the present one.";
    /// The cluster version is not known yet.
    DOWNGRADE_NO_VERSION = FailedPrecondition "etcdserver: cluster version not found during downgrade",
        "Repeat the request a little later.";
    /// A downgrade is under way.
    DOWNGRADE_IN_PROGRESS = FailedPrecondition "etcdserver: cluster has a downgrade job in progress",
        "Finish the downgrade, or cancel it with `stanchion ctl downgrade cancel`.";
    /// The caller went away while the proposal was pending.
    CANCELED = Cancelled "etcdserver: request canceled", "Nothing: the client ended the call.";
    /// No response in time: the server is stopped, client and server differ about TLS, or the cluster has no quorum.
    DEADLINE = DeadlineExceeded "context deadline exceeded",
        "Check [these causes](troubleshooting.md#requests-time-out).";
    /// An action that does not exist.
    UNKNOWN_METHOD = Unknown "etcdserver: unknown method", "Use an action of the API.";
    /// The transfer outlasted the caller's deadline.
    TRANSFER_TIMEOUT = Unknown "etcdserver: request timed out, leader transfer took too long",
        "Repeat the request; check that the target is connected.";
    /// Leadership went away during a renewal.
    NOT_PRIMARY_LESSOR = Unknown "not a primary lessor", "Repeat the request: the leader has just changed.";
    /// raft refused the proposal, as during a leader transfer.
    PROPOSAL_DROPPED = Unknown "raft proposal dropped", "Repeat the request: leadership was being handed over.";
    /// The next segment of the log does not fit on the member's disk. etcd has no such refusal.
    DISK_RESERVE = ResourceExhausted "etcdserver: the disk is full, only reads and deletes are served",
        "Free some disk space, or delete keys, compact and defragment. Writes then continue.";
    /// The disk of the only voting member is full. etcd has no such refusal.
    DISK_FULL = ResourceExhausted "etcdserver: the disk is full, only reads are served",
        "Free some disk space. The member then stops; start it again unless a service manager does.";
    /// With `--auto-join`, a second cluster runs on the machines of the list, and this one yields to it. etcd has no such refusal.
    SECOND_CLUSTER = Unavailable "etcdserver: a second cluster has the same list of members",
        "Run `stanchion ctl status`. It describes both clusters, and prints the command that keeps one.";
    /// The database is damaged, and no majority of other members can repair it now. With three or more voters, the code is `Unavailable`. etcd has no such refusal.
    DAMAGED = DataLoss "etcdserver: the database is damaged",
        "Use another member, and start the missing ones. With fewer than three, stop it and run `stanchion util recover`.";
    /// A defragmentation has waited 10 s for a reader of the database, such as a slow snapshot. etcd has no such refusal.
    DEFRAGMENTATION_BLOCKED = Aborted "etcdserver: a running snapshot blocks the defragmentation",
        "Repeat it after the snapshot or a large unread range, or end their client. No data is lost.";
    /// The client of a snapshot has read nothing for 60 s. etcd has no such refusal.
    SNAPSHOT_STALLED = Aborted "etcdserver: the snapshot was not read for too long",
        "Save the snapshot to a local file, and copy it from there.";
    /// `--audit-log-when-full=block`, and the target takes no lines. etcd has no such refusal.
    AUDIT_LOG_FULL = Unavailable "etcdserver: the audit log takes no lines",
        "Look at the disk or the reader of `--audit-log`. The request had no effect.";
    /// A write, or a request about leases or members, to a standby. etcd has no such refusal.
    STANDBY_WRITE = FailedPrecondition "etcdserver: a standby takes no writes: write to the cluster, or run `ctl promote`",
        "Use an endpoint of the cluster. If it is lost, [promote the standby](standby.md).";
    /// A linearizable read of a standby. etcd has no such refusal.
    STANDBY_READ = FailedPrecondition "etcdserver: a standby serves only serializable reads: add --consistency=s, or run `ctl promote`",
        "Send the read as a serializable one.";
    /// A streamed range in another order than by rising key.
    STREAM_SORT = Unimplemented "RangeStream does not support custom sort orders",
        "Use a unary range for other orders.";
    /// A streamed range with bounds on revisions.
    STREAM_FILTER = Unimplemented "RangeStream does not support revision filters",
        "Use a unary range with bounds on revisions.";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn go_prints_the_status_with_its_code_name() {
        assert_eq!(
            PERMISSION_DENIED.go_text(),
            "rpc error: code = PermissionDenied desc = etcdserver: permission denied"
        );
    }

    #[test]
    fn texts_are_unique() {
        let mut texts: Vec<_> = ALL.iter().map(|r| r.message.as_ref()).collect();
        texts.sort_unstable();
        let count = texts.len();
        texts.dedup();
        assert_eq!(texts.len(), count);
    }
}
