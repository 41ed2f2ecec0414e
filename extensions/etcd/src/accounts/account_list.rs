//! [`AccountList`]: all users and roles, in the form in which an etcd snapshot stores them.

use std::collections::{BTreeMap, BTreeSet};

use crate::accounts::{AccountRefusal, Accounts, Hidden, Role, User};

/// All users and roles, by name.
#[derive(PartialEq, Eq, Default, Debug)]
pub(crate) struct AccountList {
    pub(crate) users: BTreeMap<String, ListedUser>,
    pub(crate) roles: BTreeMap<String, Role>,
}

/// A user in an [`AccountList`].
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct ListedUser {
    /// The bcrypt hash of the password, if the user has a password.
    pub(crate) password: Option<Hidden<String>>,
    pub(crate) roles: BTreeSet<String>,
}

impl Accounts {
    pub(crate) fn account_list(&self) -> AccountList {
        let users = self.users.iter().map(|(name, user)| {
            let listed = ListedUser {
                password: user.password.clone(),
                roles: user.roles.clone(),
            };
            (name.clone(), listed)
        });
        AccountList {
            users: users.collect(),
            roles: self.roles.clone(),
        }
    }

    /// Builds accounts with a revision of at least `revision`. A signing `key` enables
    /// authentication, which requires the user `root`.
    pub(crate) fn from_list(
        account_list: AccountList,
        revision: u64,
        key: Option<Hidden<[u8; 32]>>,
    ) -> Result<Self, AccountRefusal> {
        // Revision 1 means that no account was ever added, and the state machine's snapshots then
        // omit the accounts.
        let revision = revision.max(if account_list == AccountList::default() {
            1
        } else {
            2
        });
        let users = account_list
            .users
            .into_iter()
            .map(|(name, ListedUser { password, roles })| {
                (
                    name,
                    User {
                        password,
                        since: revision,
                        roles,
                        ..User::default()
                    },
                )
            });
        let mut accounts = Self {
            revision,
            users: users.collect(),
            roles: account_list.roles,
            ..Self::default()
        };
        if let Some(key) = key {
            accounts.enable(key)?;
        }
        accounts.recompute_derived();
        Ok(accounts)
    }
}
