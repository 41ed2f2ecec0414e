//! [`RequestedMembership`]: "force" as a reserved effective index in a membership.
//!
//! The released `AdminRequest` cannot gain a field, so the flag is in its membership on the way
//! from a node's handle to its replica. The replica removes the mark before it sends or stores
//! the membership.

use consensus_api::{Index, Membership, MembershipError};

/// The effective index of a forced membership. Only engines choose an effective index, and no log
/// reaches this one.
const FORCED: Index = Index(u64::MAX);

/// The membership that an operator has requested.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct RequestedMembership {
    pub(crate) membership: Membership,
    /// Whether the leader skips the check that a quorum of the new voters is reachable.
    pub(crate) is_forced: bool,
}

impl RequestedMembership {
    /// Returns the membership for an `AdminRequest::Replace`.
    pub(crate) fn encode(self) -> Result<Membership, MembershipError> {
        if self.is_forced {
            self.membership.with_effect_from([], FORCED)
        } else {
            Ok(self.membership)
        }
    }

    /// Decodes the membership of an `AdminRequest::Replace`.
    pub(crate) fn decode(membership: Membership) -> Self {
        if membership.effective_from() == Some(FORCED) {
            Self {
                membership: membership.without_outgoing(),
                is_forced: true,
            }
        } else {
            Self {
                membership,
                is_forced: false,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::voters;

    #[test]
    fn decoded_membership_has_flag_and_no_mark() {
        for is_forced in [false, true] {
            let requested = RequestedMembership {
                membership: voters(&[1, 2]),
                is_forced,
            };
            assert_eq!(
                RequestedMembership::decode(requested.clone().encode().unwrap()),
                requested
            );
        }
    }
}
