//! [`Program`]: the user's description of a service, and [`Storage`]: the place of its state.

use std::io;
use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_consensus_api::{Engine, NodeId, Queryable, StateMachine};
use quorate_node::{Host, NodeConfig};
use quorate_partitions::{Partition, Partitions, PartitionsBuilder};
use quorate_testkit::Random;
use quorate_testkit::hosts::Process;
use quorate_testkit::internal::{Kinds, Tagged};
use quorate_testkit::service::Seen;

use super::history::Recorder;
use crate::events::Events;
use crate::instance::Open;

/// A state in memory or on disk. Users cannot name this trait.
pub trait Storage: Sized + 'static {
    /// The user's state machine.
    type State: Partition;
    /// The state machine that the hosts run. It wraps the user's state machine, and records each
    /// command.
    type Probe: Partition<
            Command = Tagged<Command<Self>>,
            Response = Response<Self>,
            Query = Query<Self>,
            Answer = <Self::State as Queryable>::Answer,
        >;
    /// The user's function that creates a state or opens a database.
    type Factory: Clone + Send + Sync;

    /// Returns the function that opens the unsplit state.
    fn unsplit(factory: Self::Factory) -> Open<Self::State>;

    /// Returns the builder of the partitions of `host`.
    fn open<E: Engine>(
        factory: Self::Factory,
        host: &Host<(), E>,
        recorder: Recorder<Self::State>,
    ) -> io::Result<PartitionsBuilder<Self::Probe, (), E>>;
}

pub(super) type Command<K> = <<K as Storage>::State as StateMachine>::Command;
pub(super) type Response<K> = <<K as Storage>::State as StateMachine>::Response;
pub(super) type Query<K> = <<K as Storage>::State as Queryable>::Query;

/// A function that draws a request of type `T`.
type Generator<K, T> = Arc<dyn Fn(&mut Random, &Seen<Command<K>, Response<K>>) -> T + Send + Sync>;

/// A function that delivers the events of a host until the host stops.
type Deliver<K> = fn(
    Partitions<<K as Storage>::Probe>,
    Process,
    Recorder<<K as Storage>::State>,
) -> BoxFuture<'static, ()>;

/// A service, its workload and the layout of its cluster.
pub(super) struct Program<K: Storage> {
    pub(super) factory: K::Factory,
    pub(super) command: Generator<K, Command<K>>,
    pub(super) query: Generator<K, Query<K>>,
    pub(super) kinds: Kinds,
    pub(super) configure: Arc<dyn Fn(NodeId, NodeConfig) -> NodeConfig + Send + Sync>,
    /// The number of hash partitions, or `None` for ranges.
    pub(super) slots: Option<u32>,
    pub(super) events: Events<K::State>,
    pub(super) deliver: Option<Deliver<K>>,
}

impl<K: Storage> Program<K> {
    pub(super) fn new(
        factory: K::Factory,
        command: Generator<K, Command<K>>,
        query: Generator<K, Query<K>>,
    ) -> Self {
        Self {
            factory,
            command,
            query,
            kinds: Kinds::by_schema::<Command<K>, Response<K>>(),
            configure: Arc::new(|_, config| config),
            slots: None,
            events: Events::ignored(),
            deliver: None,
        }
    }
}

impl<K: Storage> Clone for Program<K> {
    fn clone(&self) -> Self {
        Self {
            factory: self.factory.clone(),
            command: self.command.clone(),
            query: self.query.clone(),
            kinds: self.kinds.clone(),
            configure: self.configure.clone(),
            ..*self
        }
    }
}
