//! [`LostEntries`]: the entries after the last valid batch that the node may have acknowledged.

use std::collections::BTreeMap;

use quorate_consensus_api::LostTail;

use crate::format::batch::BatchHeader;
use crate::format::operation::{self, DecodedOp, LogId, LogOp, Seed};

/// Bounds on the entries that a start cuts off.
#[derive(Clone, Debug)]
pub(crate) enum LostEntries {
    /// Only these logs have entries in the tail.
    Known(BTreeMap<LogId, LostTail>),
    /// Any log may have any entries in the tail.
    Unknown,
}

impl LostEntries {
    pub(crate) const NONE: Self = Self::Known(BTreeMap::new());

    /// Returns the bounds for one log, or `None` if it loses no entry.
    pub(crate) fn of(&self, id: LogId) -> Option<LostTail> {
        match self {
            Self::Known(tails) => tails.get(&id).copied(),
            Self::Unknown => Some(LostTail::UNKNOWN),
        }
    }
}

/// Adds the entries of a batch to `tails`. Their bodies may be damaged. Returns `None` if an
/// operation cannot be identified.
pub(super) fn identify(
    header: &BatchHeader,
    mut body: &[u8],
    seed: Seed,
    tails: &mut BTreeMap<LogId, LostTail>,
) -> Option<()> {
    let mut log = LogId::FIRST;
    for _ in 0..header.op_count {
        if let Some(entries) = operation::decode_indices(body, seed) {
            let tail = LostTail {
                first: entries.first,
                last: entries.last,
                generation: entries.generation,
            };
            let known = tails.entry(log).or_insert(tail);
            *known = known.union(tail);
            body = body.get(entries.op_bytes..)?;
            continue;
        }
        let (op, op_bytes) = operation::decode(body, seed).ok()?;
        match op {
            DecodedOp::Log(LogOp::Select(selected)) => log = selected,
            DecodedOp::Log(LogOp::Remove { .. }) => log = LogId::FIRST,
            // A vote is confirmed by a later batch before it is sent, and a snapshot is a file.
            DecodedOp::Other(_) | DecodedOp::Put(_) => {}
        }
        body = body.get(op_bytes..)?;
    }
    Some(())
}
