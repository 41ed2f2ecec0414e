//! Runs your state machine or your database on a simulated cluster with faults, and compares the
//! replicas.
//!
//! ```
//! use quorate::engine::Engine;
//! use quorate::{ApplyContext, StateMachine, snapshot_with_serde};
//! use quorate_testkit::service::Service;
//!
//! #[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
//! struct Counter(u64);
//!
//! impl StateMachine for Counter {
//!     type Command = u64;
//!     type Response = u64;
//!
//!     fn apply(&mut self, _: ApplyContext, add: u64) -> u64 {
//!         self.0 = self.0.saturating_add(add);
//!         self.0
//!     }
//!
//!     snapshot_with_serde!();
//! }
//!
//! fn counter_survives_faults<E: Engine>() {
//!     Service::new_in_memory(Counter::default, |random, _| random.below(10), |counter| counter.0)
//!         .simulate::<E>(0..20);
//! }
//! ```
//!
//! # What a seed runs
//!
//! 1. Three real nodes start in the [simulator of hosts](crate::hosts). Clients send commands to
//!    all of them, with and without sessions, and retry a session's command on other nodes.
//! 2. For 24 s, machines lose power, processes are killed or paused, and disks stall. The network
//!    is partitioned, and loses, delays and duplicates frames. Snapshots are frequent, so a node
//!    that was absent usually needs a transfer.
//! 3. Meanwhile a fourth member is added and promoted, if the engine supports that. Any rolling
//!    upgrade also runs now. If a program in memory receives the snapshot of a program on disk, the
//!    simulator upgrades that node at once, as an operator would have to.
//! 4. The faults stop, and every node must recover. Then all machines lose power, and must recover
//!    again.
//! 5. A fresh state machine replays all commands.
//!
//! # What it checks
//!
//! * Responses and states are equal on all replicas at the same log position, also after a restart
//!   or a restore, and in the replay.
//! * Requests are applied at most once, and each client gets the response to its own command. A
//!   rejected request has no effect, and no session is lost.
//! * A linearizable read barrier covers all acknowledged writes.
//! * The change stream of every node has exactly the applied commands in their order, without the
//!   commands of `members_changed`.
//! * Timers never fire early, and never stay overdue.
//! * All replicas get the same `members_changed` commands, and learn the current labels.
//! * The outbox delivers every event in order, always with the same idempotency key. No two nodes
//!   share a fencing token.
//! * No node stops or fails to start. After the faults, every node commits a command and takes a
//!   snapshot.
//!
//! # Kinds of commands and responses
//!
//! A kind is the variant of an enum, also inside a `Result`, an `Option` or `Json`. A value without
//! variants has the kind `_`. In the printed table, `never` marks the commands that did not occur,
//! unless the enum has serde aliases.
//!
//! # How a database loses data
//!
//! The database uses real files. The simulator copies them after each `flush` and after random
//! commits. To simulate a power loss, it replaces the files with any copy since the last `flush`.
//!
//! | detected | not detected |
//! |---|---|
//! | a `flush` that leaves data in the process's buffers | a `flush` that writes its files, but does not sync them |
//! | records that are not in the transaction of their commands | torn or reordered writes within a commit, or between two files |
//! | a database that cannot open without a clean shutdown | I/O errors, and a full disk |
//! | an export or an import that loses or adds data | races between reads, exports and `apply` |
//!
//! Files that change during a copy cause a false failure. If real syncs make the test slow, set
//! `TMPDIR=/dev/shm`.
//!
//! # Limits
//!
//! * A seed repeats only if your functions are deterministic, and only with the same version of
//!   quorate.
//! * If the encoding of a response or a hand-written snapshot varies, as for a `HashMap`, the order
//!   of its bytes is ignored. The tests then miss two swapped values.
//! * The tests do not check what a state machine with `StateMachine::applied` persists.
//!
//! `docs/testing-a-service.md` has the other limits.

mod clients;
pub(crate) mod drive;
pub(crate) mod history;
pub(crate) mod kinds;
mod member;
mod outbox;
pub(crate) mod outcome;
pub(crate) mod probe;
mod restores;
mod run;
pub(crate) mod seen;

use std::collections::BTreeMap;
use std::fmt::{self, Debug};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use quorate_consensus_api::{Engine, NodeId, Outbox, SerdePayload, StateMachine};
use quorate_node::{DiskError, DiskStateMachine, NodeConfig, OnDisk};

use self::history::Observation;
pub use self::kinds::KindCounts;
use self::kinds::Kinds;
use self::outbox::OutboxAccess;
use self::outcome::simulate_seeds;
pub use self::outcome::{Failed, Report};
pub use self::seen::Seen;
use crate::Random;

/// A service under test. `S` is its state machine, and `Earlier` is the state machine of the
/// program that it is upgraded from.
pub struct Service<S: StateMachine, Earlier: StateMachine = S> {
    program: Program<S>,
    earlier: Option<Program<Earlier>>,
}

/// One release of a service.
struct Program<S: StateMachine> {
    /// Creates the state machine. A state on disk uses the directory.
    open: Arc<OpenFn<S>>,
    command: Arc<CommandFn<S::Command, S::Response>>,
    observe: Arc<ObserveFn<S>>,
    kinds: Kinds,
    configure: Arc<dyn Fn(NodeId, NodeConfig) -> NodeConfig + Send + Sync>,
    outbox: Option<OutboxAccess<S>>,
    checks_restores: bool,
}

type OpenFn<S> = dyn Fn(&Path) -> Result<S, DiskError> + Send + Sync;
type CommandFn<C, R> = dyn Fn(&mut Random, &Seen<C, R>) -> C + Send + Sync;
type ObserveFn<S> = dyn Fn(&S) -> Box<dyn Observation> + Send + Sync;

impl<S: StateMachine> Clone for Program<S> {
    fn clone(&self) -> Self {
        let open = self.open.clone();
        let command = self.command.clone();
        Self {
            open,
            command,
            observe: self.observe.clone(),
            kinds: self.kinds.clone(),
            configure: self.configure.clone(),
            ..*self
        }
    }
}

impl<S: StateMachine> Service<S> {
    /// Describes a service whose state is in memory.
    ///
    /// * `make` returns the initial state, at each start of a node.
    /// * `command` is the generator, which draws a client's command. It may take IDs from the
    ///   responses that the clients have [`Seen`]. The commands should cover all of your code.
    /// * `observe` returns a value that is equal for equal states, such as a clone of the state. It
    ///   runs after each batch of commands, and may assert your invariants.
    pub fn new_in_memory<V: PartialEq + Debug + Send + 'static>(
        make: impl Fn() -> S + Send + Sync + 'static,
        command: impl Fn(&mut Random, &Seen<S::Command, S::Response>) -> S::Command
        + Send
        + Sync
        + 'static,
        observe: impl Fn(&S) -> V + Send + Sync + 'static,
    ) -> Self
    where
        S::Command: SerdePayload,
        S::Response: SerdePayload,
    {
        Self::new(Arc::new(move |_| Ok(make())), Arc::new(command), observe).with_serde_kinds()
    }

    /// Describes a service whose state is in memory, and whose commands and responses need not be
    /// serde types. Prefer [`new_in_memory`](Self::new_in_memory) if they are.
    ///
    /// `command` sees no responses, and the kinds have no names. Add these with
    /// [`with_generator`](Self::with_generator) and [`with_kinds`](Self::with_kinds).
    pub fn in_memory<V: PartialEq + Debug + Send + 'static>(
        make: impl Fn() -> S + Send + Sync + 'static,
        command: impl Fn(&mut Random) -> S::Command + Send + Sync + 'static,
        observe: impl Fn(&S) -> V + Send + Sync + 'static,
    ) -> Self {
        Self::new(
            Arc::new(move |_| Ok(make())),
            Arc::new(move |random, _| command(random)),
            observe,
        )
    }

    fn new<V: PartialEq + Debug + Send + 'static>(
        open: Arc<OpenFn<S>>,
        command: Arc<CommandFn<S::Command, S::Response>>,
        observe: impl Fn(&S) -> V + Send + Sync + 'static,
    ) -> Self {
        let program = Program {
            open,
            command,
            observe: Arc::new(move |state| Box::new(observe(state))),
            kinds: Kinds::by_schema::<S::Command, S::Response>(),
            configure: Arc::new(|_, config| config),
            outbox: None,
            checks_restores: false,
        };
        Self {
            program,
            earlier: None,
        }
    }

    fn with_serde_kinds(mut self) -> Self
    where
        S::Command: SerdePayload,
        S::Response: SerdePayload,
    {
        self.program.kinds = Kinds::by_serde::<S::Command, S::Response>();
        self
    }

    /// Starts the cluster with the program `earlier`, and upgrades the members one at a time during
    /// the faults.
    ///
    /// Both programs must give the same encoded response to the same entry. Observed states are
    /// compared only within a program.
    pub fn upgraded_from<Earlier: StateMachine>(
        self,
        earlier: Service<Earlier>,
    ) -> Service<S, Earlier> {
        Service {
            program: self.program,
            earlier: Some(earlier.program),
        }
    }
}

impl<D: DiskStateMachine> Service<OnDisk<D>> {
    /// Describes a service whose state is in a database. Each node gets a temporary directory.
    ///
    /// `open` is the function that you pass to [`OnDisk::open`]. `command` and `observe` are as for
    /// [`new_in_memory`](Self::new_in_memory).
    pub fn new_on_disk<V: PartialEq + Debug + Send + 'static>(
        open: impl Fn(&Path) -> Result<D, DiskError> + Send + Sync + 'static,
        command: impl Fn(&mut Random, &Seen<D::Command, D::Response>) -> D::Command
        + Send
        + Sync
        + 'static,
        observe: impl Fn(&D) -> V + Send + Sync + 'static,
    ) -> Self
    where
        D::Command: SerdePayload,
        D::Response: SerdePayload,
    {
        Self::with_database(open, Arc::new(command), observe).with_serde_kinds()
    }

    /// Describes a service whose state is in a database, with the limits of
    /// [`in_memory`](Self::in_memory). Prefer [`new_on_disk`](Self::new_on_disk) for serde types.
    pub fn on_disk<V: PartialEq + Debug + Send + 'static>(
        open: impl Fn(&Path) -> Result<D, DiskError> + Send + Sync + 'static,
        command: impl Fn(&mut Random) -> D::Command + Send + Sync + 'static,
        observe: impl Fn(&D) -> V + Send + Sync + 'static,
    ) -> Self {
        Self::with_database(open, Arc::new(move |random, _| command(random)), observe)
    }

    fn with_database<V: PartialEq + Debug + Send + 'static>(
        open: impl Fn(&Path) -> Result<D, DiskError> + Send + Sync + 'static,
        command: Arc<CommandFn<D::Command, D::Response>>,
        observe: impl Fn(&D) -> V + Send + Sync + 'static,
    ) -> Self {
        let open = Arc::new(open);
        let open = move |directory: &Path| {
            let open = open.clone();
            OnDisk::open(directory, move |path| open(path))
        };
        Self::new(Arc::new(open), command, move |state| observe(state))
    }
}

impl<S: StateMachine, Earlier: StateMachine> Service<S, Earlier> {
    /// Replaces the function that draws the commands with a function that sees earlier responses.
    #[must_use]
    pub fn with_generator(
        mut self,
        command: impl Fn(&mut Random, &Seen<S::Command, S::Response>) -> S::Command
        + Send
        + Sync
        + 'static,
    ) -> Self {
        self.program.command = Arc::new(command);
        self
    }

    /// Names the [kinds](KindCounts) of commands and responses that are not serde enums.
    #[must_use]
    pub fn with_kinds(
        mut self,
        command: fn(&S::Command) -> &'static str,
        response: fn(&S::Response) -> &'static str,
    ) -> Self {
        self.program.kinds = Kinds::by_functions(command, response);
        self
    }

    /// Delivers the service's [`Outbox`] to a receiver that is slow, fails at random, and checks
    /// the fencing tokens.
    #[must_use]
    pub fn with_outbox(mut self) -> Self
    where
        S: Outbox<S::Command>,
    {
        self.program.outbox = Some(OutboxAccess::new());
        self
    }

    /// Restores the state before random positions and times from the members' disks, as `quorate
    /// recover --until` does, and compares it with the state at that position.
    #[must_use]
    pub const fn with_restores(mut self) -> Self {
        self.program.checks_restores = true;
        self
    }

    /// Changes the options of each node, for example to add labels. `configure` gets the options
    /// that the seed has drawn.
    #[must_use]
    pub fn configure(
        mut self,
        configure: impl Fn(NodeId, NodeConfig) -> NodeConfig + Send + Sync + 'static,
    ) -> Self {
        self.program.configure = Arc::new(configure);
        self
    }

    /// Runs each of `seeds` on the engine `E` with its default options. Prints the sum of the
    /// [kinds](Report::kinds) to stderr, and returns the sum of the [counts](Report::counts).
    ///
    /// # Panics
    /// At the first seed that fails, with the seed and the cause.
    #[track_caller]
    pub fn simulate<E: Engine>(&self, seeds: Range<u64>) -> BTreeMap<&'static str, u64> {
        simulate_seeds(&self.program.kinds, seeds, E::NAME.0, &|seed| {
            self.run_seed::<E>(seed, E::Options::default())
        })
    }

    /// Runs one seed on the engine `E` with `options`.
    ///
    /// # Errors
    /// The first failed check or panic.
    pub fn run_seed<E: Engine>(&self, seed: u64, options: E::Options) -> Result<Report, Failed> {
        run::run::<E, S, Earlier>(self, seed, options)
    }
}

impl<S: StateMachine, Earlier: StateMachine> Debug for Service<S, Earlier> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Service")
            .field("upgrades", &self.earlier.is_some())
            .finish_non_exhaustive()
    }
}
