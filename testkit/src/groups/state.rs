//! [`ClusterState`]: the operator's decisions and the checkers' observations. It survives every crash.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::time::Duration;

use consensus_api::{GroupId, NodeId, StoreId};

use super::history::History;
use super::plan::Plan;
use super::property::Property;
use crate::kernel::coverage::{Counts, hit};

/// A violated property, and the observed state.
pub(super) type Violation = (Property, String);

#[derive(Default)]
pub(super) struct ClusterState {
    watched_by: Option<Property>,
    /// Whether a replica may apply committed entries that its own log lacks.
    pub(super) applies_ahead: bool,
    pub(super) violation: Option<Violation>,
    /// The group in which `violation` occurred, if it concerns a single group.
    pub(super) violation_group: Option<GroupId>,
    pub(super) counts: Counts,
    pub(super) groups: BTreeMap<GroupId, Group>,
    /// The log ids of the members that an operator has begun to replace.
    pub(super) former_stores: BTreeSet<StoreId>,
    /// The hosts that will start without support for host heartbeats.
    pub(super) without_heartbeats: BTreeSet<NodeId>,
}

#[derive(Default)]
pub(super) struct Group {
    pub(super) initial_members: Vec<NodeId>,
    /// The initial members that have not shown a committed entry yet.
    pub(super) not_bootstrapped: Vec<NodeId>,
    /// The hosts that should run a replica.
    pub(super) placements: BTreeMap<NodeId, Placement>,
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
pub(super) struct Placement {
    pub(super) joins: bool,
    /// The replica is not started before this time.
    pub(super) start_not_before: Duration,
    /// The replica's log reports no write as durable before this time.
    pub(super) stalled_until: Duration,
}

impl ClusterState {
    pub(super) fn new(plan: &Plan) -> Self {
        let without_heartbeats = plan.restless.iter().copied().collect();
        let applies_ahead = plan.config.apply_ahead_bytes_max > 0;
        let mut state =
            Self { watched_by: plan.watched_by, applies_ahead, without_heartbeats, ..Self::default() };
        plan.groups.iter().for_each(|(group, members)| state.bootstrap(*group, members.clone()));
        state
    }

    pub(super) fn bootstrap(&mut self, group: GroupId, initial_members: Vec<NodeId>) {
        let placements = initial_members.iter().map(|node| (*node, Placement::default())).collect();
        self.groups.insert(
            group,
            Group {
                not_bootstrapped: initial_members.clone(),
                initial_members,
                placements,
                ..Group::default()
            },
        );
    }

    pub(super) fn group(&mut self, group: GroupId) -> &mut Group {
        self.groups.get_mut(&group).unwrap_or_else(|| panic!("the plan has no group {group}"))
    }

    pub(super) fn placement(&mut self, group: GroupId, node: NodeId) -> Option<&mut Placement> {
        self.groups.get_mut(&group)?.placements.get_mut(&node)
    }

    pub(super) fn count(&mut self, what: &'static str) {
        hit(&mut self.counts, what);
    }

    /// Records a violation, unless an earlier violation exists or the property is not being checked.
    pub(super) fn violate(&mut self, property: Property, what: impl Display) {
        if self.watched_by.is_none_or(|only| only == property) {
            self.violation.get_or_insert_with(|| (property, what.to_string()));
        }
    }

    pub(super) fn violate_all(&mut self, group: GroupId, violations: impl IntoIterator<Item = Violation>) {
        let is_first = self.violation.is_none();
        for (property, what) in violations {
            self.violate(property, format_args!("in group {group}, {what}"));
        }
        if is_first && self.violation.is_some() {
            self.violation_group = Some(group);
        }
    }
}
