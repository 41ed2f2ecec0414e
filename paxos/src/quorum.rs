//! [`Quorums`]: the number of acceptors that each phase needs.

use std::fmt;
use std::num::NonZeroU16;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quorate_consensus_api::{Membership, MessageError, NodeId, OptionError, Refusal, Wire, quorum};
use quorate_engine::MembershipChange;
use quorate_mutation::mutated;

const QUORUMS_DISJOINT: &str =
    "quorums of the configured sizes would not intersect among so many voters";
const QUORUM_TOO_LARGE: &str = "a configured quorum is larger than the remaining voters";

/// The quorum sizes of the two phases. `None` means a majority.
///
/// Only quorums of different phases need to intersect (Howard, Malkhi, Spiegelman 2016, "Flexible
/// Paxos", section 3).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
pub struct Quorums {
    /// Number of voters that must promise a ballot.
    pub phase_1: Option<NonZeroU16>,
    /// Number of voters that must accept a value.
    pub phase_2: Option<NonZeroU16>,
}

/// The phases of Paxos.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Phase {
    /// Promises.
    One,
    /// Acceptances, and the leader's quorum check.
    Two,
}

impl Quorums {
    /// Validates the configured sizes.
    pub(crate) fn of(phase_1: Option<usize>, phase_2: Option<usize>) -> Result<Self, OptionError> {
        Ok(Self {
            phase_1: checked_size("phase_1_quorum", phase_1)?,
            phase_2: checked_size("phase_2_quorum", phase_2)?,
        })
    }

    /// Returns true if quorums of the two phases always intersect among `voters` voters.
    pub(crate) fn intersect(self, voters: usize) -> bool {
        let [first, second] = [Phase::One, Phase::Two].map(|phase| self.size(phase, voters));
        let mut intersect = quorum::intersect(voters, first, second);
        intersect |= mutated("paxos/quorums-may-miss");
        intersect
    }

    /// Checks that quorums of the two phases always intersect among the voters of `membership`.
    pub(crate) fn check(self, membership: &Membership) -> Result<(), OptionError> {
        let members = membership.voters().len();
        if self.intersect(members) {
            return Ok(());
        }
        let [first, second] = [Phase::One, Phase::Two].map(|phase| self.size(phase, members));
        let problem = format!(
            "is {first}, and phase_2_quorum {second}: of {members} voters each may be 1 to {members}, and together they must \
             exceed {members}, or they might not intersect"
        );
        Err(OptionError::new("phase_1_quorum", problem))
    }

    /// Checks that `target` is a valid target of a membership change.
    pub(crate) fn check_target(self, target: &Membership) -> Result<(), Refusal> {
        MembershipChange::check_target(target)?;
        if target.effective_from().is_some() {
            return Err(MembershipChange::OUTGOING);
        }
        let voters = target.voters().len();
        if self.largest(voters) > voters {
            return Err(Refusal::Invalid(QUORUM_TOO_LARGE));
        }
        self.check(target)
            .map_err(|_| Refusal::Invalid(QUORUMS_DISJOINT))
    }

    /// Returns the quorum size of `phase` among `members` voters.
    pub(crate) fn size(self, phase: Phase, members: usize) -> usize {
        let size = if phase == Phase::One {
            self.phase_1
        } else {
            self.phase_2
        };
        size.map_or(quorum::majority(members), |size| size.get().into())
    }

    /// Returns the larger quorum size of the two phases among `members` voters.
    pub(crate) fn largest(self, members: usize) -> usize {
        self.size(Phase::One, members)
            .max(self.size(Phase::Two, members))
    }

    /// Returns the largest value that a quorum has reached. If the membership has outgoing voters,
    /// as in a log of a later version, a majority of them must have reached the value too.
    pub(crate) fn reached<V: Ord + Copy>(
        self,
        phase: Phase,
        membership: &Membership,
        scratch: &mut Vec<V>,
        mut reached: impl FnMut(NodeId) -> V,
    ) -> Option<V> {
        let voters = membership.voters();
        scratch.clear();
        scratch.extend(voters.iter().map(|voter| reached(*voter)));
        scratch.sort_unstable_by(|a, b| b.cmp(a));
        // In descending order, the first `size` voters have all reached the value of the last.
        let size = self.size(phase, voters.len());
        let incoming = *scratch.get(size.checked_sub(1)?)?;
        if !membership.is_joint() {
            return Some(incoming);
        }
        let outgoing = quorum::majority_reached(membership.outgoing(), scratch, reached)?;
        Some(incoming.min(outgoing))
    }

    /// Returns true if the votes of a phase 1 quorum reveal every chosen value, although some of
    /// the voters may have lost their last write.
    pub(crate) fn includes_every_commit(
        self,
        membership: &Membership,
        vote: impl Fn(NodeId) -> quorum::Vote,
    ) -> bool {
        membership.includes_every_commit(self.size(Phase::Two, membership.voters().len()), vote)
    }

    /// Returns true if `holds` is true for a quorum.
    pub(crate) fn holds(
        self,
        phase: Phase,
        membership: &Membership,
        mut holds: impl FnMut(NodeId) -> bool,
    ) -> bool {
        let voters = membership.voters();
        let count = voters.iter().filter(|voter| holds(**voter)).count();
        count >= self.size(phase, voters.len())
            && !voters.is_empty()
            && (!membership.is_joint() || quorum::majority_holds(membership.outgoing(), holds))
    }
}

/// Validates the value `given` for the quorum size `option`. `None` means a majority.
fn checked_size(
    option: &'static str,
    given: Option<usize>,
) -> Result<Option<NonZeroU16>, OptionError> {
    let Some(given) = given else {
        return Ok(None);
    };
    let Some(size) = u16::try_from(given).ok().and_then(NonZeroU16::new) else {
        let problem = format!("is {given}; it may be 1 to 65_535");
        return Err(OptionError::new(option, problem));
    };
    Ok(Some(size))
}

impl Wire for Quorums {
    #[inline]
    fn put(&self, out: &mut BytesMut) {
        for size in [self.phase_1, self.phase_2] {
            out.put_u16_le(size.map_or(0, NonZeroU16::get));
        }
    }

    #[inline]
    fn take(from: &mut Bytes) -> Result<Self, MessageError> {
        let mut size = || from.try_get_u16_le().map(NonZeroU16::new);
        Ok(Self {
            phase_1: size()?,
            phase_2: size()?,
        })
    }
}

/// Formats the sizes as named configuration options.
impl fmt::Display for Quorums {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let size = |size: Option<NonZeroU16>| {
            size.map_or("a majority".to_owned(), |size| size.to_string())
        };
        write!(
            out,
            "phase_1_quorum = {}, phase_2_quorum = {}",
            size(self.phase_1),
            size(self.phase_2)
        )
    }
}
