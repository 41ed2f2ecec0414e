//! Errors with etcd's gRPC codes and texts. Clients compare the texts exactly, and decide by the
//! code whether to retry.

use quorate::Error;
use quorate_coordination::{Done, Refusal};
use tonic::{Code, Status};

use crate::accounts::AccountRefusal;
use crate::state;

pub(crate) const NO_KEY: &str = "etcdserver: key is not provided";
pub(crate) const KEY_NOT_FOUND: &str = "etcdserver: key not found";
pub(crate) const VALUE_PROVIDED: &str = "etcdserver: value is provided";
pub(crate) const LEASE_PROVIDED: &str = "etcdserver: lease is provided";
pub(crate) const INVALID_SORT: &str = "etcdserver: invalid sort option";
pub(crate) const AUTH_FAILED: &str =
    "etcdserver: authentication failed, invalid user ID or password";
pub(crate) const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";
const NO_SPACE: &str = "etcdserver: mvcc: database space exceeded";
const TOO_MANY_REQUESTS: &str = "etcdserver: too many requests";
const TOO_LARGE: &str = "etcdserver: request is too large";

/// Converts the rejection of a command.
pub(crate) fn from_command_refusal(refusal: &state::Refusal) -> Status {
    match refusal {
        state::Refusal::Store(refusal) => from_store_refusal(refusal),
        state::Refusal::Account(refusal) => from_account_refusal(*refusal),
    }
}

/// Converts a failed authorization or a rejected account change.
pub(crate) fn from_account_refusal(refusal: AccountRefusal) -> Status {
    let (code, text) = match refusal {
        AccountRefusal::NoName => (Code::InvalidArgument, "user name is empty"),
        AccountRefusal::InvalidToken => (Code::Unauthenticated, "invalid auth token"),
        AccountRefusal::Denied => (Code::PermissionDenied, "permission denied"),
        AccountRefusal::NoRootUser => (Code::FailedPrecondition, "root user does not exist"),
        AccountRefusal::RootLacksRole => (
            Code::FailedPrecondition,
            "root user does not have root role",
        ),
        AccountRefusal::RootNeeded | AccountRefusal::InvalidRange => {
            (Code::InvalidArgument, "invalid auth management")
        }
        AccountRefusal::TooMany => (
            Code::ResourceExhausted,
            "too many users, roles or permissions",
        ),
        AccountRefusal::UserExists => (Code::FailedPrecondition, "user name already exists"),
        AccountRefusal::NoUser => (Code::FailedPrecondition, "user name not found"),
        AccountRefusal::RoleExists => (Code::FailedPrecondition, "role name already exists"),
        AccountRefusal::UnnamedRole => (Code::InvalidArgument, "role name is empty"),
        AccountRefusal::NoRole => (Code::FailedPrecondition, "role name not found"),
        AccountRefusal::RoleNotGranted => {
            (Code::FailedPrecondition, "role is not granted to the user")
        }
        AccountRefusal::PermissionNotGranted => (
            Code::FailedPrecondition,
            "permission is not granted to the role",
        ),
    };
    Status::new(code, format!("etcdserver: {text}"))
}

/// Formats a status as etcd does in the `cancel_reason` of a watch response.
pub(crate) fn to_cancel_reason(status: &Status) -> String {
    format!(
        "rpc error: code = {:?} desc = {}",
        status.code(),
        status.message()
    )
}

/// Converts a rejection by the store.
pub(crate) fn from_store_refusal(refusal: &Refusal) -> Status {
    let (code, text) = match refusal {
        Refusal::Compacted { .. } => (Code::OutOfRange, COMPACTED),
        Refusal::Future { .. } => (
            Code::OutOfRange,
            "etcdserver: mvcc: required revision is a future revision",
        ),
        Refusal::NoLease(_) => (Code::NotFound, "etcdserver: requested lease not found"),
        Refusal::LeaseExists(_) => (Code::FailedPrecondition, "etcdserver: lease already exists"),
        Refusal::LeaseTooLong { .. } => (Code::OutOfRange, "etcdserver: too large lease TTL"),
        Refusal::NoKey => (Code::InvalidArgument, KEY_NOT_FOUND),
        Refusal::EmptyKey => (Code::InvalidArgument, NO_KEY),
        Refusal::ChangedTwice => (
            Code::InvalidArgument,
            "etcdserver: duplicate key given in txn request",
        ),
        Refusal::TooLong { .. } => (
            Code::InvalidArgument,
            "etcdserver: too many operations in txn request",
        ),
        Refusal::NoSpace => (Code::ResourceExhausted, NO_SPACE),
        // etcd has no equivalent errors.
        other => return Status::invalid_argument(format!("etcdserver: {other}")),
    };
    Status::new(code, text)
}

/// Converts an error of the node. `Unavailable` lets clients retry reads elsewhere; it does not
/// imply that a write was not applied.
pub(crate) fn from_node_error(error: &Error) -> Status {
    match error {
        Error::NoLeader { .. } => no_leader(),
        Error::OutcomeUnknown { .. } | Error::Lagging { .. } => {
            Status::unavailable("etcdserver: request timed out")
        }
        Error::Busy { .. } => too_many_requests(),
        Error::TooLarge { .. } => Status::invalid_argument(TOO_LARGE),
        Error::StorageFull => Status::resource_exhausted(NO_SPACE),
        Error::Stopped { .. } => stopped(),
        other => Status::unavailable(format!("etcdserver: {other}")),
    }
}

pub(crate) fn no_leader() -> Status {
    Status::unavailable("etcdserver: no leader")
}

pub(crate) fn too_many_requests() -> Status {
    Status::resource_exhausted(TOO_MANY_REQUESTS)
}

/// Returns "too many requests" for an open stream. Clients reopen a stream after `Unavailable`, and
/// would give up its watchers after `ResourceExhausted`.
pub(crate) fn stream_overloaded() -> Status {
    Status::unavailable(TOO_MANY_REQUESTS)
}

pub(crate) fn stopped() -> Status {
    Status::unavailable("etcdserver: server stopped")
}

pub(crate) fn too_large() -> Status {
    Status::invalid_argument(TOO_LARGE)
}

/// Returns the status for a result that does not match its command, which is a bug in this server.
pub(crate) fn unexpected_result(done: &Done) -> Status {
    Status::internal(format!(
        "the store's result does not match the command: {done:?}"
    ))
}

/// Converts the error of a membership change or leadership transfer. A rejection by the leader gets
/// a code that clients do not retry.
pub(crate) fn from_admin_error(error: &Error) -> Status {
    match error {
        Error::Refused { reason } | Error::WouldLoseQuorum { problem: reason } => {
            Status::failed_precondition(format!("etcdserver: {reason}"))
        }
        other => from_node_error(other),
    }
}
