//! [`AccountChange`]: the commands that change users, roles and the authentication setting.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::accounts::{Access, AccountRefusal, Accounts, Hidden, ROOT, Ranges, Role, User};

/// Size of all users, roles and permissions above which additions are rejected, so that the
/// accounts fit into a snapshot.
const BYTES_MAX: usize = 16 << 20;
/// Upper bounds for the encoding overhead of a name or key, and of a user without its name and
/// roles.
const ITEM_BYTES: usize = 16;
const USER_BYTES: usize = 128;

/// A change to users, roles or the authentication setting. Passwords are given as hashes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the fields are what their names say")]
pub enum AccountChange {
    /// Enables authentication. `key` signs the tokens.
    Enable { key: Hidden<[u8; 32]> },
    /// Disables authentication and revokes all tokens.
    Disable,
    /// Adds a user. A user without a password can authenticate only with a certificate.
    AddUser {
        name: String,
        password: Option<Hidden<String>>,
    },
    /// Deletes a user and revokes its tokens.
    DeleteUser { name: String },
    /// Changes a user's password and revokes its tokens.
    SetPassword {
        name: String,
        password: Hidden<String>,
    },
    /// Grants a role to a user.
    GrantRole { user: String, role: String },
    /// Revokes a role from a user.
    RevokeRole { user: String, role: String },
    /// Adds a role without permissions.
    AddRole { name: String },
    /// Deletes a role and revokes it from all users.
    DeleteRole { name: String },
    /// Grants a permission to a role, or changes the access for exactly this range. An empty
    /// `range_end` means the single `key`, and the single byte 0 means all keys from `key` on.
    Permit {
        role: String,
        key: Bytes,
        range_end: Bytes,
        access: Access,
    },
    /// Revokes the permission that was granted for exactly this range.
    Forbid {
        role: String,
        key: Bytes,
        range_end: Bytes,
    },
    /// Replaces the token signing key, which revokes all tokens. Has no effect unless the current
    /// key is `old`.
    ReplaceKey {
        old: Hidden<[u8; 32]>,
        new: Hidden<[u8; 32]>,
    },
}

impl Accounts {
    /// Returns true if the accounts are too large for further users, roles and permissions.
    pub(crate) const fn is_full(&self) -> bool {
        self.bytes > BYTES_MAX
    }

    /// Applies a change atomically.
    pub(crate) fn change(&mut self, change: AccountChange) -> Result<(), AccountRefusal> {
        let adds = matches!(
            change,
            AccountChange::AddUser { .. }
                | AccountChange::AddRole { .. }
                | AccountChange::GrantRole { .. }
                | AccountChange::Permit { .. }
        );
        if adds && self.is_full() {
            return Err(AccountRefusal::TooMany);
        }
        if self.apply(change)? {
            self.revision += 1;
            self.recompute_derived();
        }
        Ok(())
    }

    /// Applies a change without updating the revision or the derived fields. Returns true if
    /// anything changed.
    fn apply(&mut self, change: AccountChange) -> Result<bool, AccountRefusal> {
        let next_revision = self.revision + 1;
        match change {
            AccountChange::Enable { key } => return self.enable(key),
            AccountChange::Disable => return Ok(self.key.take().is_some()),
            AccountChange::ReplaceKey { old, new } => {
                if self.key.as_ref() != Some(&old) {
                    return Ok(false);
                }
                self.key = Some(new);
            }
            AccountChange::AddUser { name, .. } if name.is_empty() => {
                return Err(AccountRefusal::NoName);
            }
            AccountChange::AddUser { name, password } => {
                let user = User {
                    password,
                    since: next_revision,
                    ..User::default()
                };
                add(&mut self.users, name, user, AccountRefusal::UserExists)?;
            }
            AccountChange::DeleteUser { name } => {
                self.protect_root(name == ROOT)?;
                self.users.remove(&name).ok_or(AccountRefusal::NoUser)?;
            }
            AccountChange::SetPassword { name, password } => {
                let user = self.user_mut(&name)?;
                // A user that was created without a password stays without a password.
                user.password = user.password.is_some().then_some(password);
                user.since = next_revision;
            }
            AccountChange::GrantRole { user, role } => {
                let is_role = role == ROOT || self.roles.contains_key(&role);
                let user = self.user_mut(&user)?;
                return if is_role {
                    Ok(user.roles.insert(role))
                } else {
                    Err(AccountRefusal::NoRole)
                };
            }
            AccountChange::RevokeRole { user, role } => {
                self.protect_root(user == ROOT && role == ROOT)?;
                let is_revoked = self.user_mut(&user)?.roles.remove(&role);
                return if is_revoked {
                    Ok(true)
                } else {
                    Err(AccountRefusal::RoleNotGranted)
                };
            }
            AccountChange::AddRole { name } if name.is_empty() => {
                return Err(AccountRefusal::UnnamedRole);
            }
            AccountChange::AddRole { name } => {
                add(
                    &mut self.roles,
                    name,
                    BTreeMap::new(),
                    AccountRefusal::RoleExists,
                )?;
            }
            AccountChange::DeleteRole { name } => {
                self.protect_root(name == ROOT)?;
                self.roles.remove(&name).ok_or(AccountRefusal::NoRole)?;
                for user in self.users.values_mut() {
                    user.roles.remove(&name);
                }
            }
            AccountChange::Permit { key, range_end, .. } if !is_range(&key, &range_end) => {
                return Err(AccountRefusal::InvalidRange);
            }
            AccountChange::Permit {
                role,
                key,
                range_end,
                access,
            } => {
                let role = self.roles.get_mut(&role).ok_or(AccountRefusal::NoRole)?;
                role.insert((key, range_end), access);
            }
            AccountChange::Forbid {
                role,
                key,
                range_end,
            } => {
                let role = self.roles.get_mut(&role).ok_or(AccountRefusal::NoRole)?;
                role.remove(&(key, range_end))
                    .ok_or(AccountRefusal::PermissionNotGranted)?;
            }
        }
        Ok(true)
    }

    /// Enables authentication with the signing key `key`. Returns false, and keeps the current key,
    /// if authentication is already enabled.
    pub(super) fn enable(&mut self, key: Hidden<[u8; 32]>) -> Result<bool, AccountRefusal> {
        let root = self.users.get(ROOT).ok_or(AccountRefusal::NoRootUser)?;
        if !root.roles.contains(ROOT) {
            return Err(AccountRefusal::RootLacksRole);
        }
        let is_new = self.key.is_none();
        self.key.get_or_insert(key);
        Ok(is_new)
    }

    /// Rejects the removal of the user `root` or of its role while authentication is enabled.
    fn protect_root(&self, is_removed: bool) -> Result<(), AccountRefusal> {
        if is_removed && self.is_enabled() {
            Err(AccountRefusal::RootNeeded)
        } else {
            Ok(())
        }
    }

    fn user_mut(&mut self, name: &str) -> Result<&mut User, AccountRefusal> {
        self.users.get_mut(name).ok_or(AccountRefusal::NoUser)
    }

    /// Recomputes each user's permitted ranges and the size estimate. Must be called after every
    /// change to users or roles.
    pub(crate) fn recompute_derived(&mut self) {
        let permission = |(key, end): &(Bytes, Bytes)| key.len() + end.len() + ITEM_BYTES;
        let role = |(name, role): (&String, &Role)| {
            name.len() + ITEM_BYTES + role.keys().map(permission).sum::<usize>()
        };
        self.bytes = self.roles.iter().map(role).sum();
        for (name, user) in &mut self.users {
            let roles = user.roles.iter().map(|role| role.len() + ITEM_BYTES);
            self.bytes += name.len() + USER_BYTES + roles.sum::<usize>();
            user.reads = Ranges::default();
            user.writes = Ranges::default();
            let permissions = user
                .roles
                .iter()
                .filter_map(|role| self.roles.get(role))
                .flatten();
            for ((key, range_end), access) in permissions {
                // An empty `range_end` means a single key, and the byte 0 means no upper bound.
                let end = match &**range_end {
                    [] => Some([&key[..], b"\0"].concat().into()),
                    [0] => None,
                    _ => Some(range_end.clone()),
                };
                if *access != Access::Write {
                    user.reads.add(key.clone(), end.clone());
                }
                if *access != Access::Read {
                    user.writes.add(key.clone(), end);
                }
            }
        }
    }
}

/// Inserts a user or a role. Fails with `if_exists` if the name is taken.
fn add<T>(
    to: &mut BTreeMap<String, T>,
    name: String,
    value: T,
    if_exists: AccountRefusal,
) -> Result<(), AccountRefusal> {
    match to.entry(name) {
        Entry::Occupied(_) => Err(if_exists),
        Entry::Vacant(place) => {
            place.insert(value);
            Ok(())
        }
    }
}

/// Returns true if `key` and `range_end` form a valid, non-empty range.
fn is_range(key: &Bytes, range_end: &Bytes) -> bool {
    !key.is_empty() && (range_end.is_empty() || &**range_end == b"\0" || range_end > key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn add_role_above_size_limit_is_rejected() {
        let mut accounts = Accounts::default();
        let long = |number: usize| format!("{number}{}", "x".repeat(1 << 20));
        let added = (0..100).find_map(|number| {
            accounts
                .change(AccountChange::AddRole { name: long(number) })
                .err()
                .map(|refusal| (number, refusal))
        });
        assert_eq!(added, Some((16, AccountRefusal::TooMany)));
        accounts
            .change(AccountChange::DeleteRole { name: long(0) })
            .unwrap();
        accounts
            .change(AccountChange::AddRole { name: long(0) })
            .unwrap();
    }
}
