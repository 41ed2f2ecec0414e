//! [`ClusterState`]: the operator's decisions and the checkers' observations. It survives every
//! crash.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_consensus_api::{GroupId, NodeId, StoreId};

use super::history::History;
use super::plan::Plan;
use super::property::Property;
use crate::hosts::Findings;

/// A violated property, and the observed state.
pub(super) type Violation = (Property, String);

/// The operator's decisions and the checkers' observations for all groups.
#[derive(Default)]
pub(super) struct ClusterState {
    /// Whether a replica may apply committed entries that its own log lacks.
    pub(super) applies_ahead: bool,
    pub(super) findings: Findings<Property>,
    /// The group in which the first violation occurred, if it concerns a single group.
    pub(super) violation_group: Option<GroupId>,
    pub(super) groups: BTreeMap<GroupId, Group>,
    /// The log ids of the members that an operator has begun to replace.
    pub(super) former_stores: BTreeSet<StoreId>,
    /// The hosts that will start without support for host heartbeats.
    pub(super) without_heartbeats: BTreeSet<NodeId>,
}

/// The operator's decisions and the checkers' observations for one group.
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
    /// The members whose votes count only in part, because they have cut a torn write.
    pub(super) torn: BTreeSet<NodeId>,
    /// Whether an operator has begun a replacement. The group cannot wait for the old member, so
    /// the operator accepts torn writes from then on.
    pub(super) accepts_torn: bool,
}

/// The operator's settings for the replica of one group on one host.
#[derive(Clone, Copy, Default)]
pub(super) struct Placement {
    /// Whether the replica waits to be added, instead of being an initial member.
    pub(super) joins: bool,
    /// The replica is not started before this time.
    pub(super) start_not_before: Duration,
    /// The replica's log reports no write as durable before this time.
    pub(super) stalled_until: Duration,
}

impl ClusterState {
    pub(super) fn new(plan: &Plan) -> Self {
        let without_heartbeats = plan.without_host_heartbeats.iter().copied().collect();
        let applies_ahead = plan.config.apply_ahead_bytes_max > 0;
        let findings = Findings::new(plan.watched_by);
        let mut state = Self {
            applies_ahead,
            findings,
            without_heartbeats,
            ..Self::default()
        };
        plan.groups
            .iter()
            .for_each(|(group, members)| state.bootstrap(*group, members.clone()));
        state
    }

    pub(super) fn bootstrap(&mut self, group: GroupId, initial_members: Vec<NodeId>) {
        let placements = initial_members
            .iter()
            .map(|node| (*node, Placement::default()))
            .collect();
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
        self.groups
            .get_mut(&group)
            .unwrap_or_else(|| panic!("the plan has no group {group}"))
    }

    pub(super) fn placement(&mut self, group: GroupId, node: NodeId) -> Option<&mut Placement> {
        self.groups.get_mut(&group)?.placements.get_mut(&node)
    }

    pub(super) fn violate_all(
        &mut self,
        group: GroupId,
        violations: impl IntoIterator<Item = Violation>,
    ) {
        let is_first = self.findings.violations().is_empty();
        for (property, what) in violations {
            self.findings
                .violate(property, format_args!("in group {group}, {what}"));
        }
        if is_first && !self.findings.violations().is_empty() {
            self.violation_group = Some(group);
        }
    }
}
