//! [`Service`]: the program of every process. It runs a host, and the replicas that the operator
//! has placed on that host.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use quorate_consensus_api::{Engine, GroupId, GroupProblem, GroupStorage, StartError};
use quorate_node::{Host, HostConfig, Node, NodeConfig, Status};
use tokio::sync::watch;

use super::audit::{Audited, Auditor};
use super::machine::Machine;
use crate::cluster::Ledger;
use crate::hosts::{Boot, Process};
use crate::shared::Shared;

pub(super) type Replica = Node<Machine, ()>;

/// The program that a process of a [`Cluster`](super::Cluster) runs: a host and its replicas.
pub struct Service<E: Engine> {
    host: Host<(), E>,
    /// Whether this host lets idle groups stop their heartbeats.
    pub(super) quiesces: bool,
    pub(super) request_timeout: Duration,
    pub(super) auditor: Auditor,
    pub(super) replicas: Shared<BTreeMap<GroupId, Replica>>,
    /// For each group, the status of the last replica that was released.
    stopping: Shared<BTreeMap<GroupId, watch::Receiver<Status>>>,
    options: Shared<E::Options>,
}

impl<E: Engine> Service<E> {
    /// Returns the process's host.
    pub const fn host(&self) -> &Host<(), E> {
        &self.host
    }

    pub(super) fn boot<S: GroupStorage>(
        Boot {
            process,
            storage,
            transport,
        }: Boot<S>,
        auditor: Auditor,
        host_config: HostConfig,
        config: NodeConfig,
        options: E::Options,
    ) -> Result<Self, StartError> {
        let quiesces = !auditor
            .state
            .lock()
            .without_heartbeats
            .contains(&process.id());
        let request_timeout = config.request_timeout;
        let storage = Audited {
            storage,
            auditor: auditor.clone(),
        };
        let builder = process
            .host_builder("groups", storage, transport)
            .engine::<E>();
        let host = builder
            .config(host_config.quiesce(quiesces))
            .group_config(config)
            .start()?;
        let replicas = Shared::default();
        let stopping = Shared::default();
        let options = Shared::new(options);
        let service = Self {
            host,
            quiesces,
            request_timeout,
            auditor,
            replicas,
            stopping,
            options,
        };
        let groups: Vec<GroupId> = service
            .auditor
            .state
            .lock()
            .groups
            .keys()
            .copied()
            .collect();
        groups
            .into_iter()
            .try_for_each(|group| service.start(group))?;
        Ok(service)
    }

    pub(super) const fn process(&self) -> &Process {
        &self.auditor.process
    }

    pub(super) fn replica(&self, group: GroupId) -> Option<Replica> {
        self.replicas.lock().get(&group).cloned()
    }

    /// Takes the service's handle of a replica, so that the caller can stop the replica.
    pub(super) fn release(&self, group: GroupId) -> Option<Replica> {
        let replica = self.replicas.lock().remove(&group)?;
        self.stopping.lock().insert(group, replica.watch());
        Some(replica)
    }

    /// Returns whether a released replica is still running.
    pub(super) fn is_stopping(&self, group: GroupId) -> bool {
        self.stopping
            .lock()
            .get(&group)
            .is_some_and(|status| status.borrow().stopped.is_none())
    }

    /// Starts the replica of a group, if it should run on this host now and is not running.
    pub(super) fn start(&self, group: GroupId) -> Result<(), StartError> {
        let Auditor {
            process,
            state,
            models,
        } = self.auditor.clone();
        let node = process.id();
        let initial_members = state.lock().group(group).initial_members.clone();
        let placement = state.lock().placement(group, node).copied();
        let Some(placement) =
            placement.filter(|placement| placement.start_not_before <= process.now())
        else {
            return Ok(());
        };
        if self.replica(group).is_some() {
            return Ok(());
        }
        let machine = Machine {
            group,
            node,
            ledger: Ledger::default(),
            state,
            models,
        };
        let members = if placement.joins {
            vec![node]
        } else {
            initial_members
        };
        let builder = self
            .host
            .group(group, members, machine)
            .engine_options(self.options.lock().clone());
        match if placement.joins {
            builder.join()
        } else {
            builder
        }
        .start()
        {
            Ok(replica) => drop(self.replicas.lock().insert(group, replica)),
            // The previous replica has not stopped yet. The cluster retries at its next poll.
            Err(StartError::Group {
                problem: GroupProblem::InUse,
                ..
            }) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

impl<E: Engine> Clone for Service<E> {
    fn clone(&self) -> Self {
        let host = self.host.clone();
        let auditor = self.auditor.clone();
        let replicas = self.replicas.clone();
        let stopping = self.stopping.clone();
        Self {
            host,
            auditor,
            replicas,
            stopping,
            options: self.options.clone(),
            ..*self
        }
    }
}

impl<E: Engine> fmt::Debug for Service<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Service")
            .field("process", self.process())
            .finish_non_exhaustive()
    }
}
