//! [`Draft`]: the state of a schema while the recorder derives it.
//!
//! A schema is a grammar. A *rule* describes the whole value, an enum, or the content of an option
//! or list. A rule has one *sequence* of parts, or one for each variant of an enum.

use std::collections::BTreeMap;

use super::{Part, Sequence};

/// The position of a sequence in [`Draft::rules`].
#[derive(Clone, Copy)]
pub(super) struct SequenceId {
    pub(super) rule: usize,
    pub(super) sequence: usize,
}

/// A variant of an enum in [`Draft::enums`].
#[derive(Clone, Copy)]
pub(super) struct VariantId {
    pub(super) enum_index: usize,
    pub(super) variant: usize,
}

/// A partly derived schema, with the state of the search for enum variants that are not recorded
/// yet.
#[derive(Default)]
pub(super) struct Draft {
    pub(super) rules: Vec<Vec<Sequence>>,
    /// The number of sequences in `rules`.
    pub(super) sequences: u32,
    /// The number of parts recorded in all sequences.
    pub(super) parts: u32,
    /// The sequences that are being recorded, innermost last.
    pub(super) open: Vec<SequenceId>,
    /// The enums that have a rule, in the order in which they were found.
    pub(super) enums: Vec<Enum>,
    /// The variants of each enum, keyed by the type name of the enum's visitor.
    pub(super) variants: BTreeMap<&'static str, Variants>,
    /// The variants to choose once, to reach an enum with variants that are not recorded yet.
    /// The keys are indices in `enums`.
    pub(super) path: BTreeMap<usize, usize>,
    /// The structs around the current position, by the type names of their visitors.
    pub(super) enclosing_structs: Vec<&'static str>,
    /// The remaining budget of deserializer calls.
    pub(super) calls_left: u32,
    /// Whether an enum turned out to have fewer variants than it declared.
    pub(super) is_miscounted: bool,
}

/// An enum with its rule.
pub(super) struct Enum {
    pub(super) name: &'static str,
    pub(super) rule: usize,
    /// The enclosing enum and variant in which this enum was first seen.
    pub(super) seen_in: Option<VariantId>,
    /// Whether a variant of this enum is being recorded.
    pub(super) is_open: bool,
    /// Whether the search has failed to reach the enum's remaining variants.
    pub(super) is_given_up: bool,
}

/// The search state for the variants of an enum.
#[derive(Default)]
pub(super) struct Variants {
    /// The declared number of variants. Aliases can make the number too high.
    pub(super) count: usize,
    /// A variant with which a recursive value ends.
    pub(super) terminal: Option<usize>,
    /// The number of variants tried in the search for `terminal`.
    pub(super) tried: usize,
}

impl Draft {
    /// Returns whether the enum has unrecorded variants that can be recorded now.
    pub(super) fn has_unrecorded_variants(&self, enumeration: &Enum) -> bool {
        !enumeration.is_open
            && !enumeration.is_given_up
            && self.rules[enumeration.rule].len() < self.variants[enumeration.name].count
    }

    /// Adds a rule, and opens its first sequence.
    pub(super) fn begin_rule(&mut self) -> SequenceId {
        self.rules.push(Vec::new());
        self.begin_sequence(self.rules.len() - 1)
    }

    /// Adds an empty sequence to `rule`, and opens that sequence.
    pub(super) fn begin_sequence(&mut self, rule: usize) -> SequenceId {
        let sequence = self.rules[rule].len();
        let id = SequenceId { rule, sequence };
        self.rules[rule].push(Vec::new());
        self.sequences += 1;
        self.open.push(id);
        id
    }

    /// Closes the open sequences at the end of a value, or where the rest is unknown.
    pub(super) fn end(&mut self, is_complete: bool) {
        if !is_complete {
            for id in &self.open {
                self.rules[id.rule][id.sequence].push(Part::Unknown);
            }
        }
        self.open.clear();
        for enumeration in &mut self.enums {
            enumeration.is_open = false;
        }
        self.enclosing_structs.clear();
    }

    /// Sets `path` to the variants of the enclosing enums that lead to the enum `target`.
    pub(super) fn find_path_to(&mut self, target: Option<usize>) {
        self.path.clear();
        let mut next = target;
        while let Some(inner) = next
            && let Some(outer) = self.enums[inner].seen_in
        {
            self.path.insert(outer.enum_index, outer.variant);
            next = Some(outer.enum_index);
        }
    }

    /// Marks the rule of the enum `target` as unknown, because its remaining variants cannot be
    /// reached.
    pub(super) fn give_up(&mut self, target: usize) {
        self.enums[target].is_given_up = true;
        self.rules[self.enums[target].rule].clear();
    }

    /// Returns the index of the enum `name`. If the enum is new and `is_recording`, adds it with
    /// its enclosing variant `seen_in`.
    pub(super) fn find_enum(
        &mut self,
        name: &'static str,
        is_recording: bool,
        seen_in: Option<VariantId>,
    ) -> Option<usize> {
        let found = self
            .enums
            .iter()
            .position(|enumeration| enumeration.name == name);
        if found.is_some() || !is_recording {
            return found;
        }
        let rule = self.rules.len();
        self.rules.push(Vec::new());
        self.enums.push(Enum {
            name,
            rule,
            seen_in,
            is_open: false,
            is_given_up: false,
        });
        Some(self.enums.len() - 1)
    }

    /// Returns the variant to choose next, and whether that variant is not recorded yet.
    /// `found` is the index of the enum `name` in `enums`, if the enum has a rule.
    pub(super) fn choose(&mut self, name: &'static str, found: Option<usize>) -> (usize, bool) {
        if let Some(found) = found {
            if self.has_unrecorded_variants(&self.enums[found]) {
                return (self.rules[self.enums[found].rule].len(), true);
            }
            if let Some(variant) = self.path.remove(&found) {
                return (variant, false);
            }
        }
        let variants = self.variants.entry(name).or_default();
        if let Some(terminal) = variants.terminal {
            return (terminal, false);
        }
        // No value of this enum has been completed yet, so try the variants in rotation.
        let variant = variants.tried % variants.count.max(1);
        variants.tried += 1;
        (variant, false)
    }
}
