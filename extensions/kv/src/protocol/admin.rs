//! [`AdminRequest`]: an operator's request, sent with ADMIN on any connection or with `kv admin`: about the members and the leader; or for a snapshot of the member that gets it.
//!
//! ADMIN MEMBERS | STATUS | ADD id address | PROMOTE id | REMOVE id [FORCE] | ADDRESS id address | TRANSFER [id] | SNAPSHOT

use std::fmt::Write;

use quorate::{ClusterId, ConnectionState, Error, Index, Membership, Node, NodeId, Role, Status};

use crate::grammar::{Read, Words};
use crate::options::member_id;
use crate::reply::{Reply, reason};
use crate::request::{Request, beginning};
use crate::store::Store;

/// An operator's request. Each is answered once it is done.
#[derive(Clone, PartialEq, Eq, Debug, clap::Subcommand)]
pub enum AdminRequest {
    /// Shows the members.
    Members,
    /// Shows the status of this member, and what it knows of the others.
    Status,
    /// Adds a member without a vote: it receives everything.
    Add {
        /// Its number.
        #[arg(value_parser = member_id)]
        id: u64,
        /// Where the other members reach it, such as 10.0.0.4:7000.
        address: String,
    },
    /// Gives a member a vote, once it has caught up.
    Promote {
        /// Its number.
        #[arg(value_parser = member_id)]
        id: u64,
    },
    /// Removes a member. A leader hands over first.
    Remove {
        /// Its number.
        #[arg(value_parser = member_id)]
        id: u64,
        /// Even if no majority of the voters that this leaves answers. Nothing is decided then until enough of them are back.
        #[arg(long)]
        force: bool,
    },
    /// Changes the address at which all members find a member; before it moves, or after.
    Address {
        /// Its number.
        #[arg(value_parser = member_id)]
        id: u64,
        /// Where the other members reach it, such as 10.0.0.5:7000.
        address: String,
    },
    /// Has the member that is asked take a snapshot of everything that was answered before.
    Snapshot,
    /// Lets another lead.
    Transfer {
        /// Its id; without one, the leader chooses.
        #[arg(value_parser = member_id)]
        id: Option<u64>,
    },
}

const USAGE: &str = "ERR say ADMIN MEMBERS, STATUS, ADD id host:port, PROMOTE id, REMOVE id [FORCE], ADDRESS id host:port, TRANSFER [id], or SNAPSHOT; an id is a number";

/// ADMIN subcommand [argument...]
pub fn read(words: &Words<'_>) -> Read {
    let texts: Vec<String> = words.list[1..].iter().map(|word| beginning(word, 512)).collect();
    let texts: Vec<&str> = texts.iter().map(String::as_str).collect();
    let (subcommand, arguments) =
        texts.split_first().map_or((String::new(), &[][..]), |(first, rest)| (first.to_lowercase(), rest));
    let usage = || Reply::Error(USAGE.into());
    let id = |text: &str| text.parse().map_err(|_| usage());
    Ok(Request::Admin(match (subcommand.as_str(), arguments) {
        ("members", []) => AdminRequest::Members,
        ("status", []) => AdminRequest::Status,
        ("add", [node, address]) => AdminRequest::Add { id: id(node)?, address: address_of(address)? },
        ("promote", [node]) => AdminRequest::Promote { id: id(node)? },
        ("remove", [node]) => AdminRequest::Remove { id: id(node)?, force: false },
        ("remove", [node, force]) if force.eq_ignore_ascii_case("force") => {
            AdminRequest::Remove { id: id(node)?, force: true }
        }
        ("address", [node, address]) => {
            AdminRequest::Address { id: id(node)?, address: address_of(address)? }
        }
        ("snapshot", []) => AdminRequest::Snapshot,
        ("transfer", []) => AdminRequest::Transfer { id: None },
        ("transfer", [node]) => AdminRequest::Transfer { id: Some(id(node)?) },
        _ => return Err(usage()),
    }))
}

/// Appended to the refusal to remove a member that the others need for a majority. The node does not know this program's command for it.
const CAN_FORCE: &str = "can force it";

fn address_of(text: &str) -> Result<String, Reply> {
    let is_address = text.rsplit_once(':').is_some_and(|(host, port)| {
        !host.is_empty() && port.parse::<u16>().is_ok() && text.len() <= Membership::ADDRESS_BYTES_MAX
    });
    let wrong = || {
        Reply::error(format!(
            "ERR {text} is no address; write where the other members reach it, such as 10.0.0.4:7000"
        ))
    };
    if is_address { Ok(text.to_owned()) } else { Err(wrong()) }
}

/// Asks the cluster. The answer comes once it is done, or certain not to be.
pub async fn carry_out(node: Node<Store>, request: AdminRequest) -> Reply {
    let done = match request {
        AdminRequest::Status => return Reply::text(status(&node.status(), node.cluster_id())),
        AdminRequest::Members => {
            return match node.members().await {
                Ok(members) => Reply::text(list(&members, leader(&node.status()))),
                Err(error) => failed(&error, &node.status()),
            };
        }
        AdminRequest::Add { id, address } => node.add_learner(id, address).await,
        AdminRequest::Promote { id } => node.promote(id).await,
        AdminRequest::Remove { id, force: true } => node.force_remove(id).await,
        AdminRequest::Remove { id, .. } => match node.remove(id).await {
            Err(Error::Refused { reason }) if reason.ends_with(CAN_FORCE) => {
                return Reply::error(format!(
                    "ERR {reason}: ADMIN REMOVE {id} FORCE, or kv admin remove {id} --force; it did not happen"
                ));
            }
            done => done,
        },
        AdminRequest::Address { id, address } => node.set_address(id, address).await,
        AdminRequest::Snapshot => {
            return match snapshot(&node).await {
                Ok(upto) => Reply::text(format!("the snapshot holds everything up to entry {upto}")),
                Err(error) => failed(&error, &node.status()),
            };
        }
        AdminRequest::Transfer { id } => node.transfer_leadership(id.map(NodeId)).await,
    };
    done.map_or_else(|error| failed(&error, &node.status()), |()| Reply::OK)
}

/// A snapshot of everything that was answered before.
async fn snapshot(node: &Node<Store>) -> Result<Index, Error> {
    node.read(|_| ()).await?;
    node.take_snapshot().await
}

/// The error's text, after the code that every command has for it.
fn failed(error: &Error, status: &Status) -> Reply {
    let word = match error {
        Error::OutcomeUnknown { .. } => "TIMEOUT",
        Error::NoLeader { .. } | Error::Stopped { .. } => "CLUSTERDOWN",
        _ => "ERR",
    };
    let next = match error {
        Error::OutcomeUnknown { .. } => "; look with ADMIN MEMBERS before asking again".to_owned(),
        _ => reason(error, || status.why_no_leader()),
    };
    Reply::error(format!("{word} {error}{next}"))
}

/// The leader. An engine without leaders has none: there each node proposes for itself.
pub fn leader(status: &Status) -> Option<NodeId> {
    status.leader.filter(|_| status.role != Role::Peer)
}

/// A line for each member.
fn list(members: &Membership, leader: Option<NodeId>) -> String {
    let line = |node: NodeId| {
        let incoming = members.voters().contains(&node);
        let what = match (incoming, members.is_voter(node)) {
            (true, _) if members.is_joint() && !members.outgoing().contains(&node) => "voter, coming",
            (true, _) => "voter",
            (false, true) => "voter, leaving",
            (false, false) if members.returns(node) => "learner, to vote again",
            (false, false) => "learner",
        };
        let leads = if leader == Some(node) { ", leads" } else { "" };
        let at = members.address(node).map(|address| format!(", at {address}")).unwrap_or_default();
        let disk = members.store(node).map(|store| format!(", disk {store}")).unwrap_or_default();
        format!("node {node}: {what}{leads}{at}{disk}\n")
    };
    members.members().map(line).collect()
}

/// The status of one node, and what it knows of the others.
fn status(status: &Status, cluster_id: Option<ClusterId>) -> String {
    let mut text = format!("{status}\n");
    let reason = status.why_no_leader();
    if status.leader.is_none() || reason.is_some() {
        let reason = reason.filter(|_| status.removed.is_none());
        let _ =
            writeln!(text, "it knows no leader{}", reason.map(|it| format!(": {it}")).unwrap_or_default());
    }
    text += &list(&status.membership, leader(status));
    // Text in memory takes everything.
    for peer in &status.peers {
        let _ = writeln!(text, "node {} holds the log up to {} of {}", peer.peer, peer.matched, status.last);
    }
    for peer in status.connections.iter().filter(|peer| peer.reach != ConnectionState::Open) {
        let why = peer.refusal.as_ref().map(|refusal| format!(": {}", refusal.reason)).unwrap_or_default();
        let _ = writeln!(text, "node {} at {} is {}{why}", peer.peer, peer.address, peer.reach);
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
