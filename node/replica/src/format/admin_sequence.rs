//! [`AdminSequence`]: the two highest bits of the sequence number in a `ProposalId`.
//!
//! These bits distinguish admin requests from commands. Each incarnation numbers its requests from
//! the start.

/// Bit that is set for every change of the membership or of the leader, and for no command.
const ADMIN: u64 = 1 << 63;
/// Bit that is set for a change without a quorum check.
const FORCED: u64 = 1 << 62;

/// The meaning of the sequence number of a membership change or a leadership transfer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AdminSequence {
    /// An operator's request.
    Request {
        /// The number of the request in its incarnation, from 1.
        number: u64,
        /// Whether the leader skips the check that a quorum of the new voters is reachable.
        is_forced: bool,
    },
    /// A leadership transfer that the leader has begun itself. No caller waits for it.
    OwnTransfer,
    /// The leader's own change that records the members' addresses. No caller waits for it.
    AddressUpdate,
}

impl AdminSequence {
    /// Returns the sequence number for a `ProposalId`.
    pub(crate) const fn encode(self) -> u64 {
        match self {
            Self::Request {
                number,
                is_forced: false,
            } => ADMIN | number,
            Self::Request {
                number,
                is_forced: true,
            } => ADMIN | FORCED | number,
            Self::OwnTransfer => ADMIN,
            Self::AddressUpdate => ADMIN | FORCED,
        }
    }

    /// Decodes the sequence number of a `ProposalId`. Returns `None` for an ordinary proposal.
    pub(crate) const fn decode(sequence: u64) -> Option<Self> {
        if sequence & ADMIN == 0 {
            return None;
        }
        let number = sequence & !(ADMIN | FORCED);
        let is_forced = sequence & FORCED != 0;
        Some(match (number, is_forced) {
            (0, false) => Self::OwnTransfer,
            (0, true) => Self::AddressUpdate,
            _ => Self::Request { number, is_forced },
        })
    }

    /// Returns whether the change begins without a quorum check.
    pub(crate) const fn skips_quorum_check(self) -> bool {
        matches!(
            self,
            Self::Request {
                is_forced: true,
                ..
            } | Self::AddressUpdate
        )
    }

    /// Returns a key that sorts the sequence numbers of an incarnation's requests by age, whether
    /// or not the requests are forced.
    pub(crate) const fn sort_key(sequence: u64) -> u64 {
        sequence & !FORCED
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_meaning_matches_golden_value() {
        for (meaning, sequence) in [
            (AdminSequence::OwnTransfer, 0x8000_0000_0000_0000),
            (AdminSequence::AddressUpdate, 0xc000_0000_0000_0000),
            (
                AdminSequence::Request {
                    number: 7,
                    is_forced: false,
                },
                0x8000_0000_0000_0007,
            ),
            (
                AdminSequence::Request {
                    number: 7,
                    is_forced: true,
                },
                0xc000_0000_0000_0007,
            ),
        ] {
            assert_eq!(meaning.encode(), sequence);
            assert_eq!(AdminSequence::decode(sequence), Some(meaning));
        }
        assert_eq!(AdminSequence::decode(0x4000_0000_0000_0007), None);
    }

    #[test]
    fn forced_request_sorts_before_later_request() {
        let key = |number, is_forced| {
            AdminSequence::sort_key(AdminSequence::Request { number, is_forced }.encode())
        };
        assert!(key(1, true) < key(2, false));
    }
}
