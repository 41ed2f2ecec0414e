//! [`BallotBackoff`]: when a member begins its next ballot, if every member may propose. Without a backoff, two proposers could interrupt each other for ever (Lamport 2001, section 2.4).
//!
//! Each ballot has its turn, twice as long as a ballot takes to get a value chosen. Then the next member in the membership begins its own.
//! With the usual exponential backoff, the members that lost most often would wait longest, and the winner could win for ever.

use std::time::Duration;

use consensus_api::{Membership, NodeId, Prng};

/// What a member knows of the length of a turn.
#[derive(Clone, Debug)]
pub(crate) struct BallotBackoff {
    /// Messages are repeated after so long.
    retry_after: Duration,
    /// How long a ballot takes to get a value chosen, both phases, as far as this member has seen.
    usual: Duration,
}

impl BallotBackoff {
    /// Until a ballot was seen, this assumes a few round trips on a local network, for which `retry_after` is the usual timeout.
    pub(crate) fn new(retry_after: Duration) -> Self {
        Self { retry_after, usual: retry_after / 32 }
    }

    /// A ballot of this member lasted so long until a value was chosen, or it lost. A lost one would have taken longer, so turns grow until
    /// they suffice. With each turn of another member (`lasted` is zero then) they shrink, so that one slow write does not delay the others
    /// for long.
    pub(crate) fn learn(&mut self, lasted: Duration) {
        let (least, shrunk) = (self.retry_after / 512, self.usual / 16 * 15);
        self.usual = lasted.max(shrunk).clamp(least, self.retry_after / 2);
    }

    /// How long `node` waits after it has seen a ballot of `owner`: for that member's turn, and for those of the members between the two.
    pub(crate) fn wait(
        &self,
        membership: &Membership,
        [owner, node]: [NodeId; 2],
        prng: &mut Prng,
    ) -> Duration {
        let place = |node| membership.members().position(|member| member == node).unwrap_or_default();
        let members = membership.members().count();
        let ahead = (place(node) + members).saturating_sub(place(owner) + 1).checked_rem(members);
        let turns = u32::try_from(ahead.unwrap_or_default()).unwrap_or(u32::MAX).saturating_add(2);
        self.usual.saturating_mul(turns).saturating_add(prng.between(Duration::ZERO, self.usual / 2))
    }
}
