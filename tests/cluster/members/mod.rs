//! Membership changes, member addresses and leadership transfer.

#[cfg(feature = "raft")]
mod address_changes;
pub(crate) mod addresses;
pub(crate) mod joining;
pub(crate) mod leadership;
pub(crate) mod membership;
