//! Checks that a JSON value holds only the enum variants of a schema.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};

use super::{Node, Part, TypeSchema};
use crate::round_trip::schema::NodeIndex;

/// Maximum number of options around a value. A type can be nothing but options around itself.
const OPTIONS_MAX: usize = 16;

impl TypeSchema {
    /// Returns `false` if the JSON value in `deserializer` holds an enum variant that this schema
    /// lacks.
    pub fn knows_json<'de>(&self, deserializer: impl Deserializer<'de>) -> bool {
        let root = self.root.map(|(_, root)| root);
        Position::at(self, root).deserialize(deserializer).is_ok()
    }
}

/// The visitor of the value at one node.
#[derive(Clone, Copy)]
struct Position<'a> {
    schema: &'a TypeSchema,
    node: &'a Node,
}

impl<'a> Position<'a> {
    /// Returns the position of the node `index`, which is unknown for `None`.
    fn at(schema: &'a TypeSchema, index: Option<NodeIndex>) -> Self {
        let mut node = index.map_or(&Node::Unknown, |index| schema.node(index));
        for _ in 0..OPTIONS_MAX {
            let Node::Option(content) = node else { break };
            node = schema.node(*content);
        }
        Self { schema, node }
    }

    /// Returns the node of the field, the variant or the map's value with the key `name`.
    fn child<E: Error>(self, name: &str) -> Result<Option<NodeIndex>, E> {
        let find = |parts: &[Part]| {
            let part = parts.iter().find(|part| part.has_name(name));
            part.map(|part| part.node)
        };
        match self.node {
            Node::Enum(variants) => match find(variants) {
                None => Err(E::custom("unknown variant")),
                content => Ok(content),
            },
            Node::Struct(fields) => Ok(find(fields)),
            Node::Map(key, value) => {
                Self::at(self.schema, Some(*key)).visit_str::<E>(name)?;
                Ok(Some(*value))
            }
            _ => Ok(None),
        }
    }
}

impl<'de> DeserializeSeed<'de> for Position<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

macro_rules! accept {
    ($($visit:ident($($value:ty)?))+) => {
        $(fn $visit<E: Error>(self $(, _: $value)?) -> Result<(), E> {
            Ok(())
        })+
    };
}

impl<'de> Visitor<'de> for Position<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    accept! { visit_unit() visit_bool(bool) visit_i64(i64) visit_u64(u64) visit_f64(f64) }

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        if matches!(self.node, Node::Enum(_)) {
            self.child::<E>(text)?;
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<(), A::Error> {
        for position in 0.. {
            let node = match self.node {
                Node::Sequence(element) | Node::Set(element) => Some(*element),
                Node::Tuple(fields) => fields.get(position).map(|field| field.node),
                _ => None,
            };
            let element = Self::at(self.schema, node);
            if elements.next_element_seed(element)?.is_none() {
                break;
            }
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        while let Some(key) = entries.next_key::<String>()? {
            let node = self.child::<A::Error>(&key)?;
            entries.next_value_seed(Self::at(self.schema, node))?;
        }
        Ok(())
    }
}
