//! Finds the broken links between running members, and the voters that could take over.

use std::collections::BTreeSet;

use quorate_consensus_api::NodeId;
use quorate_consensus_api::health::{ProblemKind, Severity};

use crate::health::{Contact, Health, MemberHealth};

/// Pairs of members, each with the lower ID first.
pub(super) type Pairs = BTreeSet<(NodeId, NodeId)>;

/// Returns whether `member` runs: it has responded, or another member is connected to it.
pub(super) fn is_running(health: &Health, member: &MemberHealth) -> bool {
    match &member.contact {
        Contact::Reported(report) => report.problem(ProblemKind::Stopped).is_none(),
        Contact::Connected { .. } => true,
        Contact::Silent => health
            .reports()
            .filter_map(|report| report.link(member.node))
            .any(super::Link::shows_running_peer),
    }
}

/// Returns the pairs of running members in which a member cannot connect to the other.
pub(super) fn broken_links(health: &Health) -> Pairs {
    let mut broken = Pairs::new();
    for report in health.reports() {
        for link in &report.links {
            let Some(peer) = health
                .member(link.peer)
                .filter(|peer| is_running(health, peer))
            else {
                continue;
            };
            // A silent peer cannot report that its own connection fails.
            let is_one_way = peer.contact == Contact::Silent && !link.is_inbound_open;
            if link.is_outbound_open == Some(false) || is_one_way {
                broken.insert((report.node.min(link.peer), report.node.max(link.peer)));
            }
        }
    }
    broken
}

/// Attributes each pair to the member that is in the most pairs. Returns each such member with its
/// peers.
pub(super) fn attribute(mut pairs: Pairs) -> Vec<(NodeId, Vec<NodeId>)> {
    let mut attributed = Vec::new();
    loop {
        let ends = pairs.iter().flat_map(|(a, b)| [*a, *b]);
        let Some(node) = ends.max_by_key(|node| (peers_of(&pairs, *node).len(), *node)) else {
            return attributed;
        };
        attributed.push((node, peers_of(&pairs, node)));
        pairs.retain(|(a, b)| *a != node && *b != node);
    }
}

/// Returns the members that are paired with `node`.
pub(super) fn peers_of(pairs: &Pairs, node: NodeId) -> Vec<NodeId> {
    pairs
        .iter()
        .filter_map(|&(a, b)| {
            if a == node {
                Some(b)
            } else {
                (b == node).then_some(a)
            }
        })
        .collect()
}

/// Returns voters other than `excluded` that could take over, and that are all connected to each
/// other.
pub(super) fn healthy_voters(health: &Health, excluded: Option<NodeId>) -> Vec<NodeId> {
    let voters = health
        .members
        .iter()
        .filter(|member| health.is_voter(member.node) && Some(member.node) != excluded);
    let mut fit: Vec<NodeId> = voters
        .filter(|voter| is_healthy(health, voter))
        .map(|voter| voter.node)
        .collect();
    let mut broken = broken_links(health);
    broken.retain(|(a, b)| fit.contains(a) && fit.contains(b));
    for (node, _) in attribute(broken) {
        fit.retain(|voter| *voter != node);
    }
    fit
}

/// Returns whether `member` takes part, has no error, and has committed and applied the log.
fn is_healthy(health: &Health, member: &MemberHealth) -> bool {
    let problems = health.reports().flat_map(|report| &report.problems);
    let mut own = problems.filter(|problem| problem.node == Some(member.node));
    let is_disabled = own.any(|problem| {
        problem.severity == Severity::Error
            || matches!(
                problem.kind,
                ProblemKind::StoreRefused | ProblemKind::ClusterMismatch
            )
    });
    let takes_part = match &member.contact {
        Contact::Reported(report) => report.has_leader(),
        Contact::Connected { is_lag_known } => *is_lag_known,
        Contact::Silent => false,
    };
    takes_part && !is_disabled && member.lag_entries == 0 && member.unapplied_entries == 0
}
