//! [`Condition`]: a comparison that guards a transaction (etcd's `Compare`).

use std::cmp::Ordering;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::key_range::KeyRange;
use crate::key_value::KeyValue;
use crate::revision::Revision;

/// A comparison that must hold for each key of a range. A range without keys is treated as a single
/// missing key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Condition {
    pub(crate) range: KeyRange,
    pub(crate) property: Property,
    pub(crate) relation: Relation,
}

/// The property of a key that is compared, with the operand. For a missing key each number is 0,
/// and every value comparison fails.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Property {
    /// The number of puts since the key was created.
    Version(i64),
    /// The revision that created the key.
    CreateRevision(i64),
    /// The revision of the key's last put.
    ModRevision(i64),
    /// The key's value.
    Value(Bytes),
    /// The ID of the key's lease, or 0 for no lease.
    Lease(i64),
}

/// The comparison operator of a [`Condition`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Relation {
    /// The property equals the operand.
    Equal,
    /// The property differs from the operand.
    NotEqual,
    /// The property is greater than the operand.
    Greater,
    /// The property is less than the operand.
    Less,
}

impl Condition {
    /// Creates a condition that compares `property` of each key in `range` by `relation`.
    pub fn new(range: impl Into<KeyRange>, relation: Relation, property: Property) -> Self {
        Self {
            range: range.into(),
            property,
            relation,
        }
    }

    /// Creates a condition that holds if `range` contains no key.
    pub fn missing(range: impl Into<KeyRange>) -> Self {
        Self::new(range, Relation::Equal, Property::Version(0))
    }

    /// Creates a condition that holds if `range` contains a key.
    pub fn exists(range: impl Into<KeyRange>) -> Self {
        Self::new(range, Relation::Greater, Property::Version(0))
    }

    /// Creates a condition that holds if the `mod_revision` of each key in `range` equals
    /// `revision`.
    pub fn unchanged_since(range: impl Into<KeyRange>, revision: Revision) -> Self {
        Self::new(
            range,
            Relation::Equal,
            Property::ModRevision(signed(revision.0)),
        )
    }

    /// Creates a condition that holds if each key in `range` has `value`.
    pub fn value(range: impl Into<KeyRange>, value: impl Into<Bytes>) -> Self {
        Self::new(range, Relation::Equal, Property::Value(value.into()))
    }

    /// Evaluates the condition for a single key. `None` is a missing key.
    pub(crate) fn holds_for(&self, pair: Option<&KeyValue>) -> bool {
        let property_or_zero =
            |number: fn(&KeyValue) -> u64| pair.map_or(0, |pair| signed(number(pair)));
        let order = match &self.property {
            Property::Version(number) => property_or_zero(|pair| pair.version).cmp(number),
            Property::CreateRevision(number) => {
                property_or_zero(|pair| pair.create_revision.0).cmp(number)
            }
            Property::ModRevision(number) => {
                property_or_zero(|pair| pair.mod_revision.0).cmp(number)
            }
            Property::Lease(number) => pair
                .and_then(|pair| pair.lease)
                .map_or(0, |lease| lease.0)
                .cmp(number),
            Property::Value(value) => match pair {
                Some(pair) => pair.value.cmp(value),
                None => return false,
            },
        };
        match self.relation {
            Relation::Equal => order == Ordering::Equal,
            Relation::NotEqual => order != Ordering::Equal,
            Relation::Greater => order == Ordering::Greater,
            Relation::Less => order == Ordering::Less,
        }
    }
}

/// Converts a version or a revision to the signed type of operands, which is that of etcd.
fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_key_compares_as_zero_and_fails_value_comparisons() {
        let holds = |relation, property| Condition::new("a", relation, property).holds_for(None);
        assert!(
            holds(Relation::Equal, Property::Version(0))
                && holds(Relation::Equal, Property::Lease(0))
        );
        assert!(holds(Relation::Less, Property::ModRevision(1)));
        for relation in [
            Relation::Equal,
            Relation::NotEqual,
            Relation::Greater,
            Relation::Less,
        ] {
            assert!(
                !holds(relation, Property::Value(Bytes::new())),
                "{relation:?}"
            );
        }
    }
}
