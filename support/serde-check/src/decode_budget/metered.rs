//! Wrappers of serde's decoding traits, which charge a [`DecodeBudget`].
//!
//! serde does not report allocations, but it names the type of each element and of each visitor's
//! result. An element of a collection costs the size of its type. A field costs nothing, because
//! its owner includes it. A result that is larger than its field or element must be in a box, and
//! costs its size. The contents of strings cost nothing, because the encoding bounds them.

use std::any::type_name;
use std::fmt;

use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, VariantAccess, Visitor,
};

use super::DecodeBudget;

/// The number of elements that a `Vec` or a hash table allocates when it first grows.
const FIRST_ELEMENTS: usize = 4;
/// The number of elements that a B-tree allocates for its first element.
const B_TREE_FIRST_ELEMENTS: usize = 11;
/// The assumed size in bytes of a struct that serde buffers as a map, for `tag`, `untagged` or
/// `flatten`. serde builds the struct from its buffer, where no wrapper sees it.
const BUFFERED_STRUCT_BYTES: usize = 256;

/// Wraps the deserializer of a whole value of the type `T`.
pub(super) const fn root<T, D>(inner: D, budget: &DecodeBudget) -> Metered<'_, D> {
    let place = Place {
        budget,
        depth: 0,
        bytes: size_of::<T>(),
    };
    Metered { inner, place }
}

/// The field or element into which a value is decoded.
#[derive(Clone, Copy)]
struct Place<'a> {
    budget: &'a DecodeBudget,
    depth: u32,
    /// The size of the place, which is already paid for.
    bytes: usize,
}

impl<'a> Place<'a> {
    #[inline]
    fn charge<E: Error>(self, bytes: usize) -> Result<(), E> {
        if bytes == 0 {
            return Ok(());
        }
        self.budget.charge(bytes).map_err(E::custom)
    }

    /// Returns this place, one level deeper.
    #[inline]
    fn enter<E: Error>(self) -> Result<Self, E> {
        let depth = self.depth + 1;
        self.budget.check_depth(depth).map_err(E::custom)?;
        Ok(Self { depth, ..self })
    }

    /// Wraps the visitor of the value in this place, and charges the value if it is in a box.
    #[inline]
    fn visitor<'de, V: Visitor<'de>, E: Error>(
        self,
        inner: V,
        shape: Shape,
    ) -> Result<MeteredVisitor<'a, V>, E> {
        let bytes = size_of::<V::Value>();
        if bytes > self.bytes {
            self.charge(bytes)?;
        }
        let place = Self { bytes, ..self };
        Ok(MeteredVisitor {
            inner,
            place,
            shape,
        })
    }

    /// Wraps the seed of a part of the value in this place. `cost` is charged if the part exists.
    #[inline]
    const fn seed<'de, S: DeserializeSeed<'de>>(self, inner: S, cost: usize) -> Seed<'a, S> {
        let bytes = size_of::<S::Value>();
        let place = Self { bytes, ..self };
        Seed { inner, place, cost }
    }
}

/// How a value stores its parts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Shape {
    /// A struct or a tuple, which includes its fields.
    Fields,
    /// The fields of a variant, which share the level of their enum.
    VariantFields,
    /// Any other value, which allocates its elements.
    Collection,
}

/// A deserializer, or the access to an enum or a variant, with its place.
pub(super) struct Metered<'a, T> {
    inner: T,
    place: Place<'a>,
}

macro_rules! forward_deserialize {
    ($shape:ident: $($method:ident($($argument:ident: $type:ty),*))+) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(
            self,
            $($argument: $type,)*
            visitor: V,
        ) -> Result<V::Value, Self::Error> {
            let visitor = self.place.visitor(visitor, Shape::$shape)?;
            self.inner.$method($($argument,)* visitor)
        }
    )+};
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Metered<'_, D> {
    type Error = D::Error;

    forward_deserialize! { Collection:
        deserialize_any() deserialize_bool() deserialize_char() deserialize_f32() deserialize_f64()
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128()
        deserialize_str() deserialize_string() deserialize_bytes() deserialize_byte_buf()
        deserialize_option() deserialize_unit() deserialize_seq() deserialize_map()
        deserialize_identifier() deserialize_ignored_any()
        deserialize_unit_struct(name: &'static str) deserialize_newtype_struct(name: &'static str)
        deserialize_enum(name: &'static str, variants: &'static [&'static str])
    }

    forward_deserialize! { Fields:
        deserialize_tuple(len: usize) deserialize_tuple_struct(name: &'static str, len: usize)
        deserialize_struct(name: &'static str, fields: &'static [&'static str])
    }

    fn is_human_readable(&self) -> bool {
        self.inner.is_human_readable()
    }
}

impl<'a, 'de, A: EnumAccess<'de>> EnumAccess<'de> for Metered<'a, A> {
    type Error = A::Error;
    type Variant = Metered<'a, A::Variant>;

    #[inline]
    fn variant_seed<S: DeserializeSeed<'de>>(
        self,
        seed: S,
    ) -> Result<(S::Value, Self::Variant), A::Error> {
        let place = self.place;
        let (name, inner) = self.inner.variant_seed(place.seed(seed, 0))?;
        Ok((name, Metered { inner, place }))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for Metered<'_, A> {
    type Error = A::Error;

    #[inline]
    fn unit_variant(self) -> Result<(), A::Error> {
        self.inner.unit_variant()
    }

    #[inline]
    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, A::Error> {
        self.inner.newtype_variant_seed(self.place.seed(seed, 0))
    }

    forward_deserialize! { VariantFields:
        tuple_variant(len: usize) struct_variant(fields: &'static [&'static str])
    }
}

/// The seed of a field or an element.
struct Seed<'a, S> {
    inner: S,
    place: Place<'a>,
    cost: usize,
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Seed<'_, S> {
    type Value = S::Value;

    #[inline]
    fn deserialize<D: Deserializer<'de>>(self, inner: D) -> Result<S::Value, D::Error> {
        let place = self.place;
        place.charge(self.cost)?;
        self.inner.deserialize(Metered { inner, place })
    }
}

struct MeteredVisitor<'a, V> {
    inner: V,
    place: Place<'a>,
    shape: Shape,
}

impl<'a, V> MeteredVisitor<'a, V> {
    /// Wraps the content of an option, a newtype or an enum.
    #[inline]
    fn content<T, E: Error>(&self, inner: T) -> Result<Metered<'a, T>, E> {
        let place = self.place.enter()?;
        Ok(Metered { inner, place })
    }

    /// Wraps the access to a sequence or a map. A collection allocates `first` elements at once.
    #[inline]
    fn parts<A, E: Error>(&self, inner: A, first: usize) -> Result<Parts<'a, A>, E> {
        let (place, capacity) = match self.shape {
            Shape::Fields => (self.place.enter()?, Capacity::Inline),
            Shape::VariantFields => (self.place, Capacity::Inline),
            Shape::Collection => (self.place.enter()?, Capacity::Unpaid(first)),
        };
        Ok(Parts {
            inner,
            place,
            elements: capacity,
            values: capacity,
        })
    }
}

macro_rules! forward_visit {
    ($($method:ident($($value:ident: $type:ty)?))+) => {$(
        #[inline]
        fn $method<E: Error>(self $(, $value: $type)?) -> Result<V::Value, E> {
            self.inner.$method($($value)?)
        }
    )+};
}

impl<'de, V: Visitor<'de>> Visitor<'de> for MeteredVisitor<'_, V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.expecting(f)
    }

    forward_visit! {
        visit_unit() visit_none() visit_bool(value: bool) visit_char(value: char)
        visit_i8(value: i8) visit_i16(value: i16) visit_i32(value: i32) visit_i64(value: i64)
        visit_u8(value: u8) visit_u16(value: u16) visit_u32(value: u32) visit_u64(value: u64)
        visit_i128(value: i128) visit_u128(value: u128) visit_f32(value: f32) visit_f64(value: f64)
        visit_str(value: &str) visit_borrowed_str(value: &'de str) visit_string(value: String)
        visit_bytes(value: &[u8]) visit_borrowed_bytes(value: &'de [u8])
        visit_byte_buf(value: Vec<u8>)
    }

    #[inline]
    fn visit_some<D: Deserializer<'de>>(self, content: D) -> Result<V::Value, D::Error> {
        let content = self.content(content)?;
        self.inner.visit_some(content)
    }

    #[inline]
    fn visit_newtype_struct<D: Deserializer<'de>>(self, content: D) -> Result<V::Value, D::Error> {
        let content = self.content(content)?;
        self.inner.visit_newtype_struct(content)
    }

    #[inline]
    fn visit_enum<A: EnumAccess<'de>>(self, content: A) -> Result<V::Value, A::Error> {
        let content = self.content(content)?;
        self.inner.visit_enum(content)
    }

    #[inline]
    fn visit_seq<A: SeqAccess<'de>>(self, elements: A) -> Result<V::Value, A::Error> {
        let first = match elements.size_hint() {
            len if is_b_tree::<V::Value>() => len.unwrap_or(0).max(B_TREE_FIRST_ELEMENTS),
            len => len.unwrap_or(FIRST_ELEMENTS),
        };
        let elements = self.parts(elements, first)?;
        self.inner.visit_seq(elements)
    }

    #[inline]
    fn visit_map<A: MapAccess<'de>>(self, entries: A) -> Result<V::Value, A::Error> {
        let name = type_name::<V::Value>();
        let first = if is_b_tree::<V::Value>() || name.starts_with("serde_json::") {
            B_TREE_FIRST_ELEMENTS
        } else if name.starts_with("serde") && name.contains("::Content") {
            self.place.charge(BUFFERED_STRUCT_BYTES)?;
            1
        } else {
            FIRST_ELEMENTS
        };
        let first = first.max(entries.size_hint().unwrap_or(0));
        let entries = self.parts(entries, first)?;
        self.inner.visit_map(entries)
    }
}

#[inline]
fn is_b_tree<T>() -> bool {
    type_name::<T>().starts_with("alloc::collections::btree")
}

/// The elements of a sequence or a map that are paid for.
#[derive(Clone, Copy)]
enum Capacity {
    /// All of them, because they are fields.
    Inline,
    /// None. The first element pays for this number of elements. A visitor allocates for the
    /// announced length at once, so a false length must cost as much as a true length.
    Unpaid(usize),
    /// This number of further elements.
    Paid(usize),
}

impl Capacity {
    /// Returns the cost in bytes of the next element, which has the type `T`.
    #[inline]
    fn next<T>(&mut self) -> usize {
        // An empty type costs a byte, because its elements take time but no input.
        let bytes = size_of::<T>().max(1);
        match *self {
            Self::Inline => 0,
            Self::Unpaid(count) => {
                *self = Self::Paid(count.saturating_sub(1));
                bytes.saturating_mul(count.max(1))
            }
            Self::Paid(0) => bytes,
            Self::Paid(count) => {
                *self = Self::Paid(count - 1);
                0
            }
        }
    }
}

/// The access to a sequence or a map.
struct Parts<'a, A> {
    inner: A,
    place: Place<'a>,
    /// The capacity for the elements of a sequence, or for the keys of a map.
    elements: Capacity,
    values: Capacity,
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Parts<'_, A> {
    type Error = A::Error;

    #[inline]
    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, A::Error> {
        let cost = self.elements.next::<S::Value>();
        self.inner.next_element_seed(self.place.seed(seed, cost))
    }

    #[inline]
    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint()
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Parts<'_, A> {
    type Error = A::Error;

    #[inline]
    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, A::Error> {
        let cost = self.elements.next::<S::Value>();
        self.inner.next_key_seed(self.place.seed(seed, cost))
    }

    #[inline]
    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        let cost = self.values.next::<S::Value>();
        self.inner.next_value_seed(self.place.seed(seed, cost))
    }

    #[inline]
    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint()
    }
}
