//! [`HostStart`]: opens the data directory of a host, and starts its partitions.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::future::BoxFuture;
use quorate::disk::{DiskError, OnDisk};
use quorate::host::{GroupId, SharedFileLog};
use quorate::internal::{HostInternals, program_name};
use quorate::offline::Survivor;
use quorate::storage::GroupStorage;
use quorate::{Host, StartError, Tcp};
use quorate_partitions::internal::holds_map;
use quorate_partitions::{DiskPartition, Partition, Partitions, PartitionsBuilder};
use quorate_program::Explanation;
use tokio::task::spawn_blocking;

use super::host::{Handle, RunningHost};
use super::layout::LayoutOptions;
use crate::configs::Configs;
use crate::engine::Engine;
use crate::member::backend::{Start, Started};
use crate::member::{MemberSetup, Placement};
use crate::state::{DATABASE, LOG, PARTITIONS_MARK, check_log_place};

type Builder<S, E> = PartitionsBuilder<S, quorate::engine::AutoEngine, E>;

/// The way to open the state of each partition.
pub(crate) trait Open: Clone + Send + Sync + 'static {
    type State: Partition;

    const IS_ON_DISK: bool;

    /// Returns the builder of the partitions in the data directory `data`. This function blocks.
    fn open<E: 'static>(
        self,
        host: &Host<E>,
        data: &Path,
    ) -> Result<Builder<Self::State, E>, Explanation>;
}

/// The function that creates the empty state of a partition in memory.
pub(crate) struct InMemory<S>(pub(crate) Arc<dyn Fn() -> S + Send + Sync>);

/// The function that opens the database of a partition.
pub(crate) struct InDatabases<D>(pub(crate) Arc<OpenDatabase<D>>);

type OpenDatabase<D> = dyn Fn(&Path) -> Result<D, DiskError> + Send + Sync;

impl<S> Clone for InMemory<S> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<D> Clone for InDatabases<D> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<S: Partition> Open for InMemory<S> {
    type State = S;

    const IS_ON_DISK: bool = false;

    fn open<E: 'static>(self, host: &Host<E>, _: &Path) -> Result<Builder<S, E>, Explanation> {
        Ok(Partitions::open_with(host, move || self.0()))
    }
}

impl<D: DiskPartition> Open for InDatabases<D> {
    type State = OnDisk<D>;

    const IS_ON_DISK: bool = true;

    fn open<E: 'static>(
        self,
        host: &Host<E>,
        data: &Path,
    ) -> Result<Builder<OnDisk<D>, E>, Explanation> {
        Partitions::open_on_disk(host, data.join(DATABASE), move |at| self.0(at))
            .map_err(Explanation::new)
    }
}

/// Refuses the flags of a single group that have no effect on partitions.
pub(crate) fn check_flags(setup: &MemberSetup) -> Result<(), Explanation> {
    let program = program_name();
    let (flag, remedy) = if setup.options.uses_discovery() {
        (
            "--seeds",
            "list the initial hosts with --id and --peer".to_owned(),
        )
    } else if setup.options.archive.is_some() {
        (
            "--archive",
            format!("take backups with `{program} partitions backup FILE`"),
        )
    } else if setup.initial.is_some() {
        let remedy = format!(
            "start a single group with that database, take a backup, and load it with `{program} partitions restore FILE`"
        );
        ("--initial", remedy)
    } else {
        return Ok(());
    };
    Err(Explanation::new(format!("{flag} does not apply to partitions")).with_remedy(remedy))
}

/// The start of the hosts of a service.
#[derive(Clone)]
pub(crate) struct HostStart<O> {
    pub(crate) open: O,
    pub(crate) layout: LayoutOptions,
}

/// Everything that the blocking steps of a start need.
struct Parts<O> {
    start: HostStart<O>,
    cluster: String,
    data: PathBuf,
    log_directory: PathBuf,
    /// Whether group 0 of the existing log is known to be a map.
    has_map: bool,
    configs: Configs,
    placement: Placement,
    transport: Tcp,
}

impl<O: Open, N: Handle<State = O::State>> Start<N> for HostStart<O> {
    fn start<'a>(
        &'a self,
        setup: &'a MemberSetup,
        placement: Placement,
        transport: Tcp,
    ) -> BoxFuture<'a, Result<Started<N>, Explanation>> {
        Box::pin(async move {
            let data = setup.options.data.clone();
            let log_directory = if O::IS_ON_DISK {
                data.join(LOG)
            } else {
                data.clone()
            };
            check_log_place(&data, &log_directory)?;
            let parts = Parts {
                start: self.clone(),
                cluster: setup.options.common.cluster.clone(),
                data,
                has_map: has_map(&log_directory).await,
                log_directory,
                configs: setup.configs.clone(),
                placement,
                transport,
            };
            let chosen = setup.options.common.engine;
            let default = setup.default_engine;
            let started = spawn_blocking(move || {
                let log = SharedFileLog::open_with_config(&parts.log_directory, parts.configs.log)?;
                let engine = match (chosen, log.engine()?) {
                    (Some(chosen), _) => chosen,
                    (None, Some(name)) => engine_of_log(&name)?,
                    (None, None) => Engine::of_new_log(default)?,
                };
                parts.start(engine, log)
            });
            let started = started.await;
            started.map_err(|panic| Explanation::new(format!("cannot open the state: {panic}")))?
        })
    }
}

impl<O: Open> Parts<O> {
    fn start<N: Handle<State = O::State>>(
        self,
        engine: Engine,
        log: SharedFileLog,
    ) -> Result<Started<N>, Explanation> {
        match engine {
            #[cfg(feature = "raft")]
            Engine::Raft => self.start_on::<quorate::Raft, N>(log, |it| it.raft.clone()),
            #[cfg(feature = "multi-paxos")]
            Engine::MultiPaxos => {
                self.start_on::<quorate::MultiPaxos, N>(log, |it| it.multi_paxos.clone())
            }
            #[cfg(feature = "paxos")]
            Engine::Paxos => self.start_on::<quorate::Paxos, N>(log, |it| it.paxos.clone()),
        }
    }

    fn start_on<E: quorate::engine::Engine<Options: Sync>, N: Handle<State = O::State>>(
        self,
        log: SharedFileLog,
        engine_options: fn(&Configs) -> E::Options,
    ) -> Result<Started<N>, Explanation> {
        let configs = &self.configs;
        let host = Host::builder(self.cluster, self.placement.id)
            .engine::<E>()
            .config(configs.host)
            .group_config(configs.node.clone())
            .storage(log)
            .transport(self.transport)
            .start()?;
        if !self.has_map && host.groups() == [GroupId::ZERO] {
            return Err(directory_of_single_group(&self.data));
        }
        let mark = self.log_directory.join(PARTITIONS_MARK);
        if !mark.exists() {
            File::create(&mark)
                .map_err(|error| format!("cannot create {}: {error}", mark.display()))?;
        }
        let builder = self.start.open.open(&host, &self.data)?;
        let builder = builder
            .config(configs.partitions.clone())
            .engine_options(engine_options(configs));
        let builder = self.start.layout.apply(builder, self.placement);
        let partitions = builder.start().map_err(with_flag)?;
        let handle = N::open(partitions.clone(), configs)?;
        let running = RunningHost::new(host.erased(), partitions, handle.clone(), configs);
        Ok((handle, Box::new(running)))
    }
}

/// Returns whether group 0 of the log in `directory` is known to be the map of partitions. A host
/// that was not started by a `Service` has no mark, so its log is read.
async fn has_map(directory: &Path) -> bool {
    if directory.join(PARTITIONS_MARK).exists() {
        return true;
    }
    // The start reports a log that cannot be read.
    let Ok(mut first) = Survivor::open_group(directory, GroupId::ZERO).await else {
        return false;
    };
    let found = spawn_blocking(move || holds_map(&mut first)).await;
    found.unwrap_or(false)
}

fn directory_of_single_group(data: &Path) -> Explanation {
    let program = program_name();
    let cause = format!(
        "{} belongs to a member of a single group, but this service runs partitions",
        data.display()
    );
    Explanation::new(cause).with_remedy(format!(
        "run the program of the single group again, and take a backup with `{program} backup FILE`; then start the hosts with empty directories, and run `{program} partitions restore FILE`"
    ))
}

fn engine_of_log(name: &str) -> Result<Engine, Explanation> {
    Engine::named(name).ok_or_else(|| {
        let cause = format!("the log belongs to the engine {name}, which this program lacks");
        Explanation::new(cause)
            .with_remedy("build the program with that engine's feature of quorate-service")
    })
}

/// Names the flag in the error of an invalid layout.
fn with_flag(error: StartError) -> Explanation {
    if let StartError::Options { field, problem } = &error
        && let Some(flag) = LayoutOptions::flag_of(field)
    {
        return Explanation::new(format!("{flag} {problem}"));
    }
    error.into()
}
