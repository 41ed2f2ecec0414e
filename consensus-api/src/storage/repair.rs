//! [`Repair`]: the work that a storage needs from its node to get rid of damaged data.

use crate::Index;

/// The work that a storage needs from its node to get rid of damaged data. The default is no work.
///
/// See [`LogStorage::needed_repair`](crate::LogStorage::needed_repair).
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
#[doc(alias("scrub", "corruption"))]
pub struct Repair {
    /// The index of the newest snapshot, if that snapshot is damaged or missing. The node stores a
    /// snapshot with a higher index. It never reuses the index, because a peer that has received a
    /// part of the damaged snapshot would resume with bytes of the replacement.
    pub damaged_snapshot: Option<Index>,
    /// The index up to which the log must be compacted, or 0. The node takes a snapshot once it has
    /// applied that entry, and retains no entry up to this index, not even for a lagging member.
    pub compact_upto: Index,
}
