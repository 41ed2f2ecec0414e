//! [`variants`]: the variants of an enum, as the enum lists them when it refuses an unknown variant.

use std::fmt::{self, Display};

use serde::de::value::MapDeserializer;
use serde::de::{
    self, DeserializeOwned, Deserializer, Expected, IntoDeserializer, Unexpected, Visitor,
};

/// Returns the names of all variants of `T`, or no names if `T` does not tell them exactly.
pub(super) fn variants<T: DeserializeOwned>() -> &'static [&'static str] {
    let tag = match offer::<T>(None, "") {
        Some(Refusal::MissingField(tag)) => Some(tag),
        _ => None,
    };
    let Some(Refusal::UnknownVariant(names)) = offer::<T>(tag, "") else {
        return &[];
    };
    // The list includes aliases, and does not mark them. There are fewer variants than names then.
    let last = names.len().saturating_sub(1) as u32;
    match offer::<T>(tag, last) {
        Some(Refusal::InvalidValue) => &[],
        _ => names,
    }
}

/// Deserializes `T` from the name or the number of a variant, and returns the error.
fn offer<T: DeserializeOwned>(
    tag: Option<&'static str>,
    variant: impl IntoDeserializer<'static, Refusal>,
) -> Option<Refusal> {
    T::deserialize(Offer { tag, variant }).err()
}

/// The reason why a type refuses an [`Offer`].
#[derive(Debug)]
enum Refusal {
    MissingField(&'static str),
    /// The known variants.
    UnknownVariant(&'static [&'static str]),
    InvalidValue,
    Other,
}

impl Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl std::error::Error for Refusal {}

impl de::Error for Refusal {
    fn custom<T: Display>(_: T) -> Self {
        Self::Other
    }

    fn missing_field(field: &'static str) -> Self {
        Self::MissingField(field)
    }

    fn unknown_variant(_: &str, known: &'static [&'static str]) -> Self {
        Self::UnknownVariant(known)
    }

    fn invalid_value(_: Unexpected<'_>, _: &dyn Expected) -> Self {
        Self::InvalidValue
    }
}

/// A deserializer that has only a variant. For an enum with `#[serde(tag)]`, it is a map with the
/// variant in the field `tag`.
struct Offer<V> {
    tag: Option<&'static str>,
    variant: V,
}

impl<'de, I: IntoDeserializer<'de, Refusal>> Deserializer<'de> for Offer<I> {
    type Error = Refusal;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refusal> {
        let field = self.tag.map(|tag| (tag, self.variant));
        visitor.visit_map(MapDeserializer::new(field.into_iter()))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Refusal> {
        let variant = self.variant.into_deserializer();
        variant.deserialize_enum(name, variants, visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Refusal> {
        visitor.visit_newtype_struct(self)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option
        unit unit_struct seq tuple tuple_struct map struct identifier ignored_any
    }
}
