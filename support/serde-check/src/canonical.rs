//! [`digest`]: a SHA-256 digest of a serde value that does not depend on hash order.
//!
//! Members store this digest with the initial state, and compare it with other builds. So it is
//! cryptographic, must never change, and omits the names of types, which a program may rename.
//!
//! The [`fingerprint`](super::round_trip::fingerprint) also hashes a value, but cannot serve here:
//! it ignores the order of every sequence, while two states with differently ordered lists differ.

use std::any::type_name;
use std::fmt::Display;

use serde::ser::{self, Serialize};
use sha2::{Digest, Sha256};

/// Returns the digest of `value`. The order of a map's entries and of a `HashSet`'s items is
/// ignored; any other difference changes it.
pub fn digest<T: Serialize + ?Sized>(value: &T) -> Result<[u8; 32], Unserializable> {
    let mut hasher = Hasher::default();
    hasher.value(value)?;
    Ok(hasher.sha.finish())
}

/// The error of a value's `Serialize` implementation.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Unserializable(String);

impl ser::Error for Unserializable {
    fn custom<T: Display>(message: T) -> Self {
        Self(message.to_string())
    }
}

type HashResult = Result<(), Unserializable>;

/// A separator between the parts of a value, so that different values give different input to the
/// hash function.
#[derive(Clone, Copy)]
enum Tag {
    None,
    Some,
    Variant,
    Item,
    Field,
    End,
}

/// SHA-256 behind a buffer, because serde supplies single bytes, and an update has a fixed cost.
struct BufferedSha {
    sha: Sha256,
    buffer: [u8; 256],
    len: usize,
}

impl Default for BufferedSha {
    fn default() -> Self {
        Self {
            sha: Sha256::new(),
            buffer: [0; _],
            len: 0,
        }
    }
}

impl BufferedSha {
    #[inline]
    fn update(&mut self, bytes: impl AsRef<[u8]>) {
        let bytes = bytes.as_ref();
        if let Some(room) = self.buffer.get_mut(self.len..self.len + bytes.len()) {
            room.copy_from_slice(bytes);
            self.len += bytes.len();
        } else {
            self.flush_with(bytes);
        }
    }

    /// Hashes the buffer, followed by `bytes`.
    #[inline(never)]
    fn flush_with(&mut self, bytes: &[u8]) {
        self.sha.update(&self.buffer[..self.len]);
        self.sha.update(bytes);
        self.len = 0;
    }

    /// Returns the digest of the input, and begins a new input.
    fn finish(&mut self) -> [u8; 32] {
        self.flush_with(&[]);
        self.sha.finalize_reset().into()
    }
}

/// The serializer that feeds a value into SHA-256.
#[derive(Default)]
struct Hasher {
    sha: BufferedSha,
    /// Whether the value being serialized is a hash set.
    is_hash_set: bool,
}

impl Hasher {
    #[inline]
    fn value<T: Serialize + ?Sized>(&mut self, value: &T) -> HashResult {
        self.is_hash_set = is_hash_set::<T>();
        value.serialize(self)
    }

    #[inline]
    fn tag(&mut self, tag: Tag) {
        self.sha.update([tag as u8]);
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.sha.update((bytes.len() as u64).to_le_bytes());
        self.sha.update(bytes);
    }

    fn variant(&mut self, index: u32) {
        self.tag(Tag::Variant);
        self.sha.update(index.to_le_bytes());
    }

    fn parts(&mut self, is_ordered: bool) -> Parts<'_> {
        Parts {
            parent: self,
            unordered: (!is_ordered).then(Box::default),
        }
    }
}

/// Returns whether `T` is a hash set. Serde presents a set as a sequence, so only the type name
/// shows that the order is arbitrary.
#[inline]
fn is_hash_set<T: ?Sized>() -> bool {
    let name = type_name::<T>();
    // The compiler evaluates the first condition, so numbers need no search.
    name.len() > "HashSet".len()
        && name
            .split_once('<')
            .is_some_and(|(outer, _)| outer.ends_with("HashSet"))
}

/// The serializer for the items, fields or entries of a compound value.
struct Parts<'a> {
    parent: &'a mut Hasher,
    /// Set for a map or a hash set, whose parts are hashed separately and then summed.
    unordered: Option<Box<Unordered>>,
}

/// The sum of the digests of all parts, which needs constant memory and is equal for every order.
#[derive(Default)]
struct Unordered {
    sum: [u128; 2],
    /// The hasher of the current item or entry.
    part: Hasher,
}

impl Parts<'_> {
    /// Returns the hasher that receives the current part.
    #[inline]
    fn hasher(&mut self) -> &mut Hasher {
        match &mut self.unordered {
            Some(unordered) => &mut unordered.part,
            None => &mut *self.parent,
        }
    }

    /// Hashes `value` and leaves the part open, so that a map's key and value form one part.
    #[inline]
    fn begin_part<T: Serialize + ?Sized>(&mut self, value: &T) -> HashResult {
        self.hasher().tag(Tag::Item);
        self.hasher().value(value)
    }

    /// Hashes `value` and ends the part.
    #[inline]
    fn part<T: Serialize + ?Sized>(&mut self, value: &T) -> HashResult {
        self.begin_part(value)?;
        if let Some(unordered) = &mut self.unordered {
            let digest = unordered.part.sha.finish();
            for (sum, word) in unordered.sum.iter_mut().zip(digest.as_chunks().0) {
                *sum = sum.wrapping_add(u128::from_le_bytes(*word));
            }
        }
        Ok(())
    }

    fn field<T: Serialize + ?Sized>(&mut self, name: &str, value: &T) -> HashResult {
        self.parent.tag(Tag::Field);
        self.parent.bytes(name.as_bytes());
        self.parent.value(value)
    }

    fn finish(self) {
        self.parent.tag(Tag::End);
        if let Some(unordered) = &self.unordered {
            for word in unordered.sum {
                self.parent.sha.update(word.to_le_bytes());
            }
        }
    }
}

macro_rules! numbers {
    ($($method:ident $type:ty),+) => {
        $(#[inline]
        fn $method(self, number: $type) -> HashResult {
            self.sha.update(number.to_le_bytes());
            Ok(())
        })+
    };
}

impl<'a> ser::Serializer for &'a mut Hasher {
    type Ok = ();
    type Error = Unserializable;
    type SerializeSeq = Parts<'a>;
    type SerializeTuple = Parts<'a>;
    type SerializeTupleStruct = Parts<'a>;
    type SerializeTupleVariant = Parts<'a>;
    type SerializeMap = Parts<'a>;
    type SerializeStruct = Parts<'a>;
    type SerializeStructVariant = Parts<'a>;

    numbers!(serialize_i8 i8, serialize_i16 i16, serialize_i32 i32, serialize_i64 i64, serialize_i128 i128);
    numbers!(serialize_u8 u8, serialize_u16 u16, serialize_u32 u32, serialize_u64 u64, serialize_u128 u128);
    numbers!(serialize_f32 f32, serialize_f64 f64);

    fn serialize_bool(self, value: bool) -> HashResult {
        self.serialize_u8(value.into())
    }

    fn serialize_char(self, value: char) -> HashResult {
        self.serialize_u32(value.into())
    }

    fn serialize_str(self, value: &str) -> HashResult {
        self.serialize_bytes(value.as_bytes())
    }

    fn serialize_bytes(self, value: &[u8]) -> HashResult {
        self.bytes(value);
        Ok(())
    }

    fn serialize_none(self) -> HashResult {
        self.tag(Tag::None);
        Ok(())
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> HashResult {
        self.tag(Tag::Some);
        self.value(value)
    }

    fn serialize_unit(self) -> HashResult {
        Ok(())
    }

    fn serialize_unit_struct(self, _: &'static str) -> HashResult {
        Ok(())
    }

    fn serialize_unit_variant(self, _: &'static str, index: u32, _: &'static str) -> HashResult {
        self.variant(index);
        Ok(())
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> HashResult {
        self.value(value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        index: u32,
        _: &'static str,
        value: &T,
    ) -> HashResult {
        self.variant(index);
        self.value(value)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Parts<'a>, Unserializable> {
        let is_ordered = !self.is_hash_set;
        Ok(self.parts(is_ordered))
    }

    /// Hashes a sequence. A hash set behind a pointer such as `Arc` can be recognized only in this
    /// method.
    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, items: I) -> HashResult {
        let mut parts = self.parts(!is_hash_set::<I>());
        items.into_iter().try_for_each(|item| parts.part(&item))?;
        parts.finish();
        Ok(())
    }

    fn serialize_tuple(self, _: usize) -> Result<Parts<'a>, Unserializable> {
        Ok(self.parts(true))
    }

    fn serialize_tuple_struct(
        self,
        _: &'static str,
        _: usize,
    ) -> Result<Parts<'a>, Unserializable> {
        Ok(self.parts(true))
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        index: u32,
        _: &'static str,
        _: usize,
    ) -> Result<Parts<'a>, Unserializable> {
        self.variant(index);
        Ok(self.parts(true))
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Parts<'a>, Unserializable> {
        Ok(self.parts(false))
    }

    fn serialize_struct(self, _: &'static str, _: usize) -> Result<Parts<'a>, Unserializable> {
        Ok(self.parts(true))
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        index: u32,
        _: &'static str,
        _: usize,
    ) -> Result<Parts<'a>, Unserializable> {
        self.variant(index);
        Ok(self.parts(true))
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

macro_rules! compound {
    ($($trait:ident { $($method:ident($($name:ident)?) => $to:ident),+ })+) => {
        $(impl ser::$trait for Parts<'_> {
            type Ok = ();
            type Error = Unserializable;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $($name: &'static str,)? value: &T) -> HashResult {
                self.$to($($name,)? value)
            })+

            fn end(self) -> HashResult {
                self.finish();
                Ok(())
            }
        })+
    };
}

compound! {
    SerializeSeq { serialize_element() => part }
    SerializeTuple { serialize_element() => part }
    SerializeTupleStruct { serialize_field() => part }
    SerializeTupleVariant { serialize_field() => part }
    SerializeMap { serialize_key() => begin_part, serialize_value() => part }
    SerializeStruct { serialize_field(name) => field }
    SerializeStructVariant { serialize_field(name) => field }
}
