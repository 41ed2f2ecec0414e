//! [`Wire`]: the encoding of the engines' messages, and [`wire!`](crate::wire!), which defines it as a table.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::{Generation, Index, MessageError, NodeId, ReadRound, StoreId};

/// The little-endian encoding of an engine's message or of a message field. A decoded value encodes to the same bytes again.
pub trait Wire: Sized {
    /// Appends the encoded value to `out`.
    fn put(&self, out: &mut BytesMut);

    /// Decodes a value from the front of `from`. Must not panic, because the bytes come from the network.
    ///
    /// # Errors
    /// Returns a [`MessageError`] for any input that [`put`](Self::put) does not produce.
    fn take(from: &mut Bytes) -> Result<Self, MessageError>;

    /// Decodes a value that takes up all of `from`.
    ///
    /// # Errors
    /// Returns a [`MessageError`] if [`take`](Self::take) fails or bytes are left over.
    fn take_all(mut from: Bytes) -> Result<Self, MessageError> {
        let whole = Self::take(&mut from)?;
        if from.is_empty() { Ok(whole) } else { Err(MessageError("bytes are left over")) }
    }
}

/// Implements [`Wire`](crate::Wire) for a struct, or for a message whose `body` field is an enum.
///
/// A struct is encoded as its fields. A message is encoded as the tag of its variant, the message's other fields, and the fields of the
/// variant. Fields are encoded in the order in which the invocation lists them. A tuple field needs a name, as in `0: last`.
///
/// ```
/// use quorate_consensus_api::{Index, Wire, wire};
///
/// struct Message {
///     slot: Index,
///     body: Body,
/// }
///
/// enum Body {
///     Request { urgent: bool },
///     Response(Index),
///     Close,
/// }
///
/// wire!(Message { slot } Body {
///     1 => Request { urgent },
///     2 => Response { 0: last },
///     3 => Close {},
/// });
///
/// let mut bytes = bytes::BytesMut::new();
/// Message { slot: Index(7), body: Body::Request { urgent: true } }.put(&mut bytes);
/// assert_eq!(bytes[..], [1, 7, 0, 0, 0, 0, 0, 0, 0, 1]);
/// ```
#[macro_export]
macro_rules! wire {
    (@name $field:ident) => { $field };
    (@name $field:tt $name:ident) => { $name };
    ($type:ident { $($field:tt),* $(,)? }) => {
        impl $crate::Wire for $type {
            #[inline]
            fn put(&self, out: &mut ::bytes::BytesMut) {
                $($crate::Wire::put(&self.$field, out);)*
            }

            #[inline]
            fn take(from: &mut ::bytes::Bytes) -> Result<Self, $crate::MessageError> {
                Ok(Self { $($field: $crate::Wire::take(from)?),* })
            }
        }
    };
    ($message:ident { $($head:ident),* } $body:ident {
        $($kind:literal => $variant:ident { $($field:tt $(: $name:ident)?),* }),* $(,)?
    }) => {
        impl $crate::Wire for $message {
            fn put(&self, out: &mut ::bytes::BytesMut) {
                let kind: u8 = match &self.body {
                    $($body::$variant { .. } => $kind,)*
                };
                $crate::Wire::put(&kind, out);
                $($crate::Wire::put(&self.$head, out);)*
                match &self.body {
                    $($body::$variant { $($field $(: $name)?),* } => {
                        $($crate::Wire::put($crate::wire!(@name $field $($name)?), out);)*
                    })*
                }
            }

            fn take(from: &mut ::bytes::Bytes) -> Result<Self, $crate::MessageError> {
                let kind: u8 = $crate::Wire::take(from)?;
                $(let $head = $crate::Wire::take(from)?;)*
                let body = match kind {
                    $($kind => $body::$variant { $($field: $crate::Wire::take(from)?),* },)*
                    _ => return Err($crate::MessageError("its kind is unknown")),
                };
                Ok(Self { $($head,)* body })
            }
        }
    };
}

wire!(Index { 0 });
wire!(NodeId { 0 });
wire!(StoreId { 0 });
wire!(ReadRound { 0 });
wire!(Generation { round, node });

macro_rules! numbers {
    ($($number:ident $put:ident $take:ident),*) => {$(
        impl Wire for $number {
            #[inline]
            fn put(&self, out: &mut BytesMut) {
                out.$put(*self);
            }

            #[inline]
            fn take(from: &mut Bytes) -> Result<Self, MessageError> {
                Ok(from.$take()?)
            }
        }
    )*};
}

numbers!(u8 put_u8 try_get_u8, u64 put_u64_le try_get_u64_le, u128 put_u128_le try_get_u128_le);

impl Wire for bool {
    fn put(&self, out: &mut BytesMut) {
        out.put_u8(u8::from(*self));
    }

    fn take(from: &mut Bytes) -> Result<Self, MessageError> {
        match from.try_get_u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(MessageError("a flag is neither 0 nor 1")),
        }
    }
}

/// Encoded as a length of four bytes, and the bytes.
impl Wire for Bytes {
    fn put(&self, out: &mut BytesMut) {
        out.put_u32_le(self.len() as u32);
        out.put_slice(self);
    }

    fn take(from: &mut Bytes) -> Result<Self, MessageError> {
        let len = from.try_get_u32_le()? as usize;
        if from.len() < len {
            return Err(MessageError("it is cut short"));
        }
        Ok(from.split_to(len))
    }
}

/// Encoded as a flag, and the value if there is one.
impl<T: Wire> Wire for Option<T> {
    fn put(&self, out: &mut BytesMut) {
        self.is_some().put(out);
        self.iter().for_each(|it| it.put(out));
    }

    fn take(from: &mut Bytes) -> Result<Self, MessageError> {
        if bool::take(from)? { T::take(from).map(Some) } else { Ok(None) }
    }
}

/// Encoded as a count of four bytes, and the elements.
impl<T: Wire> Wire for Vec<T> {
    fn put(&self, out: &mut BytesMut) {
        out.put_u32_le(self.len() as u32);
        self.iter().for_each(|it| it.put(out));
    }

    fn take(from: &mut Bytes) -> Result<Self, MessageError> {
        let count = from.try_get_u32_le()?;
        (0..count).map(|_| T::take(from)).collect() // the count is untrusted, so do not preallocate
    }
}

impl<A: Wire, B: Wire> Wire for (A, B) {
    fn put(&self, out: &mut BytesMut) {
        self.0.put(out);
        self.1.put(out);
    }

    fn take(from: &mut Bytes) -> Result<Self, MessageError> {
        Ok((A::take(from)?, B::take(from)?))
    }
}
