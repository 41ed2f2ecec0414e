//! Finds NaN and infinity in a value. `serde_json` writes them as `null`, which a client would take
//! for another value, such as `None`.

use std::fmt::Display;

use serde::ser::{self, Error as _, Serialize};
use serde_json::{Error, Result};

/// Fails if `value` contains a number that is not finite.
pub(crate) fn check<T: Serialize + ?Sized>(value: &T) -> Result<()> {
    value.serialize(Checker)
}

/// The serializer that visits all parts of a value, and writes nothing.
struct Checker;

/// Implements methods that ignore their arguments, and return `$result`.
macro_rules! ignore {
    ($result:expr => $output:ty: $($method:ident($($argument:ty),*)),+) => {
        $(fn $method(self, $(_: $argument),*) -> Result<$output> {
            Ok($result)
        })+
    };
}

/// Implements methods that check their last argument.
macro_rules! descend {
    ($receiver:ty: $($method:ident($($argument:ty),*)),+) => {
        $(fn $method<T: Serialize + ?Sized>(self: $receiver, $(_: $argument,)* value: &T) -> Result<()> {
            check(value)
        })+
    };
}

type Name = &'static str;

impl ser::Serializer for Checker {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    fn serialize_f32(self, number: f32) -> Result<()> {
        self.serialize_f64(number.into())
    }

    fn serialize_f64(self, number: f64) -> Result<()> {
        if number.is_finite() {
            Ok(())
        } else {
            Err(Error::custom(format!("it contains the number {number}")))
        }
    }

    fn collect_str<T: Display + ?Sized>(self, _: &T) -> Result<()> {
        Ok(())
    }

    ignore!(() => ():
        serialize_i8(i8), serialize_i16(i16), serialize_i32(i32), serialize_i64(i64),
        serialize_u8(u8), serialize_u16(u16), serialize_u32(u32), serialize_u64(u64),
        serialize_i128(i128), serialize_u128(u128), serialize_bool(bool), serialize_char(char),
        serialize_str(&str), serialize_bytes(&[u8]), serialize_none(), serialize_unit(),
        serialize_unit_struct(Name), serialize_unit_variant(Name, u32, Name));
    ignore!(Self => Self:
        serialize_seq(Option<usize>), serialize_tuple(usize), serialize_tuple_struct(Name, usize),
        serialize_tuple_variant(Name, u32, Name, usize), serialize_map(Option<usize>),
        serialize_struct(Name, usize), serialize_struct_variant(Name, u32, Name, usize));
    descend!(Self:
        serialize_some(), serialize_newtype_struct(Name),
        serialize_newtype_variant(Name, u32, Name));
}

/// Implements the traits for the parts of compound values.
macro_rules! compound {
    ($($trait:ident { $($methods:tt)+ })+) => {
        $(impl ser::$trait for Checker {
            type Ok = ();
            type Error = Error;
            descend!(&mut Self: $($methods)+);
            ignore!(() => (): end());
        })+
    };
}

compound! {
    SerializeSeq { serialize_element() }
    SerializeTuple { serialize_element() }
    SerializeTupleStruct { serialize_field() }
    SerializeTupleVariant { serialize_field() }
    SerializeMap { serialize_key(), serialize_value() }
    SerializeStruct { serialize_field(Name) }
    SerializeStructVariant { serialize_field(Name) }
}
