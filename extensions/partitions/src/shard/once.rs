//! Exactly-once commands: a client sends a command with a [`RequestId`], and may send it again to
//! any host after any failure.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quorate_consensus_api::{Payload, PayloadError};
use serde::{Deserialize, Serialize};

// The first byte of an encoded `OnceOutcome`.
const APPLIED: u8 = 0;
const FORGOTTEN: u8 = 1;
const TIME_REJECTED: u8 = 2;

/// The identity of an exactly-once command. Each retry has the same `client`, `sequence` and
/// `issued_ms`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct RequestId {
    /// The random id of the client.
    pub(crate) client: u128,
    /// The number of the command among the commands of the client.
    pub(crate) sequence: u64,
    /// The lowest sequence number for which the client still waits. The partition drops the
    /// responses below it.
    pub(crate) acknowledged: u64,
    /// The time at which the client created the request, in milliseconds since the Unix epoch.
    /// Safety does not depend on its accuracy.
    pub(crate) issued_ms: u64,
}

/// The result of an attempt at an exactly-once command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum OnceOutcome<T> {
    /// This attempt or an earlier attempt applied the command, with this response.
    Applied(T),
    /// This attempt had no effect. The response of the command was too large to keep, or the client
    /// has acknowledged the command.
    Forgotten,
    /// This attempt had no effect, because `issued_ms` is older than the partition's records, or
    /// ahead of its clock.
    ///
    /// If an earlier attempt has an unknown outcome, so has the command. Otherwise the client may
    /// set `issued_ms` to `now_ms` and retry.
    TimeRejected { now_ms: u64 },
}

impl<T: Payload> Payload for OnceOutcome<T> {
    fn encode(&self, out: &mut BytesMut) -> Result<(), PayloadError> {
        match self {
            Self::Applied(response) => {
                out.put_u8(APPLIED);
                response.encode(out)
            }
            Self::Forgotten => {
                out.put_u8(FORGOTTEN);
                Ok(())
            }
            Self::TimeRejected { now_ms } => {
                out.put_u8(TIME_REJECTED);
                now_ms.encode(out)
            }
        }
    }

    fn decode(mut bytes: Bytes) -> Result<Self, PayloadError> {
        match bytes.try_get_u8() {
            Ok(APPLIED) => T::decode(bytes).map(Self::Applied),
            Ok(FORGOTTEN) if bytes.is_empty() => Ok(Self::Forgotten),
            Ok(TIME_REJECTED) => u64::decode(bytes).map(|now_ms| Self::TimeRejected { now_ms }),
            _ => Err(PayloadError(
                "unknown result of an exactly-once command".to_owned(),
            )),
        }
    }
}
