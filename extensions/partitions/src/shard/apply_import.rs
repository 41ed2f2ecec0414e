//! Applies an [`ImportStep`] to a shard.

use std::mem;

use quorate_consensus_api::Failure;

use crate::mutation::mutated;
use crate::partition::Partition;
use crate::shard::apply::Applying;
use crate::shard::import::{Import, ImportStage, ImportStep};
use crate::shard::transfer::Progress;
use crate::span::Span;

impl<S: Partition> Applying<'_, S> {
    /// Applies a step of the import `id` into the partition `span`. A duplicate or late step
    /// changes nothing, and returns the current stage.
    pub(super) fn import(
        &mut self,
        id: u64,
        span: &Span,
        step: ImportStep,
    ) -> Result<Progress, Failure> {
        let refused =
            |problem: &str| Ok(Progress::Refused(format!("the partition {span} {problem}")));
        let Some(stage) = self.import_stage(id) else {
            return Ok(self.begin_import(id, span, &step));
        };
        let has_span = self.metadata.span.as_ref() == Some(span);
        let is_image = matches!(step, ImportStep::Chunk { .. } | ImportStep::Load(_));
        if has_span && is_image && self.metadata.splitting_import().is_some() {
            self.metadata.import = Some(Import::receiving(id));
        }
        match (step, stage, &mut self.metadata.import) {
            // During a split, the map has another span than the shard.
            (_, ImportStage::Opened, _)
            | (
                ImportStep::Watch | ImportStep::Fence(_) | ImportStep::AllowSplits,
                _,
                Some(Import::Splitting { .. }),
            ) => {}
            _ if !has_span => return refused("does not exist"),
            (ImportStep::AllowSplits, ImportStage::Receiving { chunks: 0 }, import) => {
                *import = Some(Import::Splitting { id });
            }
            (
                ImportStep::Chunk { number, bytes, .. },
                _,
                Some(Import::Receiving { tally, chunks, .. }),
            ) if number == tally.chunks => {
                tally.add(&bytes);
                if self.user.is_on_disk() {
                    self.user.insert_page(self.at, bytes)?;
                } else {
                    chunks.push(bytes);
                }
            }
            (ImportStep::Load(image), _, Some(Import::Receiving { tally, chunks, .. })) => {
                if *tally != image.tally() || image.is_on_disk != self.user.is_on_disk() {
                    return refused(
                        "has received other chunks than the image has; abort the import",
                    );
                }
                if !image.is_on_disk {
                    self.user.restore(image.version, mem::take(chunks))?;
                }
                self.metadata.import = Some(Import::Loaded { id });
                self.forget_inheritance();
            }
            (ImportStep::Inherit(part), ImportStage::Loaded, _) => {
                if let Err(refusal) = self.inherit(part) {
                    return Ok(refusal);
                }
            }
            (ImportStep::Open, ImportStage::Loaded, _) if self.metadata.events.is_unbounded() => {
                return refused("has not bounded the origins of its events; repeat the restore");
            }
            (ImportStep::Open, ImportStage::Loaded, import) => {
                *import = Some(Import::Opened { id });
                // The image may contain the effect of any earlier request, but has no records.
                self.responses.forget_all(self.at.time);
            }
            (ImportStep::Open | ImportStep::Inherit(_), ..) => {
                return refused("has not loaded its image");
            }
            (ImportStep::Abort, _, import) => {
                *import = None;
                self.forget_inheritance();
                return self
                    .user
                    .clear(self.at, span.bounds())
                    .map(|()| Progress::Done);
            }
            _ => {}
        }
        Ok(self
            .import_stage(id)
            .map_or(Progress::Done, Progress::Import))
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
            ImportStep::AllowSplits if self.metadata.span.is_none() => {
                self.metadata.import = Some(Import::Splitting { id });
                Progress::Import(ImportStage::Receiving { chunks: 0 })
            }
            _ if self.metadata.span.as_ref() != Some(span) => {
                refused("does not exist; the cluster must have the same partitions as the images")
            }
            _ if self.metadata.is_fenced() => refused(
                "is receiving another backup; finish or abort that restore with its own file",
            ),
            ImportStep::Watch if self.metadata.import.is_some() && watched.is_none() => {
                refused("already serves another backup")
            }
            ImportStep::Watch => {
                let index = watched.unwrap_or(self.at.index);
                self.metadata.import = Some(Import::Watching(index));
                Progress::Watching(index)
            }
            ImportStep::Fence(_) if is_unchanged => {
                self.metadata.import = Some(Import::receiving(id));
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
