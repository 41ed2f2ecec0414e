//! [`LogPosition`]: how far a member's log reaches, for the choice among the survivors of a lost
//! quorum.

use quorate_consensus_api::{
    Error, Generation, Index, LogReader, SnapshotStorage, StateMachine, StorageError, StoreId,
};

use crate::handle::Node;
use crate::handle::request::Request;

/// Bytes per read from the log.
const READ_BYTES: usize = 1 << 20;

/// The end of a member's durable log. The member with the highest `(generation, last)` is the most
/// up to date.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct LogPosition {
    /// The store that holds the log.
    pub store: StoreId,
    /// The generation of the entry `last`. Zero with an engine that decides each slot
    /// independently, because only the length counts there.
    pub generation: Generation,
    /// The index of the last entry before the first gap.
    pub last: Index,
    /// The highest index that the member knows to be committed.
    pub committed: Index,
}

impl<S: StateMachine, D> Node<S, D> {
    /// Returns the end of this node's log. This reads the uncommitted entries from the storage, and
    /// needs no leader.
    ///
    /// # Errors
    /// [`Error::Refused`] with the error of the storage. [`Error::Stopped`] if the node has
    /// stopped.
    pub(crate) async fn log_position(&self) -> Result<LogPosition, Error> {
        let position = self.shared().call(Request::LogPosition).await?.await;
        position.map_err(|error| Error::Refused {
            reason: format!("the log cannot be read: {error}"),
        })
    }
}

impl LogPosition {
    /// Returns the position of a log that is committed up to `committed`, and has no entry above
    /// `end`. `has_holes` says that the engine decides each slot independently.
    pub(crate) async fn read(
        store: StoreId,
        has_holes: bool,
        committed: Index,
        end: Index,
        reader: impl LogReader,
        snapshots: Box<dyn SnapshotStorage>,
    ) -> Result<Self, StorageError> {
        let mut position = Self {
            store,
            generation: Generation::ZERO,
            last: committed,
            committed,
        };
        if committed > Index::ZERO && !has_holes {
            position.generation = match reader.read(committed..committed.next(), 1).await?.first() {
                Some(entry) => entry.generation,
                None => snapshots
                    .latest()
                    .await?
                    .map_or(Generation::ZERO, |snapshot| snapshot.mark().generation),
            };
        }
        while position.last < end {
            let before = position.last;
            for entry in reader.read(before.next()..end.next(), READ_BYTES).await? {
                if entry.index == position.last.next() {
                    position.last = entry.index;
                    position.generation = if has_holes {
                        Generation::ZERO
                    } else {
                        entry.generation
                    };
                }
            }
            if position.last == before {
                break;
            }
        }
        Ok(position)
    }
}
