//! Runs your partitions on simulated hosts with faults, while ranges split and replicas move. It is
//! the counterpart of [`quorate_testkit::service`], and the [crate's root](crate) has an example.
//!
//! # What a seed runs
//!
//! 1. Four real hosts start with one range, which has three replicas. Clients send commands and
//!    queries to all hosts. They retry some commands with an idempotency key.
//! 2. For 16 s, machines lose power, processes are killed or paused, and disks stall. The network is
//!    partitioned, and loses, delays and duplicates frames. Meanwhile an operator splits ranges at
//!    the keys of your commands, and moves replicas.
//! 3. The faults stop, and every host must recover. One more range splits, and one more replica
//!    moves. Then all machines lose power, and must recover again.
//!
//! # What it checks
//!
//! The unsplit state applies each command at the moment at which the first replica applies it, with
//! the same [`ApplyContext`](quorate_consensus_api::ApplyContext).
//!
//! * Every replica and every client has the response of the unsplit state.
//! * A query has an answer that the unsplit state had while the query was in flight. So the
//!   requests are linearizable. The latest queries run again at the end.
//! * An acknowledged command is applied once, a rejected command never, and any other command at
//!   most once.
//! * Each timer of the unsplit state fires, if it becomes due during the run.
//! * With [`with_outbox`](Service::with_outbox), each event of the unsplit state arrives, in the
//!   order of its key, and always with the same idempotency key. No other event arrives.
//! * No database fails, and no split is abandoned.
//! * After the faults, every host catches up and commits a command.
//!
//! State that no command or query reads is not compared. The [conformance suite](crate::conformance)
//! does that.

mod disk_probe;
mod history;
mod member;
mod probe;
mod program;
mod receiver;
mod run;

use std::collections::BTreeMap;
use std::fmt::{self, Debug};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use quorate_consensus_api::{Engine, NodeId, SerdePayload};
use quorate_node::{DiskError, NodeConfig, OnDisk};
use quorate_partitions::{DiskPartition, Partition, PartitionedOutbox};
use quorate_testkit::Random;
use quorate_testkit::internal::{Kinds, simulate_seeds};
pub use quorate_testkit::service::{Failed, KindCounts, Report, Seen};

pub use self::probe::InMemory;
use self::program::{Command, Program, Response, Storage};
use crate::events::Events;

/// A partitioned service under test. `K` is [`InMemory`] or [`OnDisk`].
pub struct Service<K: Storage>(Program<K>);

impl<S: Partition> Service<InMemory<S>> {
    /// Describes a service whose partitions are in memory.
    ///
    /// * `make` returns an empty state.
    /// * `command` and `query` are the generators, which draw a client's requests. They may take IDs
    ///   from the responses that the clients have [`Seen`]. The requests should cover all of your
    ///   code, and return to the same 10 to 100 keys.
    pub fn new_in_memory(
        make: impl Fn() -> S + Send + Sync + 'static,
        command: impl Fn(&mut Random, &Seen<S::Command, S::Response>) -> S::Command
        + Send
        + Sync
        + 'static,
        query: impl Fn(&mut Random, &Seen<S::Command, S::Response>) -> S::Query + Send + Sync + 'static,
    ) -> Self
    where
        S::Command: SerdePayload,
        S::Response: SerdePayload,
    {
        let mut service = Self::in_memory(make, command, query);
        service.0.kinds = Kinds::by_serde::<S::Command, S::Response>();
        service
    }

    /// Describes a service like [`new_in_memory`](Self::new_in_memory), for commands and responses
    /// that are not serde types. Name their kinds with [`with_kinds`](Self::with_kinds).
    pub fn in_memory(
        make: impl Fn() -> S + Send + Sync + 'static,
        command: impl Fn(&mut Random, &Seen<S::Command, S::Response>) -> S::Command
        + Send
        + Sync
        + 'static,
        query: impl Fn(&mut Random, &Seen<S::Command, S::Response>) -> S::Query + Send + Sync + 'static,
    ) -> Self {
        let make: Arc<dyn Fn() -> S + Send + Sync> = Arc::new(make);
        Self(Program::new(make, Arc::new(command), Arc::new(query)))
    }

    /// Delivers the outbox to a receiver that is slow, loses responses, and rejects stale fencing
    /// tokens. Events are compared by their debug output.
    #[must_use]
    pub fn with_outbox(mut self) -> Self
    where
        S: PartitionedOutbox<S::Command, Event: Debug>,
    {
        self.0.events = Events::of_outbox();
        self.0.deliver = Some(receiver::deliver);
        self
    }
}

impl<D: DiskPartition> Service<OnDisk<D>> {
    /// Describes a service whose partitions are in databases. Each host gets a temporary directory.
    ///
    /// `open` is the function that you pass to `open_on_disk`. `command` and `query` are as for
    /// [`new_in_memory`](Self::new_in_memory).
    pub fn new_on_disk(
        open: impl Fn(&Path) -> Result<D, DiskError> + Send + Sync + 'static,
        command: impl Fn(&mut Random, &Seen<D::Command, D::Response>) -> D::Command
        + Send
        + Sync
        + 'static,
        query: impl Fn(&mut Random, &Seen<D::Command, D::Response>) -> D::Query + Send + Sync + 'static,
    ) -> Self
    where
        D::Command: SerdePayload,
        D::Response: SerdePayload,
    {
        let mut service = Self::on_disk(open, command, query);
        service.0.kinds = Kinds::by_serde::<D::Command, D::Response>();
        service
    }

    /// Describes a service like [`new_on_disk`](Self::new_on_disk), for commands and responses that
    /// are not serde types. Name their kinds with [`with_kinds`](Self::with_kinds).
    pub fn on_disk(
        open: impl Fn(&Path) -> Result<D, DiskError> + Send + Sync + 'static,
        command: impl Fn(&mut Random, &Seen<D::Command, D::Response>) -> D::Command
        + Send
        + Sync
        + 'static,
        query: impl Fn(&mut Random, &Seen<D::Command, D::Response>) -> D::Query + Send + Sync + 'static,
    ) -> Self {
        let open: crate::instance::Open<D> = Arc::new(open);
        Self(Program::new(open, Arc::new(command), Arc::new(query)))
    }

    /// Delivers the outbox to a receiver that is slow, loses responses, and rejects stale fencing
    /// tokens. Events are compared by their debug output.
    #[must_use]
    pub fn with_outbox(mut self) -> Self
    where
        D: PartitionedOutbox<D::Command, Event: Debug>,
    {
        self.0.events = Events::of_outbox();
        self.0.deliver = Some(receiver::deliver);
        self
    }
}

impl<K: Storage> Service<K> {
    /// Partitions the keys by their hash into `count` partitions, which move but never split.
    #[must_use]
    pub const fn by_hash(mut self, count: u32) -> Self {
        self.0.slots = Some(count);
        self
    }

    /// Names the [kinds](KindCounts) of commands and responses that are not serde enums.
    #[must_use]
    pub fn with_kinds(
        mut self,
        command: fn(&Command<K>) -> &'static str,
        response: fn(&Response<K>) -> &'static str,
    ) -> Self {
        self.0.kinds = Kinds::by_functions(command, response);
        self
    }

    /// Changes the options of each host's groups. `configure` gets the options that the seed has
    /// drawn.
    #[must_use]
    pub fn configure(
        mut self,
        configure: impl Fn(NodeId, NodeConfig) -> NodeConfig + Send + Sync + 'static,
    ) -> Self {
        self.0.configure = Arc::new(configure);
        self
    }

    /// Runs each of `seeds` on the engine `E` with its default options. Prints the sum of the
    /// [kinds](Report::kinds) to stderr, and returns the sum of the [counts](Report::counts), such
    /// as `"ranges split"` and `"replicas moved"`.
    ///
    /// # Panics
    /// At the first seed that fails, with the seed and the cause.
    #[track_caller]
    pub fn simulate<E: Engine>(&self, seeds: Range<u64>) -> BTreeMap<&'static str, u64> {
        simulate_seeds(&self.0.kinds, seeds, E::NAME.0, &|seed| {
            run::run::<K, E>(&self.0, seed, |builder| builder)
        })
    }

    /// Runs one seed on the engine `E` with `options`.
    ///
    /// # Errors
    /// The first failed check or panic.
    pub fn run_seed<E: Engine<Options: Sync>>(
        &self,
        seed: u64,
        options: E::Options,
    ) -> Result<Report, Failed> {
        run::run::<K, E>(&self.0, seed, move |builder| {
            builder.engine_options(options.clone())
        })
    }
}

impl<K: Storage> Debug for Service<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Service")
            .field("hash_partitions", &self.0.slots)
            .finish_non_exhaustive()
    }
}
