//! [`fingerprint`]: a hash of everything that a value's `Serialize` implementation emits, including
//! types and names.
//!
//! The order within a sequence or map is ignored: a hash set has a different order after decoding,
//! and no encoding reorders elements.
//!
//! A fingerprint compares a value with its decoded copy. It also tells whether the states of two
//! replicas differ only in the order of lists. Both use the same release, so the fingerprint may
//! change with a release, and a cheap 64-bit hash suffices.
//!
//! The [`canonical`](crate::canonical) digest also hashes a value, but cannot serve here.
//! It omits types, so it misses a value that decodes as another type with the same bytes. It also
//! depends on the order of every sequence that it does not recognize as a `HashSet`. Members store
//! that digest, so neither property can change.

use std::hash::{Hash, Hasher};

use serde::{Serialize, Serializer, ser};

use super::Format;
use super::mismatch::CheckError;

/// Returns the fingerprint of a value, or `None` if its `Serialize` implementation fails.
pub fn fingerprint<T: Serialize + ?Sized>(value: &T, format: Format) -> Option<u64> {
    value.serialize(Fingerprint::new(format)).ok()
}

/// A hasher that applies the SplitMix64 finalizer to each word.
#[derive(Clone, Copy, Default)]
pub(super) struct Mixer(u64);

impl Hasher for Mixer {
    fn write(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            let mut mixed = (self.0 ^ u64::from_le_bytes(word)).wrapping_add(0x9e37_79b9_7f4a_7c15);
            mixed = (mixed ^ mixed >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
            self.0 = mixed ^ mixed >> 31;
        }
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

/// The serializer that computes the fingerprint of a value.
struct Fingerprint {
    format: Format,
    /// The hash of the parts whose order matters.
    ordered: Mixer,
    /// The sum of the elements of a sequence or map.
    unordered: u64,
    /// The key of the current entry of a map.
    key: u64,
}

impl Fingerprint {
    const fn new(format: Format) -> Self {
        Self {
            format,
            ordered: Mixer(0),
            unordered: 0,
            key: 0,
        }
    }

    fn mix_in(mut self, part: impl Hash) -> Self {
        part.hash(&mut self.ordered);
        self
    }

    fn fingerprint_of<T: Serialize + ?Sized>(&self, value: &T) -> Result<u64, CheckError> {
        value.serialize(Self::new(self.format))
    }

    fn finish(self) -> u64 {
        let unordered = self.unordered;
        self.mix_in(unordered).ordered.finish()
    }
}

macro_rules! scalars {
    ($($serialize:ident $type:ty,)+) => {
        $(fn $serialize(self, value: $type) -> Result<u64, CheckError> {
            Ok(self.mix_in((stringify!($type), value)).finish())
        })+
    };
}

type Name = &'static str;

impl Serializer for Fingerprint {
    type Ok = u64;
    type Error = CheckError;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    scalars! {
        serialize_bool bool, serialize_char char, serialize_bytes &[u8],
        serialize_i8 i8, serialize_i16 i16, serialize_i32 i32, serialize_i64 i64, serialize_i128 i128,
        serialize_u8 u8, serialize_u16 u16, serialize_u32 u32, serialize_u64 u64, serialize_u128 u128,
    }

    fn serialize_str(self, value: &str) -> Result<u64, CheckError> {
        Ok(self.mix_in(("str", value.as_bytes())).finish())
    }

    fn serialize_f32(self, value: f32) -> Result<u64, CheckError> {
        self.mix_in("f32").serialize_u32(value.to_bits())
    }

    fn serialize_f64(self, value: f64) -> Result<u64, CheckError> {
        self.mix_in("f64").serialize_u64(value.to_bits())
    }

    fn serialize_none(self) -> Result<u64, CheckError> {
        Ok(self.mix_in("none").finish())
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<u64, CheckError> {
        value.serialize(self.mix_in("some"))
    }

    fn serialize_unit(self) -> Result<u64, CheckError> {
        Ok(self.mix_in("unit").finish())
    }

    fn serialize_unit_struct(self, name: Name) -> Result<u64, CheckError> {
        self.mix_in(name).serialize_unit()
    }

    fn serialize_unit_variant(self, owner: Name, index: u32, _: Name) -> Result<u64, CheckError> {
        self.mix_in((owner, index)).serialize_unit()
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        name: Name,
        value: &T,
    ) -> Result<u64, CheckError> {
        value.serialize(self.mix_in(name))
    }

    fn serialize_newtype_variant<T>(
        self,
        owner: Name,
        index: u32,
        _: Name,
        value: &T,
    ) -> Result<u64, CheckError>
    where
        T: Serialize + ?Sized,
    {
        value.serialize(self.mix_in((owner, index)))
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Self, CheckError> {
        Ok(self.mix_in("sequence"))
    }

    fn serialize_tuple(self, len: usize) -> Result<Self, CheckError> {
        Ok(self.mix_in(("tuple", len)))
    }

    fn serialize_tuple_struct(self, name: Name, len: usize) -> Result<Self, CheckError> {
        Ok(self.mix_in((name, len)))
    }

    fn serialize_tuple_variant(
        self,
        owner: Name,
        index: u32,
        _: Name,
        len: usize,
    ) -> Result<Self, CheckError> {
        Ok(self.mix_in((owner, index, len)))
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Self, CheckError> {
        Ok(self.mix_in("map"))
    }

    fn serialize_struct(self, name: Name, _: usize) -> Result<Self, CheckError> {
        Ok(self.mix_in(name))
    }

    fn serialize_struct_variant(
        self,
        owner: Name,
        index: u32,
        _: Name,
        _: usize,
    ) -> Result<Self, CheckError> {
        Ok(self.mix_in((owner, index)))
    }

    fn is_human_readable(&self) -> bool {
        self.format == Format::Json
    }
}

macro_rules! ordered {
    ($($trait:ident $method:ident $($name:ident)?,)+) => {
        $(impl ser::$trait for Fingerprint {
            type Ok = u64;
            type Error = CheckError;

            fn $method<T: Serialize + ?Sized>(&mut self, $($name: Name,)? value: &T) -> Result<(), CheckError> {
                $($name.hash(&mut self.ordered);)?
                self.fingerprint_of(value)?.hash(&mut self.ordered);
                Ok(())
            }

            fn end(self) -> Result<u64, CheckError> {
                Ok(self.finish())
            }
        })+
    };
}

ordered! {
    SerializeTuple serialize_element,
    SerializeTupleStruct serialize_field,
    SerializeTupleVariant serialize_field,
    SerializeStruct serialize_field name,
    SerializeStructVariant serialize_field name,
}

impl ser::SerializeSeq for Fingerprint {
    type Ok = u64;
    type Error = CheckError;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, element: &T) -> Result<(), CheckError> {
        self.unordered = self.unordered.wrapping_add(self.fingerprint_of(element)?);
        Ok(())
    }

    fn end(self) -> Result<u64, CheckError> {
        Ok(self.finish())
    }
}

impl ser::SerializeMap for Fingerprint {
    type Ok = u64;
    type Error = CheckError;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), CheckError> {
        self.key = self.fingerprint_of(key)?;
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), CheckError> {
        let entry = value.serialize(Self::new(self.format).mix_in(self.key))?;
        self.unordered = self.unordered.wrapping_add(entry);
        Ok(())
    }

    fn end(self) -> Result<u64, CheckError> {
        Ok(self.finish())
    }
}
