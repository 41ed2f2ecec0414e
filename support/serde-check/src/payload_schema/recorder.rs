//! [`record`]: derives the grammar of a [`PayloadSchema`] from the calls that the type makes to its
//! deserializer.
//!
//! The recorder is a deserializer that returns placeholder values and records each request. A value
//! has only a single variant of each enum, so values are deserialized until all variants have been
//! seen. An enum has the same rule wherever it occurs, so a type may be recursive.
//!
//! If a type rejects a placeholder, or needs a self-describing format, its schema is unknown from
//! that position on.
//!
//! Members compare the digests of their schemas across releases. So the same type must always give
//! the same schema, including the positions at which recording gives up.
//!
//! The probe in `round_trip/probe.rs` also asks a type what it deserializes, but cannot serve here.
//! It completes no enclosing value, so it reaches positions that the recorder reports as unknown,
//! and it would change those digests.

use std::any::type_name;
use std::panic::{AssertUnwindSafe, catch_unwind};

use serde::de::value::{Error, U32Deserializer};
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error as _, IntoDeserializer,
    MapAccess, SeqAccess, VariantAccess, Visitor,
};

use super::draft::{Draft, SequenceId, VariantId, Variants};
use super::{DEPTH_MAX, Part, PayloadSchema};

/// The maximum number of deserializer calls for a type.
const CALLS_MAX: u32 = 100_000;
/// The maximum number of parts in a schema, which is sent to every member. The schema of a larger
/// type is unknown.
const PARTS_MAX: u32 = 5_000;

/// Deserializes values of `T` until its schema is complete.
pub(super) fn record<T: DeserializeOwned>() -> PayloadSchema {
    // A panic of the user's code at a placeholder would abort the process.
    if cfg!(panic = "abort") {
        return PayloadSchema::default();
    }
    let mut draft = Draft {
        calls_left: CALLS_MAX,
        ..Draft::default()
    };
    loop {
        let sequences_before = draft.sequences;
        // Each pass after the first deserializes a value that leads to an unrecorded variant.
        let target = draft
            .enums
            .iter()
            .position(|enumeration| draft.has_unrecorded_variants(enumeration));
        if !draft.rules.is_empty() && target.is_none() {
            break;
        }
        draft.find_path_to(target);
        let into = if draft.rules.is_empty() {
            Some(draft.begin_rule())
        } else {
            None
        };
        let recorder = Recorder {
            position: Position {
                into,
                ..Position::default()
            },
            draft: &mut draft,
        };
        // The user's code runs here, and may panic at a placeholder.
        let read = catch_unwind(AssertUnwindSafe(|| T::deserialize(recorder).map(drop)));
        if draft.calls_left == 0 {
            return PayloadSchema::default();
        }
        if std::mem::take(&mut draft.is_miscounted) {
            // Starts again, now that the number of variants is known.
            draft = Draft {
                calls_left: draft.calls_left,
                variants: draft.variants,
                ..Draft::default()
            };
            continue;
        }
        draft.end(matches!(read, Ok(Ok(()))));
        // A pass that has recorded nothing new would repeat forever.
        if let Some(target) = target
            && draft.sequences == sequences_before
        {
            draft.give_up(target);
        }
    }
    let schema = PayloadSchema {
        rules: draft.rules,
        ..PayloadSchema::default()
    };
    if schema.is_known() {
        schema
    } else {
        PayloadSchema::default()
    }
}

/// The position in the type that is being deserialized.
#[derive(Clone, Copy, Default)]
struct Position {
    /// The sequence to record into; `None` if the position is known already.
    into: Option<SequenceId>,
    /// The enum and variant that contain this position.
    enclosing_variant: Option<VariantId>,
    /// The index in [`Draft::enclosing_structs`] from which on a repeated struct counts as
    /// recursion.
    outermost: usize,
    /// Whether the position is inside a struct that is nested in a struct of the same type. Lists
    /// are empty there.
    is_within_itself: bool,
    depth: u32,
}

/// The deserializer that returns placeholders and records each request in the draft.
struct Recorder<'a> {
    draft: &'a mut Draft,
    position: Position,
}

impl Recorder<'_> {
    /// Counts a deserializer call, and appends `part` to the current sequence, if any.
    fn record_part(&mut self, part: Part) -> Result<(), Error> {
        self.draft.calls_left = self.draft.calls_left.saturating_sub(1);
        if let Some(SequenceId { rule, sequence }) = self.position.into {
            self.draft.rules[rule][sequence].push(part);
            self.draft.parts += 1;
        }
        if self.draft.parts > PARTS_MAX {
            self.draft.calls_left = 0;
        }
        self.check_depth()
    }

    /// Fails if the calls are used up, or the position is nested too deeply.
    fn check_depth(&self) -> Result<(), Error> {
        let is_within_limits = self.draft.calls_left > 0 && self.position.depth <= DEPTH_MAX;
        if is_within_limits {
            Ok(())
        } else {
            Err(Error::custom("the type has no end"))
        }
    }

    fn child_at(&mut self, position: Position) -> Recorder<'_> {
        Recorder {
            draft: self.draft,
            position: Position {
                depth: self.position.depth + 1,
                ..position
            },
        }
    }

    fn child(&mut self) -> Recorder<'_> {
        self.child_at(self.position)
    }

    /// Records the fields of a struct.
    fn in_struct<V, T>(
        &mut self,
        visit: impl FnOnce(Recorder<'_>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.check_depth()?;
        let name = type_name::<V>();
        let mut position = self.position;
        position.is_within_itself |=
            self.draft.enclosing_structs[position.outermost..].contains(&name);
        self.draft.enclosing_structs.push(name);
        let value = visit(self.child_at(position))?;
        self.draft.enclosing_structs.pop();
        Ok(value)
    }

    /// Records the content of an option or list in a rule of its own. Passes `None` to `visit` if
    /// the type would nest forever.
    fn nested<T>(
        &mut self,
        part: fn(u16) -> Part,
        visit: impl FnOnce(Option<Recorder<'_>>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let is_new = self.position.into.is_some();
        let rule = if is_new {
            rule_index(self.draft.rules.len())
        } else {
            0
        };
        self.record_part(part(rule))?;
        if self.position.is_within_itself {
            if is_new {
                self.draft.rules.push(Vec::new());
            }
            return visit(None);
        }
        let into = if is_new {
            Some(self.draft.begin_rule())
        } else {
            None
        };
        let content = self.child_at(Position {
            into,
            ..self.position
        });
        let value = visit(Some(content))?;
        if is_new {
            self.draft.open.pop();
        }
        Ok(value)
    }
}

fn rule_index(rule: usize) -> u16 {
    u16::try_from(rule).unwrap_or(u16::MAX)
}

/// The placeholder string. It is a valid timestamp, for types that parse timestamps.
const TEXT: &str = "1970-01-01T00:00:00Z";
/// The placeholder bytes, with the length of a UUID.
const BYTES: [u8; 16] = [0; 16];

macro_rules! simple {
    ($($deserialize:ident $part:ident $visit:ident $value:expr;)+) => {
        $(fn $deserialize<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Error> {
            self.record_part(Part::$part)?;
            visitor.$visit($value)
        })+
    };
}

/// Mirrors postcard: values that take 0 bytes in postcard are not recorded.
impl<'de> Deserializer<'de> for Recorder<'_> {
    type Error = Error;

    // The placeholder number is 1, because types such as `NonZeroU32` reject 0.
    simple! {
        deserialize_bool Bool visit_bool false;
        deserialize_i8 I8 visit_i8 1;
        deserialize_i16 I16 visit_i16 1;
        deserialize_i32 I32 visit_i32 1;
        deserialize_i64 I64 visit_i64 1;
        deserialize_i128 I128 visit_i128 1;
        deserialize_u8 U8 visit_u8 1;
        deserialize_u16 U16 visit_u16 1;
        deserialize_u32 U32 visit_u32 1;
        deserialize_u64 U64 visit_u64 1;
        deserialize_u128 U128 visit_u128 1;
        deserialize_f32 F32 visit_f32 1.0;
        deserialize_f64 F64 visit_f64 1.0;
        deserialize_char Char visit_char 'a';
        deserialize_str Text visit_str TEXT;
        deserialize_string Text visit_str TEXT;
    }

    fn deserialize_any<V: Visitor<'de>>(self, _visitor: V) -> Result<V::Value, Error> {
        Err(Error::custom("only a self-describing format can tell"))
    }

    serde::forward_to_deserialize_any! { identifier ignored_any }

    /// Records a list of `u8`, which has the same encoding as a byte string.
    fn deserialize_bytes<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Error> {
        self.nested(Part::List, |element| match element {
            Some(mut element) => element.record_part(Part::U8),
            None => Ok(()),
        })?;
        visitor.visit_bytes(&BYTES)
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V>(
        mut self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error>
    where
        V: Visitor<'de>,
    {
        self.in_struct::<V, _>(|inner| visitor.visit_newtype_struct(inner))
    }

    fn deserialize_option<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Error> {
        self.nested(Part::Option, |value| match value {
            Some(value) => visitor.visit_some(value),
            None => visitor.visit_none(),
        })
    }

    fn deserialize_seq<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Error> {
        self.nested(Part::List, |element| {
            visitor.visit_seq(Parts {
                remaining: 1,
                recorder: element,
            })
        })
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        mut self,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_seq(Parts {
            remaining: len,
            recorder: Some(self.child()),
        })
    }

    fn deserialize_tuple_struct<V>(
        mut self,
        _: &'static str,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, Error>
    where
        V: Visitor<'de>,
    {
        self.in_struct::<V, _>(|inner| {
            visitor.visit_seq(Parts {
                remaining: len,
                recorder: Some(inner),
            })
        })
    }

    fn deserialize_struct<V>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error>
    where
        V: Visitor<'de>,
    {
        self.deserialize_tuple_struct(name, fields.len(), visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Error> {
        self.nested(Part::List, |element| {
            visitor.visit_map(Parts {
                remaining: 1,
                recorder: element,
            })
        })
    }

    fn deserialize_enum<V>(
        mut self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error>
    where
        V: Visitor<'de>,
    {
        let name = type_name::<V>();
        let known = self.draft.variants.entry(name);
        known.or_insert_with(|| Variants {
            count: variants.len(),
            ..Variants::default()
        });
        let found = self.draft.find_enum(
            name,
            self.position.into.is_some(),
            self.position.enclosing_variant,
        );
        let rule = found.map_or(0, |found| self.draft.enums[found].rule);
        self.record_part(Part::Enum(rule_index(rule)))?;
        let (variant, is_new) = self.draft.choose(name, found);
        let mut position = Position {
            into: None,
            ..self.position
        };
        if is_new && let Some(found) = found {
            self.draft.enums[found].is_open = true;
            let into = Some(self.draft.begin_sequence(rule));
            let outermost = self.draft.enclosing_structs.len();
            position = Position {
                into,
                enclosing_variant: Some(VariantId {
                    enum_index: found,
                    variant,
                }),
                outermost,
                ..Position::default()
            };
        }
        let depth = self.position.depth + 1;
        let recorder = Recorder {
            draft: self.draft,
            position: Position { depth, ..position },
        };
        let value = visitor.visit_enum(Variant {
            name,
            index: variant,
            recorder,
        })?;
        if is_new && let Some(found) = found {
            self.draft.enums[found].is_open = false;
            self.draft.open.pop();
        }
        let known = self.draft.variants.entry(name).or_default();
        known.terminal.get_or_insert(variant);
        Ok(value)
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// Access to the `remaining` remaining elements of a compound value. Yields no element if there is
/// no recorder.
struct Parts<'a> {
    remaining: usize,
    recorder: Option<Recorder<'a>>,
}

impl<'de> SeqAccess<'de> for Parts<'_> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, Error> {
        let Some(recorder) = &mut self.recorder else {
            return Ok(None);
        };
        if self.remaining == 0 {
            return Ok(None);
        }
        self.remaining -= 1;
        seed.deserialize(recorder.child()).map(Some)
    }
}

impl<'de> MapAccess<'de> for Parts<'_> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Error> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        let recorder = self
            .recorder
            .as_mut()
            .ok_or_else(|| Error::custom("a value without a key"))?;
        seed.deserialize(recorder.child())
    }
}

/// Access to the variant with the index `index` of the enum `name`.
struct Variant<'a> {
    name: &'static str,
    index: usize,
    recorder: Recorder<'a>,
}

impl<'de> EnumAccess<'de> for Variant<'_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self), Error> {
        let number: U32Deserializer<Error> = u32::try_from(self.index)
            .unwrap_or(u32::MAX)
            .into_deserializer();
        let value = seed.deserialize(number);
        // The declared names include aliases, so the first rejected index is the true count.
        if value.is_err() && self.index > 0 {
            self.recorder
                .draft
                .variants
                .entry(self.name)
                .or_default()
                .count = self.index;
            self.recorder.draft.is_miscounted = true;
        }
        Ok((value?, self))
    }
}

impl<'de> VariantAccess<'de> for Variant<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Error> {
        seed.deserialize(self.recorder)
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Error> {
        self.recorder.deserialize_tuple(len, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.recorder.deserialize_tuple(fields.len(), visitor)
    }
}
