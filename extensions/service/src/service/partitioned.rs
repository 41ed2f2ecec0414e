//! The constructors of a [`Service`] whose members are hosts with partitions.

use std::fmt::Display;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use clap::{ArgMatches, Args, Command, FromArgMatches};
use quorate::config::ClientListenerConfig;
use quorate::disk::{DiskError, OnDisk};
use quorate::outbox::Delivery;
use quorate_net::internal::ResponseBudget;
use quorate_partitions::{DiskPartition, Partition, PartitionedOutbox, Partitions};
use quorate_program::Explanation;
use quorate_transactions::{Table, Tablet};

use super::topology::Topology;
use super::{Context, NoFlags, Service};
use crate::member::MemberSetup;
use crate::member::backend::Start;
use crate::partitioned::{
    Handle, HostStart, InDatabases, InMemory, LayoutOptions, Open, check_flags,
};
use crate::servable::Servable;
use crate::shape::Shape;
use crate::state_source::StateSource;
use crate::{commands, gateway};

/// The IDs of the flags of `serve` that only a single group has.
const GROUP_FLAGS: &str = "initial archive seeds expect voters learner no_bootstrap leave_on_stop \
                           replace_after follow_moves peer_advertise";

impl<S: Servable + Partition> Service<S, NoFlags, Partitions<S>> {
    /// Creates a program like [`in_memory`](Service::in_memory), whose members are hosts with
    /// partitions. `create` returns the empty state of a partition. Tasks, routes and servers get the
    /// host's [`Partitions`] in place of a node.
    pub fn partitioned_in_memory(
        name: &str,
        create: impl Fn() -> S + Send + Sync + 'static,
    ) -> Self {
        Self::partitioned_in_memory_with(name, move |_: &NoFlags| create())
    }

    /// Creates a program like [`partitioned_in_memory`](Self::partitioned_in_memory), whose `create`
    /// gets the flags `A`, as for [`in_memory_with`](Service::in_memory_with).
    pub fn partitioned_in_memory_with<A: Args + Send + Sync + 'static>(
        name: &str,
        create: impl Fn(&A) -> S + Send + Sync + 'static,
    ) -> Self {
        let create = Arc::new(create);
        let state = move |flags: A| {
            let create = create.clone();
            InMemory(Arc::new(move || create(&flags)))
        };
        Self::new(name, Hosts(StateSource::with_flags(false, state)))
    }
}

impl<D: DiskPartition> Service<OnDisk<D>, NoFlags, Partitions<OnDisk<D>>>
where
    OnDisk<D>: Servable,
{
    /// Creates a program like [`on_disk`](Service::on_disk), whose members are hosts with partitions.
    /// `open` is called for each replica, so give each database a small cache. Tasks, routes and
    /// servers get the host's [`Partitions`] in place of a node.
    pub fn partitioned_on_disk(
        name: &str,
        open: impl Fn(&Path) -> Result<D, DiskError> + Send + Sync + 'static,
    ) -> Self {
        Self::partitioned_on_disk_with(name, move |directory, _: &NoFlags| open(directory))
    }

    /// Creates a program like [`partitioned_on_disk`](Self::partitioned_on_disk), whose `open` also
    /// gets the flags `A`, as for [`on_disk_with`](Service::on_disk_with).
    pub fn partitioned_on_disk_with<A: Args + Send + Sync + 'static>(
        name: &str,
        open: impl Fn(&Path, &A) -> Result<D, DiskError> + Send + Sync + 'static,
    ) -> Self {
        let open = Arc::new(open);
        let state = move |flags: A| {
            let open = open.clone();
            InDatabases(Arc::new(move |directory| open(directory, &flags)))
        };
        Self::new(name, Hosts(StateSource::with_flags(true, state)))
    }
}

impl<S: Partition, F: Args + Clone + Send + 'static> Service<S, F, Partitions<S>> {
    /// Passes the events of all partitions to `deliver`, at least once and for each key in order, as
    /// [`Partitions::deliver_outbox`] does. A failed delivery is retried.
    pub fn outbox<T, E>(
        self,
        deliver: impl Fn(F, Delivery<S::Event>) -> T + Clone + Send + 'static,
    ) -> Self
    where
        S: PartitionedOutbox<S::Command>,
        T: Future<Output = Result<(), E>> + Send,
        E: Display + Send,
    {
        self.task("outbox", move |Context { node, flags, .. }| {
            let deliver = deliver.clone();
            async move {
                let deliver = move |delivery| deliver(flags.clone(), delivery);
                // The call ends only with the partitions, whose own failure has the cause.
                node.deliver_outbox(deliver).await;
                Ok(())
            }
        })
    }

    /// Passes the events to `deliver` like [`outbox`](Self::outbox), but up to `events_max` in each
    /// call, as [`Partitions::deliver_outbox_batches`] does.
    /// Use only one of both methods.
    pub fn outbox_batches<T, E>(
        self,
        events_max: usize,
        deliver: impl Fn(F, Vec<Delivery<S::Event>>) -> T + Clone + Send + 'static,
    ) -> Self
    where
        S: PartitionedOutbox<S::Command>,
        T: Future<Output = Result<(), E>> + Send,
        E: Display + Send,
    {
        self.task("outbox", move |Context { node, flags, .. }| {
            let deliver = deliver.clone();
            async move {
                let deliver = move |batch| deliver(flags.clone(), batch);
                // The call ends only with the partitions, whose own failure has the cause.
                node.deliver_outbox_batches(events_max, deliver).await;
                Ok(())
            }
        })
    }
}

impl Service<Tablet, NoFlags, Table> {
    /// Creates the program of a transactional table. Tasks, routes and servers get the host's
    /// [`Table`] in place of a node. A transaction is code, so the program has neither `call` nor
    /// `query`, and its gateway serves only the service's own [routes](Self::routes).
    pub fn table(name: &str) -> Self {
        let state = |_: NoFlags| InMemory(Arc::new(Tablet::default));
        Self::new(name, Hosts(StateSource::with_flags(false, state)))
    }
}

/// The requests that the clients of a [`Handle`] can send.
trait Requests: Handle {
    const SHAPE: Shape;

    fn routes(&self, responses: ResponseBudget) -> gateway::Routes;

    fn run(program: &str, root: Command, name: &str, matches: &ArgMatches) -> ExitCode;
}

impl<S: Servable + Partition> Requests for Partitions<S> {
    const SHAPE: Shape = Shape::Partitions;

    fn routes(&self, responses: ResponseBudget) -> gateway::Routes {
        gateway::partitioned::routes(self, responses)
    }

    fn run(program: &str, root: Command, name: &str, matches: &ArgMatches) -> ExitCode {
        commands::partitioned::run::<S>(program, root, name, matches)
    }
}

impl Requests for Table {
    const SHAPE: Shape = Shape::Table;

    fn routes(&self, _: ResponseBudget) -> gateway::Routes {
        gateway::partitioned::routes_of_table()
    }

    fn run(program: &str, root: Command, name: &str, matches: &ArgMatches) -> ExitCode {
        commands::partitioned::run_untyped(program, root, name, matches)
    }
}

/// The topology of hosts whose partitions `O` opens.
struct Hosts<O>(StateSource<O>);

impl<O: Open, N: Requests<State = O::State>> Topology<N> for Hosts<O> {
    fn shape(&self) -> Shape {
        N::SHAPE
    }

    fn is_on_disk(&self) -> bool {
        self.0.is_on_disk
    }

    fn add_flags(&self, command: Command) -> Command {
        with_flags_of_hosts((self.0.add_flags)(command))
    }

    fn check(&self, setup: &MemberSetup) -> Result<(), Explanation> {
        check_flags(setup)
    }

    fn start(&self, matches: &ArgMatches) -> Result<Box<dyn Start<N>>, Explanation> {
        Ok(Box::new(HostStart {
            open: self.0.state(matches)?,
            layout: LayoutOptions::from_arg_matches(matches).map_err(Explanation::new)?,
        }))
    }

    fn routes(
        &self,
        node: &N,
        _: &ClientListenerConfig,
        responses: ResponseBudget,
    ) -> gateway::Routes {
        node.routes(responses)
    }

    fn subcommands(&self, program: &str) -> Vec<Command> {
        commands::partitioned::subcommands(program, N::SHAPE)
    }

    fn run(&self, program: &str, root: Command, name: &str, matches: &ArgMatches) -> ExitCode {
        N::run(program, root, name, matches)
    }
}

/// Adds the flags of the layout. The flags of a single group stay as hidden flags, so that
/// [`check_flags`] can name their remedies.
fn with_flags_of_hosts(command: Command) -> Command {
    // `augment_args` would replace the description by the doc comment of the flags.
    let about = command.get_about().cloned().unwrap_or_default();
    let command = LayoutOptions::augment_args(command).about(about);
    command.long_about(None).mut_args(|flag| {
        let is_of_group = GROUP_FLAGS.split(' ').any(|id| flag.get_id() == id);
        if is_of_group { flag.hide(true) } else { flag }
    })
}
