//! Compares encoded values, whose bytes may depend on hash order.

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{Payload, PayloadError};

/// Number of times that a value is encoded again to detect hash order. A map with two keys escapes
/// with a probability of 2⁻³².
const ATTEMPTS: usize = 32;

/// Returns the encoding of `value`.
pub fn encode(value: &impl Payload) -> Result<Bytes, PayloadError> {
    let mut bytes = BytesMut::new();
    value.encode(&mut bytes).map(|()| bytes.freeze())
}

/// Returns whether `one` and `other` encode the same value of type `T`.
pub fn is_same_payload<T: Payload>(one: &Bytes, other: &Bytes) -> bool {
    is_same(one, other, || {
        T::decode(one.clone()).and_then(|value| encode(&value)).ok()
    })
}

/// Returns whether two encodings are equal, or differ only in hash order. `encode_again` decodes
/// and encodes the value of `one`.
///
/// The order of the bytes is ignored only if the same value gets different encodings.
pub fn is_same(one: &Bytes, other: &Bytes, encode_again: impl Fn() -> Option<Bytes>) -> bool {
    let sorted = |bytes: &Bytes| {
        let mut bytes = bytes.to_vec();
        bytes.sort_unstable();
        bytes
    };
    let is_reordered = |again: &Bytes| again != one && sorted(again) == sorted(one);
    one == other
        || is_reordered(other)
            && (0..ATTEMPTS).any(|_| encode_again().as_ref().is_some_and(is_reordered))
}
