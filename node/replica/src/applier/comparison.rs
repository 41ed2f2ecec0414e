//! The applier's part in a comparison of replicas: a view of the state at the same log position on
//! every member.
//!
//! The operator gives each member a random marker, and then proposes the marker as the padding of a
//! no-op write. A member takes its view after the entry with that write. A member that expects no
//! marker, for example in a replay, does no work.

use std::sync::Weak;

use quorate_consensus_api::internal::database::DigestFn;
use quorate_consensus_api::{Entry, Failure, Index, Snapshot};

use crate::applier::{AnyApplier, catch_panic};
use crate::format::reserved_sessions::has_marker;
use crate::origin::initial_state::Digesting;

/// The random bytes that mark the log position of a comparison.
pub type Marker = [u8; 16];

/// Receives the index of the marked entry, and the function that computes the digest of the state
/// after that entry.
pub type OnView = dyn Fn(Result<(Index, DigestFn), Failure>) + Send + Sync;

/// A comparison whose marker is not applied yet.
#[derive(Debug)]
pub(super) struct Comparison {
    marker: Marker,
    on_view: Weak<OnView>,
}

impl Comparison {
    /// Passes the result of `view` to the caller, unless the caller has abandoned the comparison.
    fn finish(self, view: impl FnOnce() -> Result<(Index, DigestFn), Failure>) {
        if let Some(on_view) = self.on_view.upgrade() {
            on_view(view());
        }
    }
}

impl AnyApplier {
    /// Calls `on_view` after the entry with `marker`, unless the caller has dropped `on_view` by
    /// then.
    pub fn expect_marker(&mut self, marker: Marker, on_view: Weak<OnView>) {
        // Without a quorum no entry is applied, so nothing else removes abandoned comparisons.
        self.comparisons
            .retain(|comparison| comparison.on_view.strong_count() > 0);
        self.comparisons.push(Comparison { marker, on_view });
    }

    pub(super) fn expected_markers(&self) -> Vec<Marker> {
        self.comparisons
            .iter()
            .map(|comparison| comparison.marker)
            .collect()
    }

    /// Takes the views for the markers in `entry`, which is the last applied entry.
    pub(super) fn take_comparison_views(&mut self, entry: &Entry) {
        if self.comparisons.is_empty() {
            return;
        }
        let is_over = |comparison: &mut Comparison| {
            comparison.on_view.strong_count() == 0 || has_marker(entry, &comparison.marker)
        };
        for comparison in self.comparisons.extract_if(.., is_over).collect::<Vec<_>>() {
            comparison.finish(|| Ok((entry.index, catch_panic(|| self.digest_view())?)));
        }
    }

    /// Fails the comparisons, because a snapshot may have replaced the entries with their markers.
    pub(super) fn abandon_comparisons(&mut self) {
        let cause = "the member has installed a snapshot meanwhile; compare again";
        for comparison in self.comparisons.drain(..) {
            comparison.finish(|| Err(Failure(cause.to_owned())));
        }
    }

    /// Captures the current state, and returns the function that computes its digest. A state
    /// machine with its own digest may have snapshots that differ between equal replicas, so its
    /// digest has precedence.
    fn digest_view(&self) -> Result<DigestFn, Failure> {
        if let Some(database) = self.database() {
            return database.digest_view();
        }
        if let Some(digest) = self.machine.digest() {
            return Ok(Box::new(move || Ok(digest.into())));
        }
        let snapshot = self.machine.snapshot_at(self.version.machine);
        let cancellation = self.cancellation.clone();
        Ok(Box::new(move || {
            let mut digest = Digesting::new(());
            cancellation.guard(&mut digest, |digest| snapshot.write_canonical(digest))?;
            Ok(u128::from_be_bytes(digest.finish()))
        }))
    }
}
