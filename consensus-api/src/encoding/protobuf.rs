//! [`Protobuf`]: commands, responses and snapshots as Protocol Buffers.

use std::any::type_name;
use std::io::{self, Read, Write};

use bytes::{Bytes, BytesMut};
use prost::{DecodeError, Message};
use quorate_serde_check::round_trip::mismatch::refusal;
use quorate_serde_check::{DecodeBudget, TypeSchema};

use crate::encoding::payload::{decode_error, too_large};
use crate::encoding::protobuf_meter::MeteredInput;
use crate::encoding::serde_snapshot::StateFormat;
use crate::record::BODY_BYTES_MAX;
use crate::state_machine::canonical::{Canonical, digest_in_any_order};
use crate::{Failure, Payload, PayloadError, SerdeForm};

/// A wrapper that encodes a `prost` message as a command, response or query:
/// `type Command = Protobuf<Command>`. For a state, use `snapshot_with_serde!(protobuf)`.
///
/// A message that does not decode again is rejected: `prost` decodes at most 100 nested messages.
/// `prost` omits a float field that equals 0, so -0.0 arrives as 0.0 unless the field is optional.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct Protobuf<T>(pub T);

/// Returns the error message for a message of the type `T` that does not decode again.
fn explain<T>(error: &DecodeError) -> String {
    refusal(
        type_name::<T>(),
        &format_args!("{error}; nest at most 100 messages"),
    )
}

impl<T: Message + Default + 'static> Payload for Protobuf<T> {
    fn encode(&self, out: &mut BytesMut) -> Result<(), PayloadError> {
        let start = out.len();
        let len = self.0.encoded_len();
        if len > BODY_BYTES_MAX {
            return Err(too_large());
        }
        out.reserve(len);
        self.0
            .encode(out)
            .map_err(|error| PayloadError(error.to_string()))?;
        T::decode(&out[start..])
            .map(drop)
            .map_err(|error| PayloadError(explain::<T>(&error)))
    }

    fn decode(bytes: Bytes) -> Result<Self, PayloadError> {
        T::decode(bytes)
            .map(Self)
            .map_err(|error| PayloadError(error.to_string()))
    }

    fn decode_limited(bytes: Bytes, budget: &DecodeBudget) -> Result<Self, PayloadError> {
        let decoded = T::decode(MeteredInput::new(bytes, budget));
        // The input ends at the limit, which may leave a valid message.
        if let Some(limit) = budget.exceeded() {
            return Err(decode_error(&limit, budget));
        }
        decoded
            .map(Self)
            .map_err(|error| decode_error(&error, budget))
    }

    fn type_schema() -> TypeSchema {
        TypeSchema::of_protobuf::<T>()
    }
}

/// Writes `state`, after verifying that its encoding decodes again.
fn write<T: Message + Default>(state: T, out: &mut dyn Write) -> io::Result<()> {
    let bytes = Bytes::from(state.encode_to_vec());
    // Drop the original first, so that only a single copy is in memory.
    drop(state);
    T::decode(bytes.clone()).map_err(|error| io::Error::other(explain::<T>(&error)))?;
    out.write_all(&bytes)
}

impl<S: Send + 'static, T: From<S> + Into<S> + Message + Default> StateFormat<S> for Protobuf<T> {
    fn snapshot(state: S) -> SerdeForm<S> {
        let write_state = |state, out: &mut dyn Write| write(T::from(state), out);
        // The same bytes serve as the canonical encoding.
        SerdeForm::new(state, write_state, write_state, |state, out| {
            // By default, prost keeps a map in a `HashMap`, and encodes it in that order.
            let digest = digest_in_any_order(&T::from(state).encode_to_vec());
            out.write_all(&digest.to_le_bytes())?;
            Ok(Canonical::Always)
        })
    }

    fn read(from: &mut dyn Read) -> Result<S, Failure> {
        let mut bytes = Vec::new();
        from.read_to_end(&mut bytes)?;
        let read = T::decode(bytes.as_slice());
        read.map(T::into)
            .map_err(|error| Failure(format!("the snapshot does not decode: {error}")))
    }

    fn format_schema() -> TypeSchema {
        TypeSchema::of_protobuf::<T>()
    }
}
