//! Items that only quorate's own crates use. They may change in any release.

// For `tests/memory.rs`, which needs its own allocator, and for `benches/snapshot`.
pub use crate::state::command::{Command, Condition, Lifetime, Set, SetAnswer, Step};
pub use crate::state::store::Store;
