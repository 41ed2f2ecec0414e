//! [`ImportStep`]: the commands that load an [`Image`] into an empty partition. Each command may arrive twice and late.
//!
//! A *fenced* shard serves nothing and does not split. The importer checks by a read that the state is empty, because a database cannot be
//! read inside a command. `Watch` before that read and `Fence` after it prove that no command was applied in between.

use std::mem;

use bytes::Bytes;
use consensus_api::{Failure, Index};
use serde::{Deserialize, Serialize};

use crate::image::{Image, Tally};
use crate::mutation::mutated;
use crate::partition::Partition;
use crate::shard::apply::Applying;
use crate::shard::transfer::Progress;
use crate::span::Span;

/// A step of an import. Add new variants at the end: logs store the variant indexes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum ImportStep {
    /// Starts to watch for the user's commands.
    Watch,
    /// Stops serving, if no command was applied since the `Watch` with this index.
    Fence(Index),
    /// Delivers a chunk, which needs `version` of the user's state machine. On disk, each chunk is a page.
    Chunk { number: u64, version: u32, bytes: Bytes },
    /// Checks that the chunks are those of the image, and restores a state in memory. The shard stays fenced.
    Load(Image),
    /// Serves the loaded state. Does nothing in a shard that is not fenced.
    Open,
    /// Drops the received state, and serves an empty state. Does nothing after `Open`.
    Abort,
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

/// The import that a shard has recorded.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Import {
    /// No command of the user was applied since the entry with this index.
    Watching(Index),
    /// `chunks` stays empty on disk, where each chunk is applied at once.
    Receiving {
        id: u64,
        tally: Tally,
        chunks: Vec<Bytes>,
    },
    Loaded {
        id: u64,
    },
    Opened {
        id: u64,
    },
}

impl Import {
    pub(super) const fn is_fenced(&self) -> bool {
        matches!(self, Self::Receiving { .. } | Self::Loaded { .. })
    }

    /// Returns the stage, if this is the import `wanted`.
    fn stage_of(&self, wanted: u64) -> Option<ImportStage> {
        let (id, stage) = match self {
            Self::Watching(_) => return None,
            Self::Receiving { id, tally, .. } => (id, ImportStage::Receiving { chunks: tally.chunks }),
            Self::Loaded { id } => (id, ImportStage::Loaded),
            Self::Opened { id } => (id, ImportStage::Opened),
        };
        (*id == wanted).then_some(stage)
    }
}

impl<S: Partition> Applying<'_, S> {
    pub(super) fn import(&mut self, id: u64, span: &Span, step: ImportStep) -> Result<Progress, Failure> {
        let refused = |problem: &str| Ok(Progress::Refused(format!("the partition {span} {problem}")));
        let Some(stage) = self.import_stage(id) else { return Ok(self.begin_import(id, span, &step)) };
        match (step, stage, &mut self.metadata.import) {
            (_, ImportStage::Opened, _) => {}
            _ if self.metadata.span.as_ref() != Some(span) => return refused("does not exist"),
            (ImportStep::Chunk { number, bytes, .. }, _, Some(Import::Receiving { tally, chunks, .. }))
                if number == tally.chunks =>
            {
                tally.add(&bytes);
                if self.user.is_on_disk() {
                    self.user.insert_page(self.at, bytes)?;
                } else {
                    chunks.push(bytes);
                }
            }
            (ImportStep::Load(image), _, Some(Import::Receiving { tally, chunks, .. })) => {
                if *tally != image.tally() || image.is_on_disk != self.user.is_on_disk() {
                    return refused("has received other chunks than the image has; abort the import");
                }
                if !image.is_on_disk {
                    self.user.restore(image.version, mem::take(chunks))?;
                }
                self.metadata.import = Some(Import::Loaded { id });
            }
            (ImportStep::Open, ImportStage::Loaded, import) => {
                *import = Some(Import::Opened { id });
                // The image may contain the effect of any earlier request, but has no records.
                self.responses.forget_all(self.at.time);
            }
            (ImportStep::Open, ..) => return refused("has not loaded its image"),
            (ImportStep::Abort, _, import) => {
                *import = None;
                return self.user.clear(self.at, span.bounds()).map(|()| Progress::Done);
            }
            _ => {}
        }
        Ok(self.import_stage(id).map_or(Progress::Done, Progress::Import))
    }

    /// Applies a step of an import that the shard has not recorded.
    fn begin_import(&mut self, id: u64, span: &Span, step: &ImportStep) -> Progress {
        let refused = |problem: &str| Progress::Refused(format!("the partition {span} {problem}"));
        let watched = match self.metadata.import {
            Some(Import::Watching(index)) => Some(index),
            _ => None,
        };
        let mut is_unchanged = watched.is_some_and(|index| *step == ImportStep::Fence(index));
        is_unchanged |= mutated("shard/fenced-after-a-write");
        match step {
            ImportStep::Abort => Progress::Done,
            ImportStep::Open if !self.metadata.is_fenced() => Progress::Done,
            _ if self.metadata.span.as_ref() != Some(span) => {
                refused("does not exist; the cluster must have the same partitions as the images")
            }
            _ if self.metadata.is_fenced() => {
                refused("is receiving another import; finish or abort that import")
            }
            ImportStep::Watch if self.metadata.import.is_some() && watched.is_none() => {
                refused("already serves another import")
            }
            ImportStep::Watch => {
                let index = watched.unwrap_or(self.at.index);
                self.metadata.import = Some(Import::Watching(index));
                Progress::Watching(index)
            }
            ImportStep::Fence(_) if is_unchanged => {
                self.metadata.import =
                    Some(Import::Receiving { id, tally: Tally::default(), chunks: Vec::new() });
                Progress::Import(ImportStage::Receiving { chunks: 0 })
            }
            ImportStep::Fence(_) => refused("has applied a command; stop its clients"),
            _ => refused("has not begun this import"),
        }
    }

    fn import_stage(&self, id: u64) -> Option<ImportStage> {
        self.metadata.import.as_ref()?.stage_of(id)
    }
}
