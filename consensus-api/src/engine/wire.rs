//! [`Wire`]: the encoding of messages, and [`wire!`](crate::wire!), which defines it as a table.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::{
    ChangePosition, ClusterId, DurableState, Generation, GroupId, Incarnation, Index, LogTime,
    MessageError, NodeId, ReadId, SessionId, StoreId, Time,
};

/// The little-endian encoding of a message or of a message field.
///
/// In an engine's message, a decoded value must encode to the same bytes again. That holds for
/// all implementations in this crate.
pub trait Wire: Sized {
    /// Appends the encoded value to `out`.
    fn put(&self, out: &mut BytesMut);

    /// Decodes a value from the front of `from`. Must not panic, because the bytes come from the
    /// network.
    ///
    /// # Errors
    /// Returns a [`MessageError`] for invalid input. In an engine's message, that is any input that
    /// [`put`](Self::put) does not produce.
    fn take(from: &mut Bytes) -> Result<Self, MessageError>;

    /// Decodes a value that takes up all of `from`.
    ///
    /// # Errors
    /// Returns a [`MessageError`] if [`take`](Self::take) fails or bytes are left over.
    fn take_all(mut from: Bytes) -> Result<Self, MessageError> {
        let whole = Self::take(&mut from)?;
        if from.is_empty() {
            Ok(whole)
        } else {
            Err(MessageError("bytes are left over"))
        }
    }
}

/// An enum that is encoded as the kind of its variant (one byte) and the fields of that variant.
///
/// The kind is separate from the fields, because a frame may have other data between them.
pub trait Variants: Sized {
    /// Appends the fields of this variant to `out`, and returns its kind.
    fn put_fields(&self, out: &mut BytesMut) -> u8;

    /// Decodes the fields of the variant `kind` from the front of `from`.
    fn take_fields(kind: u8, from: &mut Bytes) -> Result<Self, MessageError>;
}

/// Implements [`Wire`](crate::Wire) for a struct, or for a message whose `body` field is an enum.
///
/// A struct is encoded as its fields. A message is encoded as the tag of its variant, the message's
/// other fields, and the fields of the variant. Fields are encoded in the order in which the
/// invocation lists them. A tuple field needs a name, as in `0: last`.
///
/// ```
/// use quorate::engine::{Wire, wire};
/// use quorate::machine::Index;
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
    (@put $value:expr, $out:ident) => { $crate::Wire::put($value, $out) };
    (@put $value:expr, $out:ident, $encoding:ty) => {
        <$encoding as $crate::internal::Encoding<_>>::put($value, $out)
    };
    (@take $from:ident) => { $crate::Wire::take($from)? };
    (@take $from:ident, $encoding:ty) => { <$encoding as $crate::internal::Encoding<_>>::take($from)? };

    // A struct. `field as Flag` selects an `Encoding` from `field_encoding.rs` for that field, in
    // place of the `Wire` implementation of its type. That option is internal to quorate's crates.
    ($type:ident { $($field:tt $(as $encoding:ty)?),* $(,)? }) => {
        impl $crate::Wire for $type {
            #[inline]
            fn put(&self, out: &mut ::bytes::BytesMut) {
                $($crate::wire!(@put &self.$field, out $(, $encoding)?);)*
            }

            #[inline]
            fn take(from: &mut ::bytes::Bytes) -> Result<Self, $crate::MessageError> {
                Ok(Self { $($field: $crate::wire!(@take from $(, $encoding)?)),* })
            }
        }
    };

    // An engine's message.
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

    // The remaining forms are internal to quorate's crates.

    // `Name for Struct { .. }` implements `Encoding<Struct>` for `Name`. A crate cannot implement
    // `Wire` for the struct of another crate.
    ($name:ident for $type:ident { $($field:tt $(as $encoding:ty)?),* $(,)? }) => {
        impl $crate::internal::Encoding<$type> for $name {
            fn put(value: &$type, out: &mut ::bytes::BytesMut) {
                $($crate::wire!(@put &value.$field, out $(, $encoding)?);)*
            }

            fn take(from: &mut ::bytes::Bytes) -> Result<$type, $crate::MessageError> {
                Ok($type { $($field: $crate::wire!(@take from $(, $encoding)?)),* })
            }
        }
    };

    // `enum Name { 1 => Variant { .. } }` implements `Variants` and `Wire`. In a row that begins
    // with `1 + Zeros<8>`, that padding precedes the fields.
    (enum $type:ident { $($rows:tt)* }) => {
        $crate::wire!(enum $type { $($rows)* } put(out) {} take(from) {});
    };

    // A variant that does not have exactly one kind of its own gets match arms instead of a row.
    // An arm of `put` matches a variant, appends its fields, and returns its kind. An arm of `take`
    // matches a kind, and returns the variant.
    (
        enum $type:ident $(<$parameter:ident: $bound:ident>)? {
            $($kind:literal $(+ $padding:ty)? => $variant:ident {
                $($field:tt $(: $name:ident)? $(as $encoding:ty)?),*
            }),* $(,)?
        }
        put($out:ident) { $($put_arms:tt)* }
        take($from:ident) { $($take_arms:tt)* }
    ) => {
        impl $(<$parameter: $bound>)? $crate::internal::Variants for $type $(<$parameter>)? {
            fn put_fields(&self, $out: &mut ::bytes::BytesMut) -> u8 {
                match self {
                    $(Self::$variant { $($field $(: $name)?),* } => {
                        $($crate::wire!(@put &(), $out, $padding);)?
                        $($crate::wire!(@put $crate::wire!(@name $field $($name)?), $out $(, $encoding)?);)*
                        $kind
                    })*
                    $($put_arms)*
                }
            }

            fn take_fields(kind: u8, $from: &mut ::bytes::Bytes) -> Result<Self, $crate::MessageError> {
                Ok(match kind {
                    $($kind => {
                        $(let () = $crate::wire!(@take $from, $padding);)?
                        Self::$variant { $($field: $crate::wire!(@take $from $(, $encoding)?)),* }
                    })*
                    $($take_arms)*
                    _ => return Err($crate::MessageError(concat!("unknown kind of ", stringify!($type)))),
                })
            }
        }

        impl $(<$parameter: $bound>)? $crate::Wire for $type $(<$parameter>)? {
            fn put(&self, out: &mut ::bytes::BytesMut) {
                let kind_at = out.len();
                $crate::Wire::put(&0_u8, out);
                let kind = $crate::internal::Variants::put_fields(self, out);
                out[kind_at] = kind;
            }

            fn take(from: &mut ::bytes::Bytes) -> Result<Self, $crate::MessageError> {
                let kind = $crate::Wire::take(from)?;
                $crate::internal::Variants::take_fields(kind, from)
            }
        }
    };
}

wire!(ClusterId { 0 });
wire!(GroupId { 0 });
wire!(Incarnation { 0 });
wire!(Index { 0 });
wire!(LogTime { 0 });
wire!(NodeId { 0 });
wire!(ReadId { 0 });
wire!(StoreId { 0 });
wire!(Time { 0 });
wire!(ChangePosition { index, offset });
wire!(DurableState { generation, index });
wire!(Generation { round, node });
wire!(SessionId { index, offset });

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

numbers!(
    u8 put_u8 try_get_u8,
    u32 put_u32_le try_get_u32_le,
    u64 put_u64_le try_get_u64_le,
    u128 put_u128_le try_get_u128_le
);

/// Encoded as the bytes, without a length.
impl<const N: usize> Wire for [u8; N] {
    fn put(&self, out: &mut BytesMut) {
        out.put_slice(self);
    }

    fn take(from: &mut Bytes) -> Result<Self, MessageError> {
        let mut bytes = [0; N];
        from.try_copy_to_slice(&mut bytes)?;
        Ok(bytes)
    }
}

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
        if let Some(value) = self {
            value.put(out);
        }
    }

    fn take(from: &mut Bytes) -> Result<Self, MessageError> {
        if bool::take(from)? {
            T::take(from).map(Some)
        } else {
            Ok(None)
        }
    }
}

/// Encoded as a count of four bytes, and the elements.
impl<T: Wire> Wire for Vec<T> {
    fn put(&self, out: &mut BytesMut) {
        out.put_u32_le(self.len() as u32);
        for element in self {
            element.put(out);
        }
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
