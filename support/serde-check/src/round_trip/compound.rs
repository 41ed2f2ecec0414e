//! The checker's serializers for compound values: sequences, maps, tuples and structs. Postcard
//! writes no separators or terminators.

use postcard::ser_flavors::Flavor;
use serde::{Serialize, ser};

use super::Format;
use super::checker::ValueChecker;
use super::mismatch::{Cause, CheckError, Location};
use super::schema::{FieldOrVariant, Node, NodeIndex, Scalar};

/// The checking serializer for a sequence or a map.
pub(super) struct Elements<'a, F: Flavor> {
    pub(super) position: ValueChecker<'a, F>,
    /// The node of an element or key.
    pub(super) element: &'static Node,
    /// The node of a map's value.
    pub(super) value: &'static Node,
    /// The declared length minus the elements so far.
    pub(super) remaining: usize,
}

impl<F: Flavor> ser::SerializeSeq for Elements<'_, F> {
    type Ok = ();
    type Error = CheckError;

    #[inline]
    fn serialize_element<T: Serialize + ?Sized>(&mut self, element: &T) -> Result<(), CheckError> {
        self.remaining = self.remaining.wrapping_sub(1);
        self.position.part(self.element).write(element)
    }

    #[inline]
    fn end(self) -> Result<(), CheckError> {
        if self.remaining != 0 {
            self.position.checker.record_mismatch(Cause::OtherType);
        }
        Ok(())
    }
}

impl<F: Flavor> ser::SerializeMap for Elements<'_, F> {
    type Ok = ();
    type Error = CheckError;

    #[inline]
    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), CheckError> {
        ser::SerializeSeq::serialize_element(self, key)
    }

    #[inline]
    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), CheckError> {
        self.position.part(self.value).write(value)
    }

    #[inline]
    fn end(self) -> Result<(), CheckError> {
        ser::SerializeSeq::end(self)
    }
}

/// The checking serializer for a tuple, tuple struct or tuple variant.
pub(super) struct Tuple<'a, F: Flavor> {
    pub(super) position: ValueChecker<'a, F>,
    /// The nodes of the remaining elements.
    pub(super) remaining: &'static [NodeIndex],
}

macro_rules! tuples {
    ($($trait:ident $method:ident,)+) => {
        $(impl<F: Flavor> ser::$trait for Tuple<'_, F> {
            type Ok = ();
            type Error = CheckError;

            #[inline]
            fn $method<T: Serialize + ?Sized>(&mut self, element: &T) -> Result<(), CheckError> {
                let schema = self.position.checker.schema;
                let node = self.remaining.split_off_first().map_or(&Node::Unchecked, |node| schema.node(*node));
                self.position.part(node).write(element)
            }

            #[inline]
            fn end(self) -> Result<(), CheckError> {
                Ok(())
            }
        })+
    };
}

tuples! {
    SerializeTuple serialize_element,
    SerializeTupleStruct serialize_field,
    SerializeTupleVariant serialize_field,
}

/// The checking serializer for a struct or struct variant.
pub(super) struct Fields<'a, F: Flavor> {
    pub(super) position: ValueChecker<'a, F>,
    /// The name of the struct or variant, for error messages.
    pub(super) owner: &'static str,
    /// The fields that are still to be read; `None` if the fields are not compared.
    pub(super) remaining: Option<&'static [FieldOrVariant]>,
}

impl<F: Flavor> Fields<'_, F> {
    /// Returns the node that decodes the next field.
    #[inline]
    fn next(&mut self, name: &'static str) -> &'static Node {
        self.position.checker.location = Location::of_member(self.owner, name);
        let Some(remaining) = &mut self.remaining else {
            return &Node::Unchecked;
        };
        match remaining.split_off_first() {
            Some(field) if field.names.contains(&name) => {
                return self.position.checker.schema.node(field.node);
            }
            Some(_) => self.position.checker.record_mismatch(Cause::FieldName),
            None => return &Node::Unread,
        }
        &Node::Unchecked
    }

    /// Handles a field that `Serialize` skips. In postcard, skipping is harmless only if
    /// `Deserialize` reads no bytes for the field.
    #[cold]
    fn omit(&mut self, name: &'static str) -> Result<(), CheckError> {
        let checker = &mut *self.position.checker;
        checker.location = Location::of_member(self.owner, name);
        let field = self
            .remaining
            .and_then(|remaining| remaining.iter().find(|field| field.names.contains(&name)));
        let is_read = match field {
            Some(field) => !matches!(checker.schema.node(field.node), Node::Scalar(Scalar::Unit)),
            // Without a schema, assume that the field is read.
            None => checker.schema.nodes.is_empty(),
        };
        if is_read && checker.format == Format::Postcard {
            return Err(checker.refuse(Cause::Omitted));
        }
        checker.record_mismatch(Cause::Omitted);
        self.remaining = None;
        Ok(())
    }
}

macro_rules! structs {
    ($($trait:ident,)+) => {
        $(impl<F: Flavor> ser::$trait for Fields<'_, F> {
            type Ok = ();
            type Error = CheckError;

            #[inline]
            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<(), CheckError> {
                let node = self.next(name);
                self.position.part(node).write(value)
            }

            fn skip_field(&mut self, name: &'static str) -> Result<(), CheckError> {
                self.omit(name)
            }

            #[inline]
            fn end(self) -> Result<(), CheckError> {
                if let Some([_, ..]) = self.remaining {
                    self.position.checker.location = Location::of_type(self.owner);
                    self.position.checker.record_mismatch(Cause::Fields);
                }
                Ok(())
            }
        })+
    };
}

structs! {
    SerializeStruct,
    SerializeStructVariant,
}
