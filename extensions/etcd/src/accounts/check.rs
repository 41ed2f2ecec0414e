//! [`Caller`]: on whose behalf a request is carried out, and whether it may.

use coordination::{Command, KeyRange, LeaseId, Store, Touch, Transaction};
use serde::{Deserialize, Serialize};

use crate::accounts::{AccountRefusal, Accounts, ROOT, User};

/// On whose behalf a request is carried out.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the fields are what their names say")]
pub enum Caller {
    /// It did not say who it is.
    #[default]
    Nobody,
    /// This user, by the password that was set in that revision of the accounts.
    Password { user: String, since: u64 },
    /// This user, by a certificate.
    Certificate { user: String },
    /// It has a token, which is not valid or no longer.
    Stranger,
    /// The server itself: for the time of leases, the end of the history, and places in queues that were given up.
    Server,
}

impl Accounts {
    /// The user whose permissions decide; `None` if the caller may do everything.
    fn asking(&self, caller: &Caller) -> Result<Option<&User>, AccountRefusal> {
        if !self.is_enabled() {
            return Ok(None);
        }
        let user = match caller {
            Caller::Server => return Ok(None),
            Caller::Nobody => return Err(AccountRefusal::NoName),
            Caller::Stranger => return Err(AccountRefusal::InvalidToken),
            Caller::Certificate { user } => self.users.get(user).ok_or(AccountRefusal::Denied)?,
            Caller::Password { user, since } => {
                // No member writes a token for a user without a password, so such a token is forged.
                let user =
                    self.users.get(user).filter(|user| user.since == *since && user.password.is_some());
                user.ok_or(AccountRefusal::InvalidToken)?
            }
        };
        Ok(Some(user).filter(|user| !user.roles.contains(ROOT)))
    }

    /// Whether a caller with an account asks, if one is needed.
    pub(crate) fn check_known(&self, caller: &Caller) -> Result<(), AccountRefusal> {
        self.asking(caller).map(drop)
    }

    pub(crate) fn check_root(&self, caller: &Caller) -> Result<(), AccountRefusal> {
        permit(self.asking(caller)?.is_none())
    }

    pub(crate) fn check_read(&self, caller: &Caller, range: &KeyRange) -> Result<(), AccountRefusal> {
        permit(self.asking(caller)?.is_none_or(|user| user.reads.cover(range)))
    }

    /// A caller that may read all keys of a lease may see them.
    pub(crate) fn check_leases(
        &self,
        caller: &Caller,
        leases: impl IntoIterator<Item = LeaseId>,
        store: &Store,
    ) -> Result<(), AccountRefusal> {
        let Some(user) = self.asking(caller)? else { return Ok(()) };
        let mut keys = leases.into_iter().filter_map(|lease| store.lease(lease)).flat_map(|lease| lease.keys);
        permit(keys.all(|key| user.reads.cover(&key.into())))
    }

    /// A user sees its own roles.
    pub(crate) fn check_user_shown(&self, caller: &Caller, shown: &str) -> Result<(), AccountRefusal> {
        match caller {
            Caller::Password { user, .. } | Caller::Certificate { user } if user == shown => {
                self.check_known(caller)
            }
            _ => self.check_root(caller),
        }
    }

    /// A user sees what its own roles permit.
    pub(crate) fn check_role_shown(&self, caller: &Caller, role: &str) -> Result<(), AccountRefusal> {
        permit(self.asking(caller)?.is_none_or(|user| user.roles.contains(role)))
    }

    /// Whether the caller may see the answer to a transaction, and make its changes.
    pub(crate) fn check_transaction(
        &self,
        caller: &Caller,
        transaction: &Transaction,
        store: &Store,
    ) -> Result<(), AccountRefusal> {
        permit(self.asking(caller)?.is_none_or(|user| user.may(transaction, store)))
    }

    /// Whether the caller may have this carried out. `store` is the one that it would change.
    pub(crate) fn check(
        &self,
        caller: &Caller,
        command: &Command,
        store: &Store,
    ) -> Result<(), AccountRefusal> {
        // It only lets time pass.
        if matches!(command, Command::Tick | Command::Elapsed { .. }) {
            return Ok(());
        }
        let Some(user) = self.asking(caller)? else { return Ok(()) };
        permit(match command {
            Command::Transaction(transaction) => user.may(transaction, store),
            Command::Grant { .. } => true,
            Command::Revoke(lease) => user.may_end(*lease, store),
            Command::Renew(leases) => leases.iter().all(|lease| user.may_end(*lease, store)),
            _ => false,
        })
    }
}

impl User {
    fn may(&self, transaction: &Transaction, store: &Store) -> bool {
        transaction.touches().all(|touch| match touch {
            Touch::Read(range) => self.reads.cover(&range),
            Touch::Write(range) => self.writes.cover(&range),
            // A caller that cannot end a lease gives it no keys either.
            Touch::Attach(lease) => self.may_end(lease, store),
            _ => false,
        })
    }

    /// Whether it may delete all keys of the lease.
    fn may_end(&self, lease: LeaseId, store: &Store) -> bool {
        let keys = store.lease(lease).map(|lease| lease.keys);
        keys.into_iter().flatten().all(|key| self.writes.cover(&key.into()))
    }
}

fn permit(is_permitted: bool) -> Result<(), AccountRefusal> {
    if is_permitted { Ok(()) } else { Err(AccountRefusal::Denied) }
}
