//! Items that only quorate's own crates use. They may change in any release.

pub use crate::encoding::serde_snapshot::{OldState, StateFormat, WithoutDefault};
pub use crate::engine::field_encoding::{
    Encoding, Flag, List, Map, Optional, Padded, Plain, Rest, Text, Unused, WithLength, ZeroIsNone,
    Zeros,
};
pub use crate::engine::wire::Variants;
pub use crate::error::{FailureKind, RESPONSE_UNAVAILABLE, RESPONSE_UNDECODABLE};
pub use crate::explanation::{Explain, Explanation};
pub use crate::health::DirectoryUsage;
pub use crate::primitives::identity::Lineage;
pub use crate::state_machine::cancellation::{Cancellation, Guarded};
pub use crate::state_machine::canonical::{Canonical, digest_in_any_order};
pub use crate::state_machine::database;
pub use crate::state_machine::outbox::{OutboxHooks, OutboxOf, WithoutOutbox};
pub use crate::state_machine::queryable::{QueriesOf, QuerySchemas, WithoutQueries};

/// The beginning of the hard state of a disk that was rolled back. The node writes it, and the tools
/// that examine a log report it.
pub const ROLLBACK_PREFIX: &[u8; 8] = b"\xffrolled\x01";
/// The end of the hard state of a log whose committed entries conflict with those of its cluster.
/// That hard state also begins with [`ROLLBACK_PREFIX`].
pub const CONFLICT_SUFFIX: &[u8; 8] = b"\xffforked\x01";

/// Returns whether the hard state `state` records a conflict of committed entries.
pub fn has_conflict(state: &[u8]) -> bool {
    state.starts_with(ROLLBACK_PREFIX) && state.ends_with(CONFLICT_SUFFIX)
}
