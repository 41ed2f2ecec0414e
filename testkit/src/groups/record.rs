//! [`ClusterState`]: the operator's decisions and the checkers' observations. It survives every crash.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::time::Duration;

use consensus_api::{GroupId, NodeId, StoreId};

use super::history::History;
use super::law::Law;
use super::plan::Plan;
use crate::kernel::coverage::{Counts, hit};

/// A violated property, and the observed state.
pub(super) type Breach = (Law, String);

#[derive(Default)]
pub(super) struct Record {
    watched_by: Option<Law>,
    pub(super) breach: Option<Breach>,
    /// The group in which `breach` occurred, if it concerns a single group.
    pub(super) breach_group: Option<GroupId>,
    pub(super) counts: Counts,
    pub(super) groups: BTreeMap<GroupId, Group>,
    /// The log ids of the members that an operator has begun to replace.
    pub(super) former_stores: BTreeSet<StoreId>,
    /// The hosts that will start without support for host heartbeats.
    pub(super) restless: BTreeSet<NodeId>,
}

#[derive(Default)]
pub(super) struct Group {
    pub(super) founders: Vec<NodeId>,
    /// The initial members that have not shown a committed entry yet.
    pub(super) unfounded: Vec<NodeId>,
    /// The hosts that should run a replica.
    pub(super) places: BTreeMap<NodeId, Place>,
    pub(super) history: History,
    /// Number of commands in each replica's state, as of its last applied command.
    pub(super) applied: BTreeMap<NodeId, usize>,
    /// Time of the last request or response.
    pub(super) busy_at: Duration,
    /// Whether an operator is changing the membership.
    pub(super) is_changing: bool,
}

/// The operator's settings for the replica of one group on one host.
#[derive(Clone, Copy, Default)]
pub(super) struct Place {
    pub(super) joins: bool,
    /// The replica is not started before this time.
    pub(super) held_until: Duration,
    /// The replica's log reports no write as durable before this time.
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

    /// Records a violation, unless an earlier violation exists or the property is not being checked.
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
