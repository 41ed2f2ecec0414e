//! The paths of earlier releases.

// The released path of an item in `internal`. A re-export cannot be deprecated.
#[doc(hidden)]
pub use crate::internal::HostChannel;
