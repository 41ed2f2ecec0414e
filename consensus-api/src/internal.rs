//! Items that only quorate's own crates use. They may change in any release.

pub use crate::poison::{ignore_poison, lock};
