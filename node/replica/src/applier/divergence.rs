//! [`DivergenceDetector`]: replicas compare digests of their states, and a replica that differs
//! from a majority stops.
//!
//! At regular indexes, each replica computes a digest of its state. It proposes the index and the
//! digest in a [`Digest`](quorate_consensus_api::EntryKind::Digest) entry. Every replica counts these
//! entries. Once a majority of voters has reported the same digest for an index, a replica with a
//! different digest has diverged. The causes are a nondeterministic state machine, faulty memory,
//! or a manual change.

use std::collections::BTreeMap;

use quorate_consensus_api::{Entry, Failure, Index, Membership, NodeId};

use crate::message::digest;

/// Compares this replica's state digests with the digests in the log.
#[derive(Debug)]
pub(crate) struct DivergenceDetector {
    /// Number of entries between digests. Zero disables digests.
    interval: u64,
    /// Allocated with the first digest, because most groups of a host never compute any.
    digests: Option<Box<Digests>>,
    /// Index of the last `Digest` entry. Such an entry changes no state.
    last_reported: Index,
}

/// Recent digests, by the index of the state that they describe: this replica's own digests, and
/// the digests that the log reports.
#[derive(Default, Debug)]
struct Digests {
    own: BTreeMap<Index, u64>,
    reported: BTreeMap<Index, BTreeMap<NodeId, u64>>,
    /// This replica's latest digest, until it is proposed.
    due: Option<(Index, u64)>,
}

/// Number of indexes whose digests are kept. A report that arrives later is not compared.
const DIGESTS_MAX: usize = 64;

impl DivergenceDetector {
    /// Returns a detector that computes a digest every `interval` entries, or never if `interval`
    /// is 0.
    pub(crate) const fn new(interval: u64) -> Self {
        Self {
            interval,
            digests: None,
            last_reported: Index::ZERO,
        }
    }

    /// Returns whether a digest is due after entry `index`. No digest is due after a `Digest`
    /// entry, because an idle cluster with a short interval would write digests forever.
    pub(crate) const fn is_due(&self, index: Index) -> bool {
        self.interval > 0
            && index.0.is_multiple_of(self.interval)
            && index.0 != self.last_reported.0
    }

    /// Records this replica's digest after entry `index`. `digest` is `None` if the state machine
    /// computes no digests.
    pub(crate) fn record_own(&mut self, index: Index, digest: Option<u64>) {
        let Some(digest) = digest else { return };
        let digests = self.digests.get_or_insert_default();
        digests.own.insert(index, digest);
        if digests.own.len() > DIGESTS_MAX {
            digests.own.pop_first();
        }
        digests.due = Some((index, digest));
    }

    /// Takes this replica's digest that has not been proposed yet.
    pub(crate) fn take_own(&mut self) -> Option<(Index, u64)> {
        self.digests.as_mut()?.due.take()
    }

    /// Counts the digest in a `Digest` entry, which may come from this replica.
    ///
    /// # Errors
    /// [`Failure`] with the index, if a majority agrees on a digest that differs from this
    /// replica's.
    pub(crate) fn record_report(
        &mut self,
        entry: &Entry,
        membership: &Membership,
    ) -> Result<(), Failure> {
        self.last_reported = entry.index;
        let Ok((index, digest)) = digest::decode(entry.body.clone()) else {
            return Ok(());
        };
        let digests = self.digests.get_or_insert_default();
        let reported = digests.reported.entry(index).or_default();
        reported.insert(entry.proposal.node, digest);
        let has_same_digest = |node: NodeId| reported.get(&node) == Some(&digest);
        let has_majority = membership.quorum_holds(has_same_digest);
        if digests.reported.len() > DIGESTS_MAX {
            digests.reported.pop_first();
        }
        match digests.own.get(&index) {
            Some(own) if has_majority && *own != digest => Err(Failure(format!(
                "the state after entry {index} differs from that of a majority: its digest is {own:016x} here, \
                 {digest:016x} there; find the cause, and then remove this member and add it again \
                 with an empty directory"
            ))),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::{EntryKind, LogTime, ProposalId};

    use super::*;
    use crate::fixtures::voters;

    fn report(
        divergence: &mut DivergenceDetector,
        node: u64,
        index: u64,
        digest: u64,
    ) -> Result<(), Failure> {
        let proposal = ProposalId {
            node: NodeId(node),
            ..ProposalId::default()
        };
        let body = digest::encode(Index(index), digest);
        let entry = Entry::new(EntryKind::Digest, 0, proposal, LogTime::ZERO, body);
        divergence.record_report(&entry, &voters(&[1, 2, 3]))
    }

    fn with_own(index: u64, digest: u64) -> DivergenceDetector {
        let mut divergence = DivergenceDetector::new(10);
        assert!(divergence.is_due(Index(index)));
        divergence.record_own(Index(index), Some(digest));
        assert_eq!(divergence.take_own(), Some((Index(index), digest)));
        divergence
    }

    #[test]
    fn digest_differing_from_majority_fails_only_that_replica() {
        let mut diverged = with_own(20, 7);
        assert_eq!(report(&mut diverged, 3, 20, 7), Ok(()));
        assert_eq!(
            report(&mut diverged, 1, 20, 5),
            Ok(()),
            "one other replica is not a majority"
        );
        let failure = report(&mut diverged, 2, 20, 5).unwrap_err();
        assert!(failure.0.contains("after entry 20 differs"), "{failure}");
        let mut correct = with_own(20, 5);
        for (node, digest) in [(3, 7), (1, 5), (2, 5)] {
            assert_eq!(report(&mut correct, node, 20, digest), Ok(()));
        }
    }

    #[test]
    fn digest_repeated_or_without_own_digest_is_no_failure() {
        let mut diverged = with_own(20, 7);
        assert_eq!(report(&mut diverged, 1, 20, 5), Ok(()));
        assert_eq!(report(&mut diverged, 1, 20, 5), Ok(()));
        assert_eq!(report(&mut diverged, 1, 30, 5), Ok(()));
        assert_eq!(
            report(&mut diverged, 2, 30, 5),
            Ok(()),
            "the replica has no digest at that index"
        );
    }

    #[test]
    fn digest_entry_triggers_no_further_digest() {
        let mut divergence = DivergenceDetector::new(1);
        divergence.record_own(Index(5), Some(7));
        let mut entry = Entry::new(
            EntryKind::Digest,
            0,
            ProposalId::default(),
            LogTime::ZERO,
            digest::encode(Index(5), 7),
        );
        entry.index = Index(6);
        divergence.record_report(&entry, &voters(&[1])).unwrap();
        assert!(
            !divergence.is_due(Index(6)),
            "an idle cluster would write digests forever"
        );
        assert!(divergence.is_due(Index(7)));
    }

    #[test]
    fn digests_many_indexes_stay_bounded() {
        let mut divergence = DivergenceDetector::new(1);
        for index in 1..1000 {
            divergence.record_own(Index(index), Some(1));
            report(&mut divergence, 1, index, 1).unwrap();
        }
        let digests = divergence.digests.unwrap();
        assert_eq!(
            (digests.own.len(), digests.reported.len()),
            (DIGESTS_MAX, DIGESTS_MAX)
        );
        assert!(!DivergenceDetector::new(0).is_due(Index(0)));
    }
}
