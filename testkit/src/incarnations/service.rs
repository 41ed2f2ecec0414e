//! The program of every process: a host that executes the operator's jobs.
//!
//! A *job* is a deletion, a backup or a restore of the host's log.

use std::time::Duration;

use quorate_consensus_api::{
    Engine, GroupProblem, GroupStorage, Incompatibility, StartError, StopCause,
};
use quorate_node::{Host, Node, NodeConfig};

use super::Property;
use super::machine::{Machine, Values};
use super::tool::Tool;
use super::world::{CLUSTER, GROUP, Job, Placement, World};
use crate::hosts::{Boot, BootError, Process};
use crate::shared::Shared;

/// Interval at which a host checks for jobs.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A running replica, and the incarnation that its log belongs to.
#[derive(Clone)]
pub(super) struct Replica {
    pub(super) node: Node<Machine, ()>,
    pub(super) incarnation: usize,
}

/// The replica of a process, if one runs.
pub(super) type Slot = Shared<Option<Replica>>;

/// Starts a host. If a job needs exclusive access to the storage, the process performs that job and
/// exits instead.
pub(super) async fn boot<E: Engine, S: GroupStorage>(
    Boot {
        process,
        storage,
        transport,
    }: Boot<S>,
    world: Shared<World>,
    config: NodeConfig,
) -> Result<Slot, BootError> {
    let id = process.id();
    let job = world.lock().jobs.get(&id).cloned();
    match job {
        Some(Job::Backup) => {
            let backup = Tool::open(storage, id, E::NAME)?.backup().await?;
            world.lock().backups.push(backup);
        }
        Some(Job::Restore(backup, members)) => {
            Tool::open(storage, id, E::NAME)?
                .restore(backup, members)
                .await?;
        }
        Some(Job::Delete) | None => {
            let builder = process.host_builder(CLUSTER, storage, transport);
            let host = builder.engine::<E>().group_config(config).start()?;
            let slot = Slot::default();
            tokio::spawn(
                Service {
                    host,
                    process,
                    world,
                    slot: slot.clone(),
                }
                .serve(),
            );
            return Ok(slot);
        }
    }
    world.lock().jobs.remove(&id);
    Err("the tool has done its job".into())
}

/// The program of one process, which runs a host and executes the operator's jobs.
struct Service<E> {
    host: Host<(), E>,
    process: Process,
    world: Shared<World>,
    slot: Slot,
}

impl<E: Engine> Service<E> {
    async fn serve(self) {
        let id = self.process.id();
        loop {
            let job = self.world.lock().jobs.get(&id).cloned();
            match job {
                Some(Job::Delete) => {
                    let _replica = self.slot.lock().take();
                    match self.host.remove(GROUP).await {
                        Ok(()) => {
                            let mut world = self.world.lock();
                            world.placements.remove(&id);
                            world.jobs.remove(&id);
                        }
                        Err(error) => {
                            self.exit_on_failure(&format!("cannot remove its log: {error}"));
                        }
                    }
                }
                Some(Job::Backup | Job::Restore(..)) => {
                    self.process.exit("a tool needs its storage");
                }
                None => self.supervise(),
            }
            self.process.sleep(POLL_INTERVAL).await;
        }
    }

    /// Starts the replica if it should be running and is not.
    fn supervise(&self) {
        let id = self.process.id();
        let Some(placement) = self.world.lock().placements.get(&id).cloned() else {
            return;
        };
        let Some(replica) = self.slot.lock().clone() else {
            return self.start(placement);
        };
        let Some(cause) = replica.node.watch().borrow().stopped.clone() else {
            return;
        };
        *self.slot.lock() = None;
        if placement.members.is_empty()
            && !placement.initial_values.is_empty()
            && cause == StopCause::from(Incompatibility::UnexpectedInitialState)
        {
            let mut world = self.world.lock();
            world.findings.count("initial states refused");
            world.placements.insert(
                id,
                Placement {
                    initial_values: Vec::new(),
                    ..placement
                },
            );
        } else {
            self.exit_on_failure(&format!("has stopped: {cause}"));
        }
    }

    fn start(
        &self,
        Placement {
            incarnation,
            members,
            initial_values,
            ..
        }: Placement,
    ) {
        let id = self.process.id();
        let machine = Machine {
            node: id,
            incarnation,
            values: Values(initial_values),
            next_change: None,
            world: self.world.clone(),
        };
        let started = if members.is_empty() {
            self.host.group(GROUP, [id], machine).join().start()
        } else {
            self.host.group(GROUP, members, machine).start()
        };
        match started {
            Ok(node) => *self.slot.lock() = Some(Replica { node, incarnation }),
            // The previous replica has not ended yet.
            Err(StartError::Group {
                problem: GroupProblem::InUse,
                ..
            }) => {}
            Err(error) => self.exit_on_failure(&format!("cannot start its replica: {error}")),
        }
    }

    /// Ends the process after a failure. The failure is a violation unless the disk had a fault.
    fn exit_on_failure(&self, what: &str) {
        if !self.process.may_disk_fail() {
            self.world.lock().report(
                self.process.id(),
                Err((Property::Progress, what.to_owned())),
            );
        }
        self.process.exit(what);
    }
}
