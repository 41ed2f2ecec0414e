//! [`Health`]: the health model. It is the only source of problems for the status page, the metrics
//! and the programs.
//!
//! In a health check ([`RunningCheck`](survey::RunningCheck)), a node called the *observer* asks
//! all members for a [`MemberReport`], and waits briefly until each member has reached the commit
//! index. [`assessment`] derives the problems from the reports, and [`tracker`] gives each problem
//! its start time.

pub(crate) mod archives;
mod assessment;
mod gauges;
mod links;
pub(crate) mod local;
pub(crate) mod outbox;
mod problem;
mod report;
pub(crate) mod space;
pub(crate) mod survey;
#[cfg(test)]
mod tests;
pub(crate) mod text;
pub(crate) mod timer;
pub(crate) mod tracker;
mod upgrade;

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_consensus_api::health::ProblemKind;
use quorate_consensus_api::{ClusterId, Index, LogTime, MessageError, NodeId, Role};
use serde::{Deserialize, Serialize};

pub use gauges::HealthGauge;
pub use problem::Problem;
pub use report::{Link, MemberReport};

use crate::status::Status;

/// The health of a cluster, as a member has checked it with all other members.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Health {
    /// The cluster's name. Empty if it is unknown.
    pub cluster: String,
    /// The cluster's ID, once it has one.
    pub cluster_id: Option<ClusterId>,
    /// The member that ran the check.
    pub observer: NodeId,
    /// The observer's wall-clock time at the end of the check.
    pub checked_at: LogTime,
    /// The members, sorted by ID. The list includes the observer, even if it is not a member.
    pub members: Vec<MemberHealth>,
    /// The current problems, the most severe first.
    pub problems: Vec<Problem>,
    /// The observer's recent warnings with their times, the newest last. A warning stays after its
    /// cause is gone.
    pub warnings: Vec<(LogTime, String)>,
    /// The sets of voters, each with the size of its quorum. There are two sets during a joint
    /// configuration.
    voter_sets: Vec<(Vec<NodeId>, usize)>,
    /// The lag of each archive, for the observer's own metrics.
    #[serde(skip)]
    pub(crate) archive_lags: Vec<Duration>,
}

/// The result of a health check for a single member.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberHealth {
    /// The member's ID.
    pub node: NodeId,
    /// The member's address for other members.
    pub address: Option<String>,
    /// The last known address of the member's client listener.
    pub client_address: Option<String>,
    /// The last known zone of the member.
    pub zone: Option<String>,
    /// What the observer has learned from the member.
    pub contact: Contact,
    /// The number of committed entries that the member still lacked at the end of the check.
    pub lag_entries: u64,
    /// The number of entries that the member had committed, but had not applied at the end of the
    /// check.
    pub unapplied_entries: u64,
    /// The milliseconds by which the member's wall clock is ahead of the median, if that exceeds
    /// the limit. Otherwise 0.
    pub clock_skew_ms: i64,
}

/// What an observer has learned from a member in a health check.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Contact {
    /// The member has responded.
    Reported(Box<MemberReport>),
    /// The member is connected, but runs a release that sends no reports.
    Connected {
        /// Whether the observer knows the member's lag, which only a leader does.
        is_lag_known: bool,
    },
    /// The member has not responded.
    Silent,
}

impl MemberHealth {
    /// Returns the member's report, if it has responded.
    pub fn report(&self) -> Option<&MemberReport> {
        match &self.contact {
            Contact::Reported(report) => Some(report),
            Contact::Connected { .. } | Contact::Silent => None,
        }
    }
}

impl Health {
    /// Returns the health that follows from a node's `status` alone. Use it for a node that cannot
    /// run a health check, for example because it has stopped. A member lags if it
    /// lacks the entry `committed`. All problems start at `now`.
    pub fn from_status(status: &Status, committed: Index, now: LogTime) -> Self {
        survey::from_status(status, committed, now)
    }

    /// Combines the checks of several members. A member that responded to any observer counts as
    /// running. Returns `None` without a check.
    ///
    /// If the checks come from different clusters, the result describes one cluster, and has a
    /// problem that names the others.
    pub fn merge(checks: impl IntoIterator<Item = Self>) -> Option<Self> {
        let mut checks: Vec<Self> = checks.into_iter().collect();
        checks.sort_by_key(|check| std::cmp::Reverse(check.authority()));
        let mut merged = checks.first()?.clone();
        let (own, foreign): (Vec<_>, Vec<_>) = checks
            .iter()
            .partition(|check| check.cluster_id.is_none() || check.cluster_id == merged.cluster_id);
        for member in own.iter().flat_map(|check| &check.members) {
            let Some(known) = merged
                .members
                .iter_mut()
                .find(|known| known.node == member.node)
            else {
                continue;
            };
            known.client_address = known
                .client_address
                .take()
                .or_else(|| member.client_address.clone());
            if known.report().is_none() && member.report().is_some() {
                *known = MemberHealth {
                    lag_entries: known.lag_entries.max(member.lag_entries),
                    ..member.clone()
                };
            }
        }
        let mut problems = assessment::problems(&merged);
        // A node that is not a member has problems of its own, such as its removal.
        let outsiders = own
            .iter()
            .filter(|check| merged.member(check.observer).is_none());
        problems.extend(outsiders.flat_map(|check| assessment::outsider_problems(check)));
        problems.extend(assessment::cluster_mismatch(&merged, &foreign));
        let mut start_times = BTreeMap::new();
        for problem in own.iter().flat_map(|check| &check.problems) {
            let since = start_times.entry(problem.key()).or_insert(problem.since);
            *since = problem.since.min(*since);
        }
        // Only the members know how long the versions have differed.
        problems.retain(|problem| {
            problem.kind != ProblemKind::VersionSkew || start_times.contains_key(&problem.key())
        });
        for problem in &mut problems {
            problem.since = start_times
                .get(&problem.key())
                .copied()
                .unwrap_or(problem.since);
        }
        problem::sort(&mut problems);
        merged.problems = problems;
        Some(merged)
    }

    /// Returns the entry of a member.
    pub fn member(&self, node: NodeId) -> Option<&MemberHealth> {
        self.members.iter().find(|member| member.node == node)
    }

    /// Returns whether `node` votes.
    pub fn is_voter(&self, node: NodeId) -> bool {
        self.voter_sets
            .iter()
            .any(|(voters, _)| voters.contains(&node))
    }

    /// Returns the voters that could take over. A voter is fit if it responds, has no problem of
    /// the severity `Error`, has committed and applied the log, and is connected to all other fit
    /// voters.
    pub fn healthy_voters(&self) -> Vec<NodeId> {
        links::healthy_voters(self, None)
    }

    /// Returns by how many voters the [healthy voters](Self::healthy_voters) exceed a quorum, or `None` if
    /// less than a quorum is fit.
    pub fn failures_tolerated(&self) -> Option<usize> {
        self.surplus(&self.healthy_voters())
    }

    /// Returns whether a quorum of [healthy voters](Self::healthy_voters) remains if `node` stops.
    pub fn can_stop(&self, node: NodeId) -> bool {
        self.surplus(&links::healthy_voters(self, Some(node)))
            .is_some()
    }

    /// Returns whether any member that has responded has a leader or, with a leaderless engine,
    /// reaches a majority.
    pub fn has_leader(&self) -> bool {
        self.reports().any(MemberReport::has_leader)
    }

    /// Returns the encoding for the client protocol.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut encoded = self.append_upgrade(postcard::to_stdvec(self).unwrap_or_default());
        let learners = self.reports().filter(|report| report.is_permanent_learner);
        let learners: Vec<NodeId> = learners.map(|report| report.node).collect();
        if !learners.is_empty() {
            encoded.extend(postcard::to_stdvec(&learners).unwrap_or_default());
        }
        encoded
    }

    /// Decodes the result of [`encode`](Self::encode). Ignores further bytes, which later releases
    /// may append.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, MessageError> {
        let (health, rest) = postcard::take_from_bytes::<Self>(bytes)
            .map_err(|_| MessageError("an invalid health check"))?;
        let (mut health, rest) = health.with_upgrade(rest);
        let learners: Vec<NodeId> = postcard::from_bytes(rest).unwrap_or_default();
        for member in &mut health.members {
            if let Contact::Reported(report) = &mut member.contact {
                report.is_permanent_learner = learners.contains(&member.node);
            }
        }
        Ok(health)
    }

    fn reports(&self) -> impl Iterator<Item = &MemberReport> + Clone {
        self.members.iter().filter_map(MemberHealth::report)
    }

    fn own_report(&self) -> Option<&MemberReport> {
        self.member(self.observer)?.report()
    }

    /// Returns the smallest number by which `nodes` exceed the quorum of a set of voters, or `None`
    /// if they lack a quorum.
    fn surplus(&self, nodes: &[NodeId]) -> Option<usize> {
        let surplus = |(voters, quorum): &(Vec<NodeId>, usize)| {
            voters
                .iter()
                .filter(|voter| nodes.contains(voter))
                .count()
                .checked_sub(*quorum)
        };
        self.voter_sets.iter().map(surplus).min().flatten()
    }

    /// Returns a sort key for how current the observer's view is.
    fn authority(&self) -> impl Ord + use<> {
        let rank = |own: &MemberReport| {
            (
                own.has_leader(),
                own.term,
                own.role == Role::Leader,
                own.commit,
            )
        };
        self.own_report().map(rank)
    }
}
