//! [`problems`]: derives the problems of a member or its cluster, with remedies, from the node's status.

use std::time::Duration;

use consensus_api::{ConnectionState, NodeId, PeerConnection, PeerRefusalKind, Role, StoreId};
use node::Status;
use serde::Serialize;

/// A problem of a member or its cluster.
#[derive(Clone, PartialEq, Eq, Serialize, Debug)]
#[non_exhaustive]
pub struct Problem {
    /// The impact on the reporting node.
    pub severity: Severity,
    /// The description, as a sentence.
    pub text: String,
    /// The actions that an operator can take. Empty if `text` is sufficient.
    pub remedies: Vec<Remedy>,
}

/// The impact of a [`Problem`].
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Debug)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// The node serves no requests, or takes no part in elections.
    Error,
    /// The node serves requests, but with less redundancy or headroom.
    Warning,
}

/// An action that fixes a [`Problem`].
#[derive(Clone, PartialEq, Eq, Serialize, Debug)]
#[non_exhaustive]
pub struct Remedy {
    /// The condition under which this remedy applies.
    pub when: &'static str,
    /// The method call on the node, or the shell command.
    pub command: String,
}

/// Number of committed but unapplied entries above which the state machine counts as too slow. The alert in `docs/monitoring.md` matches.
const UNAPPLIED_MAX: u64 = 10_000;

/// Returns the problems in a node's `status`, the most severe first. `readiness` is the latency of a linearizable read on the node, or the
/// reason why the read failed. For `admin_command`, see [`StatusPageConfig::admin_command`](crate::StatusPageConfig::admin_command).
pub fn problems(
    status: &Status,
    readiness: &Result<Duration, String>,
    admin_command: Option<&str>,
) -> Vec<Problem> {
    let problem = |severity, text: String| Problem { severity, text, remedies: Vec::new() };
    if let Some(cause) = &status.stopped {
        let text = format!("The node has stopped: {cause}. Once that is fixed, restart the process.");
        return vec![problem(Severity::Error, text)];
    }
    let mut found = Vec::new();
    if let Err(reason) = readiness {
        found.push(problem(Severity::Error, sentence(reason)));
    }
    let mut others = vec![status.removed.map(|removal| removal.to_string())];
    let own_refusals = status.refused_stores.iter().filter(|refusal| refusal.node == status.node);
    others.extend(own_refusals.map(|refusal| Some(refusal.to_string())));
    let others = others.into_iter().flatten().map(|text| problem(Severity::Error, sentence(&text)));
    // The readiness error may already have the same text.
    found.extend(
        others
            .filter(|other| Some(&other.text) != found.first().map(|first| &first.text))
            .collect::<Vec<_>>(),
    );

    let remove = |node| Remedy { when: "It is gone for good", command: removal_command(node, admin_command) };
    for refusal in status.refused_stores.iter().filter(|refusal| refusal.node != status.node) {
        let is_member = refusal.known != StoreId::default();
        let remedies = if is_member { vec![remove(refusal.node)] } else { Vec::new() };
        found.push(Problem { severity: Severity::Warning, text: sentence(&refusal.to_string()), remedies });
    }
    let members = &status.membership;
    for peer in &status.connections {
        if peer.reach == ConnectionState::Closed && members.contains(peer.peer) {
            // Without a leader no member can be moved or removed.
            let has_leader = status.leader.is_some() && status.role != Role::Peer;
            // A peer that refuses a duplicate process is healthy.
            let is_duplicate = peer.refusal.as_ref().is_some_and(|it| it.kind == PeerRefusalKind::SameNode);
            let remedies = if has_leader && !is_duplicate {
                vec![address_remedy(peer.peer, admin_command), remove(peer.peer)]
            } else {
                Vec::new()
            };
            found.push(Problem { severity: Severity::Warning, text: unreachable_text(peer), remedies });
        }
    }
    if let Some(cause) = status.snapshot_failure() {
        let text = format!("node {} cannot take a snapshot, so its log keeps growing: {cause}", status.node);
        found.push(problem(Severity::Warning, sentence(&text)));
    }
    let unapplied = status.commit.0.saturating_sub(status.applied.0);
    if unapplied > UNAPPLIED_MAX {
        let text =
            format!("The state machine is {unapplied} entries behind: it takes too long to apply them.");
        found.push(problem(Severity::Warning, text));
    }
    found
}

fn unreachable_text(PeerConnection { peer, address, refusal, .. }: &PeerConnection) -> String {
    match refusal {
        Some(refusal) => sentence(&refusal.reason),
        None => format!("Node {peer} at {address} is out of reach. Start it there."),
    }
}

fn address_remedy(node: NodeId, admin_command: Option<&str>) -> Remedy {
    let command = match admin_command {
        Some(admin) => format!("{admin} address {node} HOST:PORT"),
        None => format!("node.set_address({node}, \"HOST:PORT\")"),
    };
    Remedy { when: "It runs at another address", command }
}

fn removal_command(node: NodeId, admin_command: Option<&str>) -> String {
    admin_command.map_or_else(|| format!("node.remove({node})"), |admin| format!("{admin} remove {node}"))
}

/// Capitalizes `text` and ends it with a full stop.
fn sentence(text: &str) -> String {
    let mut letters = text.chars();
    let first: String = letters.next().into_iter().flat_map(char::to_uppercase).collect();
    let end = if text.ends_with('.') { "" } else { "." };
    format!("{first}{}{end}", letters.as_str())
}

#[cfg(test)]
mod tests {
    use consensus_api::{EngineName, Generation, Index, Membership, PeerRefusal};

    use super::*;

    /// Returns the remedy commands of node 3, whose leader is unreachable for the reason `kind`.
    fn remedies(kind: PeerRefusalKind) -> Vec<String> {
        let refusal = Some(PeerRefusal { kind, reason: "a reason".into() });
        let (peer, reach) = (NodeId(1), ConnectionState::Closed);
        let status = Status {
            node: NodeId(3),
            engine: EngineName("raft"),
            role: Role::Follower,
            generation: Generation::ZERO,
            leader: Some(peer),
            last: Index::ZERO,
            commit: Index::ZERO,
            applied: Index::ZERO,
            snapshot: Index::ZERO,
            membership: Membership::of_voters([1, 2, 3].map(NodeId)).unwrap(),
            peers: Vec::new(),
            connections: vec![PeerConnection { peer, address: "a:1".into(), reach, calls: true, refusal }],
            refused_stores: Vec::new(),
            removed: None,
            notes: Vec::new(),
            stopped: None,
        };
        let problems = problems(&status, &Ok(Duration::ZERO), Some("quorate"));
        problems.into_iter().flat_map(|problem| problem.remedies).map(|remedy| remedy.command).collect()
    }

    #[test]
    fn member_that_refuses_a_duplicate_process_is_not_to_be_removed() {
        assert!(remedies(PeerRefusalKind::OutOfReach).contains(&"quorate remove 1".to_owned()));
        assert!(remedies(PeerRefusalKind::SameNode).is_empty());
    }
}
