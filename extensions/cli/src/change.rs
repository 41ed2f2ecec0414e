//! Membership changes and leadership transfer, with confirmation of risky removals and a progress
//! bar for catch-up.

use std::time::Duration;

use clap::Subcommand;
use indicatif::{ProgressBar, ProgressStyle};
use quorate::admin::{AdminClient, Membership};
use quorate::health::ProblemKind;
use quorate::{Error, NodeId};
use quorate_program::{Explain, Explanation, address};
use serde_json::json;

use crate::console::{confirm, print};
use crate::failure::{Failure, explain};
use crate::options::{Options, node_id};
use crate::text::{lag, printable};

/// Interval at which the progress of a catching-up node is polled.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// The commands that change the membership or the leader.
#[derive(Subcommand, Clone, PartialEq, Eq, Debug)]
pub(crate) enum Change {
    /// Add a running node that waits to join, and make it a voter once it has caught up
    Add {
        /// The node's ID
        #[arg(value_parser = node_id)]
        id: NodeId,
        /// The node's address for other members
        #[arg(value_name = "HOST:PORT", value_parser = address::advertised)]
        address: String,
        /// Add the node as a learner, without a vote
        #[arg(long)]
        learner: bool,
    },
    /// Make a learner a voter, once it has caught up
    Promote {
        /// The learner's ID
        #[arg(value_parser = node_id)]
        id: NodeId,
    },
    /// Remove a member
    Remove {
        /// The member's ID
        #[arg(value_parser = node_id)]
        id: NodeId,
        /// Remove it even if no majority of the remaining voters responds. Nothing commits until
        /// enough of them are back
        #[arg(long)]
        force: bool,
    },
    /// Change the address at which the members reach a node
    Address {
        /// The node's ID
        #[arg(value_parser = node_id)]
        id: NodeId,
        /// The node's new address
        #[arg(value_name = "HOST:PORT", value_parser = address::advertised)]
        address: String,
    },
    /// Transfer leadership
    Transfer {
        /// The new leader's ID; by default the best candidate
        #[arg(value_parser = node_id)]
        id: Option<NodeId>,
    },
}

/// Executes `change`, and prints the result.
pub(crate) async fn execute(
    admin: &AdminClient,
    change: &Change,
    options: &Options,
) -> Result<(), Failure> {
    let done = match change {
        Change::Add {
            id,
            address,
            learner,
        } => {
            admin
                .add_learner(*id, address)
                .await
                .map_err(Failure::of_change)?;
            if *learner {
                format!("Node {id} is a learner.")
            } else {
                let promoted = with_catch_up_progress(admin, *id, admin.promote(*id)).await;
                if let Err(error) = promoted {
                    return Err(not_promoted(admin, *id, &error, options).await);
                }
                format!("Node {id} is a voter.")
            }
        }
        Change::Promote { id } => {
            with_catch_up_progress(admin, *id, admin.promote(*id))
                .await
                .map_err(Failure::of_change)?;
            format!("Node {id} has a vote.")
        }
        Change::Remove { id, force } => {
            let members = match admin.members().await {
                Ok(members) => members,
                Err(error) => return Err(members_unreadable(admin, &error).await.into()),
            };
            let unhealthy = if *force {
                Vec::new()
            } else {
                unhealthy_nodes(admin).await?
            };
            let warning = removal_warning(&members, *id, *force, &unhealthy);
            confirm(warning.as_deref(), options)?;
            let removed = if *force {
                admin.force_remove(*id).await
            } else {
                admin.remove(*id).await
            };
            removed.map_err(|error| removal_failure(error, *id, options))?;
            // The node's host may run other groups, so it must not be shut down.
            let advice = if options.group.is_some() {
                "Remove its replica from its host."
            } else {
                "Stop it if it still runs. To add it again, start it on an empty data directory."
            };
            format!("Node {id} is no longer a member. {advice}")
        }
        Change::Address { id, address } => {
            admin
                .set_address(*id, address)
                .await
                .map_err(Failure::of_change)?;
            format!("The members reach node {id} at {}.", printable(address))
        }
        Change::Transfer { id } => {
            admin
                .transfer_leadership(*id)
                .await
                .map_err(Failure::of_change)?;
            let leader = match id {
                Some(id) => Some(*id),
                None => current_leader(admin).await,
            };
            match leader {
                Some(id) => format!("Node {id} leads."),
                None => "Another node leads.".to_owned(),
            }
        }
    };
    let done = if options.json {
        options.json_in_group(json!({ "done": done })).to_string()
    } else {
        options.text_in_group(&done)
    };
    print(&format!("{done}\n")).map_err(Failure::after_change)
}

/// Explains that a removal could not read the members. Without a leader, the health has the cause.
async fn members_unreadable(admin: &AdminClient, error: &Error) -> Explanation {
    let mut explanation = explain(error);
    if matches!(error, Error::NoLeader { .. })
        && let Ok(health) = admin.health().await
        && let Some(problem) = (health.problems.iter()).find(|it| it.kind == ProblemKind::NoLeader)
    {
        explanation = Explanation::new(&problem.cause);
        explanation.remedy = Some(problem.remedy.clone()).filter(|remedy| !remedy.is_empty());
    }
    explanation.with_context("nothing was changed, because the members cannot be read")
}

/// Explains that `add` has added a learner, but has not promoted the learner.
async fn not_promoted(
    admin: &AdminClient,
    id: NodeId,
    error: &Error,
    options: &Options,
) -> Failure {
    let vote = if error.may_have_happened() {
        "may have"
    } else {
        "has"
    };
    let cause = error.explain().cause;
    let problems = admin
        .health()
        .await
        .map_or_default(|health| health.problems);
    let causes = problems
        .iter()
        .filter(|problem| problem.node == Some(id))
        .map(ToString::to_string);
    let program = options.program();
    Failure::after_change(format!(
        "Once that is fixed, run `{program} promote {id}`. If the \
         address is wrong, repeat the command with the node's member port. To undo the addition, run `{program} remove {id}`."
    ))
    .preceded_by(causes)
    .preceded_by([format!("node {id} is a learner, and {vote} no vote: {cause}")])
}

/// Returns the leader, after a read that only the current leader can serve.
async fn current_leader(admin: &AdminClient) -> Option<NodeId> {
    admin.members().await.ok()?;
    let statuses = admin
        .statuses()
        .await
        .into_iter()
        .filter_map(|(_, status)| status.ok());
    statuses
        .max_by_key(|status| (status.generation, status.leader.is_some()))?
        .leader
}

/// Returns the members that could not take over.
async fn unhealthy_nodes(admin: &AdminClient) -> Result<Vec<NodeId>, Explanation> {
    let health = admin.health().await.map_err(|error| {
        explain(&error).with_context("nothing was changed, because the health cannot be checked")
    })?;
    let healthy = health.healthy_voters();
    let members = health.members.iter().map(|member| member.node);
    Ok(members.filter(|node| !healthy.contains(node)).collect())
}

/// Converts the error of a removal. The library cannot name the flag that overrides its refusal.
fn removal_failure(error: Error, id: NodeId, options: &Options) -> Failure {
    if !matches!(error, Error::WouldLoseQuorum { .. }) {
        return Failure::of_change(error);
    }
    let remedy = format!(
        "run `{} remove {id} --force` only if you know that the missing voters will return",
        options.program()
    );
    explain(&error).with_further_remedy(remedy).into()
}

/// Returns a warning to confirm if the removal is forced, or if the removal or one further failure
/// would make the cluster unavailable.
fn removal_warning(
    members: &Membership,
    id: NodeId,
    forced: bool,
    unhealthy_nodes: &[NodeId],
) -> Option<String> {
    let remaining: Vec<&NodeId> = members
        .voters()
        .iter()
        .filter(|voter| **voter != id)
        .collect();
    if !members.is_voter(id) || remaining.is_empty() {
        return None; // the cluster refuses to remove its last voter
    }
    let count = remaining.len();
    let reachable = remaining
        .iter()
        .filter(|voter| !unhealthy_nodes.contains(voter))
        .count();
    if forced {
        return Some(format!(
            "Until a majority of the {count} remaining voters responds, the cluster will serve nothing."
        ));
    }
    let majority = count / 2 + 1;
    if reachable < majority {
        return Some(format!(
            "{reachable} of the {count} remaining voters are healthy: the removal itself may stop the cluster. Unless \
             {majority} of them respond, the cluster refuses it without --force."
        ));
    }
    let learners = if members.members().any(|member| !members.is_voter(member)) {
        " That risk ends once a learner is promoted. A cluster with discovery promotes a standby automatically."
    } else {
        ""
    };
    if reachable > majority {
        return None;
    }
    Some(format!(
        "{reachable} of the {count} remaining voters are healthy: the next failure of a voter stops the cluster.{learners}"
    ))
}

/// Awaits `change`, and meanwhile shows the replication progress of node `id` on the terminal.
async fn with_catch_up_progress(
    admin: &AdminClient,
    id: NodeId,
    change: impl Future<Output = Result<(), Error>>,
) -> Result<(), Error> {
    let bar = ProgressBar::new(0);
    if let Ok(style) = ProgressStyle::with_template("node {prefix} catches up {wide_bar} {msg}") {
        bar.set_style(style);
    }
    bar.set_prefix(id.to_string());
    let poll_progress = async {
        loop {
            tokio::time::sleep(PROGRESS_INTERVAL).await;
            for (_, status) in admin.statuses().await {
                let Ok(status) = status else { continue };
                let Some(peer) = status.peers.iter().find(|peer| peer.peer == id) else {
                    continue;
                };
                bar.set_length(status.last.0);
                bar.set_position(peer.matched.0);
                let behind = status.last.0.saturating_sub(peer.matched.0);
                let behind = lag(behind, Some(peer.matched.0));
                bar.set_message(format!("{behind} entries behind"));
            }
        }
    };
    let changed = tokio::select! {
        changed = change => changed,
        () = poll_progress => Ok(()),
    };
    bar.finish_and_clear();
    changed
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::command_line::CommandLine;

    #[test]
    fn removal_leaving_no_healthy_majority_warns_of_itself() {
        let members = Membership::of_voters([1, 2, 3].map(NodeId)).unwrap();
        let warning = |id| removal_warning(&members, NodeId(id), false, &[NodeId(3)]).unwrap();
        assert!(warning(3).contains("the next failure"));
        let stops = warning(2);
        assert!(stops.contains("the removal itself") && stops.contains("--force"));
        assert!(!stops.contains("the next failure"), "{stops}");
    }

    #[test]
    fn removal_refused_for_quorum_names_force() {
        let words = ["quorate", "--group", "7", "remove", "2"];
        let options = CommandLine::try_parse_from(words).unwrap().options;
        let failure = |error| removal_failure(error, NodeId(2), &options);
        let problem = "node 3 does not answer".to_owned();
        let refused = failure(Error::WouldLoseQuorum { problem });
        let text = refused.explanation.to_string();
        assert!(text.contains("--group 7 remove 2 --force`"), "{text}");
        assert!(!refused.may_have_happened);
        let other = failure(Error::StorageFull).explanation.to_string();
        assert!(!other.contains("--force"), "{other}");
    }

    #[test]
    fn removal_leaving_no_fault_tolerance_needs_confirmation() {
        let members = |count: u64| Membership::of_voters((1..=count).map(NodeId)).unwrap();
        let asks = |count, forced, down: &[u64]| {
            let down: Vec<NodeId> = down.iter().copied().map(NodeId).collect();
            removal_warning(&members(count), NodeId(1), forced, &down).is_some()
        };
        assert_eq!(
            [1, 2, 3, 4, 5].map(|count| asks(count, false, &[])),
            [false, true, true, false, false]
        );
        assert_eq!(
            [4, 5, 6].map(|count| asks(count, false, &[2])),
            [true, true, false]
        );
        assert_eq!(
            [1, 2, 3].map(|count| asks(count, true, &[])),
            [false, true, true]
        );
        let learner = Membership::new([1, 2, 3].map(NodeId), [], [NodeId(4)]).unwrap();
        assert_eq!(removal_warning(&learner, NodeId(4), true, &[]), None);
    }
}
