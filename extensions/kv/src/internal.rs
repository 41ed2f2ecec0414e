//! Items that only quorate's own crates use. They may change in any release.

// For `tests/memory.rs`, which needs its own allocator.
pub use crate::state::command::Step;
pub use crate::state::store::Store;
