//! The properties that the simulation checks, and [`Findings`], the results of a run.

use std::collections::BTreeMap;

use quorate_testkit::simulator::Violation;

/// A checked property, identified by the text that a violation reports.
pub(super) type Property = &'static str;

pub(super) const RESPONSES: Property = "each response equals the model's response";
pub(super) const STATES: Property = "each replica holds the keys and leases of the model";
pub(super) const READS: Property = "a read returns the model's keys at its revision";
pub(super) const REAL_TIME: Property = "the order of calls by revision agrees with real time";

pub(super) const FILTER: Property = "a watch delivers only its keys";
pub(super) const ORDERED: Property = "a watch delivers changes in the order of revisions";
pub(super) const UNIQUE: Property = "a watch delivers no change twice";
pub(super) const ATOMIC: Property = "a watch delivers the changes of a revision together";
pub(super) const RELIABLE: Property = "a watch misses no change";
pub(super) const RESUMABLE: Property = "a watch begins at the requested revision";
pub(super) const BOOKMARKABLE: Property =
    "progress is the revision up to which a watch has delivered everything";
pub(super) const PREVIOUS: Property = "an event has the current and the previous key-value pair";
pub(super) const COMPACTED: Property = "a watch is rejected only for revisions that were compacted";
pub(super) const WOKEN: Property = "a watcher is woken for its changes";

pub(super) const NOT_EARLY: Property = "no lease expires early";
pub(super) const LOST_FIRST: Property =
    "a holder considers its lease lost before the lease expires";
pub(super) const ENDS: Property = "a lease that nobody renews expires once faults stop";

#[rustfmt::skip] // by subject
pub(super) const ALL: [Property; 17] = [
    RESPONSES, STATES, READS, REAL_TIME,
    FILTER, ORDERED, UNIQUE, ATOMIC, RELIABLE, RESUMABLE, BOOKMARKABLE, PREVIOUS, COMPACTED, WOKEN,
    NOT_EARLY, LOST_FIRST, ENDS,
];

/// The first violation of a run, and the coverage counters.
#[derive(Default, Debug)]
pub(super) struct Findings {
    /// If set, the only property that is checked.
    pub(super) only: Option<Property>,
    pub(super) violation: Option<Violation>,
    pub(super) counts: BTreeMap<&'static str, u64>,
}

impl Findings {
    pub(super) fn checks(&self, property: Property) -> bool {
        self.only.is_none_or(|only| only == property)
    }

    pub(super) fn require(
        &mut self,
        property: Property,
        holds: bool,
        what: impl FnOnce() -> String,
    ) {
        if !holds && self.checks(property) {
            self.violation.get_or_insert_with(|| Violation {
                property,
                what: what(),
            });
        }
    }

    pub(super) fn count(&mut self, what: &'static str) {
        self.count_if(true, what);
    }

    pub(super) fn count_if(&mut self, happened: bool, what: &'static str) {
        *self.counts.entry(what).or_default() += u64::from(happened);
    }
}
