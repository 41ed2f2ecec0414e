//! [`Encoding`]: the encodings that a field of a [`wire!`](crate::wire!) table selects with `as`.
//!
//! A type has at most one [`Wire`] implementation, but the released messages encode some types in
//! several ways. Unlike `Wire`, these encodings may accept bytes that they do not write.
//!
//! No decoder allocates for a length or a count before the bytes that it announces have been read.

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use quorate_serde_check::PayloadSchema;

use crate::{Membership, MessageError, Wire};

/// A way to encode values of the type `T`. The implementing type only names the encoding.
pub trait Encoding<T> {
    /// Appends the encoded `value` to `out`.
    fn put(value: &T, out: &mut BytesMut);

    /// Decodes a value from the front of `from`. Must not panic, because the bytes come from the
    /// network.
    fn take(from: &mut Bytes) -> Result<T, MessageError>;
}

/// The [`Wire`] implementation of a type, as the parameter of another encoding.
pub struct Plain;

impl<T: Wire> Encoding<T> for Plain {
    fn put(value: &T, out: &mut BytesMut) {
        value.put(out);
    }

    fn take(from: &mut Bytes) -> Result<T, MessageError> {
        T::take(from)
    }
}

/// A `bool` in one byte. Every value except 0 decodes as `true`.
pub struct Flag;

impl Encoding<bool> for Flag {
    fn put(value: &bool, out: &mut BytesMut) {
        value.put(out);
    }

    fn take(from: &mut Bytes) -> Result<bool, MessageError> {
        Ok(u8::take(from)? != 0)
    }
}

/// An `Option` as a [`Flag`], and then the value in the encoding `E` if there is a value.
pub struct Optional<E = Plain>(PhantomData<E>);

impl<T, E: Encoding<T>> Encoding<Option<T>> for Optional<E> {
    fn put(value: &Option<T>, out: &mut BytesMut) {
        value.is_some().put(out);
        if let Some(value) = value {
            E::put(value, out);
        }
    }

    fn take(from: &mut Bytes) -> Result<Option<T>, MessageError> {
        if Flag::take(from)? {
            Ok(Some(E::take(from)?))
        } else {
            Ok(None)
        }
    }
}

/// An `Option` of a fixed size: a [`Flag`], and then the value, which is zero for `None`.
pub struct Padded;

impl<T: Wire + Copy + Default> Encoding<Option<T>> for Padded {
    fn put(value: &Option<T>, out: &mut BytesMut) {
        value.is_some().put(out);
        value.unwrap_or_default().put(out);
    }

    fn take(from: &mut Bytes) -> Result<Option<T>, MessageError> {
        let is_some = Flag::take(from)?;
        let value = T::take(from)?;
        Ok(is_some.then_some(value))
    }
}

/// An `Option` without a flag: the value, or zero for `None`.
pub struct ZeroIsNone;

impl<T: Wire + Copy + Default + PartialEq> Encoding<Option<T>> for ZeroIsNone {
    fn put(value: &Option<T>, out: &mut BytesMut) {
        value.unwrap_or_default().put(out);
    }

    fn take(from: &mut Bytes) -> Result<Option<T>, MessageError> {
        let value = T::take(from)?;
        if value == T::default() {
            Ok(None)
        } else {
            Ok(Some(value))
        }
    }
}

/// A `Vec` as a count (`u32`), and then each element in the encoding `E`.
pub struct List<E>(PhantomData<E>);

impl<T, E: Encoding<T>> Encoding<Vec<T>> for List<E> {
    fn put(list: &Vec<T>, out: &mut BytesMut) {
        (list.len() as u32).put(out);
        for element in list {
            E::put(element, out);
        }
    }

    fn take(from: &mut Bytes) -> Result<Vec<T>, MessageError> {
        let mut list = Vec::new();
        for _ in 0..u32::take(from)? {
            list.push(E::take(from)?);
        }
        Ok(list)
    }
}

/// A `BTreeMap` as a count (`u32`), and then each key in the encoding `K` with its value in the
/// encoding `V`.
pub struct Map<K, V>(PhantomData<(K, V)>);

impl<Key: Ord, Value, K: Encoding<Key>, V: Encoding<Value>> Encoding<BTreeMap<Key, Value>>
    for Map<K, V>
{
    fn put(map: &BTreeMap<Key, Value>, out: &mut BytesMut) {
        (map.len() as u32).put(out);
        for (key, value) in map {
            K::put(key, out);
            V::put(value, out);
        }
    }

    fn take(from: &mut Bytes) -> Result<BTreeMap<Key, Value>, MessageError> {
        let mut map = BTreeMap::new();
        for _ in 0..u32::take(from)? {
            let key = K::take(from)?;
            let value = V::take(from)?;
            map.insert(key, value);
        }
        Ok(map)
    }
}

/// A last field without a length, which takes up the rest of its message.
///
/// Decoded `Bytes` share the buffer of the message. In text, invalid UTF-8 is replaced.
pub struct Rest;

impl Encoding<Bytes> for Rest {
    fn put(bytes: &Bytes, out: &mut BytesMut) {
        out.extend_from_slice(bytes);
    }

    fn take(from: &mut Bytes) -> Result<Bytes, MessageError> {
        Ok(std::mem::take(from))
    }
}

impl Encoding<String> for Rest {
    fn put(text: &String, out: &mut BytesMut) {
        out.extend_from_slice(text.as_bytes());
    }

    fn take(from: &mut Bytes) -> Result<String, MessageError> {
        let bytes = std::mem::take(from);
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }
}

impl Encoding<Arc<str>> for Rest {
    fn put(text: &Arc<str>, out: &mut BytesMut) {
        out.extend_from_slice(text.as_bytes());
    }

    fn take(from: &mut Bytes) -> Result<Arc<str>, MessageError> {
        let bytes = std::mem::take(from);
        Ok(String::from_utf8_lossy(&bytes).into())
    }
}

impl Encoding<Membership> for Rest {
    fn put(membership: &Membership, out: &mut BytesMut) {
        out.extend_from_slice(&membership.encode());
    }

    fn take(from: &mut Bytes) -> Result<Membership, MessageError> {
        let bytes = std::mem::take(from);
        Membership::decode(&bytes).map_err(|_| MessageError("not a membership"))
    }
}

impl Encoding<PayloadSchema> for Rest {
    fn put(schema: &PayloadSchema, out: &mut BytesMut) {
        out.extend_from_slice(&schema.encode());
    }

    fn take(from: &mut Bytes) -> Result<PayloadSchema, MessageError> {
        let bytes = std::mem::take(from);
        Ok(PayloadSchema::decode(&bytes))
    }
}

/// A length (`u32`), and then the bytes that [`Rest`] has for the value.
pub struct WithLength;

/// A string as its length (`u32`) and its UTF-8. Invalid UTF-8 is replaced.
pub type Text = WithLength;

impl<T> Encoding<T> for WithLength
where
    Rest: Encoding<T>,
{
    fn put(value: &T, out: &mut BytesMut) {
        let len_at = out.len();
        0_u32.put(out);
        let value_at = out.len();
        Rest::put(value, out);
        let len = (out.len() - value_at) as u32;
        out[len_at..value_at].copy_from_slice(&len.to_le_bytes());
    }

    fn take(from: &mut Bytes) -> Result<T, MessageError> {
        Rest::take(&mut Bytes::take(from)?)
    }
}

/// Padding of `N` bytes that must be zero.
pub struct Zeros<const N: usize>;

impl<const N: usize> Encoding<()> for Zeros<N> {
    fn put((): &(), out: &mut BytesMut) {
        [0_u8; N].put(out);
    }

    fn take(from: &mut Bytes) -> Result<(), MessageError> {
        let padding = <[u8; N]>::take(from)?;
        if padding == [0; N] {
            Ok(())
        } else {
            Err(MessageError("its padding is not zero"))
        }
    }
}

/// Padding of `N` bytes that are written as zeros, and may have any value.
pub struct Unused<const N: usize>;

impl<const N: usize> Encoding<()> for Unused<N> {
    fn put((): &(), out: &mut BytesMut) {
        [0_u8; N].put(out);
    }

    fn take(from: &mut Bytes) -> Result<(), MessageError> {
        <[u8; N]>::take(from)?;
        Ok(())
    }
}
