//! The texts that describe a difference between replicas to the operator.

use quorate_consensus_api::health::{Condition, ProblemKind};
use quorate_consensus_api::{GroupId, NodeId};
use quorate_text::program_name;

use crate::comparison::record::{Difference, Record, Verdict};

/// The usual causes of a difference.
const CAUSES: &str = "a disk or the memory may be faulty, or `apply` may depend on a clock, on \
                      randomness or on hash order";

/// Returns the remedy that keeps the state of `node`, in the `group` of a host.
fn trust(node: impl std::fmt::Display, group: Option<GroupId>) -> String {
    let flag = group.map_or_default(|group| format!(" --group {group}"));
    format!("run `{} compare{flag} --trust {node}`", program_name())
}

impl Record {
    /// Returns the condition of the cluster, if its replicas differ.
    pub(super) fn condition(&self, group: Option<GroupId>) -> Option<Condition> {
        let difference = self.difference.as_ref()?;
        let (round, places) = (difference.round, difference.places());
        let differ = format!("the replicas have different states after entry {round}: {places}");
        let choose = format!(
            "find the cause: {CAUSES}. Then decide which node is right, and {}",
            trust("ID", group)
        );
        let (cause, remedy) = match difference.verdict {
            Verdict::Encoding => (
                format!(
                    "the replicas may differ, because their snapshots after entry {round} have different bytes: {places}"
                ),
                format!(
                    "if the states are equal, write lists in a fixed order, or implement `StateMachine::digest`. Otherwise {choose}"
                ),
            ),
            Verdict::Inherited => (
                format!(
                    "{differ}. They keep serving, because they have not been equal since their upgrade from release 0.1.3"
                ),
                choose,
            ),
            Verdict::Undecided => (
                format!(
                    "{differ}. Not all voters have answered, so no replica is known to be wrong"
                ),
                "start all voters, with the same program".to_owned(),
            ),
            Verdict::Minority => (
                format!("{differ}. The minority serves no requests"),
                difference.repair(group),
            ),
            Verdict::NoMajority => (
                format!("{differ}. No majority agrees, so they are compared again"),
                choose,
            ),
            Verdict::Disputed => (
                format!("{differ}. No majority agrees, so the cluster refuses all requests"),
                choose,
            ),
        };
        Some(Condition::error(ProblemKind::Diverged, cause, remedy))
    }

    /// Returns the reason with which a replica in a dispute refuses requests.
    pub(super) fn refusal(&self, group: Option<GroupId>) -> String {
        let condition = self.condition(group);
        condition.map_or_default(|it| format!("{}; {}", it.cause, it.remedy))
    }
}

impl Difference {
    /// Returns the stop cause of a replica that differs from a majority.
    pub(super) fn stop_cause(&self, group: Option<GroupId>) -> String {
        format!(
            "this node's state after entry {} differs from that of a majority: {}; {}",
            self.round,
            self.places(),
            self.repair(group)
        )
    }

    /// Returns the remedy for a minority that differs.
    fn repair(&self, group: Option<GroupId>) -> String {
        let right = self.classes.iter().flatten().next();
        format!(
            "find the cause: {CAUSES}. Then {}, so that each wrong replica copies the right state. Restart the process of a replica that has stopped",
            trust(
                right.map_or_else(|| "ID".to_owned(), NodeId::to_string),
                group
            )
        )
    }

    /// Formats the classes as "one on nodes 1, 3; another on node 2".
    fn places(&self) -> String {
        let places: Vec<String> = self.classes.iter().map(|it| named_nodes(it)).collect();
        format!("one on {}", places.join("; another on "))
    }
}

/// Formats IDs as "node 1" or "nodes 1, 2".
pub fn named_nodes(nodes: &[NodeId]) -> String {
    let ids: Vec<String> = nodes.iter().map(NodeId::to_string).collect();
    let plural = if ids.len() == 1 { "" } else { "s" };
    format!("node{plural} {}", ids.join(", "))
}

/// Returns the condition of a replica that is out of service although its cluster serves.
pub(super) fn withdrawn(group: Option<GroupId>) -> Condition {
    let cause = "its state has differed from that of other replicas, so it serves no requests until \
                 that state compares equal or is replaced";
    let remedy = format!("{} with a node that is right", trust("ID", group));
    Condition::error(ProblemKind::DataDamaged, cause, remedy).subject("state")
}

/// Returns the condition of a replica whose digest has failed with `cause`.
pub(super) fn not_compared(cause: &str) -> Condition {
    Condition::warning(
        ProblemKind::NotCompared,
        format!("its state cannot be compared with that of the other replicas: {cause}"),
        "check the node's disk, and the service's `digest_view` or `snapshot`",
    )
}
