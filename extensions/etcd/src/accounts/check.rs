//! [`Caller`], the identity behind a request, and the authorization checks.

use quorate_coordination::{Command, KeyRange, LeaseId, Store, Touch, Transaction};
use serde::{Deserialize, Serialize};

use crate::accounts::{AccountRefusal, Accounts, ROOT, User};

/// The identity on whose behalf a request is executed.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the fields are what their names say")]
pub enum Caller {
    /// An anonymous client, without a token or a user certificate.
    #[default]
    Nobody,
    /// A user who logged in with a password. `since` is the revision of the accounts at which that
    /// password was set.
    Password { user: String, since: u64 },
    /// A user identified by a client certificate.
    Certificate { user: String },
    /// A client whose token is invalid or has expired (etcd's "invalid auth token").
    Stranger,
    /// The server itself, which advances lease time, compacts the history and deletes the keys of
    /// abandoned lock requests.
    Server,
}

impl Accounts {
    /// Returns the user whose permissions restrict `caller`, or `None` if the caller is
    /// unrestricted.
    fn restricted_user(&self, caller: &Caller) -> Result<Option<&User>, AccountRefusal> {
        if !self.is_enabled() {
            return Ok(None);
        }
        let user = match caller {
            Caller::Server => return Ok(None),
            Caller::Nobody => return Err(AccountRefusal::NoName),
            Caller::Stranger => return Err(AccountRefusal::InvalidToken),
            Caller::Certificate { user } => self.users.get(user).ok_or(AccountRefusal::Denied)?,
            Caller::Password { user, since } => {
                // Members never issue a token for a user without a password, so such a token is
                // forged.
                let user = self
                    .users
                    .get(user)
                    .filter(|user| user.since == *since && user.password.is_some());
                user.ok_or(AccountRefusal::InvalidToken)?
            }
        };
        if user.roles.contains(ROOT) {
            return Ok(None);
        }
        Ok(Some(user))
    }

    /// Checks that the caller is authenticated, if authentication is enabled.
    pub(crate) fn check_authenticated(&self, caller: &Caller) -> Result<(), AccountRefusal> {
        self.restricted_user(caller).map(drop)
    }

    /// Checks that the caller is unrestricted, as a user with the role `root` is.
    pub(crate) fn check_root(&self, caller: &Caller) -> Result<(), AccountRefusal> {
        permit(self.restricted_user(caller)?.is_none())
    }

    pub(crate) fn check_read(
        &self,
        caller: &Caller,
        range: &KeyRange,
    ) -> Result<(), AccountRefusal> {
        permit(
            self.restricted_user(caller)?
                .is_none_or(|user| user.reads.cover(range)),
        )
    }

    /// Checks that the caller may read all keys attached to `leases`.
    pub(crate) fn check_leases(
        &self,
        caller: &Caller,
        leases: impl IntoIterator<Item = LeaseId>,
        store: &Store,
    ) -> Result<(), AccountRefusal> {
        let Some(user) = self.restricted_user(caller)? else {
            return Ok(());
        };
        let mut keys = leases
            .into_iter()
            .filter_map(|lease| store.lease(lease))
            .flat_map(|lease| lease.keys);
        permit(keys.all(|key| user.reads.cover(&key.into())))
    }

    /// Checks that the caller may list the roles of the user `name`. Every user may list its own
    /// roles.
    pub(crate) fn check_user_get(&self, caller: &Caller, name: &str) -> Result<(), AccountRefusal> {
        match caller {
            Caller::Password { user, .. } | Caller::Certificate { user } if user == name => {
                self.check_authenticated(caller)
            }
            _ => self.check_root(caller),
        }
    }

    /// Checks that the caller may list the permissions of `role`. Every user may do so for its own
    /// roles.
    pub(crate) fn check_role_get(&self, caller: &Caller, role: &str) -> Result<(), AccountRefusal> {
        permit(
            self.restricted_user(caller)?
                .is_none_or(|user| user.roles.contains(role)),
        )
    }

    /// Checks that the caller may perform all reads and writes of a transaction.
    pub(crate) fn check_transaction(
        &self,
        caller: &Caller,
        transaction: &Transaction,
        store: &Store,
    ) -> Result<(), AccountRefusal> {
        permit(
            self.restricted_user(caller)?
                .is_none_or(|user| user.may_execute(transaction, store)),
        )
    }

    /// Checks that the caller may apply `command` to `store`.
    pub(crate) fn check(
        &self,
        caller: &Caller,
        command: &Command,
        store: &Store,
    ) -> Result<(), AccountRefusal> {
        // These commands only advance time, and only members propose them.
        if matches!(
            command,
            Command::Tick | Command::Elapsed { .. } | Command::Expire { .. }
        ) {
            return Ok(());
        }
        let Some(user) = self.restricted_user(caller)? else {
            return Ok(());
        };
        permit(match command {
            Command::Transaction(transaction) => user.may_execute(transaction, store),
            Command::Grant { .. } => true,
            Command::Revoke(lease) => user.may_revoke(*lease, store),
            Command::Renew(leases) => leases.iter().all(|lease| user.may_revoke(*lease, store)),
            _ => false,
        })
    }
}

impl User {
    fn may_execute(&self, transaction: &Transaction, store: &Store) -> bool {
        transaction.touches().all(|touch| match touch {
            Touch::Read(range) => self.reads.cover(&range),
            Touch::Write(range) => self.writes.cover(&range),
            // Attaching a key to a lease requires the permission to revoke the lease.
            Touch::Attach(lease) => self.may_revoke(lease, store),
            _ => false,
        })
    }

    /// Returns true if the user may delete all keys attached to the lease.
    fn may_revoke(&self, lease: LeaseId, store: &Store) -> bool {
        let Some(lease) = store.lease(lease) else {
            return true;
        };
        lease
            .keys
            .into_iter()
            .all(|key| self.writes.cover(&key.into()))
    }
}

fn permit(is_permitted: bool) -> Result<(), AccountRefusal> {
    if is_permitted {
        Ok(())
    } else {
        Err(AccountRefusal::Denied)
    }
}
