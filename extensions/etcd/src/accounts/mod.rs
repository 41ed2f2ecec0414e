//! [`Accounts`]: users, roles and permissions. They are part of the replicated state, so all
//! members authorize requests identically.

mod account_list;
mod change;
mod check;
mod hidden;
mod ranges;
mod refusal;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub(crate) use account_list::{AccountList, ListedUser};
pub use change::AccountChange;
pub use check::Caller;
pub use hidden::Hidden;
use ranges::Ranges;
pub use refusal::AccountRefusal;

/// Name of the administrator, and of the role that permits everything.
pub(crate) const ROOT: &str = "root";

/// The replicated users, roles and permissions.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Accounts {
    /// The token signing key. `None` while authentication is disabled.
    key: Option<Hidden<[u8; 32]>>,
    /// Incremented by each change.
    revision: u64,
    users: BTreeMap<String, User>,
    roles: BTreeMap<String, Role>,
    /// Estimated size of the accounts in a snapshot. Derived from the other fields.
    #[serde(skip)]
    bytes: usize,
}

#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
struct User {
    /// The bcrypt hash of the password. `None` if the user can authenticate only with a
    /// certificate.
    password: Option<Hidden<String>>,
    /// The revision at which the password was set.
    since: u64,
    roles: BTreeSet<String>,
    /// The ranges that the user's roles permit to read and to write. Derived from `roles`.
    #[serde(skip)]
    reads: Ranges,
    #[serde(skip)]
    writes: Ranges,
}

/// The permissions of a role, by `key` and `range_end` as they were granted.
type Role = BTreeMap<(Bytes, Bytes), Access>;

/// The kind of access that a permission grants.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "their names say it all")]
pub enum Access {
    Read,
    Write,
    ReadWrite,
}

impl Default for Accounts {
    fn default() -> Self {
        Self {
            key: None,
            revision: 1,
            users: BTreeMap::new(),
            roles: BTreeMap::new(),
            bytes: 0,
        }
    }
}

impl Accounts {
    pub(crate) const fn is_enabled(&self) -> bool {
        self.key.is_some()
    }

    /// Returns true if no user or role was ever added.
    pub(crate) const fn is_untouched(&self) -> bool {
        self.revision == 1
    }

    pub(crate) const fn revision(&self) -> u64 {
        self.revision
    }

    pub(crate) fn key(&self) -> Option<&[u8; 32]> {
        self.key.as_ref().map(|key| &key.0)
    }

    pub(crate) fn users(&self) -> Vec<String> {
        self.users.keys().cloned().collect()
    }

    pub(crate) fn roles(&self) -> Vec<String> {
        self.roles.keys().cloned().collect()
    }

    /// Returns the user's password hash, and the revision at which the password was set.
    pub(crate) fn password(&self, user: &str) -> Option<(&Hidden<String>, u64)> {
        let user = self.users.get(user)?;
        Some((user.password.as_ref()?, user.since))
    }

    pub(crate) fn roles_of(&self, user: &str) -> Result<Vec<String>, AccountRefusal> {
        let user = self.users.get(user).ok_or(AccountRefusal::NoUser)?;
        Ok(user.roles.iter().cloned().collect())
    }

    /// Returns the permissions of a role, as `key`, `range_end` and access.
    pub(crate) fn permissions(
        &self,
        role: &str,
    ) -> Result<Vec<(Bytes, Bytes, Access)>, AccountRefusal> {
        let permissions = self.roles.get(role).ok_or(AccountRefusal::NoRole)?;
        if role == ROOT {
            return Ok(vec![(
                Bytes::new(),
                Bytes::from_static(b"\0"),
                Access::ReadWrite,
            )]);
        }
        let parts = permissions
            .iter()
            .map(|((key, end), access)| (key.clone(), end.clone(), *access));
        Ok(parts.collect())
    }
}
