//! [`Member`]: the task that runs beside each node. It has the clients, the operator and the
//! consumers of the node.

use std::collections::BTreeMap;
use std::future::pending;
use std::ops::Range;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use quorate_consensus_api::{ChangePosition, LogTime, NodeId, StateMachine};
use quorate_node::{ChangeError, Node, ReadLevel};

use super::clients::Clients;
use super::history::History;
use super::outbox::Receiver;
use super::probe::{Probe, Recorder};
use crate::hosts::{Process, WALL_START};
use crate::shared::Shared;

/// The member that is added during a run.
pub(super) const NEW_MEMBER: NodeId = NodeId(4);
/// The pause between two attempts of a step.
const BACKOFF: Duration = Duration::from_millis(100);

/// The state outside the cluster. Lock it before the [`History`].
#[derive(Default)]
pub(super) struct World {
    pub(super) clients: Clients,
    /// The destination of the events that the members deliver from the outbox.
    pub(super) receiver: Receiver,
    /// The period in which the clients are idle.
    pub(super) idle: Range<Duration>,
    /// The time from which [`NEW_MEMBER`] is added. `None` if the engine cannot add members.
    pub(super) add_member_at: Option<Duration>,
    /// The labels that each member was last started with.
    pub(super) labels: BTreeMap<NodeId, BTreeMap<String, String>>,
    /// The members that have not recovered yet, each with the step that it retries.
    pub(super) recovering: BTreeMap<NodeId, String>,
}

/// A member's node and its surroundings, from one start of its process until that process ends.
pub(super) struct Member<S: StateMachine> {
    pub(super) node: Node<Probe<S>>,
    /// The simulated process, which provides time and random numbers.
    pub(super) process: Process,
    pub(super) recorder: Arc<Recorder<S>>,
    pub(super) world: Shared<World>,
    /// The position of this member's change stream.
    pub(super) streamed: Shared<ChangePosition>,
}

impl<S: StateMachine> Member<S> {
    pub(super) fn history(&self) -> MutexGuard<'_, History> {
        self.recorder.history.lock()
    }

    /// Runs until the process ends. All parts share one task, because tokio wakes the tasks that
    /// watch a status in a random order.
    pub(super) async fn run(&self) {
        let clients = async {
            self.run_clients().await;
            self.check_recovery().await;
        };
        let mut parts = vec![
            self.supervise().boxed(),
            self.follow_changes().boxed(),
            self.add_member().boxed(),
            clients.boxed(),
        ];
        parts.extend(
            self.recorder
                .program
                .outbox
                .map(|outbox| (outbox.deliver)(self)),
        );
        join_all(parts).await;
    }

    /// Ends the process once the node has stopped. Only a power failure may stop the node.
    async fn supervise(&self) {
        let Err(error) = self.node.run_until(pending::<()>()).await else {
            return;
        };
        if !self.recorder.drive.is_off() {
            let replica = self.recorder.replica;
            self.history().record_stop(replica, &error);
        }
        self.process.exit(error);
    }

    /// Compares the change stream with the applied commands, from the first change that this node
    /// has.
    async fn follow_changes(&self) {
        let mut changes = self.node.changes(ChangePosition::START);
        loop {
            let from = *self.streamed.lock();
            let next = match changes.next().await {
                Ok(change) => {
                    self.history().record_change(
                        self.recorder.replica,
                        from,
                        (change.position, change.command.source),
                    );
                    change.position.next()
                }
                Err(ChangeError::Compacted { first, .. }) if first > from => {
                    changes = self.node.changes(first);
                    first
                }
                Err(_) if self.node.status().stopped.is_some() || self.recorder.drive.is_off() => {
                    return;
                }
                Err(error) => {
                    return self.history().violate(format_args!(
                        "the change stream of {} fails: {error}",
                        self.recorder.replica
                    ));
                }
            };
            *self.streamed.lock() = next;
        }
    }

    /// Adds and promotes [`NEW_MEMBER`]. Only the first member does so.
    async fn add_member(&self) {
        let Some(at) = self
            .world
            .lock()
            .add_member_at
            .filter(|_| self.node.id() == NodeId(1))
        else {
            return;
        };
        self.process
            .sleep(at.saturating_sub(self.process.now()))
            .await;
        loop {
            // A failed step is retried.
            let _ = match self.node.members().await {
                Ok(members) if members.is_voter(NEW_MEMBER) => return,
                Ok(members) if members.contains(NEW_MEMBER) => self.node.promote(NEW_MEMBER).await,
                Ok(_) => self.node.add_learner(NEW_MEMBER, "").await,
                Err(error) => Err(error),
            };
            self.process.sleep(BACKOFF).await;
        }
    }

    /// Waits until this member has made progress in every respect, after the faults have stopped.
    async fn check_recovery(&self) {
        let node = &self.node;
        let rng = &Shared::new(self.process.random("recovery"));
        self.retry("become a voter", || async {
            let members = node.members().await.map_err(|error| error.to_string())?;
            require(members.is_voter(node.id()), || {
                format!("the members are {members:?}")
            })
        })
        .await;
        let written = self.retry("commit a command", || async {
            let request = self.draw(&mut rng.lock()).ok_or("the command is refused")?;
            self.write(request).await.map_err(|error| error.to_string())
        });
        let written = written.await;
        self.retry("stream its changes", || async {
            let position = *self.streamed.lock();
            require(
                position
                    > ChangePosition {
                        index: written,
                        offset: 0,
                    },
                || format!("the stream is at {position}"),
            )
        })
        .await;
        let now = LogTime(WALL_START.0 + self.process.now().as_millis() as u64);
        self.retry("fire its timers", || async {
            let due = node
                .read(Probe::next_due)
                .await
                .map_err(|error| error.to_string())?
                .map_err(|failure| failure.0)?;
            require(due.is_none_or(|due| due > now), || {
                "a timer is overdue; its command must remove or postpone it".to_owned()
            })
        })
        .await;
        let last_event = self.history().events.last().copied().unwrap_or(0);
        self.retry("deliver its outbox", || async {
            let missing = self
                .world
                .lock()
                .receiver
                .first_missing(&self.history(), last_event);
            missing.map_or(Ok(()), |event| {
                Err(format!("event {event} has not arrived"))
            })
        })
        .await;
        self.retry("learn the labels of all members", || async {
            let members = node
                .members_with_labels(ReadLevel::Linearizable)
                .await
                .map_err(|error| error.to_string())?;
            let labels: BTreeMap<_, _> = members
                .into_iter()
                .map(|member| (member.id, member.labels))
                .collect();
            require(labels == self.world.lock().labels, || {
                format!("it has {labels:?}")
            })
        })
        .await;
        self.retry("take a snapshot", || async {
            node.take_snapshot()
                .await
                .map_err(|error| error.to_string())
        })
        .await;
        self.world.lock().recovering.remove(&node.id());
    }

    /// Repeats `attempt` until it succeeds. Keeps the last error for the message of a run that does
    /// not recover.
    async fn retry<T, F: Future<Output = Result<T, String>>>(
        &self,
        goal: &str,
        attempt: impl Fn() -> F,
    ) -> T {
        let mut cause = "it gets no response".to_owned();
        loop {
            self.world
                .lock()
                .recovering
                .insert(self.node.id(), format!("cannot {goal}: {cause}"));
            match attempt().await {
                Ok(done) => return done,
                Err(error) => cause = error,
            }
            self.process.sleep(BACKOFF).await;
        }
    }
}

/// Fails with the message from `cause` unless the condition holds.
fn require(holds: bool, cause: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(cause()) }
}
