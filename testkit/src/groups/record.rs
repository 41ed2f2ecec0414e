//! [`Record`]: what the operator has decided and what the checkers have seen. It outlasts every crash.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::time::Duration;

use consensus_api::{GroupId, NodeId, StoreId};

use super::history::History;
use super::law::Law;
use super::plan::Plan;
use crate::kernel::coverage::{Counts, hit};

/// A law that did not hold, and what was seen.
pub(super) type Breach = (Law, String);

#[derive(Default)]
pub(super) struct Record {
    watched_by: Option<Law>,
    pub(super) breach: Option<Breach>,
    /// The group in which `breach` occurred, if it concerns a single group.
    pub(super) breach_group: Option<GroupId>,
    /// How often each kind of event has occurred.
    pub(super) counts: Counts,
    pub(super) groups: BTreeMap<GroupId, Group>,
    /// The logs of the members that an operator has begun to replace.
    pub(super) former_stores: BTreeSet<StoreId>,
    /// The hosts that will know no pulses when they next start.
    pub(super) restless: BTreeSet<NodeId>,
}

#[derive(Default)]
pub(super) struct Group {
    pub(super) founders: Vec<NodeId>,
    /// The founders that have yet to show a committed entry.
    pub(super) unfounded: Vec<NodeId>,
    /// The hosts that are to run a replica.
    pub(super) places: BTreeMap<NodeId, Place>,
    pub(super) history: History,
    /// The commands in the state of each replica when it last applied one.
    pub(super) applied: BTreeMap<NodeId, usize>,
    /// When a request was last made or answered.
    pub(super) busy_at: Duration,
    /// An operator is changing its members.
    pub(super) is_changing: bool,
}

/// How a host runs its replica of a group.
#[derive(Clone, Copy, Default)]
pub(super) struct Place {
    pub(super) joins: bool,
    /// It is not started before.
    pub(super) held_until: Duration,
    /// Its log reports nothing before.
    pub(super) stalled_until: Duration,
}

impl Record {
    pub(super) fn new(plan: &Plan) -> Self {
        let restless = plan.restless.iter().copied().collect();
        let mut record = Self { watched_by: plan.watched_by, restless, ..Self::default() };
        plan.groups.iter().for_each(|(group, members)| record.found(*group, members.clone()));
        record
    }

    pub(super) fn found(&mut self, group: GroupId, founders: Vec<NodeId>) {
        let places = founders.iter().map(|node| (*node, Place::default())).collect();
        self.groups
            .insert(group, Group { unfounded: founders.clone(), founders, places, ..Group::default() });
    }

    pub(super) fn group(&mut self, group: GroupId) -> &mut Group {
        self.groups.get_mut(&group).unwrap_or_else(|| panic!("the plan has no group {group}"))
    }

    pub(super) fn place(&mut self, group: GroupId, node: NodeId) -> Option<&mut Place> {
        self.groups.get_mut(&group)?.places.get_mut(&node)
    }

    pub(super) fn count(&mut self, what: &'static str) {
        hit(&mut self.counts, what);
    }

    /// Keeps the first breach of a law that is watched.
    pub(super) fn violate(&mut self, law: Law, what: impl Display) {
        if self.watched_by.is_none_or(|only| only == law) {
            self.breach.get_or_insert_with(|| (law, what.to_string()));
        }
    }

    pub(super) fn violate_all(&mut self, group: GroupId, breaches: impl IntoIterator<Item = Breach>) {
        let is_first = self.breach.is_none();
        for (law, what) in breaches {
            self.violate(law, format_args!("in group {group}, {what}"));
        }
        if is_first && self.breach.is_some() {
            self.breach_group = Some(group);
        }
    }
}
