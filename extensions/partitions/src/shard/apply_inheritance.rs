//! Applies the parts of an [`Inheritance`](crate::shard::inheritance::Inheritance) to a shard.

use quorate_consensus_api::LogTime;

use crate::mutation::mutated;
use crate::partition::Partition;
use crate::shard::apply::Applying;
use crate::shard::inheritance::Inherited;
use crate::shard::transfer::Progress;

impl<S: Partition> Applying<'_, S> {
    /// Adds `part` to a shard that does not serve yet. Fails with the response to the step.
    pub(super) fn inherit(&mut self, part: Inherited) -> Result<(), Progress> {
        match part {
            Inherited::Origins(origins) => self.metadata.events.inherit(origins),
            Inherited::Copied(copied) => self.metadata.events.inherit_copied(copied),
            Inherited::Index(issued) => self.skip_indexes(issued),
            Inherited::Keys(keys) => {
                if mutated("shard/keys-not-inherited") {
                    return Ok(());
                }
                for key in keys {
                    if !self.keys.inherit(&key.into()) {
                        let reason = "the group has no room for more idempotency keys; try again when older keys have expired";
                        return Err(Progress::Refused(reason.to_owned()));
                    }
                }
            }
        }
        Ok(())
    }

    /// Forgets the idempotency keys and the events of a state that an import has replaced.
    pub(super) fn forget_inheritance(&mut self) {
        // Unlike a new table, this keeps the positions by which a database finds its changed records.
        self.keys.expire(LogTime(u64::MAX));
        self.metadata.events.clear();
    }
}
