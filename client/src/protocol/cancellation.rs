//! The frames with which a client cancels a read that its caller has abandoned.
//!
//! An earlier member closes a connection at a frame of an unknown kind. So the client first asks
//! whether the member accepts cancellations. The question is a status call with a further field,
//! which an earlier member ignores. The client ignores that member's reply, because the question
//! has the number of an abandoned request.

use bytes::Bytes;
use consensus_api::Wire;

use crate::protocol::admin_call::AdminCall;
use crate::protocol::wire::{self, Call};

/// Frame kind of a cancellation from a client, and of the member's acceptance.
const CANCELLATION: u8 = 11;
/// Size in bytes of the contents of the longest of these frames, the question.
pub(crate) const CANCELLATION_BYTES_MAX: usize = 20;

/// A client's frame about cancellations.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Cancellation {
    /// Asks whether the member accepts cancellations.
    Question,
    /// Cancels the request with the number of the frame, if that request is a read.
    Cancel,
}

impl Cancellation {
    /// Encodes the frame for the request `number`.
    pub(crate) fn encode(self, number: u64) -> Bytes {
        wire::frame(number, |out| {
            if self == Self::Question {
                Call::Admin(AdminCall::Status).put(out);
            }
            CANCELLATION.put(out);
        })
    }

    /// Decodes the request number and the frame. Returns `None` for the contents of another frame.
    pub(crate) fn decode(contents: &Bytes) -> Option<(u64, Self)> {
        if contents.len() > CANCELLATION_BYTES_MAX || contents.last() != Some(&CANCELLATION) {
            return None;
        }
        let mut rest = contents.slice(..contents.len() - 1);
        let number = u64::take(&mut rest).ok()?;
        if rest.is_empty() {
            return Some((number, Self::Cancel));
        }
        let is_question = Call::take_all(rest) == Ok(Call::Admin(AdminCall::Status));
        is_question.then_some((number, Self::Question))
    }
}

/// Encodes the member's answer to the question `number`.
pub(crate) fn encode_acceptance(number: u64) -> Bytes {
    Cancellation::Cancel.encode(number)
}

/// Returns whether a member's frame with these contents accepts cancellations.
pub(crate) fn is_acceptance(contents: &Bytes) -> bool {
    matches!(
        Cancellation::decode(contents),
        Some((_, Cancellation::Cancel))
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::wire::HEADER_BYTES;

    #[test]
    fn frames_round_trip_and_differ_from_calls() {
        for frame in [Cancellation::Question, Cancellation::Cancel] {
            let contents = frame.encode(5).slice(HEADER_BYTES..);
            assert_eq!(Cancellation::decode(&contents), Some((5, frame)));
        }
        for len in 0..CANCELLATION_BYTES_MAX {
            let call = Call::Extension(vec![CANCELLATION; len].into());
            let contents = wire::encode_call(5, &call).slice(HEADER_BYTES..);
            assert_eq!(Cancellation::decode(&contents), None);
        }
    }

    #[test]
    fn question_is_status_call_for_earlier_member() {
        let contents = Cancellation::Question.encode(5).slice(HEADER_BYTES..);
        let status = Call::Admin(AdminCall::Status);
        assert_eq!(wire::decode_call(contents), Ok((5, status)));
    }
}
