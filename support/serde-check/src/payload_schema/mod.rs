//! [`PayloadSchema`]: the schema by which members check whether they can decode each other's
//! commands. It has a [`TypeSchema`], and the grammar of the type's postcard encoding.
//!
//! [`recorder`] derives the grammar. It has neither names nor the grouping of fields into structs,
//! because the encoding has neither. Members and backups of release 0.1.3 have only the grammar. A
//! newer program may have appended variants to an enum, so two grammars are compared by their common
//! variants. To find out whether a value holds a variant that another program lacks, the value's
//! bytes are parsed with that program's grammar.

mod draft;
mod recorder;

use std::collections::BTreeSet;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::round_trip::Format;
use crate::type_schema::{EditKind, TypeSchema};

/// The schema of a type's encoding, as far as it could be derived.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct PayloadSchema {
    /// The grammar's rules; rule 0 describes the whole value. A rule has one sequence per variant
    /// for an enum, and otherwise a single sequence. An empty rule is unknown.
    rules: Vec<Vec<Sequence>>,
    named: TypeSchema,
}

impl From<TypeSchema> for PayloadSchema {
    /// Returns a schema without a grammar.
    fn from(named: TypeSchema) -> Self {
        Self {
            rules: Vec::new(),
            named,
        }
    }
}

/// Consecutive parts of an encoding.
type Sequence = Vec<Part>;

/// An element of the postcard format. Schemas are sent between members, so new variants must go at
/// the end.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Debug)]
enum Part {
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
    Text,
    /// An optional value, described by the rule with this index.
    Option(u16),
    /// A list whose elements are described by the rule with this index. An element of a map is a
    /// key and a value.
    List(u16),
    /// A variant index, followed by that variant of the rule with this index.
    Enum(u16),
    /// The unknown remainder of a sequence.
    Unknown,
}

/// The values that a reader can decode, given its own schema and the writer's schema.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Reads {
    /// No value is safe: bytes that parse may have a different meaning.
    Nothing,
    /// All values except those with an enum variant that the reader lacks; see
    /// [`PayloadSchema::knows`].
    KnownVariants,
    /// All values, as far as the schemas are known.
    All,
}

/// The maximum nesting depth that is checked.
const DEPTH_MAX: u32 = 64;

/// The reason why parsing a value stopped early.
enum ParseStop {
    /// The value holds an enum variant that the schema lacks.
    UnknownVariant,
    /// The schema is unknown at this position, the value is nested too deeply, or the bytes end.
    Undetermined,
}

impl PayloadSchema {
    /// Derives the schema of `T` in postcard. For most types this takes well below 1 ms.
    pub fn of<T: DeserializeOwned + 'static>() -> Self {
        Self {
            named: TypeSchema::of::<T>(Format::Postcard),
            ..recorder::record::<T>()
        }
    }

    /// Returns the part of the schema that has names.
    pub const fn named(&self) -> &TypeSchema {
        &self.named
    }

    /// Encodes the schema. Release 0.1.3 ignores the bytes after the grammar.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = self.encode_grammar();
        if self.named.is_known() {
            bytes.extend(self.named.encode());
        }
        bytes
    }

    fn encode_grammar(&self) -> Vec<u8> {
        postcard::to_allocvec(&self.rules).unwrap_or_default()
    }

    /// Decodes a schema. Returns the unknown schema if only a later version can decode the bytes.
    pub fn decode(bytes: &[u8]) -> Self {
        postcard::take_from_bytes(bytes).map_or_default(|(rules, rest)| Self {
            rules,
            named: TypeSchema::decode(rest),
        })
    }

    /// Returns a checksum that is equal for equal grammars, and 0 for the unknown grammar.
    pub fn digest(&self) -> u32 {
        if self.is_known() {
            crc32c::crc32c(&self.encode_grammar()).max(1)
        } else {
            0
        }
    }

    /// Returns whether at least the first part of the grammar is known.
    pub fn is_known(&self) -> bool {
        self.rule(0)
            .is_some_and(|value| value[0].first() != Some(&Part::Unknown))
    }

    /// Returns which values a program with this schema can decode, of the values written by a
    /// program with the schema `other`. Additional fields in JSON count as readable.
    pub fn reads(&self, other: &Self) -> Reads {
        let edits = other.named.edits_since(&self.named);
        let by_names = edits.iter().map(|edit| match edit.kind {
            EditKind::Breaking => Reads::Nothing,
            EditKind::AddedVariant => Reads::KnownVariants,
            EditKind::RemovedVariant | EditKind::AddedField | EditKind::RemovedField => Reads::All,
        });
        by_names.fold(self.reads_grammar(other), Reads::min)
    }

    fn reads_grammar(&self, other: &Self) -> Reads {
        let mut reads = Reads::All;
        let mut seen = BTreeSet::new();
        // Pairs of a reader's rule and a writer's rule that describe the same position.
        let mut pending = vec![(0, 0)];
        while let Some((reader, writer)) = pending.pop() {
            let (Some(variants), Some(written)) = (self.rule(reader), other.rule(writer)) else {
                continue;
            };
            if !seen.insert((reader, writer)) {
                continue;
            }
            if variants.len() < written.len() {
                reads = Reads::KnownVariants;
            }
            for (reader, writer) in variants.iter().zip(written) {
                if !sequences_match(reader, writer, &mut pending) {
                    return Reads::Nothing;
                }
            }
        }
        reads
    }

    /// Returns `false` if `value` in postcard holds an enum variant that this schema lacks.
    pub fn knows(&self, mut value: &[u8]) -> bool {
        !matches!(
            self.skip_rule(0, 0, &mut value, 0),
            Err(ParseStop::UnknownVariant)
        )
    }

    /// Returns the sequences of a rule, or `None` if the rule is unknown.
    fn rule(&self, rule: u16) -> Option<&[Sequence]> {
        self.rules
            .get(usize::from(rule))
            .map(Vec::as_slice)
            .filter(|variants| !variants.is_empty())
    }

    /// Advances `bytes` past a value that follows `variant` of `rule`.
    fn skip_rule(
        &self,
        rule: u16,
        variant: u64,
        bytes: &mut &[u8],
        depth: u32,
    ) -> Result<(), ParseStop> {
        if depth > DEPTH_MAX {
            return Err(ParseStop::Undetermined);
        }
        let variants = self.rule(rule).ok_or(ParseStop::Undetermined)?;
        let variant = usize::try_from(variant).map_err(|_| ParseStop::UnknownVariant)?;
        let sequence = variants.get(variant).ok_or(ParseStop::UnknownVariant)?;
        for part in sequence {
            self.skip(*part, bytes, depth + 1)?;
        }
        Ok(())
    }

    /// Advances `bytes` past `part`.
    fn skip(&self, part: Part, bytes: &mut &[u8], depth: u32) -> Result<(), ParseStop> {
        match part {
            Part::Bool | Part::I8 | Part::U8 => skip_bytes(bytes, 1),
            Part::F32 => skip_bytes(bytes, 4),
            Part::F64 => skip_bytes(bytes, 8),
            Part::Char | Part::Text => {
                let len = read_varint(bytes)?;
                skip_bytes(bytes, len)
            }
            Part::Option(rule) => match read_varint(bytes)? {
                0 => Ok(()),
                _ => self.skip_rule(rule, 0, bytes, depth),
            },
            Part::List(rule) => {
                for _ in 0..read_varint(bytes)? {
                    let before = bytes.len();
                    self.skip_rule(rule, 0, bytes, depth)?;
                    if bytes.len() == before {
                        break; // the elements take 0 bytes, so their count is irrelevant
                    }
                }
                Ok(())
            }
            Part::Enum(rule) => {
                let variant = read_varint(bytes)?;
                self.skip_rule(rule, variant, bytes, depth)
            }
            Part::Unknown => Err(ParseStop::Undetermined),
            // Integers of more than eight bits are varints.
            _ => read_varint(bytes).map(drop),
        }
    }
}

/// Returns whether the known parts of two sequences are equal. Adds each pair of rules that the
/// parts refer to, the reader's rule first, to `pending` for later comparison.
fn sequences_match(reader: &[Part], writer: &[Part], pending: &mut Vec<(u16, u16)>) -> bool {
    for at in 0..reader.len().max(writer.len()) {
        match (reader.get(at), writer.get(at)) {
            (Some(Part::Unknown), _) | (_, Some(Part::Unknown)) => return true,
            (Some(Part::Option(reader)), Some(Part::Option(writer)))
            | (Some(Part::List(reader)), Some(Part::List(writer)))
            | (Some(Part::Enum(reader)), Some(Part::Enum(writer))) => {
                pending.push((*reader, *writer));
            }
            (reader, writer) if reader == writer => {}
            _ => return false,
        }
    }
    true
}

fn skip_bytes(bytes: &mut &[u8], len: u64) -> Result<(), ParseStop> {
    let rest = usize::try_from(len).ok().and_then(|len| bytes.get(len..));
    *bytes = rest.ok_or(ParseStop::Undetermined)?;
    Ok(())
}

/// Reads a varint, and returns its lowest 64 bits.
fn read_varint(bytes: &mut &[u8]) -> Result<u64, ParseStop> {
    let mut number = 0;
    for shift in (0..).step_by(7) {
        let (byte, rest) = bytes.split_first().ok_or(ParseStop::Undetermined)?;
        *bytes = rest;
        number |= u64::from(byte & 0x7f)
            .checked_shl(shift)
            .unwrap_or_default();
        if byte & 0x80 == 0 {
            break;
        }
    }
    Ok(number)
}

#[cfg(test)]
mod tests;
