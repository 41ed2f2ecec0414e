//! Items that only quorate's own crates use. They may change in any release.

pub use crate::legacy::DirectoryOfHost;
#[cfg(any(test, feature = "test-disks"))]
pub use crate::{faulty, simulated};
