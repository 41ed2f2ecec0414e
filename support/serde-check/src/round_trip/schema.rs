//! [`Schema`]: the structure that a type's `Deserialize` implementation requests, with the names of
//! fields and variants.
//!
//! A `Schema` is local to the process, and checks `Serialize` against `Deserialize`.
//! [`TypeSchema`](crate::TypeSchema) is the form that is stored and sent.

use std::any::TypeId;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use quorate_lock::lock;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::Format;
use super::probe::{self, Observation, PathStep, Request};

/// The position of a node in its schema.
pub(crate) type NodeIndex = usize;

/// The index of [`Node::Unknown`] in every schema.
const UNKNOWN: NodeIndex = 0;
// Parts of a type beyond these limits become `Node::Unknown`.
const NODES_MAX: usize = 20_000;
const DEPTH_MAX: usize = 96;
const TUPLE_ELEMENTS_MAX: usize = 64;

/// The type name of `serde_json::Value`, which decodes any JSON and nothing in postcard.
pub(super) const JSON_VALUE: &str = "serde_json::value::Value";

/// A value without parts. Schemas are stored, so new variants must go at the end.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Debug)]
pub(crate) enum Scalar {
    Bool,
    I8,
    I16,
    I32,
    I64,
    I128,
    U8,
    U16,
    U32,
    U64,
    U128,
    F32,
    F64,
    Char,
    String,
    Bytes,
    Unit,
}

/// The kind of value that is decoded at one position of a type.
#[derive(Debug)]
pub(crate) enum Node {
    /// The probe did not reach this position.
    Unknown,
    /// A position at and below which nothing is compared.
    Unchecked,
    /// A field after the last field that is read. Matches only a value that encodes to 0 bytes.
    Unread,
    /// The named type calls `deserialize_any`, which needs a self-describing format.
    Any(&'static str),
    Scalar(Scalar),
    Option(NodeIndex),
    Sequence(NodeIndex),
    Map(NodeIndex, NodeIndex),
    Tuple {
        elements: Vec<NodeIndex>,
        /// Whether every element is a `u8`.
        is_bytes: bool,
    },
    Struct(Vec<FieldOrVariant>),
    Enum(Vec<FieldOrVariant>),
}

/// A field or a variant.
#[derive(Debug)]
pub(crate) struct FieldOrVariant {
    /// The name and its aliases.
    pub(crate) names: Vec<&'static str>,
    pub(crate) node: NodeIndex,
}

/// The nodes of a type. They form a graph, because a type may contain itself.
#[derive(Debug)]
pub struct Schema {
    pub(crate) nodes: Vec<Node>,
    pub(crate) root: NodeIndex,
    /// The sequences that are sets.
    pub(crate) sets: BTreeSet<NodeIndex>,
}

/// Identifies a schema. A type may request different values from different formats.
type Key = (TypeId, Format);

/// One schema per type, kept until the process ends.
static SCHEMAS: Mutex<BTreeMap<Key, &'static Schema>> = Mutex::new(BTreeMap::new());

thread_local! {
    /// The schemas that this thread has used, so that encoding takes no lock.
    static THREAD_CACHE: RefCell<Vec<(Key, &'static Schema)>> = const { RefCell::new(Vec::new()) };
}

impl Schema {
    /// Returns the schema of `T`. The first call for a type records it.
    #[inline]
    pub fn of<T: DeserializeOwned + 'static>(format: Format) -> &'static Self {
        let key = (TypeId::of::<T>(), format);
        let cached = THREAD_CACHE.try_with(|cache| {
            let schemas = cache.borrow();
            let (_, schema) = schemas.iter().find(|(known, _)| *known == key)?;
            Some(*schema)
        });
        match cached {
            Ok(Some(schema)) => schema,
            Ok(None) | Err(_) => Self::shared(key, probe::observe::<T>),
        }
    }

    /// Returns the schema from [`SCHEMAS`], where it is recorded if it is missing. Adds the schema
    /// to this thread's cache.
    #[cold]
    fn shared(key: Key, observe: Observe) -> &'static Self {
        let known = lock(&SCHEMAS).get(&key).copied();
        let schema = known.unwrap_or_else(|| {
            // Without the lock, because the user's code runs here and may encode a value itself.
            let (_, format) = key;
            let mut builder = Builder {
                observe,
                format,
                nodes: vec![Node::Unknown],
                sets: BTreeSet::new(),
                path: Vec::new(),
                seen: BTreeMap::new(),
            };
            let root = builder.node();
            *lock(&SCHEMAS).entry(key).or_insert_with(|| {
                Box::leak(Box::new(Self {
                    nodes: builder.nodes,
                    root,
                    sets: builder.sets,
                }))
            })
        });
        // The thread-local cache is unavailable while the thread exits.
        let _ = THREAD_CACHE.try_with(|cache| cache.borrow_mut().push((key, schema)));
        schema
    }

    pub(crate) fn root(&'static self) -> &'static Node {
        self.node(self.root)
    }

    #[inline]
    pub(crate) fn node(&'static self, index: NodeIndex) -> &'static Node {
        self.nodes.get(index).unwrap_or(&Node::Unchecked)
    }
}

/// The probe of one type: returns what the type requests at the end of a path.
type Observe = fn(Format, &[PathStep]) -> Observation;

/// The builder of a schema, which probes each position of a type depth first.
struct Builder {
    observe: Observe,
    format: Format,
    nodes: Vec<Node>,
    sets: BTreeSet<NodeIndex>,
    /// The steps from the whole value to the position that is being probed.
    path: Vec<PathStep>,
    /// The nodes by the type name of their visitor, so that probing a recursive type terminates.
    seen: BTreeMap<&'static str, (Request, NodeIndex)>,
}

impl Builder {
    /// Adds the node at the current path.
    fn node(&mut self) -> NodeIndex {
        if self.nodes.len() >= NODES_MAX || self.path.len() > DEPTH_MAX {
            return UNKNOWN;
        }
        let Observation {
            request, visitor, ..
        } = (self.observe)(self.format, &self.path);
        let Some(request) = request else {
            return UNKNOWN;
        };
        let index = self.nodes.len();
        if let Some(visitor) = visitor {
            let (seen_request, seen_index) = *self.seen.entry(visitor).or_insert((request, index));
            if seen_request == request && seen_index != index {
                return seen_index;
            }
        }
        // Reserve the index first, because the children add their own nodes.
        self.nodes.push(Node::Unknown);
        self.nodes[index] = match request {
            Request::Any(JSON_VALUE) if self.format == Format::Json => Node::Unchecked,
            Request::Any(name) => Node::Any(name),
            Request::Scalar(scalar) => Node::Scalar(scalar),
            Request::Option => Node::Option(self.child(PathStep::Some)),
            Request::Sequence { is_set } => {
                self.sets.extend(is_set.then_some(index));
                Node::Sequence(self.child(PathStep::Element(0)))
            }
            Request::Map => Node::Map(self.child(PathStep::Key), self.child(PathStep::Value)),
            Request::Tuple(len) if len > TUPLE_ELEMENTS_MAX => Node::Unknown,
            Request::Tuple(len) => self.tuple(len),
            Request::Struct(names) => Node::Struct(self.fields(names)),
            Request::Enum(names) => Node::Enum(self.variants(names)),
        };
        index
    }

    fn tuple(&mut self, len: usize) -> Node {
        let steps = (0..len).map(PathStep::Element);
        let elements: Vec<_> = steps.map(|step| self.child(step)).collect();
        let is_byte = |at: &NodeIndex| matches!(self.nodes[*at], Node::Scalar(Scalar::U8));
        Node::Tuple {
            is_bytes: elements.iter().all(is_byte),
            elements,
        }
    }

    fn child(&mut self, step: PathStep) -> NodeIndex {
        self.path.push(step);
        let child = self.node();
        self.path.pop();
        child
    }

    /// Returns an identifier of the field or variant that `step` selects. A name and its aliases
    /// give the same identifier.
    fn identify(&mut self, step: PathStep) -> Option<u64> {
        self.path.push(step);
        let identifier = (self.observe)(self.format, &self.path).identifier;
        self.path.pop();
        identifier
    }

    /// Returns the fields of a struct. Serde lists each field's aliases next to its name in
    /// `names`.
    fn fields(&mut self, names: &'static [&'static str]) -> Vec<FieldOrVariant> {
        let mut fields = Vec::<FieldOrVariant>::new();
        let mut previous = None;
        for name in names {
            let identifier = self.identify(PathStep::Field(name));
            match fields.last_mut() {
                Some(field) if identifier.is_some() && identifier == previous => {
                    field.names.push(name);
                }
                _ => fields.push(FieldOrVariant {
                    names: vec![name],
                    node: self.child(PathStep::Field(name)),
                }),
            }
            previous = identifier;
        }
        fields
    }

    /// Returns the variants by the index that decodes them.
    fn variants(&mut self, names: &'static [&'static str]) -> Vec<FieldOrVariant> {
        let by_name: Vec<_> = names
            .iter()
            .map(|name| self.identify(PathStep::VariantName(name)))
            .collect();
        let mut variants = Vec::new();
        for (index, listed) in (0..).zip(names) {
            let Some(identifier) = self.identify(PathStep::Variant(index)) else {
                break;
            };
            let aliases = names
                .iter()
                .zip(&by_name)
                .filter(|(_, selected)| **selected == Some(identifier));
            let mut names: Vec<_> = aliases.map(|(name, _)| *name).collect();
            if names.is_empty() {
                names.push(*listed);
            }
            variants.push(FieldOrVariant {
                names,
                node: self.child(PathStep::Variant(index)),
            });
        }
        variants
    }
}
