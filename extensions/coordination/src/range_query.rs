//! [`RangeQuery`]: reads keys, now or at an earlier revision.

use std::cmp::Ordering;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::key_range::KeyRange;
use crate::key_value::KeyValue;
use crate::revision::Revision;

/// A read of some keys.
///
/// ```
/// use quorate_coordination::{KeyRange, RangeQuery, Revision};
///
/// let page = RangeQuery::new(KeyRange::prefix("jobs/")).at(Revision(120)).limit(500);
/// ```
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RangeQuery {
    pub(crate) range: KeyRange,
    pub(crate) revision: Option<Revision>,
    pub(crate) limit: Option<u64>,
    pub(crate) order: Option<(OrderBy, Direction)>,
    pub(crate) mod_revisions: (Revision, Revision),
    pub(crate) create_revisions: (Revision, Revision),
    pub(crate) detail: Detail,
}

/// What is read of each key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Detail {
    /// Everything.
    Full,
    /// Everything but the value.
    WithoutValues,
    /// Nothing: only how many keys there are.
    Count,
}

/// By what the answer is sorted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum OrderBy {
    /// The key. The default, ascending.
    Key,
    /// How often it was put.
    Version,
    /// When it was created.
    CreateRevision,
    /// When it was put last.
    ModRevision,
    /// The value.
    Value,
}

/// Which end comes first.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Direction {
    /// The lowest.
    Ascending,
    /// The highest.
    Descending,
}

const ANY: (Revision, Revision) = (Revision::ZERO, Revision(u64::MAX));

impl RangeQuery {
    /// Reads all of these keys as they are now.
    pub fn new(range: impl Into<KeyRange>) -> Self {
        Self {
            range: range.into(),
            revision: None,
            limit: None,
            order: None,
            mod_revisions: ANY,
            create_revisions: ANY,
            detail: Detail::Full,
        }
    }

    /// Reads them as they were at this revision.
    #[must_use]
    pub fn at(mut self, revision: Revision) -> Self {
        self.revision = Some(revision);
        self
    }

    /// Returns at most so many, the first ones in the order asked for.
    #[must_use]
    pub fn limit(mut self, limit: u64) -> Self {
        self.limit = Some(limit);
        self
    }

    /// Sorts the answer.
    #[must_use]
    pub fn order(mut self, by: OrderBy, direction: Direction) -> Self {
        self.order = Some((by, direction)).filter(|order| *order != (OrderBy::Key, Direction::Ascending));
        self
    }

    /// Returns only keys that were put last in these revisions, both included. [`RangeAnswer::count`] counts the others too.
    #[must_use]
    pub fn put_within(mut self, first: Revision, last: Revision) -> Self {
        self.mod_revisions = (first, last);
        self
    }

    /// Returns only keys that were created in these revisions, both included. [`RangeAnswer::count`] counts the others too.
    #[must_use]
    pub fn created_within(mut self, first: Revision, last: Revision) -> Self {
        self.create_revisions = (first, last);
        self
    }

    /// Returns less than everything.
    #[must_use]
    pub fn detail(mut self, detail: Detail) -> Self {
        self.detail = detail;
        self
    }

    /// Whether a key that is in the range belongs to the answer.
    pub(crate) fn includes(&self, pair: &KeyValue) -> bool {
        let within = |(first, last), revision| first <= revision && revision <= last;
        within(self.mod_revisions, pair.mod_revision) && within(self.create_revisions, pair.create_revision)
    }

    /// The order of two keys in the answer.
    pub(crate) fn compare(&self, one: &KeyValue, other: &KeyValue) -> Ordering {
        let Some((by, direction)) = self.order else { return one.key.cmp(&other.key) };
        let ascending = match by {
            OrderBy::Key => one.key.cmp(&other.key),
            OrderBy::Version => one.version.cmp(&other.version),
            OrderBy::CreateRevision => one.create_revision.cmp(&other.create_revision),
            OrderBy::ModRevision => one.mod_revision.cmp(&other.mod_revision),
            OrderBy::Value => one.value.cmp(&other.value),
        };
        match direction {
            Direction::Ascending => ascending,
            Direction::Descending => ascending.reverse(),
        }
    }
}

/// What a [`RangeQuery`] found.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct RangeAnswer {
    /// The store's revision. Changes after it are not in the answer, so a watch continues with the next one.
    pub revision: Revision,
    /// The keys.
    pub pairs: Vec<KeyValue>,
    /// Whether the limit left any out.
    pub has_more: bool,
    /// How many keys the range holds at the revision asked for, whatever the limit says.
    pub count: u64,
}

/// Like a [`RangeAnswer`], but it shares the keys with the store: each takes 8 bytes, and has its value whatever the [`Detail`] says.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Selection {
    /// The store's revision.
    pub revision: Revision,
    /// The keys.
    pub pairs: Vec<Arc<KeyValue>>,
    /// Whether the limit left any out.
    pub has_more: bool,
    /// How many keys the range holds at the revision asked for, whatever the limit says.
    pub count: u64,
}
