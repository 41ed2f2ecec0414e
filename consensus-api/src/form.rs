//! [`PayloadSchema`]: the grammar of a type's byte form, derived from the type alone. It lets two programs check whether they read each other's
//! commands.
//!
//! [`recorder`] derives it. It contains neither names nor the grouping of fields into structs, because the bytes contain neither.
//! Variants may have been added at the end of an enum, so two programs are compared by the variants that both know. Whether a value holds
//! a variant that the other program lacks is found by parsing its bytes with the other's grammar.

mod notes;
mod recorder;

use std::collections::BTreeSet;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The structure of a type's values, as far as it is known.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize, Debug)]
pub struct PayloadSchema {
    /// The first rule is that of the value itself. A rule has one sequence for each variant of an enum, otherwise a single one. An empty
    /// rule is unknown.
    rules: Vec<Vec<Sequence>>,
}

/// Parts that follow each other.
type Sequence = Vec<Part>;

/// The parts in the `postcard` format. Later versions may add more at the end.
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
    /// Its content follows this rule, if there is any.
    Option(u16),
    /// Each element follows this rule; an element of a map is a key and a value.
    List(u16),
    /// Followed by the variant of this rule that it names.
    Enum(u16),
    /// The rest is unknown.
    Unknown,
}

/// How much of what one program writes another one can read.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Reads {
    /// Nothing is safe: bytes that parse may mean something else.
    Nothing,
    /// All values but those with a variant that it does not know: see [`PayloadSchema::knows`].
    KnownVariants,
    /// All values, as far as the forms are known.
    All,
}

/// Deeper nested values are not checked.
const DEPTH_MAX: u32 = 64;

/// Why the parsing of a value stopped early.
enum End {
    UnknownVariant,
    Untold,
}

impl PayloadSchema {
    /// The form of this type. For most types this takes well below a millisecond.
    pub fn of<T: DeserializeOwned>() -> Self {
        recorder::record::<T>()
    }

    /// The form's own byte form, for other members.
    pub fn encode(&self) -> Vec<u8> {
        postcard::to_allocvec(self).unwrap_or_default()
    }

    /// Reads it back. A form that only a later version can read is unknown.
    pub fn decode(bytes: &[u8]) -> Self {
        postcard::from_bytes(bytes).unwrap_or_default()
    }

    /// Equal for equal forms; 0 if the form is unknown.
    pub fn digest(&self) -> u32 {
        if self.is_known() { crc32c::crc32c(&self.encode()).max(1) } else { 0 }
    }

    /// Whether at least the beginning is known.
    pub fn is_known(&self) -> bool {
        self.rule(0).is_some_and(|value| value[0].first() != Some(&Part::Unknown))
    }

    /// How much a program with this form can read of what a program with the other form writes.
    pub fn reads(&self, other: &Self) -> Reads {
        let (mut reads, mut seen, mut open) = (Reads::All, BTreeSet::new(), vec![(0, 0)]);
        while let Some((own, others)) = open.pop() {
            let (Some(variants), Some(written)) = (self.rule(own), other.rule(others)) else { continue };
            if !seen.insert((own, others)) {
                continue;
            }
            if variants.len() < written.len() {
                reads = Reads::KnownVariants;
            }
            for (own, others) in variants.iter().zip(written) {
                if !agree(own, others, &mut open) {
                    return Reads::Nothing;
                }
            }
        }
        reads
    }

    /// `false` if this value, in its byte form, holds an enum variant that this form lacks.
    pub fn knows(&self, mut value: &[u8]) -> bool {
        !matches!(self.skip_rule(0, 0, &mut value, 0), Err(End::UnknownVariant))
    }

    fn rule(&self, rule: u16) -> Option<&[Sequence]> {
        self.rules.get(usize::from(rule)).map(Vec::as_slice).filter(|variants| !variants.is_empty())
    }

    fn skip_rule(&self, rule: u16, variant: u64, bytes: &mut &[u8], depth: u32) -> Result<(), End> {
        let variants = self.rule(rule).filter(|_| depth <= DEPTH_MAX).ok_or(End::Untold)?;
        let variant = usize::try_from(variant).ok().and_then(|variant| variants.get(variant));
        variant.ok_or(End::UnknownVariant)?.iter().try_for_each(|part| self.skip(*part, bytes, depth + 1))
    }

    fn skip(&self, part: Part, bytes: &mut &[u8], depth: u32) -> Result<(), End> {
        match part {
            Part::Bool | Part::I8 | Part::U8 => skip_bytes(bytes, 1),
            Part::F32 => skip_bytes(bytes, 4),
            Part::F64 => skip_bytes(bytes, 8),
            Part::Char | Part::Text => {
                let len = number(bytes)?;
                skip_bytes(bytes, len)
            }
            Part::Option(rule) => match number(bytes)? {
                0 => Ok(()),
                _ => self.skip_rule(rule, 0, bytes, depth),
            },
            Part::List(rule) => {
                for _ in 0..number(bytes)? {
                    let before = bytes.len();
                    self.skip_rule(rule, 0, bytes, depth)?;
                    if bytes.len() == before {
                        break; // its elements have no bytes, however many there are
                    }
                }
                Ok(())
            }
            Part::Enum(rule) => {
                let variant = number(bytes)?;
                self.skip_rule(rule, variant, bytes, depth)
            }
            Part::Unknown => Err(End::Untold),
            _ => number(bytes).map(drop),
        }
    }
}

/// Whether the known parts are equal. The rules that they refer to are added to `open`, to be compared later.
fn agree(own: &[Part], others: &[Part], open: &mut Vec<(u16, u16)>) -> bool {
    for at in 0..own.len().max(others.len()) {
        match (own.get(at), others.get(at)) {
            (Some(Part::Unknown), _) | (_, Some(Part::Unknown)) => return true,
            (Some(Part::Option(own)), Some(Part::Option(others)))
            | (Some(Part::List(own)), Some(Part::List(others)))
            | (Some(Part::Enum(own)), Some(Part::Enum(others))) => open.push((*own, *others)),
            (own, others) if own == others => {}
            _ => return false,
        }
    }
    true
}

fn skip_bytes(bytes: &mut &[u8], len: u64) -> Result<(), End> {
    let rest = usize::try_from(len).ok().and_then(|len| bytes.get(len..));
    *bytes = rest.ok_or(End::Untold)?;
    Ok(())
}

/// Reads a variable-length number; only its lowest 64 bits count.
fn number(bytes: &mut &[u8]) -> Result<u64, End> {
    let mut number = 0;
    for shift in (0..).step_by(7) {
        let (byte, rest) = bytes.split_first().ok_or(End::Untold)?;
        *bytes = rest;
        number |= u64::from(byte & 0x7f).checked_shl(shift).unwrap_or_default();
        if byte & 0x80 == 0 {
            break;
        }
    }
    Ok(number)
}

#[cfg(test)]
mod tests;
