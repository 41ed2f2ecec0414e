//! The properties that the simulation checks, and [`Findings`], the results of a run.

use std::collections::BTreeMap;

use testkit::simulator::Violation;

/// A checked property, identified by the text that a violation reports.
pub(super) type Law = &'static str;

pub(super) const ANSWERS: Law = "each command is answered as the model answers it";
pub(super) const STATES: Law = "each replica holds the keys and leases of the model";
pub(super) const READS: Law = "a read sees what the model held at its revision";
pub(super) const REAL_TIME: Law = "the order of calls by revision agrees with real time";

pub(super) const FILTER: Law = "a watch shows only its keys";
pub(super) const ORDERED: Law = "a watch shows changes in the order of revisions";
pub(super) const UNIQUE: Law = "a watch shows no change twice";
pub(super) const ATOMIC: Law = "a watch shows the changes of a revision together";
pub(super) const RELIABLE: Law = "a watch misses no change";
pub(super) const RESUMABLE: Law = "a watch begins at the revision asked for";
pub(super) const BOOKMARKABLE: Law = "progress is the revision up to which a watch has shown everything";
pub(super) const PREVIOUS: Law = "an event holds the key as it is and as it was before";
pub(super) const COMPACTED: Law = "a watch is refused only for revisions that were compacted";
pub(super) const WOKEN: Law = "a watcher is woken for its changes";

pub(super) const NOT_EARLY: Law = "no lease ends early";
pub(super) const LOST_FIRST: Law = "a holder has lost its lease before that ends";
pub(super) const ENDS: Law = "a lease that nobody renews ends once faults stop";

#[rustfmt::skip] // by subject
pub(super) const ALL: [Law; 17] = [
    ANSWERS, STATES, READS, REAL_TIME,
    FILTER, ORDERED, UNIQUE, ATOMIC, RELIABLE, RESUMABLE, BOOKMARKABLE, PREVIOUS, COMPACTED, WOKEN,
    NOT_EARLY, LOST_FIRST, ENDS,
];

/// The first violation of a run, and the coverage counters.
#[derive(Default, Debug)]
pub(super) struct Findings {
    /// If set, the only property that is checked.
    pub(super) only: Option<Law>,
    pub(super) violation: Option<Violation>,
    pub(super) counts: BTreeMap<&'static str, u64>,
}

impl Findings {
    pub(super) fn checks(&self, law: Law) -> bool {
        self.only.is_none_or(|only| only == law)
    }

    pub(super) fn require(&mut self, law: Law, holds: bool, what: impl FnOnce() -> String) {
        if !holds && self.checks(law) {
            self.violation.get_or_insert_with(|| Violation { property: law, what: what() });
        }
    }

    pub(super) fn count(&mut self, what: &'static str) {
        self.count_if(true, what);
    }

    pub(super) fn count_if(&mut self, happened: bool, what: &'static str) {
        *self.counts.entry(what).or_default() += u64::from(happened);
    }
}
