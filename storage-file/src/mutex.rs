//! [`lock`]: locks a mutex and ignores poisoning.

pub(crate) use consensus_api::internal::lock;
