//! [`Partitions::deliver_outbox`]: runs the deliverer of a single group on each replica of a host.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::future::pending;
use std::sync::atomic::Ordering;
use std::sync::{Mutex, OnceLock};

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use quorate_consensus_api::{GroupId, Index};
use quorate_lock::{ignore_poison, lock};
use quorate_node::internal::{
    NodeInternals, OutboxSource, PendingEvents, deliver_from, one_by_one,
};
use quorate_node::{Delivery, Node, ReadLevel};
use tokio::sync::Notify;

use crate::erased::ShardHandle;
use crate::error::Error;
use crate::handle::Partitions;
use crate::map::placement::Stage;
use crate::partition::Partition;
use crate::partitioned_outbox::PartitionedOutbox;
use crate::shard::Shard;
use crate::shard::events::{Acknowledged, Numbers};
use crate::shard::outbox::{OutboxRead, token_of};
use crate::shard::request::ShardCommand;
use crate::span::Span;
use crate::timer::cancel_on;

impl<S: Partition + PartitionedOutbox<S::Command>> Partitions<S> {
    /// Passes the events of all partitions to `deliver`, at least once, until the partitions of
    /// this host stop. Run this on every host. Each partition delivers like
    /// [`Node::deliver_outbox`], and `deliver` is called concurrently for different partitions.
    ///
    /// The guarantees hold for each key, across splits, moves, recoveries and restores. The events
    /// of a key are delivered in order, each with the same
    /// [`idempotency_key`](Delivery::idempotency_key) every time. The
    /// [`fencing_token`](Delivery::fencing_token) rises for each key, so a receiver must compare
    /// only the tokens of the same key. The [`sequence`](Delivery::sequence) is not unique, and may
    /// fall for a key after a split or a restore.
    ///
    /// A failing delivery delays the later events of its partition, and is a health problem of its
    /// host. No event is delivered while a host runs release 0.1.3.
    pub async fn deliver_outbox<F, E>(&self, deliver: impl FnMut(Delivery<S::Event>) -> F) -> Error
    where
        F: Future<Output = Result<(), E>>,
        E: Display,
    {
        self.deliver_outbox_batches(1, one_by_one(deliver)).await
    }

    /// Passes the events of all partitions to `deliver` like
    /// [`deliver_outbox`](Self::deliver_outbox), but up to `events_max` in each call. A batch has
    /// events of one partition, and is otherwise as for [`Node::deliver_outbox_batches`].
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
        let context = self.context();
        context.numbers_in.get_or_init(|| numbers_in::<S>);
        let deliver = Mutex::new(deliver);
        let mut groups = BTreeSet::new();
        let mut deliverers = FuturesUnordered::new();
        loop {
            let changed = context.latest.changed();
            if context.is_stopped.load(Ordering::Acquire) {
                return Error::Stopped;
            }
            for (group, replica) in self.replicas_to_deliver(&groups) {
                groups.insert(group);
                deliverers.push(deliver_group::<S, _, _>(
                    group, replica, events_max, &deliver,
                ));
            }
            if deliverers.is_empty() {
                changed.await;
            } else if let Some(Some(ended)) = cancel_on(changed, deliverers.next()).await {
                groups.remove(&ended);
            }
        }
    }

    /// Returns the running replicas of this host that may deliver, except those of `groups`.
    fn replicas_to_deliver(&self, groups: &BTreeSet<GroupId>) -> Vec<(GroupId, ShardHandle)> {
        let context = self.context();
        if !context.latest.can_inherit() {
            return Vec::new();
        }
        let map = context.latest.get();
        let replicas = ignore_poison(context.replicas.read());
        let selected = replicas.iter().filter(|(group, replica)| {
            // The survivor of a frozen group applies entries that a recovery may discard.
            !groups.contains(*group)
                && map.stage(**group) != Some(Stage::Frozen)
                && replica.status().stopped.is_none()
        });
        selected.map(|(group, it)| (*group, it.clone())).collect()
    }
}

/// See [`NumbersIn`](crate::context::NumbersIn).
fn numbers_in<S>(replica: ShardHandle, span: Span) -> BoxFuture<'static, Result<Numbers, Error>>
where
    S: Partition + PartitionedOutbox<S::Command>,
{
    Box::pin(async move {
        let node = replica.typed::<S>();
        let read = move |shard: &Shard<S>| shard.numbers_in(&span);
        let numbers = node
            .read_internal(ReadLevel::AtLeast(Index::ZERO), read)
            .await?;
        numbers.map_err(|failure| Error::unavailable(failure.0))
    })
}

/// Delivers the events of `replica` until it stops. Returns `group`.
async fn deliver_group<S, F, E>(
    group: GroupId,
    replica: ShardHandle,
    events_max: usize,
    deliver: &Mutex<impl FnMut(Vec<Delivery<S::Event>>) -> F>,
) -> GroupId
where
    S: Partition + PartitionedOutbox<S::Command>,
    F: Future<Output = Result<(), E>>,
    E: Display,
{
    loop {
        let source = ShardOutbox {
            node: replica.clone().typed::<S>(),
            epoch: OnceLock::new(),
            outdated: Notify::new(),
        };
        let delivering = deliver_from(&replica, &source, events_max, |batch| {
            (*lock(deliver))(batch)
        });
        if cancel_on(source.outdated.notified(), delivering)
            .await
            .is_some()
        {
            return group;
        }
    }
}

/// The outbox of a local replica, for one epoch of its numbers.
struct ShardOutbox<S: Partition> {
    node: Node<Shard<S>>,
    /// The epoch at the first read.
    epoch: OnceLock<u64>,
    /// Notified when the deliverer must forget its progress.
    outdated: Notify,
}

impl<S: Partition + PartitionedOutbox<S::Command>> ShardOutbox<S> {
    /// Returns the number of the oldest event, and the events that this group may acknowledge.
    async fn read(
        &self,
        count_max: usize,
    ) -> Result<(Option<u64>, PendingEvents<S::Event>), String> {
        let own = self.node.cluster_id();
        let read = move |shard: &Shard<S>| shard.read_outbox(count_max, own);
        let read = self
            .node
            .read_internal(ReadLevel::AtLeast(Index::ZERO), read);
        match read.await.map_err(|error| error.to_string())?? {
            OutboxRead::Read {
                epoch,
                oldest,
                pending,
            } if *self.epoch.get_or_init(|| epoch) == epoch => {
                return Ok((oldest, pending));
            }
            OutboxRead::NotServed if self.epoch.get().is_none() => {
                let (events, origins) = (Vec::new(), Vec::new());
                return Ok((None, PendingEvents { events, origins }));
            }
            _ => {}
        }
        self.restart().await
    }

    /// Makes [`deliver_group`] drop this future, and begin again.
    async fn restart<T>(&self) -> T {
        self.outdated.notify_one();
        pending().await
    }
}

impl<S: Partition + PartitionedOutbox<S::Command>> OutboxSource for ShardOutbox<S> {
    type Event = S::Event;

    async fn oldest(&self) -> Result<Option<u64>, String> {
        Ok(self.read(1).await?.0)
    }

    async fn pending(&self, count_max: usize) -> Result<PendingEvents<S::Event>, String> {
        match self.read(count_max).await? {
            (Some(oldest), pending) if pending.events.is_empty() => {
                Err(format!("event {oldest} waits for the end of a split"))
            }
            (_, pending) => Ok(pending),
        }
    }

    async fn acknowledge(&self, sequence: u64) -> Result<Index, String> {
        // Fails if an event has reused a number during the deliveries. The command would delete it.
        self.read(1).await?;
        let epoch = self.epoch.get().copied().unwrap_or_default();
        let command = ShardCommand::of_acknowledgement(
            Acknowledged { epoch, sequence },
            S::acknowledge(sequence),
        );
        let written = self.node.propose_internal(command).await;
        let token = token_of(&written.map_err(|error| error.to_string())?.1);
        match token {
            Some(token) => Ok(token),
            None => self.restart().await,
        }
    }
}
