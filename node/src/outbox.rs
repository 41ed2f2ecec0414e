//! The delivery of the events in an [`Outbox`] to another system.
//!
//! The deliverer first commits an acknowledgement, and uses its index as the fencing token. A later
//! deliverer therefore has a higher token, on every engine and after a restore.
//!
//! The *deliverer* is the member that currently delivers the events. It reaches them through an
//! [`OutboxSource`], so a single group and a partition share it.
//!
//! In each round, it reads some events and passes them to the receiver in batches. It
//! acknowledges the previous round meanwhile, so the receiver does not wait for a commit.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::fmt::Display;
use std::mem;
use std::pin::pin;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{Either, Map, OptionFuture, join, select};
use quorate_consensus_api::{ClusterId, ConnectionState, Error, Index, Outbox, Role, StateMachine};
use quorate_replica::internal::{OutboxReport, log_field};
use quorate_replica::{ReadLevel, Status};
use quorate_retry::Backoff;
use serde::{Deserialize, Serialize};

use crate::handle::Node;
use crate::handle::erased::AnyNode;
use crate::handle::request::{HealthRequest, Request};
use crate::handle::shared::{NodeShared, is_internal_command};

/// Maximum number of events in a batch.
const BATCH_EVENTS_MAX: usize = 1024;
/// Number of batches in a round. An acknowledgement may take as long as their delivery.
const ROUND_BATCHES: usize = 16;
/// Number of events up to which a round has further batches.
const ROUND_EVENTS: usize = 256;
/// Maximum backoff after a failed delivery.
const BACKOFF_MAX: Duration = Duration::from_secs(10);

/// An event that is being delivered.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Delivery<E> {
    /// The event.
    pub event: E,
    /// The event's sequence number.
    pub sequence: u64,
    /// The ID of the cluster that has created the event, and the sequence number, as text. Every
    /// delivery of the event has the same key, also after a restore, and no other event has this
    /// key.
    pub idempotency_key: String,
    /// A number that is higher for each new deliverer, also after a restore. A receiver that
    /// rejects numbers below the highest number that it has seen is safe from a former deliverer
    /// that was paused or cut off.
    pub fencing_token: u64,
}

/// The events of a state in memory, with their sequence numbers. Make it a field of the state. When
/// a partition splits, give its upper half a clone.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OutboxQueue<E> {
    /// The sequence number of the last removed event.
    removed: u64,
    events: VecDeque<E>,
}

impl<E> Default for OutboxQueue<E> {
    fn default() -> Self {
        Self {
            removed: 0,
            events: VecDeque::new(),
        }
    }
}

impl<E> OutboxQueue<E> {
    /// Adds an event.
    pub fn push(&mut self, event: E) {
        self.events.push_back(event);
    }

    /// Returns the number of events. The queue grows while the receiver is unavailable, so reject
    /// commands above a limit.
    pub fn len(&self) -> usize {
        self.events.len()
    }

    /// Returns whether all events are delivered.
    pub fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    /// Returns the result for [`Outbox::pending`].
    pub fn pending(&self, count_max: usize) -> Vec<(u64, E)>
    where
        E: Clone,
    {
        (self.removed + 1..)
            .zip(self.events.iter().cloned())
            .take(count_max)
            .collect()
    }

    /// Removes all events up to and including `sequence`. Call it for the command of
    /// [`Outbox::acknowledge`].
    pub fn remove_upto(&mut self, sequence: u64) {
        let count = sequence
            .saturating_sub(self.removed)
            .min(self.events.len() as u64);
        self.events.drain(..count as usize);
        self.removed += count;
    }
}

/// The oldest events of an outbox.
#[derive(Debug)]
pub struct PendingEvents<E> {
    /// Each event with its sequence number. `None` stands for an event that another group delivers,
    /// and that is only acknowledged here.
    pub events: Vec<(u64, Option<E>)>,
    /// The earlier groups that have created events, oldest first. Each has the sequence number of
    /// its last event.
    pub origins: Vec<(ClusterId, u64)>,
}

/// The deliverer's access to the outbox in the local replica of a group. An error is a cause for
/// the log and the health checks.
pub trait OutboxSource: Sync {
    /// The type of the events.
    type Event: Send;

    /// Returns the sequence number of the oldest event.
    fn oldest(&self) -> impl Future<Output = Result<Option<u64>, String>> + Send;

    /// Returns up to `count_max` of the oldest events.
    fn pending(
        &self,
        count_max: usize,
    ) -> impl Future<Output = Result<PendingEvents<Self::Event>, String>> + Send;

    /// Commits the removal of the events up to `sequence`, and returns the index of that command.
    fn acknowledge(&self, sequence: u64) -> impl Future<Output = Result<Index, String>> + Send;
}

/// The outbox of a single group.
struct OwnOutbox<'a, S: StateMachine, D>(&'a Node<S, D>);

impl<S: StateMachine + Outbox<S::Command>, D> OwnOutbox<'_, S, D> {
    async fn read(&self, count_max: usize) -> Result<Vec<(u64, S::Event)>, String> {
        let read = move |state: &S| state.pending(count_max).map_err(|error| error.to_string());
        let read = self.0.read_internal(ReadLevel::AtLeast(Index::ZERO), read);
        read.await.map_err(|error| error.to_string())?
    }
}

impl<S: StateMachine + Outbox<S::Command>, D> OutboxSource for OwnOutbox<'_, S, D> {
    type Event = S::Event;

    async fn oldest(&self) -> Result<Option<u64>, String> {
        Ok(self.read(1).await?.first().map(|(sequence, _)| *sequence))
    }

    async fn pending(&self, count_max: usize) -> Result<PendingEvents<S::Event>, String> {
        let origins = self
            .0
            .on_applier(|applier| applier.event_origins().to_vec());
        let origins = origins.await.map_err(|error| error.to_string())?;
        let events = self.read(count_max).await?.into_iter();
        let events = events
            .map(|(sequence, event)| (sequence, Some(event)))
            .collect();
        Ok(PendingEvents { events, origins })
    }

    async fn acknowledge(&self, sequence: u64) -> Result<Index, String> {
        let written = self.0.propose_internal(S::acknowledge(sequence)).await;
        written
            .map(|(index, _)| index)
            .map_err(|error| error.to_string())
    }
}

/// The progress of this member as the deliverer.
#[derive(Default)]
struct Progress {
    /// The sequence number of the last event that this member has delivered.
    delivered: u64,
    /// Number of events up to `delivered` that the next round acknowledges.
    unacknowledged: usize,
    /// The fencing token. `None` if this member needs a new token before it delivers.
    token: Option<Index>,
}

/// Passes a report to the node's metrics and health checks.
fn report(node: &NodeShared, report: OutboxReport) {
    // A node that has stopped needs no reports.
    let _ = node.send(Request::Health(HealthRequest::ReportOutbox(report)));
}

/// Exists while this member has events to deliver. Dropping it reports the end of their wait.
struct WaitGuard<'a>(&'a NodeShared);

impl Drop for WaitGuard<'_> {
    fn drop(&mut self) {
        report(self.0, OutboxReport::Idle);
    }
}

impl<S: StateMachine + Outbox<S::Command>, D> Node<S, D> {
    /// Passes the events of the [`Outbox`] to `deliver`, at least once and in order, until the node
    /// stops. Returns the cause of the stop.
    ///
    /// Run this on every member. Only the leader delivers. With a leaderless engine, the first
    /// connected voter delivers, and the next voter takes over if the outbox makes no progress.
    /// Around a failover, two members may deliver the same events, with different [fencing
    /// tokens](Delivery::fencing_token).
    ///
    /// If `deliver` fails, the same event is retried with a backoff of up to 10 s, and later events
    /// wait. Give `deliver` a timeout. Its future is dropped if this member stops being the
    /// deliverer. This future keeps the node alive, like any handle.
    ///
    /// An outbox without progress is a [health problem](Self::health), which quotes the last error
    /// of `deliver`. So keep secrets out of that error.
    pub async fn deliver_outbox<F, E>(&self, deliver: impl FnMut(Delivery<S::Event>) -> F) -> Error
    where
        F: Future<Output = Result<(), E>>,
        E: Display,
    {
        self.deliver_outbox_batches(1, one_by_one(deliver)).await
    }

    /// Passes the events of the [`Outbox`] to `deliver` like
    /// [`deliver_outbox`](Self::deliver_outbox), but up to `events_max` in each call. Use it if a
    /// call takes much longer than an event, such as a request to another machine.
    ///
    /// A batch has the oldest undelivered events, in order, and never waits for further events. It
    /// has at least 1 event and at most 1,024, whatever `events_max` is. The events of a batch have
    /// the same fencing token. The deliverer holds copies of up to 32 batches, so choose a small
    /// `events_max` for large events.
    ///
    /// If `deliver` fails, all events of the batch are delivered again, with the same
    /// [idempotency keys](Delivery::idempotency_key). They may then be in other batches.
    ///
    /// ```
    /// # use quorate::disk::DiskError;
    /// # use quorate::outbox::{Delivery, Outbox, OutboxQueue};
    /// # use quorate::{ApplyContext, StateMachine, snapshot_with_serde};
    /// # use serde::{Deserialize, Serialize};
    /// # #[derive(Serialize, Deserialize)]
    /// # enum Command { Send(String), Delivered(u64) }
    /// # #[derive(Clone, Default, Serialize, Deserialize)]
    /// # struct Mails(OutboxQueue<String>);
    /// # impl StateMachine for Mails {
    /// #     type Command = Command;
    /// #     type Response = ();
    /// #     fn apply(&mut self, _: ApplyContext, command: Command) {
    /// #         match command {
    /// #             Command::Send(mail) => self.0.push(mail),
    /// #             Command::Delivered(sequence) => self.0.remove_upto(sequence),
    /// #         }
    /// #     }
    /// #     snapshot_with_serde!();
    /// # }
    /// # impl Outbox<Command> for Mails {
    /// #     type Event = String;
    /// #     fn pending(&self, count_max: usize) -> Result<Vec<(u64, String)>, DiskError> {
    /// #         Ok(self.0.pending(count_max))
    /// #     }
    /// #     fn acknowledge(sequence: u64) -> Command { Command::Delivered(sequence) }
    /// # }
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let [node] = quorate::local::cluster_on::<quorate::Raft, _, 1>(Mails::default)?;
    /// node.propose_batch(["a", "b", "c"].map(|mail| Command::Send(mail.into()))).await?;
    ///
    /// let (sender, mut receiver) = tokio::sync::mpsc::channel(1);
    /// tokio::spawn(async move {
    ///     let deliver = |batch: Vec<Delivery<String>>| {
    ///         sender.send(Vec::from_iter(batch.into_iter().map(|it| it.event)))
    ///     };
    ///     node.deliver_outbox_batches(2, deliver).await
    /// });
    /// assert_eq!(receiver.recv().await.unwrap(), ["a", "b"]);
    /// assert_eq!(receiver.recv().await.unwrap(), ["c"]);
    /// # Ok(())
    /// # }
    /// ```
    pub async fn deliver_outbox_batches<F, E>(
        &self,
        events_max: usize,
        deliver: impl FnMut(Vec<Delivery<S::Event>>) -> F,
    ) -> Error
    where
        F: Future<Output = Result<(), E>>,
        E: Display,
    {
        const {
            assert!(
                S::OUTBOX.is_some(),
                "add `quorate::outbox::declare_outbox!();` to the implementation of `StateMachine` or `DiskStateMachine`"
            );
        }
        if !is_internal_command::<S>(&S::acknowledge(1)) {
            tracing::warn!(
                node = log_field(self.id()),
                "clients can send the command of `Outbox::acknowledge`, and so drop events; return `true` for it from `is_internal_command`"
            );
        }
        deliver_from(&self.erased(), &OwnOutbox(self), events_max, deliver).await
    }
}

/// The call of a receiver of single events. It has a name, so that it is `Send` whenever `F` is.
type SingleCall<F, E> = Map<OptionFuture<F>, fn(Option<Result<(), E>>) -> Result<(), E>>;

/// Turns a receiver of single events into a receiver of batches that have one event.
pub fn one_by_one<T, F: Future<Output = Result<(), E>>, E>(
    mut deliver: impl FnMut(Delivery<T>) -> F,
) -> impl FnMut(Vec<Delivery<T>>) -> SingleCall<F, E> {
    move |mut batch| {
        let or_done: fn(Option<Result<(), E>>) -> _ = |result| result.unwrap_or(Ok(()));
        OptionFuture::from(batch.pop().map(&mut deliver)).map(or_done)
    }
}

/// Delivers the events of `source` like [`Node::deliver_outbox_batches`]. `node` runs the replica
/// that holds them.
pub async fn deliver_from<O: OutboxSource, F, E>(
    node: &AnyNode,
    source: &O,
    events_max: usize,
    deliver: impl FnMut(Vec<Delivery<O::Event>>) -> F,
) -> Error
where
    F: Future<Output = Result<(), E>>,
    E: Display,
{
    let batch_events_max = events_max.clamp(1, BATCH_EVENTS_MAX);
    Deliverer {
        node,
        source,
        batch_events_max,
    }
    .run(deliver)
    .await
}

/// A member that delivers the events of `source` whenever it has precedence.
struct Deliverer<'a, O> {
    node: &'a AnyNode,
    source: &'a O,
    batch_events_max: usize,
}

impl<O: OutboxSource> Deliverer<'_, O> {
    async fn run<F, E>(&self, mut deliver: impl FnMut(Vec<Delivery<O::Event>>) -> F) -> Error
    where
        F: Future<Output = Result<(), E>>,
        E: Display,
    {
        let mut status = self.node.watch();
        let mut progress = Progress::default();
        loop {
            let elected = status
                .wait_for(|status| rank(status).is_some() || status.stopped.is_some())
                .await;
            let Some(own_rank) = elected.ok().and_then(|status| rank(&status)) else {
                return self.node.shared().stopped();
            };
            let has_changed = async {
                let changed = status.wait_for(|status| rank(status) != Some(own_rank));
                drop(changed.await);
            };
            progress.token = None;
            if let Either::Right((error, _)) = select(
                pin!(has_changed),
                pin!(self.deliver_at_rank(own_rank, &mut progress, &mut deliver)),
            )
            .await
            {
                return error;
            }
        }
    }

    /// Delivers events until the node stops. `rank` is the number of members that have precedence.
    async fn deliver_at_rank<F, E>(
        &self,
        rank: u32,
        progress: &mut Progress,
        deliver: &mut impl FnMut(Vec<Delivery<O::Event>>) -> F,
    ) -> Error
    where
        F: Future<Output = Result<(), E>>,
        E: Display,
    {
        let timing = self.node.shared().timing;
        let backoff = Backoff::new(timing.heartbeat, BACKOFF_MAX);
        let mut delay = Duration::ZERO;
        let mut wait = None;
        loop {
            let applied = self.node.shared().status.read(|status| status.applied);
            let result = match (self.source.oldest().await, self.node.cluster_id()) {
                (Ok(Some(oldest)), Some(cluster)) => {
                    wait.get_or_insert_with(|| WaitGuard(self.node.shared()));
                    report(self.node.shared(), OutboxReport::Oldest(oldest));
                    let precedence = timing.election_timeout_max.saturating_mul(rank);
                    self.reporting_oldest(self.node.shared().sleep(precedence))
                        .await;
                    if rank > 0 && self.source.oldest().await != Ok(Some(oldest)) {
                        progress.token = None;
                        continue;
                    }
                    self.reporting_oldest(self.deliver_round(rank, cluster, progress, deliver))
                        .await
                }
                (Ok(_), _) => {
                    wait = None;
                    progress.unacknowledged = 0;
                    drop(
                        self.node
                            .watch()
                            .wait_for(|status| status.applied > applied || status.stopped.is_some())
                            .await,
                    );
                    Ok(())
                }
                (Err(cause), _) => Err(cause),
            };
            if self
                .node
                .shared()
                .status
                .read(|status| status.stopped.is_some())
            {
                return self.node.shared().wait_until_stopped().await;
            }
            if let Err(cause) = result {
                delay = backoff.after(delay);
                tracing::warn!(
                    node = log_field(self.node.id()),
                    ?cause,
                    "the outbox cannot be delivered; retrying in {delay:?}"
                );
                wait.get_or_insert_with(|| WaitGuard(self.node.shared()));
                report(self.node.shared(), OutboxReport::Failed(cause));
                // The receiver may have seen the token of another member.
                progress.token = None;
                self.reporting_oldest(self.node.shared().sleep(delay)).await;
            } else {
                delay = Duration::ZERO;
            }
        }
    }

    /// Awaits `work`, and meanwhile reports the oldest event periodically. With a leaderless engine,
    /// another member may deliver the events while this member waits.
    async fn reporting_oldest<T>(&self, work: impl Future<Output = T>) -> T {
        match select(pin!(work), pin!(self.keep_reporting_oldest())).await {
            Either::Left((done, _)) => done,
            Either::Right((never, _)) => match never {},
        }
    }

    async fn keep_reporting_oldest(&self) -> Infallible {
        let node = self.node.shared();
        loop {
            node.sleep(node.timing.election_timeout_max / 2).await;
            // The read is local, so it wakes no quiescent group. The deliverer reports errors.
            if let Ok(oldest) = self.source.oldest().await {
                report(
                    node,
                    oldest.map_or(OutboxReport::Idle, OutboxReport::Oldest),
                );
            }
        }
    }

    /// Delivers the oldest undelivered events, and acknowledges those of the previous round.
    async fn deliver_round<F, E>(
        &self,
        rank: u32,
        cluster: ClusterId,
        progress: &mut Progress,
        deliver: &mut impl FnMut(Vec<Delivery<O::Event>>) -> F,
    ) -> Result<(), String>
    where
        F: Future<Output = Result<(), E>>,
        E: Display,
    {
        let token = if let Some(token) = progress.token {
            token
        } else {
            progress.unacknowledged = 0;
            *progress
                .token
                .insert(self.source.acknowledge(progress.delivered).await?)
        };
        let unacknowledged = mem::take(&mut progress.unacknowledged);
        let previous = (unacknowledged > 0).then_some(progress.delivered);
        let batches = ROUND_BATCHES.max(ROUND_EVENTS / self.batch_events_max);
        let count_max = unacknowledged + batches * self.batch_events_max;
        let mut pending = self.source.pending(count_max).await?;
        pending
            .events
            .retain(|(sequence, _)| Some(*sequence) > previous);
        let acknowledging = OptionFuture::from(previous.map(|it| self.acknowledge(it)));
        let delivering = self.deliver_batches(cluster, token, pending, progress, deliver);
        let (acknowledged, delivered) = join(acknowledging, delivering).await;
        acknowledged.transpose()?;
        delivered?;
        // This member would take its own later acknowledgement for the progress of another member.
        if rank > 0 {
            progress.unacknowledged = 0;
            self.acknowledge(progress.delivered).await?;
        }
        Ok(())
    }

    /// Delivers `pending` until an acknowledgement is due.
    async fn deliver_batches<F, E>(
        &self,
        cluster: ClusterId,
        token: Index,
        pending: PendingEvents<O::Event>,
        progress: &mut Progress,
        deliver: &mut impl FnMut(Vec<Delivery<O::Event>>) -> F,
    ) -> Result<(), String>
    where
        F: Future<Output = Result<(), E>>,
        E: Display,
    {
        let node = self.node.shared();
        // Other members see progress only in acknowledgements, and take over without any.
        let acknowledge_at = node.now() + node.timing.election_timeout_max / 4;
        let PendingEvents { events, origins } = pending;
        let to_delivery = |(sequence, event): (u64, Option<O::Event>)| {
            let origin = origins.iter().find(|(_, last)| sequence <= *last);
            let cluster = origin.map_or(cluster, |(origin, _)| *origin);
            Some(Delivery {
                event: event?,
                sequence,
                idempotency_key: format!("{cluster}-{sequence}"),
                fencing_token: token.0,
            })
        };
        let mut events = events.into_iter();
        loop {
            let taken: Vec<_> = events.by_ref().take(self.batch_events_max).collect();
            let Some(&(last, _)) = taken.last() else {
                return Ok(());
            };
            let taken_count = taken.len();
            let batch: Vec<_> = taken.into_iter().filter_map(to_delivery).collect();
            if let Some(first) = batch.first().map(|it| it.sequence) {
                let count = batch.len() as u64;
                deliver(batch).await.map_err(|error| match count {
                    1 => format!("event {first}: {error}"),
                    _ => format!("{count} events from event {first} on: {error}"),
                })?;
                report(node, OutboxReport::Delivered(count));
            }
            progress.delivered = last;
            progress.unacknowledged += taken_count;
            if node.now() >= acknowledge_at {
                return Ok(());
            }
        }
    }

    /// Removes the events up to `sequence`, and checks that they are gone.
    async fn acknowledge(&self, sequence: u64) -> Result<(), String> {
        self.source.acknowledge(sequence).await?;
        match self.source.oldest().await? {
            Some(oldest) if oldest <= sequence => Err(format!(
                "the command of `Outbox::acknowledge` has not removed event {oldest}, or its number was used again"
            )),
            _ => Ok(()),
        }
    }
}

/// Returns the number of members that deliver in preference to this member. Returns `None` if this
/// member does not deliver.
fn rank(status: &Status) -> Option<u32> {
    let is_disconnected = |voter| {
        status
            .connections
            .iter()
            .any(|peer| peer.peer == voter && peer.reach != ConnectionState::Open)
    };
    match status.role {
        _ if status.stopped.is_some() => None,
        Role::Leader => Some(0),
        Role::Peer if status.membership.is_voter(status.node) => {
            let before = status
                .membership
                .voters()
                .iter()
                .filter(|voter| **voter < status.node);
            Some(before.filter(|voter| !is_disconnected(**voter)).count() as u32)
        }
        _ => None,
    }
}
