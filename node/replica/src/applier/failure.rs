//! Why applying has failed: the state machine has failed at a position, or the program is too old.

use quorate_consensus_api::{ApplyContext, ChangePosition, Failure, Incompatibility, Index};

use crate::applier::AnyApplier;
use crate::cluster_version::ClusterVersion;

impl AnyApplier {
    /// Returns the position at which the state machine has failed, after applying has returned a
    /// [`Failure`]. No command from that position on has got a response. Returns `None` for any
    /// other cause, such as a cancellation or a failed commit without a migration.
    pub fn failed_at(&self) -> Option<ChangePosition> {
        self.failed_at.filter(|_| !self.cancellation.is_cancelled())
    }

    /// Returns why this program cannot continue, after applying or restoring has returned a
    /// [`Failure`]. Returns `None` for any other cause.
    pub const fn incompatibility(&self) -> Option<&Incompatibility> {
        self.incompatibility.as_ref()
    }

    /// Records `incompatibility`, and returns the failure that stops the node.
    #[cold]
    pub(super) fn refuse(&mut self, incompatibility: Incompatibility) -> Failure {
        self.incompatibility = Some(incompatibility.clone());
        incompatibility.into()
    }

    /// Fails unless this program supports the version `agreed`, which `recorded_in` records.
    pub(super) fn check_supported(
        &mut self,
        agreed: ClusterVersion,
        recorded_in: &str,
    ) -> Result<(), Failure> {
        self.supported_version
            .check(agreed, recorded_in)
            .map_err(|cause| self.refuse(cause))
    }

    /// Returns the position after the last applied command, or a later position.
    pub const fn commands_end(&self) -> ChangePosition {
        self.commands_end
    }

    /// Records that the state machine has failed at `at`, and returns the failure that stops the
    /// node.
    #[cold]
    pub(super) fn fail_at(&mut self, at: ApplyContext, cause: &str) -> Failure {
        self.failed_at = Some(at.into());
        Failure(format!(
            "entry {} command {} could not be applied: {cause}; the node stops here at every start, until its state machine can apply the command",
            at.index, at.offset
        ))
    }

    /// Records the failure of the transaction that begins with the agreement on `version` in entry
    /// `index`. A database migrates in that transaction, outside of any command.
    #[cold]
    pub(super) fn migration_failed(&mut self, index: Index, version: ClusterVersion) {
        // A program that is too old, or that has changed a type, needs no recovery.
        if self.supported_version.covers(version) && self.incompatibility.is_none() {
            self.failed_at
                .get_or_insert(ChangePosition { index, offset: 0 });
        }
    }
}
