//! [`NewMember`]: the initial member of a new cluster that a restore or a recovery creates.

use std::path::PathBuf;

use quorate_consensus_api::NodeId;
use quorate_node::{EngineKind, NewCluster};
use quorate_text::{printable, program_name};

/// An initial member of a new cluster, and the directory for its log.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct NewMember {
    /// The name and the initial members of the new cluster.
    pub cluster: NewCluster,
    /// The ID of this member.
    pub node: NodeId,
    /// The directory of the member's log. It is created if it is missing, and must not hold a log.
    pub directory: PathBuf,
}

impl NewMember {
    /// Describes the member `node` of the new `cluster`. If `initial_members` is empty, `node` is
    /// the only initial member.
    pub fn new(
        cluster: impl Into<String>,
        node: NodeId,
        initial_members: impl IntoIterator<Item = NodeId>,
        directory: impl Into<PathBuf>,
    ) -> Self {
        let mut members: Vec<_> = initial_members.into_iter().collect();
        if members.is_empty() {
            members.push(node);
        }
        Self {
            cluster: NewCluster {
                name: cluster.into(),
                members,
            },
            node,
            directory: directory.into(),
        }
    }

    /// Returns the operator's next steps, as numbered lines. `start` says how to start this member,
    /// and `join` how to start a node that waits to be added.
    pub fn next_steps(&self, engine: EngineKind, start: &str, join: &str) -> String {
        let others = self
            .cluster
            .members
            .iter()
            .filter(|member| **member != self.node);
        let others = others.map(NodeId::to_string).collect::<Vec<_>>().join(", ");
        let mut steps = vec![format!(
            "Start node {}, as the user that owns the new files: {start}",
            self.node
        )];
        if !others.is_empty() {
            steps.push(format!(
                "Create the other initial members ({others}) from the same source, each with its ID and its directory, and start them. \
                 The cluster serves once all have started."
            ));
        }
        if engine.capabilities.membership_change {
            steps.push(format!(
                "Start each further member with an empty directory: {join}"
            ));
            steps.push(format!(
                "Add each further member: {} add ID HOST:PORT",
                program_name()
            ));
        }
        let lines = (1..)
            .zip(steps)
            .map(|(number, step)| format!("\n{number}. {step}"))
            .collect::<Vec<_>>()
            .concat();
        let limit = if engine.capabilities.membership_change {
            String::new()
        } else {
            format!("\nThe engine {} cannot add members later.", engine.name)
        };
        format!(
            "Next steps:{lines}{limit}\nStart each node with your usual settings for secrets, TLS and the client port, but with \
             only the new cluster's addresses.\n\
             If the members' TLS certificates name the cluster, first issue certificates for the new name, \
             such as node-{}.{}.quorate. An archive needs a new directory.\n{}",
            self.node,
            printable(&self.cluster.name),
            steps_with_discovery()
        )
    }
}

/// Returns the steps for a cluster that finds its members by gossip.
fn steps_with_discovery() -> String {
    let server = match program_name() {
        // That program serves nothing, so kv is the example.
        "quorate" => "kv",
        service => service,
    };
    format!(
        "With discovery, instead start all machines with the new cluster name, and forbid a bootstrap ({server}: --no-bootstrap). \
         Otherwise the empty machines may form an empty cluster of that name."
    )
}
