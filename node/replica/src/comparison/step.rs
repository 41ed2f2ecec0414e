//! [`Step`]: the entries of a comparison of replicas, and their encoding.
//!
//! Each is an [`InternalRequest::Comparison`]. Release 0.1.3 applies it without an effect, so its
//! members give no answers.

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{Entry, Index, StoreId, Wire, wire};

use crate::format::reserved_sessions::InternalRequest;

/// The digest of a replica's state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StateDigest {
    /// Equal values prove equal states.
    pub exact: u128,
    /// A checksum of the snapshot's serde type, or 0. A digest covers the names of the fields.
    pub format: u32,
    /// Different values prove different states, if the same program has computed them. `None` for
    /// a hand-written snapshot, which may hold hash order or a creation time.
    pub content: Option<u64>,
}

wire!(StateDigest {
    exact,
    format,
    content
});

impl StateDigest {
    /// Returns the digest of a state whose `exact` digest differs only if the state differs.
    pub(crate) const fn decisive(exact: u128) -> Self {
        Self {
            exact,
            format: 0,
            content: Some(exact as u64 ^ (exact >> 64) as u64),
        }
    }
}

/// A replica's result of a round.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Answer {
    /// The store of the replica. A replaced store does not inherit the answer.
    pub store: StoreId,
    /// Identifies the way in which the program computes its digests.
    pub program: u32,
    /// The time that the digest has taken, in microseconds.
    pub micros: u64,
    /// `None` if the state could not be read.
    pub digest: Option<StateDigest>,
}

wire!(Answer {
    store,
    program,
    micros,
    digest
});

impl Answer {
    /// Returns both digests, if the same program has computed them.
    pub(super) fn comparable(&self, other: &Self) -> Option<(StateDigest, StateDigest)> {
        let digests = self.digest.zip(other.digest);
        digests.filter(|(own, theirs)| self.program == other.program && own.format == theirs.format)
    }

    /// Returns whether both states are certainly equal.
    pub(super) fn equals(&self, other: &Self) -> bool {
        let digests = self.digest.zip(other.digest);
        digests.is_some_and(|(own, other)| own.exact == other.exact)
    }

    /// Returns whether both states are equal, except perhaps for the order of lists.
    pub(super) fn agrees_with(&self, other: &Self) -> bool {
        self.equals(other)
            || self
                .comparable(other)
                .is_some_and(|(own, other)| own.content.is_some() && own.content == other.content)
    }

    /// Returns whether the states, or only their encodings, are different.
    pub(super) fn differs_from(&self, other: &Self) -> bool {
        self.comparable(other).is_some() && !self.equals(other)
    }

    /// Returns whether the states are certainly different.
    pub(super) fn contradicts(&self, other: &Self) -> bool {
        let is_decisive = |answer: &Self| answer.digest.is_some_and(|it| it.content.is_some());
        self.differs_from(other)
            && !self.agrees_with(other)
            && is_decisive(self)
            && is_decisive(other)
    }
}

/// An entry of a comparison.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// Begins a round. Each replica takes a view of its state after this entry.
    Begin {
        /// The latest round that the proposer knows. The entry is skipped after a later round.
        after: Index,
        /// Whether a replica answers even if it has just computed a digest.
        is_urgent: bool,
    },
    /// The proposer's answer.
    Answer {
        /// The index of the entry that began the round.
        round: Index,
        /// The answer.
        answer: Answer,
    },
    /// The operator has declared the proposer's state to be right.
    Trust,
}

wire!(enum Step {
    1 => Begin { after, is_urgent },
    2 => Answer { round, answer },
    3 => Trust {},
});

impl Step {
    /// Begins a round at once, whichever round precedes it.
    pub const BEGIN_NOW: Self = Self::Begin {
        after: Index(u64::MAX),
        is_urgent: true,
    };

    /// Returns the payload of the request.
    pub fn payload(self) -> Bytes {
        let mut payload = BytesMut::new();
        self.put(&mut payload);
        payload.freeze()
    }

    /// Returns the body of the entry that carries this step.
    pub(super) fn entry_body(self) -> Bytes {
        // The payload has a few bytes, so the request is never too large.
        let body = InternalRequest::Comparison.entry_body(&self.payload());
        body.unwrap_or_default()
    }

    /// Decodes the payload of the request. Later releases may append bytes, and add steps.
    pub(crate) fn decode(mut payload: Bytes) -> Option<Self> {
        Self::take(&mut payload).ok()
    }

    /// Returns whether `entry` may begin a round, and if so, whether that round is urgent.
    #[inline]
    pub fn urgency_in(entry: &Entry) -> Option<bool> {
        match Self::decode(InternalRequest::Comparison.payload_in(entry)?)? {
            Self::Begin { is_urgent, .. } => Some(is_urgent),
            Self::Answer { .. } | Self::Trust => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::hex;

    #[test]
    fn steps_match_golden_bytes_and_ignore_further_bytes() {
        let begin = Step::Begin {
            after: Index(5),
            is_urgent: true,
        };
        let answer = Step::Answer {
            round: Index(5),
            answer: Answer {
                store: StoreId(2),
                program: 3,
                micros: 4,
                digest: Some(StateDigest::decisive(7)),
            },
        };
        let answer_bytes = "02 0500000000000000 02000000000000000000000000000000 03000000 0400000000000000 \
                            01 07000000000000000000000000000000 00000000 01 0700000000000000";
        for (step, digits) in [
            (begin, "01 0500000000000000 01"),
            (answer, answer_bytes),
            (Step::Trust, "03"),
        ] {
            assert_eq!(step.payload(), hex(digits));
            assert_eq!(Step::decode(hex(&format!("{digits} ff"))), Some(step));
        }
        assert_eq!(
            Step::Trust.entry_body(),
            hex("0e000000 03 0000000000000000 04000000 03")
        );
    }
}
