//! [`AccountRefusal`]: the errors of authorization and of account changes.

use serde::{Deserialize, Serialize};

/// The reason why a request is not authorized or an account change is rejected. Every replica
/// returns the same reason.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum AccountRefusal {
    /// The caller is anonymous, or the user name is empty.
    NoName,
    /// The caller's token has expired, or its user or password has changed.
    InvalidToken,
    /// The caller's roles do not permit the request.
    Denied,
    /// Authentication cannot be enabled without the user `root`.
    NoRootUser,
    /// Authentication cannot be enabled while the user `root` lacks the role `root`.
    RootLacksRole,
    /// The change would leave the accounts without an administrator.
    RootNeeded,
    /// The size limit for users, roles and permissions is reached.
    TooMany,
    /// The user already exists.
    UserExists,
    /// The user does not exist.
    NoUser,
    /// The role already exists.
    RoleExists,
    /// The role name is empty.
    UnnamedRole,
    /// The role does not exist.
    NoRole,
    /// The user does not have this role.
    RoleNotGranted,
    /// The permission's key is empty, or its `range_end` is not above the key.
    InvalidRange,
    /// The role does not have this permission.
    PermissionNotGranted,
}
