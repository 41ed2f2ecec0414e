//! [`observe`]: finds out what a type's `Deserialize` implementation requests at a given position
//! within the type.
//!
//! The probe is a deserializer that steers the implementation along a path, records the request at
//! the end of the path, and then returns an error. No enclosing value is completed, so validations
//! and conversions do not run. Only map keys and earlier elements of a tuple need placeholder
//! values.
//!
//! The recorder in `payload_schema/recorder.rs` also asks a type what it deserializes, but cannot
//! serve here. It deserializes whole values, so it learns nothing after a field that rejects its
//! placeholder. It also knows only postcard, and records no names of fields or variants.

use std::any::type_name;
use std::cell::Cell;
use std::hash::{Hash, Hasher};
use std::mem::discriminant;
use std::panic::{AssertUnwindSafe, catch_unwind};

use serde::de::value::{BorrowedStrDeserializer, Error, U32Deserializer};
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error as _, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};

use super::Format;
use super::fingerprint::Mixer;
use super::schema::Scalar;

/// One step from a value to one of its parts.
#[derive(Clone, Copy, Debug)]
pub(super) enum PathStep {
    /// The content of an option.
    Some,
    /// The element of a sequence or tuple at this position.
    Element(usize),
    /// A key of a map.
    Key,
    /// A value of a map.
    Value,
    /// The struct field with this name.
    Field(&'static str),
    /// The enum variant with this index.
    Variant(u32),
    /// The enum variant with this name.
    VariantName(&'static str),
}

/// A call to the deserializer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Request {
    /// `deserialize_any`, with the name of the type that is deserialized.
    Any(&'static str),
    Scalar(Scalar),
    Option,
    Sequence {
        /// Whether the type is named like a set, which drops duplicates.
        is_set: bool,
    },
    Map,
    Tuple(usize),
    Struct(&'static [&'static str]),
    Enum(&'static [&'static str]),
}

/// The result of probing a path.
#[derive(Clone, Copy, Default)]
pub(super) struct Observation {
    /// The call at the end of the path. `None` if the probe did not get there.
    pub(super) request: Option<Request>,
    /// The type name of the visitor. `None` for the content of a variant: the visitors of an enum's
    /// variants have the same name.
    pub(super) visitor: Option<&'static str>,
    /// A hash that identifies the field or variant selected by the last step.
    pub(super) identifier: Option<u64>,
}

/// Placeholder strings, for keys that parse their text.
const TEXTS: [&str; 6] = [
    "1",
    "1970-01-01T00:00:00Z",
    "00000000-0000-0000-0000-000000000000",
    "a://a",
    "0.0.0.0",
    "0.0.0",
];
/// The maximum number of deserializer calls per attempt, which bounds the placeholder of a
/// recursive type.
const CALLS_MAX: u32 = 1_000;

/// Returns what `T` requests from its deserializer at the end of `path`. Retries with other
/// placeholder strings if necessary.
pub(super) fn observe<T: DeserializeOwned>(format: Format, path: &[PathStep]) -> Observation {
    let mut observation = Observation::default();
    for text in TEXTS {
        let attempt = Attempt {
            format,
            text,
            seen: Cell::default(),
            calls: Cell::new(0),
            is_text_used: Cell::new(false),
        };
        let probe = Probe {
            attempt: &attempt,
            path: Some(path),
            is_variant: false,
        };
        // The user's code may panic at a placeholder.
        drop(catch_unwind(AssertUnwindSafe(|| {
            T::deserialize(probe).map(drop)
        })));
        observation = attempt.seen.get();
        if observation.request.is_some() || !attempt.is_text_used.get() {
            break;
        }
    }
    observation
}

/// The state of one attempt to follow a path, with one placeholder string.
struct Attempt {
    format: Format,
    /// The placeholder string.
    text: &'static str,
    seen: Cell<Observation>,
    /// The number of deserializer calls so far.
    calls: Cell<u32>,
    /// Whether `text` was requested. If not, another placeholder string cannot help.
    is_text_used: Cell<bool>,
}

/// The deserializer that follows a path, or produces a placeholder.
#[derive(Clone, Copy)]
struct Probe<'a> {
    attempt: &'a Attempt,
    /// The remaining steps; `None` within a placeholder.
    path: Option<&'a [PathStep]>,
    /// Whether the probe is at the content of a tuple variant or struct variant.
    is_variant: bool,
}

/// Returns the error that ends an attempt before any enclosing value is completed.
fn stop() -> Error {
    Error::custom("the probe ends here")
}

/// Returns whether a type consists of types of the standard library and of `bytes`, which do not
/// panic at a placeholder.
fn is_standard(name: &str) -> bool {
    let paths = name.split(|letter: char| !letter.is_alphanumeric() && !"_:".contains(letter));
    let mut crates = paths.filter_map(|path| Some(path.split_once("::")?.0));
    crates.all(|name| ["core", "alloc", "std", "bytes"].contains(&name))
}

impl Probe<'_> {
    fn count_call(self) -> Result<(), Error> {
        self.attempt.calls.set(self.attempt.calls.get() + 1);
        if self.attempt.calls.get() > CALLS_MAX {
            Err(stop())
        } else {
            Ok(())
        }
    }

    /// Records the request at the end of the path. Before the end, returns the next step and the
    /// probe for that part.
    fn enter(
        self,
        request: Request,
        visitor: &'static str,
    ) -> Result<(Option<PathStep>, Self), Error> {
        self.count_call()?;
        match self.path {
            None => Ok((None, self)),
            Some([step, rest @ ..]) => Ok((
                Some(*step),
                Self {
                    path: Some(rest),
                    is_variant: false,
                    ..self
                },
            )),
            Some([]) => {
                let seen = self.attempt.seen.get();
                let visitor = if self.is_variant { None } else { Some(visitor) };
                self.attempt.seen.set(Observation {
                    request: Some(request),
                    visitor,
                    ..seen
                });
                Err(stop())
            }
        }
    }

    /// Handles a request for a scalar. Succeeds only within a placeholder.
    fn scalar(self, scalar: Scalar) -> Result<(), Error> {
        let (step, _) = self.enter(Request::Scalar(scalar), "")?;
        match step {
            None => Ok(()),
            // The path continues, but a scalar has no parts.
            Some(_) => Err(stop()),
        }
    }

    fn text(self) -> &'static str {
        self.attempt.is_text_used.set(true);
        self.attempt.text
    }

    /// Returns a probe that produces a placeholder of the type `name`. Fails if a panic in the
    /// user's code could abort the process.
    fn placeholder(self, name: &str) -> Result<Self, Error> {
        let is_safe = cfg!(panic = "unwind") || is_standard(name);
        if is_safe {
            Ok(Self { path: None, ..self })
        } else {
            Err(stop())
        }
    }

    /// Records which field or variant was selected. Derived code identifies each by a variant of a
    /// generated enum.
    fn record_identifier<T>(self, identifier: T) -> T {
        if matches!(self.path, Some([])) {
            let mut mixer = Mixer::default();
            discriminant(&identifier).hash(&mut mixer);
            self.attempt.seen.set(Observation {
                identifier: Some(mixer.finish()),
                ..self.attempt.seen.get()
            });
        }
        identifier
    }
}

macro_rules! scalars {
    ($($deserialize:ident $scalar:ident $visit:ident($($value:expr)?);)+) => {
        $(fn $deserialize<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            self.scalar(Scalar::$scalar)?;
            visitor.$visit($($value)?)
        })+
    };
}

impl<'de> Deserializer<'de> for Probe<'_> {
    type Error = Error;

    // The placeholder number is 1, because types such as `NonZeroU32` reject 0. The placeholder
    // bytes have the length of a UUID.
    scalars! {
        deserialize_bool Bool visit_bool(false);
        deserialize_i8 I8 visit_i8(1);
        deserialize_i16 I16 visit_i16(1);
        deserialize_i32 I32 visit_i32(1);
        deserialize_i64 I64 visit_i64(1);
        deserialize_i128 I128 visit_i128(1);
        deserialize_u8 U8 visit_u8(1);
        deserialize_u16 U16 visit_u16(1);
        deserialize_u32 U32 visit_u32(1);
        deserialize_u64 U64 visit_u64(1);
        deserialize_u128 U128 visit_u128(1);
        deserialize_f32 F32 visit_f32(1.0);
        deserialize_f64 F64 visit_f64(1.0);
        deserialize_char Char visit_char('a');
        deserialize_bytes Bytes visit_borrowed_bytes(&[0; 16]);
        deserialize_byte_buf Bytes visit_bytes(&[0; 16]);
        deserialize_unit Unit visit_unit();
    }

    serde::forward_to_deserialize_any! { identifier ignored_any }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        self.enter(Request::Any(type_name::<V::Value>()), type_name::<V>())?;
        Err(stop())
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.scalar(Scalar::String)?;
        visitor.visit_borrowed_str(self.text())
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.count_call()?;
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.enter(Request::Option, type_name::<V>())? {
            (None, _) => visitor.visit_none(),
            (Some(_), probe) => visitor.visit_some(probe),
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let outer = type_name::<V::Value>().split_once('<');
        let is_set = outer.is_some_and(|(outer, _)| outer.ends_with("Set"));
        let (step, probe) = self.enter(Request::Sequence { is_set }, type_name::<V>())?;
        visitor.visit_seq(Parts {
            probe,
            step,
            placeholders: 0,
        })
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Error> {
        let (step, probe) = self.enter(Request::Tuple(len), type_name::<V>())?;
        let placeholders = if let Some(PathStep::Element(at)) = step {
            at
        } else {
            len
        };
        visitor.visit_seq(Parts {
            probe,
            step,
            placeholders,
        })
    }

    fn deserialize_tuple_struct<V>(
        self,
        _: &'static str,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, Error>
    where
        V: Visitor<'de>,
    {
        self.deserialize_tuple(len, visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let (step, probe) = self.enter(Request::Map, type_name::<V>())?;
        visitor.visit_map(Parts {
            probe,
            step,
            placeholders: 0,
        })
    }

    /// Selects a field by its name, so that the fields before it need no placeholders.
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let (step, probe) = self.enter(Request::Struct(fields), type_name::<V>())?;
        let parts = Parts {
            probe,
            step,
            placeholders: fields.len(),
        };
        if step.is_some() {
            visitor.visit_map(parts)
        } else {
            visitor.visit_seq(parts)
        }
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let (step, probe) = self.enter(Request::Enum(variants), type_name::<V>())?;
        visitor.visit_enum(Parts {
            probe,
            step,
            placeholders: 0,
        })
    }

    fn is_human_readable(&self) -> bool {
        self.attempt.format == Format::Json
    }
}

/// The parts of a sequence, map, struct or enum.
struct Parts<'a> {
    probe: Probe<'a>,
    /// Selects the part on the path; `None` within a placeholder.
    step: Option<PathStep>,
    /// The number of placeholders before the selected part.
    placeholders: usize,
}

impl<'de> SeqAccess<'de> for Parts<'_> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, Error> {
        let probe = if self.placeholders > 0 {
            self.placeholders -= 1;
            self.probe.placeholder(type_name::<T::Value>())?
        } else if self.step.take().is_some() {
            self.probe
        } else {
            return if self.probe.path.is_none() {
                Ok(None)
            } else {
                Err(stop())
            };
        };
        seed.deserialize(probe).map(Some)
    }
}

impl<'de> MapAccess<'de> for Parts<'_> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Error> {
        let probe = match self.step.take() {
            None if self.probe.path.is_none() => return Ok(None),
            Some(PathStep::Field(name)) => {
                let field = seed.deserialize(BorrowedStrDeserializer::<Error>::new(name))?;
                return Ok(Some(self.probe.record_identifier(field)));
            }
            Some(PathStep::Key) => self.probe,
            Some(PathStep::Value) => self.probe.placeholder(type_name::<K::Value>())?,
            _ => return Err(stop()),
        };
        seed.deserialize(probe).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        seed.deserialize(self.probe)
    }
}

impl<'de, 'a> EnumAccess<'de> for Parts<'a> {
    type Error = Error;
    type Variant = Probe<'a>;

    fn variant_seed<V: DeserializeSeed<'de>>(
        self,
        seed: V,
    ) -> Result<(V::Value, Probe<'a>), Error> {
        let variant = match self.step {
            Some(PathStep::VariantName(name)) => {
                seed.deserialize(BorrowedStrDeserializer::<Error>::new(name))
            }
            Some(PathStep::Variant(index)) => seed.deserialize(U32Deserializer::new(index)),
            _ => seed.deserialize(U32Deserializer::new(0)),
        };
        Ok((self.probe.record_identifier(variant?), self.probe))
    }
}

impl<'de> VariantAccess<'de> for Probe<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        self.scalar(Scalar::Unit)
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Error> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Error> {
        Self {
            is_variant: true,
            ..self
        }
        .deserialize_tuple(len, visitor)
    }

    fn struct_variant<V>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error>
    where
        V: Visitor<'de>,
    {
        Self {
            is_variant: true,
            ..self
        }
        .deserialize_struct("", fields, visitor)
    }
}
