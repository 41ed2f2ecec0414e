//! [`Accounts`]: users with their passwords and roles, and what the roles permit. They are replicated, so all members check alike.

mod account_list;
mod change;
mod check;
mod hidden;
mod ranges;
mod refusal;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub(crate) use account_list::AccountList;
pub use change::AccountChange;
pub use check::Caller;
pub use hidden::Hidden;
use ranges::Ranges;
pub use refusal::AccountRefusal;

/// The user that administers the others, and the role that permits everything.
pub(crate) const ROOT: &str = "root";

/// Users with their passwords and roles, and what the roles permit.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Accounts {
    /// Signs the tokens of users. `None` while nobody needs an account.
    key: Option<Hidden<[u8; 32]>>,
    /// Grows with each change.
    revision: u64,
    users: BTreeMap<String, User>,
    roles: BTreeMap<String, Role>,
    /// Roughly what all this takes in a snapshot: derived from it.
    #[serde(skip)]
    bytes: usize,
}

#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
struct User {
    /// Its hash. Without one, only a certificate proves who it is.
    password: Option<Hidden<String>>,
    /// The revision in which the password was set.
    since: u64,
    roles: BTreeSet<String>,
    /// What all its roles together permit: derived from them.
    #[serde(skip)]
    reads: Ranges,
    #[serde(skip)]
    writes: Ranges,
}

/// What is permitted, by key and `range_end` as the administrator gave them.
type Role = BTreeMap<(Bytes, Bytes), Access>;

/// What may be done with keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "their names say it all")]
pub enum Access {
    Read,
    Write,
    ReadWrite,
}

impl Default for Accounts {
    fn default() -> Self {
        Self { key: None, revision: 1, users: BTreeMap::new(), roles: BTreeMap::new(), bytes: 0 }
    }
}

/// Reading.
impl Accounts {
    pub(crate) const fn is_enabled(&self) -> bool {
        self.key.is_some()
    }

    /// Whether there never was a user or a role.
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

    /// The hash of the user's password, and since when it counts.
    pub(crate) fn password(&self, user: &str) -> Option<(&Hidden<String>, u64)> {
        let user = self.users.get(user)?;
        Some((user.password.as_ref()?, user.since))
    }

    pub(crate) fn roles_of(&self, user: &str) -> Result<Vec<String>, AccountRefusal> {
        let user = self.users.get(user).ok_or(AccountRefusal::NoUser)?;
        Ok(user.roles.iter().cloned().collect())
    }

    /// What a role permits: key, `range_end` and access.
    pub(crate) fn permissions(&self, role: &str) -> Result<Vec<(Bytes, Bytes, Access)>, AccountRefusal> {
        let permissions = self.roles.get(role).ok_or(AccountRefusal::NoRole)?;
        if role == ROOT {
            return Ok(vec![(Bytes::new(), Bytes::from_static(b"\0"), Access::ReadWrite)]);
        }
        let parts = permissions.iter().map(|((key, end), access)| (key.clone(), end.clone(), *access));
        Ok(parts.collect())
    }
}
