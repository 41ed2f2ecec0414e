//! The key that signs tokens, and its replacement after a restore.
//!
//! All copies that are restored from one file begin with the same key, so that key must not sign or
//! verify any token. A key that a member generates is random, and ends with a tag over the
//! cluster's name. A restored cluster has a new name, so its key has no valid tag and is
//! *inherited*. An inherited key verifies no token, and the first login replaces it.
//!
//! The exception is a cluster that has not agreed on the version of [`AccountChange::ReplaceKey`].
//! It uses its key until then.

use std::sync::Arc;

use sha2::{Digest, Sha256};
use tonic::Status;

use crate::accounts::{AccountChange, Accounts, Caller, Hidden};
use crate::member::{LOCAL, MemberHandle};
use crate::state::Command;

/// Number of random bytes in a key. The tag fills the rest.
const RANDOM_BYTES: usize = 24;

/// Generates a random key for this cluster.
pub(super) fn generate(cluster: &str) -> Result<Hidden<[u8; 32]>, Status> {
    let mut key = [0; 32];
    getrandom::fill(&mut key).map_err(|error| {
        Status::internal(format!("cannot generate a random signing key: {error}"))
    })?;
    Ok(Hidden(with_tag(key, cluster)))
}

/// Replaces the end of `key` by the tag over its random bytes and the cluster's name.
fn with_tag(mut key: [u8; 32], cluster: &str) -> [u8; 32] {
    let (random, tag) = key.split_at_mut(RANDOM_BYTES);
    let digest = Sha256::new_with_prefix(random)
        .chain_update(cluster)
        .finalize();
    tag.copy_from_slice(&digest[..tag.len()]);
    key
}

/// Returns the signing key of `accounts` if it was not generated for `cluster`.
fn inherited_key(accounts: &Accounts, cluster: &str) -> Option<[u8; 32]> {
    accounts
        .key()
        .copied()
        .filter(|key| with_tag(*key, cluster) != *key)
}

impl MemberHandle {
    /// Returns the accounts whose key verifies tokens, or `None` if no token is valid because the
    /// key must be replaced first.
    pub(super) async fn accounts_for_tokens(&self) -> Result<Option<Arc<Accounts>>, Status> {
        let accounts = self.accounts();
        let cluster = self.node().cluster();
        if inherited_key(&accounts, cluster.as_str()).is_none() {
            return Ok(Some(accounts));
        }
        let (accounts, can_replace) = self
            .read(LOCAL, |state| {
                (state.accounts.clone(), state.can_replace_key())
            })
            .await?;
        if can_replace && inherited_key(&accounts, cluster.as_str()).is_some() {
            return Ok(None);
        }
        Ok(Some(accounts))
    }

    /// Returns the accounts whose key signs tokens. Replaces an inherited key first.
    pub(super) async fn accounts_for_signing(&self) -> Result<Arc<Accounts>, Status> {
        if let Some(accounts) = self.accounts_for_tokens().await? {
            return Ok(accounts);
        }
        let cluster = self.node().cluster();
        if let Some(old) = inherited_key(&self.accounts(), cluster.as_str()) {
            let replace = AccountChange::ReplaceKey {
                old: Hidden(old),
                new: generate(cluster.as_str())?,
            };
            self.execute(Command::Account(Caller::Server, replace))
                .await?;
        }
        let replaced = self.accounts_for_tokens().await?;
        replaced.ok_or_else(|| {
            Status::unavailable("the key that signs tokens has changed; log in again")
        })
    }
}

#[cfg(test)]
mod tests;
