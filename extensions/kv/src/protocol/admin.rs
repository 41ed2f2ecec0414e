//! The ADMIN command: membership changes, leadership transfer, status and snapshots.
//!
//! ADMIN MEMBERS | STATUS | ADD id address | PROMOTE id | REMOVE id [FORCE] | ADDRESS id address |
//! TRANSFER [id] | SNAPSHOT

use std::fmt::Write;

use quorate::admin::Membership;
use quorate::machine::Index;
use quorate::runtime::ClusterId;
use quorate::transport::ConnectionState;
use quorate::{Error, Node, NodeId, Status};
use quorate_program::printable;

use crate::protocol::admin_request::AdminRequest;
use crate::protocol::grammar::{Parsed, Words};
use crate::protocol::reply::{Reply, no_leader_suffix, truncated};
use crate::protocol::request::Request;
use crate::state::store::Store;

const USAGE: &str = "ERR say ADMIN MEMBERS, STATUS, ADD id host:port, PROMOTE id, REMOVE id [FORCE], ADDRESS id host:port, TRANSFER [id], or SNAPSHOT; an id is a number";

/// Parses `ADMIN subcommand [argument...]`.
pub(crate) fn parse(words: &Words<'_>) -> Parsed {
    let texts: Vec<String> = words.list[1..]
        .iter()
        .map(|word| truncated(word, 512))
        .collect();
    let texts: Vec<&str> = texts.iter().map(String::as_str).collect();
    let (subcommand, arguments) = match texts.split_first() {
        Some((first, rest)) => (first.to_lowercase(), rest),
        None => (String::new(), &[][..]),
    };
    let usage = || Reply::Error(USAGE.into());
    let id = |text: &str| text.parse().map_err(|_| usage());
    Ok(Request::Admin(match (subcommand.as_str(), arguments) {
        ("members", []) => AdminRequest::Members,
        ("status", []) => AdminRequest::Status,
        ("add", [node, address]) => AdminRequest::Add {
            id: id(node)?,
            address: address_of(address)?,
        },
        ("promote", [node]) => AdminRequest::Promote { id: id(node)? },
        ("remove", [node]) => AdminRequest::Remove {
            id: id(node)?,
            force: false,
        },
        ("remove", [node, force]) if force.eq_ignore_ascii_case("force") => AdminRequest::Remove {
            id: id(node)?,
            force: true,
        },
        ("address", [node, address]) => AdminRequest::Address {
            id: id(node)?,
            address: address_of(address)?,
        },
        ("snapshot", []) => AdminRequest::Snapshot,
        ("transfer", []) => AdminRequest::Transfer { id: None },
        ("transfer", [node]) => AdminRequest::Transfer {
            id: Some(id(node)?),
        },
        _ => return Err(usage()),
    }))
}

fn address_of(text: &str) -> Result<String, Reply> {
    let is_address = text.rsplit_once(':').is_some_and(|(host, port)| {
        !host.is_empty()
            && port.parse::<u16>().is_ok()
            && text.len() <= Membership::ADDRESS_BYTES_MAX
    });
    let invalid = || {
        Reply::error(format!(
            "ERR {text} is no address; write where the other members reach it, such as 10.0.0.4:7000"
        ))
    };
    if is_address {
        Ok(text.to_owned())
    } else {
        Err(invalid())
    }
}

/// Executes `request`. Returns the reply when the operation has completed or failed.
pub(crate) async fn execute(node: Node<Store>, request: AdminRequest) -> Reply {
    let done = match request {
        AdminRequest::Status => return Reply::text(status(&node.status(), node.cluster_id())),
        AdminRequest::Members => {
            return match node.members().await {
                Ok(members) => Reply::text(format_members(&members, leader(&node.status()))),
                Err(error) => error_reply(&error, &node.status()),
            };
        }
        AdminRequest::Add { id, address } => node.add_learner(id, address).await,
        AdminRequest::Promote { id } => node.promote(id).await,
        AdminRequest::Remove { id, force: true } => node.force_remove(id).await,
        AdminRequest::Remove { id, .. } => match node.remove(id).await {
            Err(Error::WouldLoseQuorum { problem }) => {
                return Reply::error(format!(
                    "ERR {problem}; an operator can force it: ADMIN REMOVE {id} FORCE; it did not happen"
                ));
            }
            done => done,
        },
        AdminRequest::Address { id, address } => node.set_address(id, address).await,
        AdminRequest::Snapshot => {
            return match snapshot(&node).await {
                Ok(upto) => {
                    Reply::text(format!("the snapshot holds everything up to entry {upto}"))
                }
                Err(error) => error_reply(&error, &node.status()),
            };
        }
        AdminRequest::Transfer { id } => node.transfer_leadership(id.map(NodeId)).await,
    };
    match done {
        Ok(()) => Reply::OK,
        Err(error) => error_reply(&error, &node.status()),
    }
}

/// Takes a snapshot that contains every write acknowledged before the call. Returns its last index.
async fn snapshot(node: &Node<Store>) -> Result<Index, Error> {
    node.read(|_| ()).await?;
    node.take_snapshot().await
}

/// Converts `error` to a reply, with the same error codes as other commands.
fn error_reply(error: &Error, status: &Status) -> Reply {
    let word = match error {
        Error::OutcomeUnknown { .. } => "TIMEOUT",
        Error::NoLeader { .. } | Error::Lagging { .. } | Error::Stopped { .. } => "CLUSTERDOWN",
        _ => "ERR",
    };
    let advice = match error {
        Error::OutcomeUnknown { .. } => "; look with ADMIN MEMBERS before asking again".to_owned(),
        _ => no_leader_suffix(error, || status.why_no_leader()),
    };
    Reply::error(format!("{word} {error}{advice}"))
}

/// Returns the leader, or `None` for a leaderless engine, where each node proposes for itself.
pub(crate) fn leader(status: &Status) -> Option<NodeId> {
    if status.is_leaderless() {
        None
    } else {
        status.leader
    }
}

/// Formats the members, with a line for each member.
fn format_members(members: &Membership, leader: Option<NodeId>) -> String {
    let line = |node: NodeId| {
        let incoming = members.voters().contains(&node);
        let role = match (incoming, members.is_voter(node)) {
            (true, _) if members.is_joint() && !members.outgoing().contains(&node) => {
                "voter, coming"
            }
            (true, _) => "voter",
            (false, true) => "voter, leaving",
            (false, false) if members.returns(node) => "learner, to vote again",
            (false, false) => "learner",
        };
        let leads = if leader == Some(node) { ", leads" } else { "" };
        let at = members
            .address(node)
            .map_or_default(|address| format!(", at {}", printable(address)));
        let disk = members
            .store(node)
            .map_or_default(|store| format!(", disk {store}"));
        format!("node {node}: {role}{leads}{at}{disk}\n")
    };
    members.members().map(line).collect()
}

/// Formats the status of a node, and its view of the other members.
fn status(status: &Status, cluster_id: Option<ClusterId>) -> String {
    let mut text = printable(&status.to_string()) + "\n";
    let reason = status.why_no_leader();
    if status.leader.is_none() || reason.is_some() {
        let suffix = match reason {
            Some(reason) if status.removed.is_none() => format!(": {}", printable(&reason)),
            _ => String::new(),
        };
        let _ = writeln!(text, "it knows no leader{suffix}");
    }
    text += &format_members(&status.membership, leader(status));
    // Writing to a `String` cannot fail.
    for peer in &status.peers {
        let _ = writeln!(
            text,
            "node {} holds the log up to {} of {}",
            peer.peer, peer.matched, status.last
        );
    }
    for peer in status
        .connections
        .iter()
        .filter(|peer| peer.reach != ConnectionState::Open)
    {
        let why = peer
            .refusal
            .as_ref()
            .map_or_default(|refusal| format!(": {}", printable(&refusal.reason)));
        let _ = writeln!(
            text,
            "node {} at {} is {}{why}",
            peer.peer,
            printable(&peer.address),
            peer.reach
        );
    }
    if let Some(id) = cluster_id {
        let _ = writeln!(text, "cluster ID {id}");
    }
    if let Some(removal) = &status.removed {
        let _ = writeln!(text, "{removal}");
    }
    for refusal in &status.refused_stores {
        let _ = writeln!(text, "refused: {refusal}");
    }
    text
}
