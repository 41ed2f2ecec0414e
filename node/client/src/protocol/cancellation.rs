//! The frames with which a client cancels a read that its caller has abandoned.
//!
//! A client of 0.1.3 first asks whether the member accepts cancellations. The question is a status
//! call with a further field.

use bytes::Bytes;
use quorate_consensus_api::Wire;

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

/// Encodes the cancellation of the request `number`. A member accepts the question `number` with the
/// same frame.
pub(crate) fn encode(number: u64) -> Bytes {
    wire::frame(number, |out| CANCELLATION.put(out))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::wire::HEADER_BYTES;

    #[test]
    fn frames_decode_and_differ_from_calls() {
        let cancel = encode(5).slice(HEADER_BYTES..);
        assert_eq!(&cancel[..], b"\x05\0\0\0\0\0\0\0\x0b");
        assert_eq!(
            Cancellation::decode(&cancel),
            Some((5, Cancellation::Cancel))
        );
        let question = Bytes::from_static(b"\x05\0\0\0\0\0\0\0\x04\x01\0\0\0\0\0\0\0\0\0\x0b");
        assert_eq!(
            Cancellation::decode(&question),
            Some((5, Cancellation::Question))
        );
        for len in 0..CANCELLATION_BYTES_MAX {
            let call = Call::Extension(vec![CANCELLATION; len].into());
            let contents = wire::encode_call(5, &call).slice(HEADER_BYTES..);
            assert_eq!(Cancellation::decode(&contents), None);
        }
    }
}
