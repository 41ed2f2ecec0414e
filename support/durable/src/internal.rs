//! Items that only quorate's own crates use. They may change in any release.

pub use crate::lock::LockedFile;
#[cfg(feature = "tokio")]
pub use crate::paced::{PIECE_BYTES, store_paced};
pub use crate::reserve::{Claim, Purpose, check_reserve};
pub use crate::space::{Space, allocated_bytes, unshared_bytes};
pub use crate::sync::SYNC_BYTES;
