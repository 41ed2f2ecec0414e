//! [`World`]: the state that outlives the processes: the operator's jobs, the backups, the clients,
//! and the checkers' records.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_consensus_api::{GroupId, Index, NodeId, SessionId};

use super::Property;
use super::clients::{Client, Consumer};
use super::history::{Checked, History};
use crate::hosts::Findings;

/// The cluster name and the group number of all incarnations.
pub(super) const CLUSTER: &str = "incarnations";
pub(super) const GROUP: GroupId = GroupId(7);

/// The state of the scenario that outlives its processes.
#[derive(Default)]
pub(super) struct World {
    /// The hosts that should run a replica.
    pub(super) placements: BTreeMap<NodeId, Placement>,
    /// Unfinished jobs. A host with a job starts no replica.
    pub(super) jobs: BTreeMap<NodeId, Job>,
    pub(super) backups: Vec<Backup>,
    /// The history of each incarnation.
    pub(super) histories: Vec<History>,
    pub(super) clients: Vec<Client>,
    /// The client that each session ID was given to.
    pub(super) owners: BTreeMap<SessionId, usize>,
    pub(super) consumer: Option<Consumer>,
    pub(super) last_command: u64,
    pub(super) findings: Findings<Property>,
}

/// The settings with which a host starts its replica.
#[derive(Clone, Default, Debug)]
pub(super) struct Placement {
    /// The incarnation that the log belongs to.
    pub(super) incarnation: usize,
    /// The initial members. Empty for a replica that waits to be added.
    pub(super) members: Vec<NodeId>,
    /// The initial values of the state machine.
    pub(super) initial_values: Vec<u64>,
    /// Whether the log was restored from a backup that differs from the other members' state.
    pub(super) has_wrong_backup: bool,
}

/// An operation on the log of a host.
#[derive(Clone)]
pub(super) enum Job {
    /// The running host removes the log, and starts no replica until it gets a new placement.
    Delete,
    /// A tool copies the newest snapshot while the host is down.
    Backup,
    /// A tool replaces the log with a backup while the host is down. The new log has these initial
    /// members.
    Restore(Backup, Vec<NodeId>),
}

/// A copy of a snapshot.
#[derive(Clone)]
pub(super) struct Backup {
    pub(super) index: Index,
    pub(super) bytes: Bytes,
    pub(super) values: Vec<u64>,
}

impl World {
    /// Returns the number of the newest incarnation.
    pub(super) fn incarnation(&self) -> usize {
        self.histories.len().saturating_sub(1)
    }

    /// Records the result of a check on `node`.
    pub(super) fn report(&mut self, node: NodeId, checked: Checked) {
        if let Err((property, what)) = checked {
            self.findings
                .violate(property, format!("node {node} {what}"));
        }
    }
}
