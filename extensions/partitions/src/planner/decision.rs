//! [`Decisions`]: the planner's output. It holds the actions, and the reasons why the planner does
//! not do more.

use std::collections::BTreeSet;
use std::time::Duration;
use std::{fmt, mem};

use quorate_consensus_api::{GroupId, NodeId};

use crate::map::Map;
use crate::map::plan::Move;
use crate::mutation::mutated;
use crate::planner::history::Subject;

/// A change to the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Action {
    /// Marks a dead host as draining.
    ReplaceHost(NodeId),
    /// Splits a range at the key that its state machine chooses.
    Split(GroupId),
    Move(Move),
    /// Transfers the leadership of a group.
    Transfer(Move),
}

/// A reason why the planner omits an action.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Wait {
    /// An unreachable host is replaced once `remaining` has passed.
    Timeout { host: NodeId, remaining: Duration },
    /// No host is replaced, because more than `dead_hosts_max` hosts are unreachable.
    TooManyDead { dead: usize, max: usize },
    /// Too few hosts are up to replace this unreachable host.
    NoSpareHost(NodeId),
    /// No host can take the replica of `group` from the draining `host`.
    NoTarget { group: GroupId, host: NodeId },
    /// The replica of `group` on the draining `host` cannot move in the group's current state.
    DrainBlocked { group: GroupId, host: NodeId },
    /// Balancing waits for a host.
    HostNotUp(NodeId),
    /// A complete plan ignores a host.
    HostExcluded(NodeId),
    /// Balancing waits for the size of this group.
    SizeUnknown(GroupId),
    /// The range of this group is too large, but the group is unhealthy or busy.
    SplitBlocked(GroupId),
    /// The map has the maximum number of partitions.
    PartitionsMax,
    /// An unsafe recovery is in progress.
    Recovery,
    /// The rate limit with this name is reached.
    Limit(&'static str),
    /// An earlier action on this subject has failed or did not last.
    Backoff(Subject),
    /// This host places leaders by latency, so the leaders of its groups are not balanced.
    LatencyPlacement(NodeId),
}

/// The result of planning.
#[derive(Default, PartialEq, Eq, Debug)]
pub(super) struct Decisions {
    pub(super) actions: Vec<Action>,
    pub(super) waits: Vec<Wait>,
    /// The groups that have an action.
    groups: BTreeSet<GroupId>,
}

impl Decisions {
    /// Adds `action`, and notes its group, so that the group gets no second action in a round.
    pub(super) fn act(&mut self, action: Action) {
        self.actions.push(action);
        match action {
            Action::ReplaceHost(_) => {}
            Action::Split(group)
            | Action::Move(Move { group, .. })
            | Action::Transfer(Move { group, .. }) => {
                self.groups.insert(group);
            }
        }
    }

    pub(super) fn has_action_for(&self, group: GroupId) -> bool {
        let mut has_action = self.groups.contains(&group);
        has_action &= !mutated("planner/two-actions-in-a-group");
        has_action
    }

    /// Records a reason. Only the first reason of each kind is kept, as an example, because
    /// thousands of groups may wait.
    pub(super) fn wait(&mut self, wait: Wait) {
        let is_same_kind = |known: &Wait| match (known, &wait) {
            (Wait::Limit(known), Wait::Limit(new)) => known == new,
            (Wait::Backoff(known), Wait::Backoff(new)) => {
                mem::discriminant(known) == mem::discriminant(new)
            }
            (known, new) => mem::discriminant(known) == mem::discriminant(new),
        };
        if !self.waits.iter().any(is_same_kind) {
            self.waits.push(wait);
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ReplaceHost(host) => write!(f, "host {host} is dead, and is drained"),
            Self::Split(group) => write!(f, "group {group} is split because of its size"),
            Self::Move(step) => step.fmt(f),
            Self::Transfer(Move { group, from, to }) => {
                write!(
                    f,
                    "leadership of group {group} moves from host {from} to host {to}"
                )
            }
        }
    }
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Timeout { host, remaining } => {
                write!(
                    f,
                    "host {host} is unreachable, and is replaced in {remaining:.0?} unless it returns"
                )
            }
            Self::TooManyDead { dead, max } => write!(
                f,
                "no host is replaced, because {dead} hosts are unreachable and dead_hosts_max is {max}; start them, or drain them"
            ),
            Self::NoSpareHost(host) => {
                write!(
                    f,
                    "host {host} is unreachable, but too few hosts are up to replace it; add a host"
                )
            }
            Self::NoTarget { group, host } => write!(
                f,
                "group {group} cannot leave host {host}, because no other host can take the replica; start or add a host"
            ),
            Self::DrainBlocked { group, host } => write!(
                f,
                "group {group} leaves host {host} once it is bootstrapped, has a leader, and has no other move in progress"
            ),
            Self::HostNotUp(host) => {
                write!(
                    f,
                    "replicas are not balanced until host {host} is up; start it, or drain it"
                )
            }
            Self::HostExcluded(host) => {
                write!(
                    f,
                    "host {host} is unreachable, so it gets no replicas, and its groups are not balanced"
                )
            }
            Self::SizeUnknown(group) => {
                write!(
                    f,
                    "replicas are not balanced until group {group} reports its size"
                )
            }
            Self::SplitBlocked(group) => {
                write!(
                    f,
                    "group {group} is too large, and is split once it is healthy and no replica moves"
                )
            }
            Self::Recovery => f.write_str(
                "nothing is planned during a recovery; if it was interrupted, run it again",
            ),
            Self::PartitionsMax => {
                write!(
                    f,
                    "no range is split, because the limit is {} partitions",
                    Map::PARTITIONS_MAX
                )
            }
            Self::Limit(option) => write!(
                f,
                "further work waits for a later round, because of {option}"
            ),
            Self::Backoff(Subject::Split(group)) => {
                write!(
                    f,
                    "the split of group {group} has failed, and is retried after a backoff"
                )
            }
            Self::Backoff(Subject::Transfer(group)) => {
                write!(
                    f,
                    "a leadership transfer of group {group} did not last, and is retried after a backoff"
                )
            }
            Self::Backoff(Subject::Leader(host)) => {
                write!(
                    f,
                    "host {host} did not keep its new leaders, and gets more after a backoff"
                )
            }
            Self::LatencyPlacement(host) => {
                write!(
                    f,
                    "the leaders of the groups on host {host} are not balanced, because it places them by latency"
                )
            }
        }
    }
}
