//! [`TypeSchema`]: the structure of a type with the names of its fields and variants, in a form
//! that other programs can store and compare.

mod edits;
mod json;

use std::any::type_name;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub use self::edits::{Edit, EditKind};
use crate::round_trip::Format;
use crate::round_trip::schema::{self, FieldOrVariant, NodeIndex, Scalar, Schema};

/// Maximum size of an encoded schema. The schema of a larger type is unknown.
const ENCODED_BYTES_MAX: usize = 64 << 10;

/// The structure of a type in one format, as far as it could be derived. The default is the unknown
/// schema, which matches every type.
///
/// A cluster stores the schemas of its types, and checks each program against them:
///
/// | edit | postcard | JSON |
/// |---|---|---|
/// | a new variant | passes at the end | passes anywhere |
/// | a rename | passes, unless a name moves to another field or variant | refused, also with an `alias` |
/// | another order of fields or variants | refused | passes |
/// | a new field | refused | needs a new version |
/// | a removed field, another type, or another encoding | refused | refused |
///
/// A new version may change the state in any way, if it declares a conversion. Without a new
/// version, a program may lack variants, in postcard only the last ones, so that it can roll back.
///
/// These changes are not detected:
///
/// * a change inside protobuf, inside a type with serde's `tag`, `untagged` or `flatten`, or inside
///   a `Deserialize` that accepts no sample values
/// * with `panic = "abort"`, a change in the values of a map whose keys have a custom type, or after
///   such a type in a tuple
/// * a change of a type whose schema exceeds 64 KiB
/// * two unnamed fields of the same type that change places, or a name that gets another meaning
/// * at a start, a change of queries or answers if the service has neither `snapshot_with_serde!`
///   nor partitions; its clients still check them
///
/// Schemas are stored and sent, so a new variant of any enum in a schema must go at the end.
#[derive(Clone, Default, Serialize, Deserialize, Debug)]
pub struct TypeSchema {
    /// Only for messages. It is not encoded, because a type may be renamed or moved.
    #[serde(skip)]
    name: &'static str,
    /// The encoding and the node of the whole value. `None` for the unknown schema.
    root: Option<(Encoding, NodeIndex)>,
    /// The nodes form a graph, because a type may contain itself.
    nodes: Vec<Node>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Debug)]
enum Encoding {
    Postcard,
    Json,
    Protobuf,
}

/// The kind of value at one position of a type.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, Debug)]
enum Node {
    Unknown,
    Scalar(Scalar),
    Option(NodeIndex),
    Sequence(NodeIndex),
    Map(NodeIndex, NodeIndex),
    /// The parts of a tuple have no names.
    Tuple(Vec<Part>),
    Struct(Vec<Part>),
    Enum(Vec<Part>),
    /// A sequence without duplicates.
    Set(NodeIndex),
    /// A type that inspects its JSON, such as an enum with `tag` or `untagged`.
    Inspected,
}

impl Node {
    const fn is_known(&self) -> bool {
        !matches!(self, Self::Unknown | Self::Inspected)
    }
}

/// A field or a variant.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, Debug)]
struct Part {
    /// The name and its aliases.
    names: Vec<String>,
    node: NodeIndex,
}

impl Part {
    const fn unnamed(node: NodeIndex) -> Self {
        Self {
            names: Vec::new(),
            node,
        }
    }

    fn named(part: &FieldOrVariant) -> Self {
        Self {
            names: part.names.iter().map(|&name| name.to_owned()).collect(),
            node: part.node,
        }
    }

    fn has_name(&self, name: &str) -> bool {
        self.names.iter().any(|own| own == name)
    }

    fn shares_name(&self, other: &Self) -> bool {
        other.names.iter().any(|name| self.has_name(name))
    }
}

impl PartialEq for TypeSchema {
    fn eq(&self, other: &Self) -> bool {
        self.root == other.root && self.nodes == other.nodes
    }
}

impl Eq for TypeSchema {}

impl TypeSchema {
    /// Derives the schema of `T` in `format`.
    pub fn of<T: DeserializeOwned + 'static>(format: Format) -> Self {
        Self::convert(type_name::<T>(), Schema::of::<T>(format), format)
    }

    /// Returns the schema of the protobuf message `T`, of which only the encoding is known.
    pub fn of_protobuf<T>() -> Self {
        Self {
            name: type_name::<T>(),
            root: Some((Encoding::Protobuf, 0)),
            nodes: Vec::new(),
        }
    }

    fn convert(name: &'static str, source: &Schema, format: Format) -> Self {
        let mut nodes = vec![Node::Unknown; source.nodes.len()];
        for (index, node) in source.nodes.iter().enumerate() {
            let next = nodes.len();
            nodes[index] = match node {
                // Bytes have the encoding of a `Vec<u8>`.
                schema::Node::Scalar(Scalar::Bytes) => {
                    nodes.push(Node::Scalar(Scalar::U8));
                    Node::Sequence(next)
                }
                // A struct with a flattened field asks for a map with keys of any type.
                schema::Node::Map(key, _) if matches!(source.nodes[*key], schema::Node::Any(_)) => {
                    Node::Unknown
                }
                schema::Node::Scalar(scalar) => Node::Scalar(*scalar),
                schema::Node::Option(content) => Node::Option(*content),
                schema::Node::Sequence(element) if source.sets.contains(&index) => {
                    Node::Set(*element)
                }
                schema::Node::Any(_) if format == Format::Json => Node::Inspected,
                schema::Node::Sequence(element) => Node::Sequence(*element),
                schema::Node::Map(key, value) => Node::Map(*key, *value),
                schema::Node::Tuple { elements, .. } => {
                    Node::Tuple(elements.iter().copied().map(Part::unnamed).collect())
                }
                schema::Node::Struct(fields) => {
                    Node::Struct(fields.iter().map(Part::named).collect())
                }
                schema::Node::Enum(variants) => {
                    Node::Enum(variants.iter().map(Part::named).collect())
                }
                schema::Node::Unknown
                | schema::Node::Unchecked
                | schema::Node::Unread
                | schema::Node::Any(_) => Node::Unknown,
            };
        }
        let encoding = match format {
            Format::Postcard => Encoding::Postcard,
            Format::Json => Encoding::Json,
        };
        let schema = Self {
            name,
            root: Some((encoding, source.root)),
            nodes,
        };
        if schema.encode().len() > ENCODED_BYTES_MAX {
            return Self::default();
        }
        schema
    }

    /// Returns the name of the Rust type, or an empty string for a decoded schema.
    pub const fn name(&self) -> &'static str {
        self.name
    }

    /// Returns whether at least the encoding is known.
    pub const fn is_known(&self) -> bool {
        self.root.is_some()
    }

    /// Returns whether this schema alone tells which values decode. In JSON, that also depends on
    /// attributes such as `default`.
    pub fn is_complete(&self) -> bool {
        let is_known = |index: &NodeIndex| self.node(*index).is_known();
        let has_known_children = |node: &Node| match node {
            Node::Unknown | Node::Inspected | Node::Scalar(_) => true,
            Node::Option(child) | Node::Sequence(child) | Node::Set(child) => is_known(child),
            Node::Map(key, value) => is_known(key) && is_known(value),
            Node::Tuple(parts) | Node::Struct(parts) | Node::Enum(parts) => {
                parts.iter().all(|part| is_known(&part.node))
            }
        };
        matches!(self.root, Some((Encoding::Postcard, root)) if is_known(&root))
            && self.nodes.iter().all(has_known_children)
    }

    /// Encodes the schema.
    pub fn encode(&self) -> Vec<u8> {
        postcard::to_allocvec(self).unwrap_or_default()
    }

    /// Decodes a schema. Returns the unknown schema if only a later version can decode the bytes.
    pub fn decode(bytes: &[u8]) -> Self {
        let limited = &bytes[..bytes.len().min(ENCODED_BYTES_MAX)];
        postcard::from_bytes(limited).unwrap_or_default()
    }

    /// Returns a checksum that is equal for equal schemas, and 0 for the unknown schema.
    pub fn digest(&self) -> u32 {
        if self.is_known() {
            crc32c::crc32c(&self.encode()).max(1)
        } else {
            0
        }
    }

    /// Returns a node. A decoded schema may refer to a node that it lacks.
    fn node(&self, index: NodeIndex) -> &Node {
        self.nodes.get(index).unwrap_or(&Node::Unknown)
    }
}

#[cfg(test)]
mod tests;
