//! [`ImportStep`]: the commands that load an [`Image`] into an empty partition. Each command may
//! arrive twice and late.
//!
//! The importer checks by a read that the state is empty, because a database cannot be read inside
//! a command. `Watch` before that read and `Fence` after it prove that no command was applied in
//! between.

use bytes::Bytes;
use quorate_consensus_api::Index;
use serde::{Deserialize, Serialize};

use crate::image::{Image, Tally};
use crate::shard::inheritance::Inherited;

/// A step of an import. Add new variants at the end: logs store the variant indexes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum ImportStep {
    /// Starts to watch for the user's commands.
    Watch,
    /// Stops serving, if no command was applied since the `Watch` with this index.
    Fence(Index),
    /// Delivers a chunk, which needs `version` of the user's state machine. On disk, each chunk is
    /// a page.
    Chunk {
        number: u64,
        version: u32,
        bytes: Bytes,
    },
    /// Checks that the chunks are those of the image, and restores a state in memory. The shard
    /// stays fenced.
    Load(Image),
    /// Serves the loaded state. Does nothing in a shard that is not fenced.
    Open,
    /// Drops the received state, and serves an empty state. Does nothing after `Open`.
    Abort,
    /// Lets a fenced shard split until it receives its image. Fences the new group of such a split,
    /// unless that group has opened. Needs version 3 of the map.
    AllowSplits,
    /// Delivers a part of the records that belong to the loaded image. Needs version 3 of the map.
    Inherit(Inherited),
}

impl ImportStep {
    pub(super) const fn version_needed(&self) -> u32 {
        match self {
            Self::Chunk { version, .. } | Self::Load(Image { version, .. }) => *version,
            _ => 0,
        }
    }
}

/// The progress of an import into a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum ImportStage {
    /// The partition is fenced, and has received this number of chunks.
    Receiving { chunks: u64 },
    /// The partition is fenced, and has the whole image.
    Loaded,
    /// The partition serves the image.
    Opened,
}

/// The import that a shard has recorded. Add new variants at the end: snapshots and databases store
/// the variant indexes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Import {
    /// No command of the user was applied since the entry with this index.
    Watching(Index),
    /// `chunks` stays empty on disk, where each chunk is applied at once.
    Receiving {
        id: u64,
        tally: Tally,
        chunks: Vec<Bytes>,
    },
    /// The shard has the whole image of the backup `id`, and is still fenced.
    Loaded { id: u64 },
    /// The shard serves the image of the backup `id`.
    Opened { id: u64 },
    /// The shard is fenced and empty, and may split. The new group of a split is fenced, too.
    Splitting { id: u64 },
}

impl Import {
    /// Returns the import `id` before its first chunk.
    pub(super) fn receiving(id: u64) -> Self {
        Self::Receiving {
            id,
            tally: Tally::default(),
            chunks: Vec::new(),
        }
    }

    pub(super) const fn is_fenced(&self) -> bool {
        matches!(
            self,
            Self::Splitting { .. } | Self::Receiving { .. } | Self::Loaded { .. }
        )
    }

    /// Returns the stage, if this is the import `wanted`.
    pub(super) fn stage_of(&self, wanted: u64) -> Option<ImportStage> {
        let (id, stage) = match self {
            Self::Watching(_) => return None,
            Self::Splitting { id } => (id, ImportStage::Receiving { chunks: 0 }),
            Self::Receiving { id, tally, .. } => (
                id,
                ImportStage::Receiving {
                    chunks: tally.chunks,
                },
            ),
            Self::Loaded { id } => (id, ImportStage::Loaded),
            Self::Opened { id } => (id, ImportStage::Opened),
        };
        (*id == wanted).then_some(stage)
    }
}
