//! [`Edit`]: a difference between two schemas that matters to their encoding.
//!
//! Postcard identifies fields and variants by their position. A new name there is a rename, unless
//! the other schema has that name at another position. JSON identifies them by their name, so their
//! order is free, and a rename is a change.

use std::collections::{BTreeSet, VecDeque};
use std::fmt;

use super::{Encoding, Node, Part, TypeSchema};
use crate::round_trip::schema::{NodeIndex, Scalar};

/// Maximum number of pairs of nodes that are compared. Only schemas that no type has reach it.
const PAIRS_MAX: usize = 100_000;
/// Maximum length of a path in a message.
const PATH_BYTES_MAX: usize = 200;

/// The way in which a type has been edited.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EditKind {
    /// An enum has gained a variant. In postcard, the variant is at the end.
    AddedVariant,
    /// The reverse of [`AddedVariant`](Self::AddedVariant).
    RemovedVariant,
    /// A struct in JSON has gained a field.
    AddedField,
    /// The reverse of [`AddedField`](Self::AddedField).
    RemovedField,
    /// Any other edit. A value of one type would fail to decode as the other type, or would change
    /// its meaning.
    Breaking,
}

/// An edit of a type. It displays as a clause that names the field or the variant.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Edit {
    /// The kind of the edit.
    pub kind: EditKind,
    description: String,
}

impl fmt::Display for Edit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.description)
    }
}

impl TypeSchema {
    /// Returns the edits that have turned the type of `old` into this type, outermost first. Edits
    /// that keep the meaning of all encoded values are omitted, and so are the unknown parts.
    pub fn edits_since(&self, old: &Self) -> Vec<Edit> {
        let (Some((old_encoding, old_root)), Some((encoding, root))) = (old.root, self.root) else {
            return Vec::new();
        };
        let mut comparison = Comparison {
            old,
            new: self,
            pending: VecDeque::new(),
            seen: BTreeSet::new(),
            edits: Vec::new(),
        };
        if encoding == old_encoding {
            comparison.push(old_root, root, String::new());
        } else {
            let change = format!("was encoded as {old_encoding}, and is now encoded as {encoding}");
            comparison.record(EditKind::Breaking, "", &change);
        }
        while let Some((old, new, path)) = comparison.pending.pop_front() {
            comparison.compare(encoding, old, new, &path);
        }
        comparison.edits
    }

    /// Returns the first [breaking](EditKind::Breaking) edit since `old`.
    pub fn breaking_edit_since(&self, old: &Self) -> Option<Edit> {
        let mut edits = self.edits_since(old).into_iter();
        edits.find(|edit| edit.kind == EditKind::Breaking)
    }

    /// Returns the fields that postcard writes for a struct, a tuple or a unit, with their
    /// positions. Returns `None` for any other node.
    fn written_fields(&self, node: NodeIndex) -> Option<Vec<(usize, &Part)>> {
        let fields = match self.node(node) {
            Node::Tuple(fields) | Node::Struct(fields) => fields.as_slice(),
            Node::Scalar(Scalar::Unit) => &[],
            _ => return None,
        };
        let is_written = |field: &Part| *self.node(field.node) != Node::Scalar(Scalar::Unit);
        let fields = fields.iter().enumerate();
        Some(fields.filter(|(_, field)| is_written(field)).collect())
    }
}

/// The state of a breadth-first comparison.
struct Comparison<'a> {
    old: &'a TypeSchema,
    new: &'a TypeSchema,
    /// An old and a new node that describe the same position, and the path to that position.
    pending: VecDeque<(NodeIndex, NodeIndex, String)>,
    seen: BTreeSet<(NodeIndex, NodeIndex)>,
    edits: Vec<Edit>,
}

impl Comparison<'_> {
    fn push(&mut self, old: NodeIndex, new: NodeIndex, path: String) {
        if self.seen.len() < PAIRS_MAX && self.seen.insert((old, new)) {
            self.pending.push_back((old, new, path));
        }
    }

    fn record(&mut self, kind: EditKind, path: &str, change: &str) {
        let description = if path.is_empty() {
            format!("it {change}")
        } else {
            format!("`{path}` {change}")
        };
        self.edits.push(Edit { kind, description });
    }

    fn compare(&mut self, encoding: Encoding, old: NodeIndex, new: NodeIndex, path: &str) {
        let is_postcard = encoding == Encoding::Postcard;
        let old_node = self.old.node(old);
        let new_node = self.new.node(new);
        // The attributes `tag` and `untagged` change the JSON of an enum.
        let has_other_tagging = matches!(
            (old_node, new_node),
            (Node::Enum(_), Node::Inspected) | (Node::Inspected, Node::Enum(_))
        );
        if !(old_node.is_known() && new_node.is_known() || has_other_tagging) {
            return;
        }
        if is_postcard && self.compare_postcard_fields(old, new, path) {
            return;
        }
        match (old_node, new_node) {
            (Node::Scalar(old), Node::Scalar(new)) if old == new => {}
            (Node::Option(old), Node::Option(new)) => self.push(*old, *new, path.to_owned()),
            (Node::Sequence(old), Node::Sequence(new)) | (Node::Set(old), Node::Set(new)) => {
                self.push(*old, *new, inside(path, "[]"));
            }
            (Node::Map(old_key, old), Node::Map(new_key, new)) => {
                self.push(*old_key, *new_key, inside(path, "[key]"));
                self.push(*old, *new, inside(path, "[]"));
            }
            (Node::Enum(old), Node::Enum(new)) if is_postcard => {
                self.compare_postcard_variants(old, new, path);
            }
            (Node::Enum(old), Node::Enum(new)) => {
                let kinds = [EditKind::AddedVariant, EditKind::RemovedVariant];
                self.compare_by_name(old, new, kinds, path);
            }
            (Node::Struct(old), Node::Struct(new)) => {
                let kinds = [EditKind::AddedField, EditKind::RemovedField];
                self.compare_by_name(old, new, kinds, path);
            }
            (Node::Tuple(old), Node::Tuple(new)) if old.len() == new.len() => {
                self.compare_by_position(&numbered(old), &numbered(new), path);
            }
            _ => {
                let change = format!("was {old_node}, and is now {new_node}");
                self.record(EditKind::Breaking, path, &change);
            }
        }
    }

    /// Compares two nodes as lists of fields in postcard. Returns `false` if they are not both such
    /// lists.
    fn compare_postcard_fields(&mut self, old: NodeIndex, new: NodeIndex, path: &str) -> bool {
        let old_fields = self.old.written_fields(old);
        let new_fields = self.new.written_fields(new);
        match (old_fields.as_deref(), new_fields.as_deref()) {
            (Some(old), Some(new)) if old.len() == new.len() => {
                self.compare_by_position(old, new, path);
            }
            (Some(old), Some(new)) if let Some(field) = extra_field(new, old) => {
                self.record(EditKind::Breaking, &path_to(path, field), "is new");
            }
            (Some(old), Some(new)) if let Some(field) = extra_field(old, new) => {
                self.record(EditKind::Breaking, &path_to(path, field), "is missing");
            }
            // A struct with a single field has the encoding of that field.
            (Some([(_, only)]), _) => self.push(only.node, new, path.to_owned()),
            (_, Some([only])) => self.push(old, only.1.node, path_to(path, *only)),
            _ => return false,
        }
        true
    }

    fn compare_postcard_variants(&mut self, old: &[Part], new: &[Part], path: &str) {
        let old = numbered(old);
        let new = numbered(new);
        self.compare_by_position(&old, &new, path);
        if let Some(added) = new.get(old.len()) {
            self.record(EditKind::AddedVariant, &path_to(path, *added), "is new");
        }
        if let Some(removed) = old.get(new.len()) {
            let path = path_to(path, *removed);
            self.record(EditKind::RemovedVariant, &path, "is missing");
        }
    }

    /// Compares the parts at the positions that both lists have.
    fn compare_by_position(&mut self, old: &[Numbered<'_>], new: &[Numbered<'_>], path: &str) {
        let is_in = |part: &Part, parts: &[Numbered<'_>]| {
            parts.iter().any(|(_, other)| other.shares_name(part))
        };
        for (&before, &now) in old.iter().zip(new) {
            let (_, old_part) = before;
            let (_, new_part) = now;
            if !new_part.shares_name(old_part) && (is_in(old_part, new) || is_in(new_part, old)) {
                let change = format!("is now in the place of `{}`", path_to(path, before));
                return self.record(EditKind::Breaking, &path_to(path, now), &change);
            }
            self.push(old_part.node, new_part.node, path_to(path, now));
        }
    }

    /// Compares the fields or the variants of JSON. `kinds` are those of an addition and a removal.
    fn compare_by_name(&mut self, old: &[Part], new: &[Part], kinds: [EditKind; 2], path: &str) {
        let mut added = None;
        for part in new {
            let path = path_to(path, (0, part));
            match old.iter().find(|old| old.shares_name(part)) {
                Some(old) if old.names == part.names => self.push(old.node, part.node, path),
                // A schema does not tell which name is written, so an alias may hide a rename.
                Some(old) => {
                    let change = format!("was named `{}`", old.names.join("|"));
                    self.record(EditKind::Breaking, &path, &change);
                }
                None => added = added.or(Some(path)),
            }
        }
        let is_kept = |old: &Part| new.iter().any(|part| part.shares_name(old));
        let removed = old.iter().find(|old| !is_kept(old));
        let [addition, removal] = kinds;
        match (added, removed.map(|part| path_to(path, (0, part)))) {
            (Some(added), Some(removed)) => {
                let change = format!("has replaced `{removed}`");
                self.record(EditKind::Breaking, &added, &change);
            }
            (Some(added), None) => self.record(addition, &added, "is new"),
            (None, Some(removed)) => self.record(removal, &removed, "is missing"),
            (None, None) => {}
        }
    }
}

/// A field or a variant with its position, which stands for the name of a tuple's field.
type Numbered<'a> = (usize, &'a Part);

fn numbered(parts: &[Part]) -> Vec<Numbered<'_>> {
    parts.iter().enumerate().collect()
}

/// Returns a field of `longer` that `shorter` lacks, if `longer` has more fields. Returns `None` if
/// `shorter` may merely wrap those fields.
fn extra_field<'a>(longer: &[Numbered<'a>], shorter: &[Numbered<'_>]) -> Option<Numbered<'a>> {
    let is_shared = |field: &Part| shorter.iter().any(|(_, other)| other.shares_name(field));
    let may_wrap = shorter.len() == 1 && !longer.iter().any(|(_, field)| is_shared(field));
    if longer.len() <= shorter.len() || may_wrap {
        return None;
    }
    let mut fields = longer.iter().rev();
    let extra = fields.find(|(_, field)| !is_shared(field));
    extra.or(longer.last()).copied()
}

fn path_to(path: &str, (position, part): Numbered<'_>) -> String {
    let name = if part.names.is_empty() {
        position.to_string()
    } else {
        part.names.join("|")
    };
    let separator = if path.is_empty() { "" } else { "." };
    inside(path, &format!("{separator}{name}"))
}

/// Returns `path` with one more step. A long path loses its beginning.
fn inside(path: &str, step: &str) -> String {
    let path = format!("{path}{step}");
    let start = path.ceil_char_boundary(path.len().saturating_sub(PATH_BYTES_MAX));
    path[start..].to_owned()
}

impl fmt::Display for Encoding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Postcard => "postcard",
            Self::Json => "JSON",
            Self::Protobuf => "protobuf",
        })
    }
}

impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown => f.write_str("unknown"),
            Self::Scalar(Scalar::Unit) => f.write_str("empty"),
            Self::Scalar(Scalar::String) => f.write_str("a string"),
            Self::Scalar(scalar) => write!(f, "`{}`", format!("{scalar:?}").to_lowercase()),
            Self::Option(_) => f.write_str("an option"),
            Self::Sequence(_) => f.write_str("a list"),
            Self::Set(_) => f.write_str("a set"),
            Self::Inspected => f.write_str("a type with `tag` or `untagged`"),
            Self::Map(..) => f.write_str("a map"),
            Self::Tuple(fields) => write!(f, "a tuple of {} fields", fields.len()),
            Self::Struct(fields) => write!(f, "a struct of {} fields", fields.len()),
            Self::Enum(_) => f.write_str("an enum"),
        }
    }
}
