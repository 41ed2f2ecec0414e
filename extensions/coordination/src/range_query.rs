//! [`RangeQuery`]: a read of a key range at the current or an earlier revision.

use std::cmp::Ordering;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::key_range::KeyRange;
use crate::key_value::KeyValue;
use crate::revision::Revision;

/// A read of a key range, with optional revision, limit, order and filters.
///
/// ```
/// use quorate_coordination::{KeyRange, RangeQuery, Revision};
///
/// let page = RangeQuery::new(KeyRange::prefix("jobs/")).at(Revision(120)).limit(500);
/// ```
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RangeQuery {
    pub(crate) range: KeyRange,
    /// The revision to read at; `None` for the current revision.
    pub(crate) revision: Option<Revision>,
    pub(crate) limit: Option<u64>,
    /// `None` for ascending key order, which needs no sorting.
    pub(crate) order: Option<(OrderBy, Direction)>,
    /// The lowest and the highest `mod_revision` of the returned keys.
    pub(crate) mod_revisions: (Revision, Revision),
    /// The lowest and the highest `create_revision` of the returned keys.
    pub(crate) create_revisions: (Revision, Revision),
    pub(crate) detail: Detail,
}

/// The fields that a [`RangeQuery`] returns for each key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Detail {
    /// All fields.
    Full,
    /// All fields except the value.
    WithoutValues,
    /// No keys, only their count.
    Count,
}

/// The sort field of a [`RangeQuery`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum OrderBy {
    /// The key. Ascending key order is the default.
    Key,
    /// The number of puts since the key was created.
    Version,
    /// The revision that created the key.
    CreateRevision,
    /// The revision of the last put.
    ModRevision,
    /// The value.
    Value,
}

/// The sort direction of a [`RangeQuery`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Direction {
    /// Lowest first.
    Ascending,
    /// Highest first.
    Descending,
}

const ALL_REVISIONS: (Revision, Revision) = (Revision::ZERO, Revision(u64::MAX));

impl RangeQuery {
    /// Creates a query for all keys of `range` at the current revision.
    pub fn new(range: impl Into<KeyRange>) -> Self {
        Self {
            range: range.into(),
            revision: None,
            limit: None,
            order: None,
            mod_revisions: ALL_REVISIONS,
            create_revisions: ALL_REVISIONS,
            detail: Detail::Full,
        }
    }

    /// Reads the keys as of `revision`.
    #[must_use]
    pub fn at(mut self, revision: Revision) -> Self {
        self.revision = Some(revision);
        self
    }

    /// Limits the response to the first `limit` keys in the requested order.
    #[must_use]
    pub fn limit(mut self, limit: u64) -> Self {
        self.limit = Some(limit);
        self
    }

    /// Sets the sort order.
    #[must_use]
    pub fn order(mut self, by: OrderBy, direction: Direction) -> Self {
        self.order = match (by, direction) {
            (OrderBy::Key, Direction::Ascending) => None,
            order => Some(order),
        };
        self
    }

    /// Keeps only keys whose `mod_revision` is in `first..=last`. [`RangeAnswer::count`] ignores
    /// this filter.
    #[must_use]
    pub fn put_within(mut self, first: Revision, last: Revision) -> Self {
        self.mod_revisions = (first, last);
        self
    }

    /// Keeps only keys whose `create_revision` is in `first..=last`. [`RangeAnswer::count`] ignores
    /// this filter.
    #[must_use]
    pub fn created_within(mut self, first: Revision, last: Revision) -> Self {
        self.create_revisions = (first, last);
        self
    }

    /// Selects the fields to return.
    #[must_use]
    pub fn detail(mut self, detail: Detail) -> Self {
        self.detail = detail;
        self
    }

    /// Returns true if `pair` passes the revision filters.
    pub(crate) fn includes(&self, pair: &KeyValue) -> bool {
        let within = |(first, last), revision| first <= revision && revision <= last;
        within(self.mod_revisions, pair.mod_revision)
            && within(self.create_revisions, pair.create_revision)
    }

    /// Compares two keys in the requested sort order.
    pub(crate) fn compare(&self, one: &KeyValue, other: &KeyValue) -> Ordering {
        let Some((by, direction)) = self.order else {
            return one.key.cmp(&other.key);
        };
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

/// The response to a [`RangeQuery`].
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct RangeAnswer {
    /// The store's revision. The response reflects no later change, so a watch can continue at the
    /// next revision.
    pub revision: Revision,
    /// The matching key-value pairs.
    pub pairs: Vec<KeyValue>,
    /// Whether the limit truncated `pairs`.
    pub has_more: bool,
    /// The number of keys in the range at the requested revision, regardless of the limit.
    pub count: u64,
}

/// A zero-copy [`RangeAnswer`]. Each pair is an 8-byte pointer into the store, and includes its
/// value regardless of [`Detail`].
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Selection {
    /// The store's revision.
    pub revision: Revision,
    /// The matching key-value pairs.
    pub pairs: Vec<Arc<KeyValue>>,
    /// Whether the limit truncated `pairs`.
    pub has_more: bool,
    /// The number of keys in the range at the requested revision, regardless of the limit.
    pub count: u64,
}
