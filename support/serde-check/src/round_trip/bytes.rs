//! Recognises byte strings, which serde presents one byte at a time.
//!
//! Only the name of a type shows that it is a byte. The compiler evaluates these comparisons. If a
//! later compiler names the types differently, they take the general path, with the same result.

use std::any::type_name;
use std::slice;

use serde::Serialize;

/// Length of the longest array that implements `Serialize`.
pub(super) const ARRAY_BYTES_MAX: usize = 32;
/// Number of bytes that [`in_chunks`] collects on the stack.
const CHUNK_BYTES: usize = 256;

/// Returns whether `T` is the item of an iterator over a collection of bytes.
#[inline]
pub(super) fn is_byte<T>() -> bool {
    type_name::<T>() == type_name::<&u8>()
}

/// Returns whether `T` is an array of bytes, or a reference to one.
#[inline]
pub(super) fn is_byte_array<T: ?Sized>() -> bool {
    let name = type_name::<T>();
    name.starts_with("[u8; ") || name.starts_with("&[u8; ")
}

/// Passes `items`, of which each [is a byte](is_byte), to `write` in chunks.
#[inline]
pub(super) fn in_chunks(
    mut items: impl Iterator<Item: Serialize>,
    mut write: impl FnMut(&[u8]) -> postcard::Result<()>,
) -> postcard::Result<()> {
    let mut chunk = [0; CHUNK_BYTES];
    loop {
        let mut len = 0;
        for (slot, item) in chunk.iter_mut().zip(&mut items) {
            postcard::to_slice(&item, slice::from_mut(slot))?;
            len += 1;
        }
        write(&chunk[..len])?;
        if len < CHUNK_BYTES {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, VecDeque};

    use postcard::ser_flavors::Flavor;
    use proptest::prelude::*;
    use serde::de::DeserializeOwned;

    use super::*;
    use crate::round_trip::schema::Schema;
    use crate::round_trip::{Format, checker};

    /// An output that keeps each write apart.
    struct Writes<'a>(&'a mut Vec<Vec<u8>>);

    impl Flavor for Writes<'_> {
        type Output = ();

        fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
            self.0.push(bytes.to_vec());
            Ok(())
        }

        fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
            self.try_extend(&[byte])
        }

        fn finalize(self) -> postcard::Result<()> {
            Ok(())
        }
    }

    /// Writes `value` for a reader of `R`. Returns the writes, and whether `value` matches `R`.
    fn write_for<R: DeserializeOwned + 'static>(value: &impl Serialize) -> (Vec<Vec<u8>>, bool) {
        let mut writes = Vec::new();
        let schema = Schema::of::<R>(Format::Postcard);
        let mismatch = checker::write(value, schema, Format::Postcard, Writes(&mut writes));
        (writes, mismatch.unwrap().is_none())
    }

    #[test]
    fn byte_strings_are_written_in_few_pieces() {
        let map = BTreeMap::from([([1_u8; 32], vec![2_u8; 600])]);
        let (writes, _) = write_for::<BTreeMap<[u8; 32], Vec<u8>>>(&map);
        let lengths: Vec<_> = writes.iter().map(Vec::len).collect();
        assert_eq!(lengths, [1, 32, 2, 256, 256, 88]);
    }

    #[test]
    fn bytes_that_are_read_as_another_type_are_mismatch() {
        assert!(write_for::<([u8; 2],)>(&([1_u8; 2],)).1);
        assert!(!write_for::<([u8; 3],)>(&([1_u8; 2],)).1);
        assert!(!write_for::<((u8, u16),)>(&([1_u8; 2],)).1);
        assert!(!write_for::<Vec<u16>>(&vec![1_u8; 2]).1);
    }

    type Mixed = (
        Vec<u8>,
        VecDeque<u8>,
        Option<[u8; 32]>,
        Vec<[u8; 3]>,
        [u8; 0],
    );

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            ..ProptestConfig::with_cases(64)
        })]

        #[test]
        fn bytes_are_those_of_postcard(mut value: Mixed, len in prop_oneof![0..3_usize, 255..258_usize, 511..514_usize]) {
            value.0 = (0..=u8::MAX).cycle().skip(value.0.len()).take(len).collect();
            let (writes, is_matching) = write_for::<Mixed>(&value);
            prop_assert!(is_matching);
            prop_assert_eq!(writes.concat(), postcard::to_extend(&value, Vec::new()).unwrap());
        }
    }
}
