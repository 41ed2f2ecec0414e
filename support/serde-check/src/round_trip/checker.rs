//! `Checker` wraps postcard's serializer and compares each call with the type's schema. The
//! output is unchanged.
//!
//! The *schema* is the structure that the type's `Deserialize` implementation requests. A *node* is
//! the part of the schema that decodes one value.

use std::fmt::Display;

use postcard::ser_flavors::Flavor;
use serde::ser::SerializeSeq;
use serde::{Serialize, Serializer};

use super::Format;
use super::bytes::{ARRAY_BYTES_MAX, in_chunks, is_byte, is_byte_array};
use super::compound::{Elements, Fields, Tuple};
use super::mismatch::{Cause, CheckError, Location, Mismatch};
use super::schema::{FieldOrVariant, JSON_VALUE, Node, Scalar, Schema};

/// Writes a value in the postcard format, and returns the most significant mismatch, if any. After
/// a mismatch, the caller must decode the value and compare it with the original. For JSON the
/// caller discards the bytes.
///
/// # Errors
/// Fails if the output is full, or if the value certainly does not decode.
#[inline]
pub fn write<T: Serialize + ?Sized, F: Flavor>(
    value: &T,
    schema: &'static Schema,
    format: Format,
    output: F,
) -> Result<Option<Mismatch>, CheckError> {
    let out = postcard::Serializer { output };
    let mut checker = Checker {
        out,
        schema,
        format,
        location: Location::UNKNOWN,
        mismatch: None,
    };
    value.serialize(ValueChecker {
        checker: &mut checker,
        node: schema.root(),
        nesting: Nesting::default(),
    })?;
    Ok(checker.mismatch)
}

/// The state of the check of one value.
pub(super) struct Checker<F: Flavor> {
    out: postcard::Serializer<F>,
    pub(super) schema: &'static Schema,
    pub(super) format: Format,
    /// The type and member that were entered last.
    pub(super) location: Location,
    /// The most significant mismatch so far.
    mismatch: Option<Mismatch>,
}

impl<F: Flavor> Checker<F> {
    /// Records a mismatch. The value may still decode correctly.
    #[cold]
    pub(super) fn record_mismatch(&mut self, cause: Cause) {
        if self.mismatch.is_none_or(|known| known.cause < cause) {
            self.mismatch = Some(Mismatch {
                cause,
                location: self.location,
                format: self.format,
            });
        }
    }

    /// Returns the error for a value that certainly does not decode.
    #[cold]
    pub(super) fn refuse(&self, cause: Cause) -> CheckError {
        CheckError::refused(Mismatch {
            cause,
            location: self.location,
            format: self.format,
        })
    }

    /// Handles a call that does not match its node.
    #[cold]
    fn on_unexpected_call(&mut self, node: &Node) -> Result<(), CheckError> {
        match node {
            Node::Unchecked => {}
            Node::Unread => self.record_mismatch(Cause::Fields),
            Node::Unknown => self.record_mismatch(Cause::Unverified),
            Node::Any(_) if self.format == Format::Json => self.record_mismatch(Cause::Ambiguous),
            Node::Any(JSON_VALUE) => return Err(self.refuse(Cause::SelfDescribing(JSON_VALUE))),
            // Not certain: with `tag` and `content`, postcard decodes a newtype variant without
            // `deserialize_any`.
            Node::Any(name) => self.record_mismatch(Cause::SelfDescribing(name)),
            _ => self.record_mismatch(Cause::OtherType),
        }
        Ok(())
    }

    /// Handles a variant that is decoded from a different index, or not at all. JSON selects
    /// variants by name.
    #[cold]
    fn on_misplaced_variant(
        &mut self,
        variants: &'static [FieldOrVariant],
        name: &'static str,
    ) -> &'static Node {
        match variants
            .iter()
            .find(|variant| variant.names.contains(&name))
        {
            Some(variant) if self.format == Format::Json => return self.schema.node(variant.node),
            Some(_) => self.record_mismatch(Cause::VariantIndex),
            None => self.record_mismatch(Cause::VariantName),
        }
        &Node::Unchecked
    }
}

/// The context that encloses a value. Only JSON depends on the context.
#[derive(Clone, Copy, Default)]
pub(super) struct Nesting {
    /// The number of enclosing arrays and objects.
    depth: u8,
    /// Whether the value is the content of a `Some`, with no array or object in between.
    is_in_some: bool,
}

/// The maximum nesting depth of arrays and objects that `serde_json` decodes.
const JSON_DEPTH_MAX: u8 = 127;
/// The prefix of keys that have a special meaning for `serde_json::Value`.
const JSON_RESERVED: &str = "$serde_json::private";

/// The serializer for one value, with the node that will decode it.
pub(super) struct ValueChecker<'a, F: Flavor> {
    pub(super) checker: &'a mut Checker<F>,
    pub(super) node: &'static Node,
    pub(super) nesting: Nesting,
}

impl<'a, F: Flavor> ValueChecker<'a, F> {
    /// Returns the serializer for a part of this value.
    #[inline]
    pub(super) fn part(&mut self, node: &'static Node) -> ValueChecker<'_, F> {
        ValueChecker {
            checker: self.checker,
            node,
            nesting: self.nesting,
        }
    }

    /// Checks and writes `value`. An array of bytes is written in one piece.
    #[inline]
    pub(super) fn write<T: Serialize + ?Sized>(self, value: &T) -> Result<(), CheckError> {
        if is_byte_array::<T>()
            && let Node::Tuple {
                elements,
                is_bytes: true,
            } = self.node
            && !self.is_json()
            && let Ok(bytes) = postcard::to_slice(value, &mut [0; ARRAY_BYTES_MAX])
            && bytes.len() == elements.len()
        {
            return Ok(self.checker.out.output.try_extend(bytes)?);
        }
        value.serialize(self)
    }

    #[inline]
    fn is_json(&self) -> bool {
        self.checker.format == Format::Json
    }

    /// Checks that the schema expects `scalar` at this position.
    #[inline]
    fn expect(&mut self, scalar: Scalar) -> Result<(), CheckError> {
        match self.node {
            Node::Scalar(read) if *read == scalar => Ok(()),
            node => self.checker.on_unexpected_call(node),
        }
    }

    /// Checks a float. JSON cannot represent NaN or infinity.
    #[inline]
    fn check_float(&mut self, scalar: Scalar, is_finite: bool) -> Result<(), CheckError> {
        if !is_finite && self.is_json() {
            Err(self.checker.refuse(Cause::NotFinite))
        } else {
            self.expect(scalar)
        }
    }

    /// Checks a value that JSON writes as `null`, which is ambiguous inside `Some`.
    #[inline]
    fn check_null(&mut self) {
        if self.nesting.is_in_some && self.is_json() {
            self.checker.record_mismatch(Cause::SomeNull);
        }
    }

    /// Enters a value that JSON writes as an array or object, and checks the nesting depth.
    #[inline]
    fn descend(&mut self) {
        if self.is_json() {
            self.nesting = Nesting {
                depth: self.nesting.depth.saturating_add(1),
                is_in_some: false,
            };
            if self.nesting.depth > JSON_DEPTH_MAX {
                self.checker.record_mismatch(Cause::Depth);
            }
        }
    }

    /// Writes a variant's index, and returns the position of its content.
    #[inline]
    fn variant(
        mut self,
        owner: &'static str,
        index: u32,
        name: &'static str,
    ) -> Result<Self, CheckError> {
        self.checker.location = Location::of_member(owner, name);
        self.descend();
        self.node = match self.node {
            Node::Enum(variants) => match variants.get(index as usize) {
                Some(variant) if variant.names.contains(&name) => {
                    self.checker.schema.node(variant.node)
                }
                _ => self.checker.on_misplaced_variant(variants, name),
            },
            node => {
                self.checker.on_unexpected_call(node)?;
                &Node::Unchecked
            }
        };
        self.checker
            .out
            .serialize_unit_variant(owner, index, name)?;
        Ok(self)
    }

    /// Writes the length of a sequence or map. `nodes` decode a map's key and value, or both decode
    /// a sequence's element. `nodes` is `None` if the schema expects another kind of value.
    #[inline]
    fn elements(
        mut self,
        len: Option<usize>,
        nodes: Option<[usize; 2]>,
    ) -> Result<Elements<'a, F>, CheckError> {
        self.descend();
        match len {
            Some(_) => _ = self.checker.out.serialize_seq(len)?,
            None if self.is_json() => self.checker.record_mismatch(Cause::Ambiguous),
            None => return Err(self.checker.refuse(Cause::UnknownLength)),
        }
        let [element, value] = if let Some(nodes) = nodes {
            nodes.map(|node| self.checker.schema.node(node))
        } else {
            self.checker.on_unexpected_call(self.node)?;
            [&Node::Unchecked; 2]
        };
        Ok(Elements {
            position: self,
            element,
            value,
            remaining: len.unwrap_or_default(),
        })
    }
}

macro_rules! scalars {
    ($($serialize:ident $type:ty, $scalar:ident;)+) => {
        $(#[inline]
        fn $serialize(mut self, value: $type) -> Result<(), CheckError> {
            self.expect(Scalar::$scalar)?;
            Ok(self.checker.out.$serialize(value)?)
        })+
    };
}

impl<'a, F: Flavor> Serializer for ValueChecker<'a, F> {
    type Ok = ();
    type Error = CheckError;
    type SerializeSeq = Elements<'a, F>;
    type SerializeMap = Elements<'a, F>;
    type SerializeTuple = Tuple<'a, F>;
    type SerializeTupleStruct = Tuple<'a, F>;
    type SerializeTupleVariant = Tuple<'a, F>;
    type SerializeStruct = Fields<'a, F>;
    type SerializeStructVariant = Fields<'a, F>;

    scalars! {
        serialize_bool bool, Bool;
        serialize_i8 i8, I8;
        serialize_i16 i16, I16;
        serialize_i32 i32, I32;
        serialize_i64 i64, I64;
        serialize_i128 i128, I128;
        serialize_u8 u8, U8;
        serialize_u16 u16, U16;
        serialize_u32 u32, U32;
        serialize_u64 u64, U64;
        serialize_u128 u128, U128;
        serialize_char char, Char;
        serialize_bytes &[u8], Bytes;
    }

    #[inline]
    fn serialize_f32(mut self, value: f32) -> Result<(), CheckError> {
        self.check_float(Scalar::F32, value.is_finite())?;
        Ok(self.checker.out.serialize_f32(value)?)
    }

    #[inline]
    fn serialize_f64(mut self, value: f64) -> Result<(), CheckError> {
        self.check_float(Scalar::F64, value.is_finite())?;
        Ok(self.checker.out.serialize_f64(value)?)
    }

    #[inline]
    fn serialize_str(mut self, value: &str) -> Result<(), CheckError> {
        if self.is_json() && value.starts_with(JSON_RESERVED) {
            self.checker.record_mismatch(Cause::Ambiguous);
        }
        self.expect(Scalar::String)?;
        Ok(self.checker.out.serialize_str(value)?)
    }

    fn collect_str<T: Display + ?Sized>(mut self, value: &T) -> Result<(), CheckError> {
        self.expect(Scalar::String)?;
        Ok(self.checker.out.collect_str(value)?)
    }

    #[inline]
    fn serialize_none(mut self) -> Result<(), CheckError> {
        self.check_null();
        if !matches!(self.node, Node::Option(_)) {
            self.checker.on_unexpected_call(self.node)?;
        }
        Ok(self.checker.out.serialize_none()?)
    }

    #[inline]
    fn serialize_some<T: Serialize + ?Sized>(mut self, value: &T) -> Result<(), CheckError> {
        self.node = match self.node {
            Node::Option(content) => self.checker.schema.node(*content),
            node => {
                self.checker.on_unexpected_call(node)?;
                &Node::Unchecked
            }
        };
        self.nesting.is_in_some = true;
        // Writes only the tag of `Some`, because `()` takes no bytes.
        self.checker.out.serialize_some(&())?;
        self.write(value)
    }

    #[inline]
    fn serialize_unit(mut self) -> Result<(), CheckError> {
        self.check_null();
        if matches!(self.node, Node::Unread) && !self.is_json() {
            return Ok(());
        }
        self.expect(Scalar::Unit)
    }

    #[inline]
    fn serialize_unit_struct(self, _: &'static str) -> Result<(), CheckError> {
        self.serialize_unit()
    }

    #[inline]
    fn serialize_unit_variant(
        self,
        owner: &'static str,
        index: u32,
        name: &'static str,
    ) -> Result<(), CheckError> {
        self.variant(owner, index, name)?.expect(Scalar::Unit)
    }

    #[inline]
    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> Result<(), CheckError> {
        self.write(value)
    }

    #[inline]
    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        owner: &'static str,
        index: u32,
        name: &'static str,
        value: &T,
    ) -> Result<(), CheckError> {
        self.variant(owner, index, name)?.write(value)
    }

    #[inline]
    fn serialize_seq(self, len: Option<usize>) -> Result<Elements<'a, F>, CheckError> {
        let nodes = if let Node::Sequence(element) = self.node {
            Some([*element; 2])
        } else {
            None
        };
        self.elements(len, nodes)
    }

    #[inline]
    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, items: I) -> Result<(), CheckError> {
        let mut items = items.into_iter();
        let (len_min, len_max) = items.size_hint();
        let mut elements = self.serialize_seq(len_max.filter(|len| *len == len_min))?;
        if is_byte::<I::Item>() && matches!(elements.element, Node::Scalar(Scalar::U8)) {
            in_chunks(items, |bytes| {
                elements.remaining = elements.remaining.wrapping_sub(bytes.len());
                elements.position.checker.out.output.try_extend(bytes)
            })?;
        } else {
            items.try_for_each(|item| elements.serialize_element(&item))?;
        }
        elements.end()
    }

    #[inline]
    fn serialize_map(self, len: Option<usize>) -> Result<Elements<'a, F>, CheckError> {
        let nodes = if let Node::Map(key, value) = self.node {
            Some([*key, *value])
        } else {
            None
        };
        self.elements(len, nodes)
    }

    #[inline]
    fn serialize_tuple(mut self, len: usize) -> Result<Tuple<'a, F>, CheckError> {
        self.descend();
        let remaining: &[_] = match self.node {
            Node::Tuple { elements, .. } if elements.len() == len => elements,
            Node::Tuple { .. } => {
                self.checker.record_mismatch(Cause::Elements);
                &[]
            }
            node => {
                self.checker.on_unexpected_call(node)?;
                &[]
            }
        };
        Ok(Tuple {
            position: self,
            remaining,
        })
    }

    #[inline]
    fn serialize_tuple_struct(
        self,
        owner: &'static str,
        len: usize,
    ) -> Result<Tuple<'a, F>, CheckError> {
        self.checker.location = Location::of_type(owner);
        self.serialize_tuple(len)
    }

    #[inline]
    fn serialize_tuple_variant(
        self,
        owner: &'static str,
        index: u32,
        name: &'static str,
        len: usize,
    ) -> Result<Tuple<'a, F>, CheckError> {
        self.variant(owner, index, name)?.serialize_tuple(len)
    }

    #[inline]
    fn serialize_struct(
        mut self,
        owner: &'static str,
        _: usize,
    ) -> Result<Fields<'a, F>, CheckError> {
        self.descend();
        let remaining = match self.node {
            Node::Struct(fields) => Some(fields.as_slice()),
            node => {
                self.checker.location = Location::of_type(owner);
                self.checker.on_unexpected_call(node)?;
                None
            }
        };
        Ok(Fields {
            position: self,
            owner,
            remaining,
        })
    }

    #[inline]
    fn serialize_struct_variant(
        self,
        owner: &'static str,
        index: u32,
        name: &'static str,
        len: usize,
    ) -> Result<Fields<'a, F>, CheckError> {
        self.variant(owner, index, name)?
            .serialize_struct(name, len)
    }

    #[inline]
    fn is_human_readable(&self) -> bool {
        self.is_json()
    }
}
