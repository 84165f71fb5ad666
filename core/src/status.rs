//! All errors that clients can receive, with etcd's gRPC codes and exact texts.
//!
//! Source: etcd 3.7.4 `api/v3rpc/rpctypes/error.go`. Clients compare the texts, so they must not change.

use std::fmt;

/// The gRPC status codes of these errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Code {
    /// The request was canceled.
    Canceled = 1,
    /// etcd has no code for the error.
    Unknown = 2,
    /// The request is wrong in any state.
    InvalidArgument = 3,
    /// The time of the request has passed.
    DeadlineExceeded = 4,
    /// The lease or the member does not exist.
    NotFound = 5,
    /// The user may not do this.
    PermissionDenied = 7,
    /// The member lacks space or memory, or is overloaded.
    ResourceExhausted = 8,
    /// The request is wrong in the current state.
    FailedPrecondition = 9,
    /// A revision or a TTL is out of range.
    OutOfRange = 11,
    /// The member does not support the request.
    Unimplemented = 12,
    /// The request may succeed later, or on another member.
    Unavailable = 14,
    /// The data is corrupt.
    DataLoss = 15,
    /// The token is invalid.
    Unauthenticated = 16,
}

macro_rules! refusals {
    ($($(#[$doc:meta])* $name:ident $code:ident $text:literal)*) => {
        /// Why a request was refused or failed.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Status {
            $(#[doc = concat!("\"", $text, "\".")] $(#[$doc])* $name,)*
        }

        impl Status {
            /// All errors, in the order of the table.
            pub const ALL: &[Status] = &[$(Status::$name,)*];

            /// The gRPC code on the wire.
            pub fn code(self) -> Code {
                match self {
                    $(Status::$name => Code::$code,)*
                }
            }

            /// The text on the wire.
            pub fn text(self) -> &'static str {
                match self {
                    $(Status::$name => $text,)*
                }
            }
        }
    };
}

refusals! {
    EmptyKey InvalidArgument "etcdserver: key is not provided"
    KeyNotFound InvalidArgument "etcdserver: key not found"
    ValueProvided InvalidArgument "etcdserver: value is provided"
    LeaseProvided InvalidArgument "etcdserver: lease is provided"
    TooManyOps InvalidArgument "etcdserver: too many operations in txn request"
    DuplicateKey InvalidArgument "etcdserver: duplicate key given in txn request"
    InvalidClientApiVersion InvalidArgument "etcdserver: invalid client api version"
    InvalidSortOption InvalidArgument "etcdserver: invalid sort option"
    Compacted OutOfRange "etcdserver: mvcc: required revision has been compacted"
    FutureRev OutOfRange "etcdserver: mvcc: required revision is a future revision"
    NoSpace ResourceExhausted "etcdserver: mvcc: database space exceeded"
    LeaseNotFound NotFound "etcdserver: requested lease not found"
    LeaseExist FailedPrecondition "etcdserver: lease already exists"
    LeaseTtlTooLarge OutOfRange "etcdserver: too large lease TTL"
    WatchCanceled Canceled "etcdserver: watch canceled"
    MemberExist FailedPrecondition "etcdserver: member ID already exist"
    PeerUrlExist FailedPrecondition "etcdserver: Peer URLs already exists"
    /// Has the code Unknown, because etcd returns the client-side error by mistake.
    MemberNotEnoughStarted Unknown "etcdserver: re-configuration failed due to not enough started members"
    MemberBadUrls InvalidArgument "etcdserver: given member URLs are invalid"
    MemberNotFound NotFound "etcdserver: member not found"
    MemberNotLearner FailedPrecondition "etcdserver: can only promote a learner member"
    LearnerNotReady FailedPrecondition "etcdserver: can only promote a learner member which is in sync with leader"
    TooManyLearners FailedPrecondition "etcdserver: too many learner members in cluster"
    ClusterIdMismatch FailedPrecondition "etcdserver: cluster ID mismatch"
    RequestTooLarge InvalidArgument "etcdserver: request is too large"
    /// Has the code Unknown, because etcd returns the client-side error by mistake.
    TooManyRequests Unknown "etcdserver: too many requests"
    RootUserNotExist FailedPrecondition "etcdserver: root user does not exist"
    RootRoleNotExist FailedPrecondition "etcdserver: root user does not have root role"
    UserAlreadyExist FailedPrecondition "etcdserver: user name already exists"
    UserEmpty InvalidArgument "etcdserver: user name is empty"
    UserNotFound FailedPrecondition "etcdserver: user name not found"
    RoleAlreadyExist FailedPrecondition "etcdserver: role name already exists"
    RoleNotFound FailedPrecondition "etcdserver: role name not found"
    RoleEmpty InvalidArgument "etcdserver: role name is empty"
    AuthFailed InvalidArgument "etcdserver: authentication failed, invalid user ID or password"
    PermissionNotGiven InvalidArgument "etcdserver: permission not given"
    PermissionDenied PermissionDenied "etcdserver: permission denied"
    RoleNotGranted FailedPrecondition "etcdserver: role is not granted to the user"
    PermissionNotGranted FailedPrecondition "etcdserver: permission is not granted to the role"
    AuthNotEnabled FailedPrecondition "etcdserver: authentication is not enabled"
    InvalidAuthToken Unauthenticated "etcdserver: invalid auth token"
    InvalidAuthMgmt InvalidArgument "etcdserver: invalid auth management"
    AuthOldRevision InvalidArgument "etcdserver: revision of auth store is old"
    NoLeader Unavailable "etcdserver: no leader"
    NotLeader FailedPrecondition "etcdserver: not leader"
    LeaderChanged Unavailable "etcdserver: leader changed"
    NotCapable FailedPrecondition "etcdserver: not capable"
    Stopped Unavailable "etcdserver: server stopped"
    Timeout Unavailable "etcdserver: request timed out"
    TimeoutDueToLeaderFail Unavailable "etcdserver: request timed out, possibly due to previous leader failure"
    TimeoutDueToConnectionLost Unavailable "etcdserver: request timed out, possibly due to connection lost"
    TimeoutWaitAppliedIndex Unavailable "etcdserver: request timed out, waiting for the applied index took too long"
    Unhealthy Unavailable "etcdserver: unhealthy cluster"
    Corrupt DataLoss "etcdserver: corrupt cluster"
    NotSupportedForLearner FailedPrecondition "etcdserver: rpc not supported for learner"
    BadLeaderTransferee FailedPrecondition "etcdserver: bad leader transferee"
    WrongDowngradeVersionFormat InvalidArgument "etcdserver: wrong downgrade target version format"
    InvalidDowngradeTargetVersion InvalidArgument "etcdserver: invalid downgrade target version"
    ClusterVersionUnavailable FailedPrecondition "etcdserver: cluster version not found during downgrade"
    DowngradeInProcess FailedPrecondition "etcdserver: cluster has a downgrade job in progress"
    NoInflightDowngrade FailedPrecondition "etcdserver: no inflight downgrade job"
    Canceled Canceled "etcdserver: request canceled"
    DeadlineExceeded DeadlineExceeded "etcdserver: context deadline exceeded"
    RangeStreamSort Unimplemented "RangeStream does not support custom sort orders"
    RangeStreamFilter Unimplemented "RangeStream does not support revision filters"
    TimeoutLeaderTransfer Unknown "etcdserver: request timed out, leader transfer took too long"
    NotPrimaryLessor Unknown "not a primary lessor"
    ProposalDropped Unknown "raft proposal dropped"
    /// Errors of etcd's auth store and of its bcrypt library that have no gRPC code.
    NoPasswordUser Unknown "auth: authentication failed, password was given for no password user"
    PasswordTooLong Unknown "bcrypt: password length exceeds 72 bytes"
    UnknownMethod Unknown "etcdserver: unknown method"
    ContextCanceled Canceled "context canceled"
    ContextDeadlineExceeded DeadlineExceeded "context deadline exceeded"
    /// The disk does not complete writes, so the request was not accepted. With this text, clientv3 sends a write again
    /// to another member. Source: etcd 3.7.4 client/v3/retry.go (isSafeRetryMutableRPC).
    DiskStalled Unavailable "there is no connection available"
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text())
    }
}

impl std::error::Error for Status {}
