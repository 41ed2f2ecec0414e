//! [`Service`]: the whole program of a state machine.

mod dev;
mod hooks;
mod launcher;
mod leading_flags;
#[cfg(feature = "partitions")]
mod partitioned;
mod serve;
mod servers;
mod topology;

use std::env;
use std::ffi::OsString;
use std::fmt::{self, Debug, Display};
use std::io::{ErrorKind, Write, stdout};
use std::marker::PhantomData;
use std::path::Path;
use std::process::ExitCode;
use std::rc::Rc;
use std::sync::Arc;

use axum::Router;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};
use quorate::disk::{DiskError, DiskStateMachine, OnDisk};
use quorate::engine::{Engine, EngineName};
use quorate::internal::set_program_name;
use quorate::outbox::{Delivery, Outbox};
use quorate::{Node, StateMachine};
use quorate_program::{Explanation, Logging, life_cycle, report_error, signals};
use tokio::net::TcpListener;
use tokio::runtime::Builder;
use tracing::Level;

use self::dev::DevOptions;
pub use self::hooks::{Context, ServiceError};
use self::hooks::{Hooks, Work, explain};
use self::launcher::Launcher;
use self::serve::ServeOptions;
pub use self::servers::ServerPorts;
use self::servers::{PlannedServer, Server, start_with};
use self::topology::Topology;
use crate::configs::Configs;
use crate::engine::{DEFAULT_ENGINE, describe_engine_flag};
use crate::gateway::own_listener::OwnListener;
use crate::member::MemberSetup;
use crate::member::exposure::CLIENTS_REMEDY;
use crate::members::Members;
use crate::servable::Servable;
use crate::settings;
use crate::state::State;
use crate::state_source::{StateSource, add_service_flags};

/// The flags of a service that has no flags of its own.
#[derive(Clone, Copy, Debug, Args)]
#[non_exhaustive]
pub struct NoFlags {}

/// Parses the flags of a service's own subcommand, and returns its work.
type Subcommand = dyn FnOnce(&ArgMatches) -> Result<Work, clap::Error>;

/// The program of a replicated service: its server, its client and its operator's commands.
///
/// ```no_run
/// # use quorate::{ApplyContext, Queryable, StateMachine, snapshot_with_serde};
/// # #[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
/// # struct Counter(u64);
/// # impl StateMachine for Counter {
/// #     type Command = u64;
/// #     type Response = u64;
/// #     fn apply(&mut self, _: ApplyContext, add: u64) -> u64 { self.0 = self.0.saturating_add(add); self.0 }
/// #     snapshot_with_serde!();
/// # }
/// # impl Queryable for Counter {
/// #     type Query = ();
/// #     type Answer = u64;
/// #     fn query(&self, (): ()) -> u64 { self.0 }
/// # }
/// fn main() -> std::process::ExitCode {
///     quorate_service::Service::in_memory("counter", Counter::default)
///         .engine::<quorate::engine_by_feature!()>()
///         .run()
/// }
/// ```
///
/// `S` is the state machine, and `F` has the service's own [flags](Self::flags). `N` is the handle
/// that the service's own code gets: a [`Node`], or with the feature `partitions` a `Partitions` or a
/// `Table`.
#[must_use = "nothing happens before `run`"]
pub struct Service<S: StateMachine, F = NoFlags, N = Node<S>> {
    definition: Definition<N>,
    flags: PhantomData<fn() -> (S, F)>,
}

/// The parts of a [`Service`] that do not depend on the type of its flags.
struct Definition<N> {
    name: String,
    /// The default of `--cluster`.
    cluster: String,
    /// The prefix of the environment variables.
    prefix: String,
    /// The program without its subcommands.
    root: Command,
    /// The service's changes to the complete definition of the command line.
    edits: Vec<fn(Command) -> Command>,
    is_dev_default: bool,
    is_single_threaded: bool,
    topology: Box<dyn Topology<N>>,
    engine: EngineName,
    configs: Configs,
    hooks: Hooks<N>,
    subcommands: Vec<(Command, Box<Subcommand>)>,
}

impl<S: Servable> Service<S> {
    /// Creates the program of a state in memory. `create` returns the initial state.
    ///
    /// `name` is the name of the binary. It is also the default name of the cluster, and the prefix
    /// of the environment variables.
    pub fn in_memory(name: &str, create: impl Fn() -> S + Send + Sync + 'static) -> Self {
        Self::new(name, StateSource::from(State::in_memory(create)))
    }

    /// Creates a program like [`in_memory`](Self::in_memory), whose `create` gets the flags `A`.
    /// They belong to `serve`, `dev`, `replay` and `rehearse`. They may differ between members, so
    /// they must not change the state or the result of a command.
    pub fn in_memory_with<A: Args + Send + Sync + 'static>(
        name: &str,
        create: impl Fn(&A) -> S + Send + Sync + 'static,
    ) -> Self {
        let create = Arc::new(create);
        let state = move |flags: A| {
            let create = create.clone();
            State::in_memory(move || create(&flags))
        };
        Self::new(name, StateSource::with_flags(false, state))
    }
}

impl<S: StateMachine, N> Service<S, NoFlags, N> {
    fn new(name: &str, topology: impl Topology<N> + 'static) -> Self {
        let mut configs = Configs::default();
        configs.node.manual_finalize = true;
        let root = Command::new(name.to_owned())
            .about("A replicated service")
            .version(concat!("with quorate ", env!("CARGO_PKG_VERSION")));
        let definition = Definition {
            name: name.to_owned(),
            cluster: name.to_owned(),
            prefix: name.to_owned(),
            root,
            edits: Vec::new(),
            is_dev_default: false,
            is_single_threaded: false,
            topology: Box::new(topology),
            engine: DEFAULT_ENGINE,
            configs,
            hooks: Hooks::default(),
            subcommands: Vec::new(),
        };
        Self {
            definition,
            flags: PhantomData,
        }
    }

    /// Adds the flags of `F` to `serve` and `dev`. Like all flags of `serve`, they are environment
    /// variables and keys in the configuration file too. Tasks and routes that are added afterwards
    /// get their values.
    pub fn flags<F: Args>(self) -> Service<S, F, N> {
        Service {
            definition: self.definition,
            flags: PhantomData,
        }
    }
}

impl<D: DiskStateMachine<Command: Debug>> Service<OnDisk<D>>
where
    OnDisk<D>: Servable,
{
    /// Creates the program of a state on disk. `open` opens or creates the database in a directory,
    /// as for [`OnDisk::open`]. `name` is as for [`in_memory`](Self::in_memory).
    pub fn on_disk(
        name: &str,
        open: impl Fn(&Path) -> Result<D, DiskError> + Send + Sync + 'static,
    ) -> Self {
        Self::new(name, StateSource::from(State::on_disk(open)))
    }

    /// Creates a program like [`on_disk`](Self::on_disk), whose `open` also gets the flags `A`, such
    /// as the size of a cache. They are as for [`in_memory_with`](Self::in_memory_with).
    pub fn on_disk_with<A: Args + Send + Sync + 'static>(
        name: &str,
        open: impl Fn(&Path, &A) -> Result<D, DiskError> + Send + Sync + 'static,
    ) -> Self {
        let open = Arc::new(open);
        let state = move |flags: A| {
            let open = open.clone();
            State::on_disk(move |directory| open(directory, &flags))
        };
        Self::new(name, StateSource::with_flags(true, state))
    }
}

impl<S: Servable, F: Args + Send + 'static> Service<S, F> {
    /// Passes the events of the outbox to `deliver`, at least once and in order, as
    /// [`Node::deliver_outbox`](quorate::Node::deliver_outbox) does. A failed delivery is retried.
    pub fn outbox<T, E>(
        self,
        deliver: impl Fn(F, Delivery<S::Event>) -> T + Clone + Send + 'static,
    ) -> Self
    where
        S: Outbox<S::Command>,
        F: Clone,
        T: Future<Output = Result<(), E>> + Send,
        E: Display + Send,
    {
        self.task("outbox", move |Context { node, flags, .. }| {
            let deliver = deliver.clone();
            async move {
                let deliver = move |delivery| deliver(flags.clone(), delivery);
                Err(node.deliver_outbox(deliver).await.into())
            }
        })
    }

    /// Passes the events to `deliver` like [`outbox`](Self::outbox), but up to `events_max` in each
    /// call, as [`Node::deliver_outbox_batches`](quorate::Node::deliver_outbox_batches) does.
    /// Use only one of both methods.
    pub fn outbox_batches<T, E>(
        self,
        events_max: usize,
        deliver: impl Fn(F, Vec<Delivery<S::Event>>) -> T + Clone + Send + 'static,
    ) -> Self
    where
        S: Outbox<S::Command>,
        F: Clone,
        T: Future<Output = Result<(), E>> + Send,
        E: Display + Send,
    {
        self.task("outbox", move |Context { node, flags, .. }| {
            let deliver = deliver.clone();
            async move {
                let deliver = move |batch| deliver(flags.clone(), batch);
                Err(node
                    .deliver_outbox_batches(events_max, deliver)
                    .await
                    .into())
            }
        })
    }
}

impl<S: StateMachine, F: Args + Send + 'static, N: Clone + 'static> Service<S, F, N> {
    /// Sets the first line of `--help`.
    pub fn about(mut self, about: &str) -> Self {
        self.definition.root = self.definition.root.about(about.to_owned());
        self
    }

    /// Sets the version that `--version` prints, usually `env!("CARGO_PKG_VERSION")`.
    pub fn version(mut self, version: &str) -> Self {
        self.definition.root = self.definition.root.version(version.to_owned());
        self
    }

    /// Sets the cluster's name if the operator gives none. It is the program's name by default.
    pub fn cluster(mut self, name: &str) -> Self {
        name.clone_into(&mut self.definition.cluster);
        self
    }

    /// Sets the prefix of the environment variables: `kv` gives names such as `KV_DATA`. It is the
    /// program's name by default.
    pub fn variable_prefix(mut self, prefix: &str) -> Self {
        prefix.clone_into(&mut self.definition.prefix);
        self
    }

    /// Runs `dev` if the command line has no subcommand. That run logs only warnings, unless
    /// `RUST_LOG` is set, so that a new user sees the instructions.
    pub const fn dev_by_default(mut self) -> Self {
        self.definition.is_dev_default = true;
        self
    }

    /// Lets `edit` change the complete definition of the command line, for example a help text or
    /// the default of a built-in flag. A port whose flag loses its default is closed unless the
    /// operator opens it. The ID of a built-in flag is its name with underscores.
    pub fn command_line(mut self, edit: fn(Command) -> Command) -> Self {
        self.definition.edits.push(edit);
        self
    }

    /// Runs each member, with its servers and its tasks, on a runtime with a single thread. No
    /// thread is then woken between a client and the node, which is faster for short requests.
    /// Your tasks and servers must not block that thread.
    pub const fn single_threaded(mut self) -> Self {
        self.definition.is_single_threaded = true;
        self
    }

    /// Sets the engine of a new cluster if the operator names none: `Raft`, `MultiPaxos`, `Paxos` or
    /// [`engine_by_feature!()`](quorate::engine_by_feature). The engine needs its feature of this
    /// crate. Without this call, the engine is Raft, whichever features are enabled.
    pub const fn engine<E: Engine>(mut self) -> Self {
        self.definition.engine = E::NAME;
        self
    }

    /// Changes the defaults of the library's options. The operator's settings take precedence.
    pub fn defaults(mut self, change: impl FnOnce(&mut Configs)) -> Self {
        change(&mut self.definition.configs);
        self
    }

    /// Changes the [`defaults`](Self::defaults) according to the service's own flags.
    pub fn defaults_from_flags(mut self, change: impl Fn(F, &mut Configs) + 'static) -> Self {
        let defaults = &mut self.definition.hooks.defaults;
        defaults.push(Box::new(move |matches, configs| {
            F::from_arg_matches(matches).map(|flags| change(flags, configs))
        }));
        self
    }

    /// Calls `prepare` before each member starts, with all settings in place. It may check or change
    /// them, or add a secret to the [reloader](crate::Credentials::reloader). An error ends the
    /// program.
    pub fn before_start(
        mut self,
        prepare: impl Fn(F, &mut MemberSetup) -> Result<(), ServiceError> + 'static,
    ) -> Self {
        self.definition
            .hooks
            .preparations
            .push(Box::new(move |matches, setup| {
                prepare(F::from_arg_matches(matches)?, setup)
            }));
        self
    }

    /// Adds routes to the gateway of each member. They get the gateway's TLS and limits. `GET` needs
    /// the permission to read, and the other methods need the permission to write. End a stream at
    /// the [stop](Context::stopping), which otherwise waits for it.
    pub fn routes(mut self, routes: impl Fn(Context<S, F, N>) -> Router + 'static) -> Self {
        self.definition
            .hooks
            .routes
            .push(Box::new(move |node, matches, stopping| {
                Context::new(node, matches, stopping).map(&routes)
            }));
        self
    }

    /// Runs a server, such as tonic's, on a further port of each member. `address` returns the value
    /// of `flag`, or `None` for no server. The members of `dev` use that port and the next two.
    ///
    /// The port has the TLS of the client port, and serves other machines under the same conditions
    /// as the gateway. `grpc::serve` checks the credential of each call. The port is
    /// open before `/ready` passes. `serve` must run until the [stop](Context::stopping), and then
    /// complete its requests. Its failure stops the member.
    pub fn server<T>(
        self,
        flag: &'static str,
        address: impl Fn(F) -> Option<String> + 'static,
        serve: impl Fn(Context<S, F, N>, OwnListener) -> T + 'static,
    ) -> Self
    where
        T: Future<Output = Result<(), ServiceError>> + Send + 'static,
    {
        let serve = Rc::new(serve);
        self.add_server(move |flags, _| {
            let serve = serve.clone();
            Ok(address(flags).map(|address| PlannedServer {
                name: format!("the server of {flag}"),
                ports: ServerPorts::new(flag, address, CLIENTS_REMEDY),
                server: Server::Authorizing(start_with(move |context, listener| {
                    serve(context, listener)
                })),
            }))
        })
    }

    /// Runs a [`server`](Self::server) that has no TLS and checks no credential. The member starts
    /// only if its address is a loopback address, or with `--insecure`. `remedy` tells the operator
    /// how other machines get the same service with a credential.
    pub fn open_server<T>(
        self,
        flag: &'static str,
        remedy: &'static str,
        address: impl Fn(F) -> Option<String> + 'static,
        serve: impl Fn(Context<S, F, N>, TcpListener) -> T + 'static,
    ) -> Self
    where
        T: Future<Output = Result<(), ServiceError>> + Send + 'static,
    {
        let serve = Rc::new(serve);
        self.add_server(move |flags, _| {
            let serve = serve.clone();
            Ok(address(flags).map(|address| PlannedServer {
                name: format!("the server of {flag}"),
                ports: ServerPorts::new(flag, address, remedy),
                server: Server::Independent(start_with(move |context, (listener, _)| {
                    serve(context, listener)
                })),
            }))
        })
    }

    /// Runs a [`server`](Self::server) whose protocol has its own passwords. `name` is a noun phrase
    /// for messages, such as "the Redis server".
    ///
    /// `prepare` is like the function of [`before_start`](Self::before_start). It returns the ports,
    /// and the function that gets their listeners: without TLS, and for TLS. Other machines are
    /// served only with a password, and without TLS only with `--plaintext-passwords`. **The server
    /// itself must check the password,** and run the handshake of
    /// [`client_tls`](crate::Credentials::client_tls).
    pub fn password_server<P, T>(
        self,
        name: &'static str,
        prepare: impl Fn(F, &mut MemberSetup) -> Result<(ServerPorts, P), ServiceError> + 'static,
    ) -> Self
    where
        P: FnOnce(Context<S, F, N>, TcpListener, Option<TcpListener>) -> T + 'static,
        T: Future<Output = Result<(), ServiceError>> + Send + 'static,
    {
        self.add_server(move |flags, setup| {
            let (ports, serve) = prepare(flags, setup)?;
            let serve = move |context, (plain, encrypted)| serve(context, plain, encrypted);
            Ok(Some(PlannedServer {
                name: name.to_owned(),
                ports,
                server: Server::Independent(start_with(serve)),
            }))
        })
    }

    fn add_server(
        mut self,
        plan: impl Fn(F, &mut MemberSetup) -> Result<Option<PlannedServer<N>>, ServiceError> + 'static,
    ) -> Self {
        let servers = &mut self.definition.hooks.servers;
        servers.push(Box::new(move |matches, setup| {
            plan(F::from_arg_matches(matches)?, setup)
        }));
        self
    }

    /// Runs a task on each member, from the start of its node. The task is dropped when the member
    /// stops, unless it waits for the [stop](Context::stopping). If the task fails or panics, the
    /// member stops, and the program exits with an error that has the task's `name`.
    pub fn task<T>(
        mut self,
        name: &'static str,
        task: impl Fn(Context<S, F, N>) -> T + 'static,
    ) -> Self
    where
        T: Future<Output = Result<(), ServiceError>> + Send + 'static,
    {
        let start = move |node: &_, matches: &_, stopping| -> Result<Work, ServiceError> {
            Ok(Box::pin(task(Context::new(node, matches, stopping)?)))
        };
        self.definition.hooks.tasks.push((name, Box::new(start)));
        self
    }

    /// Adds a subcommand with the flags `A`, which may include [`ClientFlags`](crate::ClientFlags). It replaces a
    /// built-in command of the same name. `run` gets a tokio runtime, and its error ends the program
    /// with the exit code 1.
    pub fn subcommand<A: Args, T>(
        mut self,
        name: &str,
        about: &str,
        run: impl FnOnce(A) -> T + 'static,
    ) -> Self
    where
        T: Future<Output = Result<(), ServiceError>> + Send + 'static,
    {
        let command = A::augment_args(Command::new(name.to_owned())).about(about.to_owned());
        let start = move |matches: &ArgMatches| -> Result<Work, clap::Error> {
            Ok(Box::pin(run(A::from_arg_matches(matches)?)))
        };
        self.definition.subcommands.push((command, Box::new(start)));
        self
    }

    /// Runs the command that the arguments of this process name, and returns the exit code. Creates
    /// its own tokio runtime, so the caller must not be inside a runtime.
    pub fn run(self) -> ExitCode {
        self.run_with(env::args_os())
    }

    /// Runs the program like [`run`](Self::run), with `words` in place of the arguments of this
    /// process. The first word is the program's name.
    pub fn run_with(self, words: impl IntoIterator<Item = impl Into<OsString>>) -> ExitCode {
        signals::exit_by_default();
        let words = words.into_iter().map(Into::into).collect();
        self.definition.run(add_service_flags::<F>, words)
    }
}

impl<S: StateMachine, F, N> Debug for Service<S, F, N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Service")
            .field("name", &self.definition.name)
            .finish_non_exhaustive()
    }
}

impl<N> Definition<N> {
    /// Returns the program with all its subcommands. `add_flags` adds the service's own flags.
    fn command(&self, add_flags: fn(Command) -> Command) -> Command {
        let name = &self.name;
        let shape = self.topology.shape();
        let add_flags = |command| self.topology.add_flags(add_flags(command));
        let serve = serve::command(name, shape, self.topology.is_on_disk());
        let serve = add_flags(serve).args(self.configs.flags_of(shape));
        let library_flags = self.dev_configs().flags_of(shape).into_iter();
        let dev = add_flags(dev::command(name)).args(library_flags.map(|flag| flag.hide(true)));
        let config = Command::new("config")
            .about("Print a configuration file that has every setting of `serve` as a comment");
        let own = self.subcommands.iter().map(|(command, _)| command.clone());
        let is_kept = |command: &Command| !self.has_subcommand(command.get_name());
        let cluster = |flag: Arg| flag.required(false).default_value(self.cluster.clone());
        let engine = |flag: Arg| describe_engine_flag(flag, self.engine);
        let [serve, dev] = [serve, dev].map(|command| {
            command
                .mut_arg("cluster", cluster)
                .mut_arg("engine", engine)
        });
        let running = [settings::configurable(serve, &self.prefix), dev, config];
        let adapt = |command: Command| match command.get_name() {
            // Certificates name the cluster that `serve` runs.
            "credentials" => command.mut_arg("cluster", cluster),
            _ => command,
        };
        let operating = self.topology.subcommands(name).into_iter();
        let example = if shape.has_commands() {
            "call JSON"
        } else {
            "partitions"
        };
        let root = self.root
            .clone()
            .subcommands(running.into_iter().filter(is_kept))
            .subcommands(own)
            .subcommands(operating.map(adapt).filter(is_kept))
            .subcommand_required(true)
            .arg_required_else_help(true)
            .max_term_width(100)
            .after_help(format!(
                "Examples:\n  {name} dev\n  {name} status\n  {name} {example}\n  {name} serve --help"
            ));
        self.edits.iter().fold(root, |root, edit| edit(root))
    }

    fn has_subcommand(&self, name: &str) -> bool {
        self.subcommands
            .iter()
            .any(|(own, _)| own.get_name() == name)
    }

    /// Returns the defaults of `dev`, in which a new version takes effect at once.
    fn dev_configs(&self) -> Configs {
        let mut configs = self.configs.clone();
        configs.node.manual_finalize = false;
        configs
    }

    fn run(mut self, add_flags: fn(Command) -> Command, mut words: Vec<OsString>) -> ExitCode {
        set_program_name(&self.name);
        let root = quorate_cli::internal::with_command_headings(self.command(add_flags));
        leading_flags::move_after_subcommand(&root, &mut words);
        let is_implied = self.is_dev_default && leading_flags::imply_subcommand("dev", &mut words);
        leading_flags::move_after_help(&root, &mut words);
        let matches = match settings::parse(root.clone(), &self.prefix, words) {
            Ok(matches) => matches,
            Err(error) => return usage(&error),
        };
        let Some((name, matches)) = matches.subcommand() else {
            return ExitCode::from(USAGE);
        };
        let own = self
            .subcommands
            .extract_if(.., |(own, _)| own.get_name() == name)
            .next();
        let outcome = match (own, name) {
            (Some((_, start)), _) => block_on(Builder::new_multi_thread(), async {
                let work = start(matches).map_err(Explanation::new)?;
                work.await.map_err(explain)
            }),
            (None, "serve") => self.serve(&root, matches),
            (None, "dev") => {
                let serve = root.find_subcommand("serve").cloned().unwrap_or_default();
                if let Err(error) = settings::refuse_unread(&serve, &self.prefix, matches) {
                    return usage(&error);
                }
                self.dev(&serve, matches, is_implied)
            }
            (None, "config") => print_template(&root),
            (None, _) => return self.topology.run(&self.name, root, name, matches),
        };
        match outcome {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                report_error(&self.name, &error);
                ExitCode::FAILURE
            }
        }
    }

    fn serve(&self, root: &Command, matches: &ArgMatches) -> Result<(), Explanation> {
        let options = ServeOptions::from_arg_matches(matches).map_err(Explanation::new)?;
        options.log.init();
        let command = root.find_subcommand("serve");
        for warning in command.map_or_default(|it| settings::warnings(it, &self.prefix)) {
            tracing::warn!("{warning}");
        }
        let configs = self.read_configs(self.configs.clone(), matches)?;
        self.run_members(matches, async |launcher, members| {
            Box::pin(serve::start(
                options,
                configs,
                self.engine,
                launcher,
                members,
            ))
            .await
        })
    }

    /// Runs `dev`. `is_implied` says that the command line has not named it.
    fn dev(
        &self,
        serve: &Command,
        matches: &ArgMatches,
        is_implied: bool,
    ) -> Result<(), Explanation> {
        let options = DevOptions::from_arg_matches(matches).map_err(Explanation::new)?;
        let is_quiet = is_implied && env::var_os("RUST_LOG").is_none();
        let logging = Logging::new(options.log.log_format);
        logging.level(is_quiet.then_some(Level::WARN)).init();
        for warning in settings::warnings(serve, &self.prefix) {
            tracing::warn!("{warning}");
        }
        let configs = self.read_configs(self.dev_configs(), matches)?;
        self.run_members(matches, async |launcher, members| {
            Box::pin(dev::start(
                &options,
                &configs,
                self.engine,
                launcher,
                members,
            ))
            .await
        })
    }

    /// Applies to `configs` the service's flags, and then the flags of the library's options.
    fn read_configs(
        &self,
        mut configs: Configs,
        matches: &ArgMatches,
    ) -> Result<Configs, Explanation> {
        for change in &self.hooks.defaults {
            change(matches, &mut configs).map_err(Explanation::new)?;
        }
        configs.read(matches);
        Ok(configs)
    }

    /// Runs the members that `start` starts, until the process stops.
    fn run_members(
        &self,
        matches: &ArgMatches,
        start: impl AsyncFnOnce(&Launcher<'_, N>, &mut Members<N>) -> Result<(), Explanation>,
    ) -> Result<(), Explanation> {
        let launcher = Launcher {
            program: &self.name,
            topology: &*self.topology,
            hooks: &self.hooks,
            matches,
        };
        let members = Members::new(self.topology.start(matches)?);
        let (members, runtime) = if self.is_single_threaded {
            (members.on_own_threads(), Builder::new_current_thread())
        } else {
            (members, Builder::new_multi_thread())
        };
        block_on(
            runtime,
            members.run(async |members| start(&launcher, members).await),
        )
    }
}

/// The exit code of an invalid command line.
const USAGE: u8 = 2;

/// Prints the help, the version or the error of an invalid command line.
fn usage(error: &clap::Error) -> ExitCode {
    // The exit code is the same if the reader has closed the pipe.
    let _ = error.print();
    ExitCode::from(if error.use_stderr() { USAGE } else { 0 })
}

fn print_template(root: &Command) -> Result<(), Explanation> {
    let template = root.find_subcommand("serve").map(settings::template);
    match stdout().write_all(template.unwrap_or_default().as_bytes()) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            Err(format!("cannot print the file: {error}").into())
        }
        _ => Ok(()),
    }
}

/// Runs `work` on a new `runtime`.
fn block_on(
    runtime: Builder,
    work: impl Future<Output = Result<(), Explanation>>,
) -> Result<(), Explanation> {
    life_cycle::raise_descriptor_limit();
    life_cycle::block_on(runtime, work)
}
