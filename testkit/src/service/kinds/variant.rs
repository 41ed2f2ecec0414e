//! [`name`]: the enum variant of a value, as the value tells it to a serializer.

use std::any::type_name;
use std::fmt::{self, Display};

use serde::ser::{self, Impossible, Serialize, SerializeMap, SerializeStruct, Serializer};

/// Returns the name of the variant of `value`, or `None` if `value` is no enum. The name of a
/// `Result` or an `Option` includes the inner variant, as in `Err(NotFound)`.
pub(super) fn name<T: Serialize + ?Sized>(value: &T) -> Option<String> {
    match value.serialize(Namer) {
        Err(Stop::Variant { name, .. }) => Some(name),
        Ok(()) | Err(Stop::NoEnum) => None,
    }
}

/// The result of a [`Namer`]. It is an error, so that the rest of the value is not serialized.
#[derive(Debug)]
enum Stop {
    Variant { of: &'static str, name: String },
    NoEnum,
}

impl Display for Stop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl std::error::Error for Stop {}

impl ser::Error for Stop {
    fn custom<T: Display>(_: T) -> Self {
        Self::NoEnum
    }
}

/// Stops at the variant `name` of the enum `of`.
fn found<T>(of: &'static str, name: impl Into<String>) -> Result<T, Stop> {
    let name = name.into();
    Err(Stop::Variant { of, name })
}

/// Stops at the variant `outer` of a `Result` or an `Option`, which contains `inner`.
fn found_around<T: Serialize + ?Sized>(
    of: &'static str,
    outer: &str,
    inner: &T,
) -> Result<(), Stop> {
    match name(inner) {
        Some(inner) => found(of, format!("{outer}({inner})")),
        None => found(of, outer),
    }
}

/// The serializer that stops at the first variant.
struct Namer;

/// Implements methods of [`Serializer`] for values that are no enums.
macro_rules! no_enum {
    ($($method:ident($($argument:ty),*) -> $output:ty;)+) => {
        $(fn $method(self, $(_: $argument),*) -> Result<$output, Stop> {
            Err(Stop::NoEnum)
        })+
    };
}

impl Serializer for Namer {
    type Ok = ();
    type Error = Stop;
    type SerializeSeq = Impossible<(), Stop>;
    type SerializeTuple = Impossible<(), Stop>;
    type SerializeTupleStruct = Impossible<(), Stop>;
    type SerializeTupleVariant = Impossible<(), Stop>;
    type SerializeMap = FirstField;
    type SerializeStruct = FirstField;
    type SerializeStructVariant = Impossible<(), Stop>;

    no_enum! {
        serialize_i8(i8) -> ();
        serialize_i16(i16) -> ();
        serialize_i32(i32) -> ();
        serialize_i64(i64) -> ();
        serialize_u8(u8) -> ();
        serialize_u16(u16) -> ();
        serialize_u32(u32) -> ();
        serialize_u64(u64) -> ();
        serialize_f32(f32) -> ();
        serialize_f64(f64) -> ();
        serialize_char(char) -> ();
        serialize_str(&str) -> ();
        serialize_bytes(&[u8]) -> ();
        serialize_unit() -> ();
        serialize_unit_struct(&'static str) -> ();
        serialize_seq(Option<usize>) -> Self::SerializeSeq;
        serialize_tuple(usize) -> Self::SerializeTuple;
        serialize_tuple_struct(&'static str, usize) -> Self::SerializeTupleStruct;
    }

    fn serialize_bool(self, value: bool) -> Result<(), Stop> {
        found("bool", value.to_string())
    }

    fn serialize_none(self) -> Result<(), Stop> {
        found("Option", "None")
    }

    fn serialize_some<T: Serialize + ?Sized>(self, inner: &T) -> Result<(), Stop> {
        found_around("Option", "Some", inner)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        inner: &T,
    ) -> Result<(), Stop> {
        inner.serialize(self)
    }

    fn serialize_unit_variant(
        self,
        of: &'static str,
        _: u32,
        name: &'static str,
    ) -> Result<(), Stop> {
        found(of, name)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        of: &'static str,
        _: u32,
        name: &'static str,
        inner: &T,
    ) -> Result<(), Stop> {
        if of == "Result" {
            found_around(of, name, inner)
        } else {
            found(of, name)
        }
    }

    fn serialize_tuple_variant(
        self,
        of: &'static str,
        _: u32,
        name: &'static str,
        _: usize,
    ) -> Result<Self::SerializeTupleVariant, Stop> {
        found(of, name)
    }

    fn serialize_struct_variant(
        self,
        of: &'static str,
        _: u32,
        name: &'static str,
        _: usize,
    ) -> Result<Self::SerializeStructVariant, Stop> {
        found(of, name)
    }

    fn serialize_map(self, _: Option<usize>) -> Result<FirstField, Stop> {
        Ok(FirstField { of: "map" })
    }

    fn serialize_struct(self, of: &'static str, _: usize) -> Result<FirstField, Stop> {
        Ok(FirstField { of })
    }
}

/// Examines the first field of the struct or map `of`. An enum with `#[serde(tag)]` is serialized
/// as a struct or a map, and that field is its tag.
struct FirstField {
    of: &'static str,
}

impl FirstField {
    fn examine<T: Serialize + ?Sized>(&self, field: &T) -> Result<(), Stop> {
        // An internal tag has the type `str`, which no field of data can have.
        if type_name::<T>() == type_name::<str>()
            && let Ok(serde_json::Value::String(name)) = serde_json::to_value(field)
        {
            return found(self.of, name);
        }
        // An adjacent tag is a variant of an enum with the name of the struct.
        match field.serialize(Namer) {
            Err(Stop::Variant { of, name }) if of == self.of => found(of, name),
            _ => Err(Stop::NoEnum),
        }
    }
}

impl SerializeStruct for FirstField {
    type Ok = ();
    type Error = Stop;

    fn serialize_field<T: Serialize + ?Sized>(
        &mut self,
        _: &'static str,
        field: &T,
    ) -> Result<(), Stop> {
        self.examine(field)
    }

    fn end(self) -> Result<(), Stop> {
        Err(Stop::NoEnum)
    }
}

impl SerializeMap for FirstField {
    type Ok = ();
    type Error = Stop;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, _: &T) -> Result<(), Stop> {
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, field: &T) -> Result<(), Stop> {
        self.examine(field)
    }

    fn end(self) -> Result<(), Stop> {
        Err(Stop::NoEnum)
    }
}
