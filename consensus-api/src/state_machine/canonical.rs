//! [`Canonical`]: what different bytes of two snapshots prove.

/// How far the bytes of [`Snapshot::write_compared`](crate::Snapshot::write_compared) depend only
/// on the state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Canonical {
    /// Equal states always give equal bytes.
    Always,
    /// A list may be in hash order, because serde presents any set as a list.
    ExceptLists {
        /// A checksum of the schema of the type, unless the state machine declares that schema.
        format: u32,
        /// A digest of the state that ignores the order of all lists.
        content: u64,
    },
    /// Equal states may give different bytes.
    Unknown,
}

/// Returns a digest that is equal for every order of `bytes`. It suits an encoding whose maps are
/// in hash order, and whose structure is unknown.
pub fn digest_in_any_order(bytes: &[u8]) -> u64 {
    let mut counts = [0_u64; 256];
    for byte in bytes {
        counts[usize::from(*byte)] += 1;
    }
    // This is FNV-1a over the counts.
    counts.iter().fold(0xcbf2_9ce4_8422_2325, |hash, count| {
        (hash ^ count).wrapping_mul(0x0100_0000_01b3)
    })
}
