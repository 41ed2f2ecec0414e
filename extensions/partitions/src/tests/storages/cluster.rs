//! [`StorageSimulation`]: simulated hosts whose table is in memory or on disk, with clients that send
//! exactly-once commands and take backups.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use quorate::Raft;
use quorate::engine::Engine;
use quorate_consensus_api::{GroupId, NodeId, Payload};
use quorate_node::{Host, OnDisk};
use tempfile::TempDir;

use super::disk_table::{DiskCommand, DiskTable};
use super::versions::{IS_MANUAL, program_version};
use crate::image::Image;
use crate::router::Router;
use crate::shard::once::{OnceOutcome, RequestId};
use crate::tests::actors::{Actor, all_keys};
use crate::tests::properties::{ONCE, Write, WriteOutcome};
use crate::tests::table::{Append, Lookup, Rows, Table};
use crate::tests::world::{SECOND, Violations, World, short_logs};
use crate::{Error, Key, Partition, Partitions, PartitionsBuilder, PartitionsConfig, export};

/// The limit of a command. It leaves 96 bytes for a chunk, so that a page with a long row needs
/// several commands.
const COMMAND_BYTES_MAX: usize = 2400;

/// The test table on one kind of storage.
pub(crate) trait Storage:
    Partition<Response = usize, Query = Lookup, Answer = Rows>
{
    fn open<E: Engine>(host: &Host<(), E>, directory: &Path) -> PartitionsBuilder<Self, (), E>;

    fn command(append: Append) -> Self::Command;

    fn rows_of(chunks: &[Bytes]) -> Rows;
}

pub(crate) type Memory = Table;
pub(crate) type Disk = OnDisk<DiskTable>;

impl Storage for Memory {
    fn open<E: Engine>(host: &Host<(), E>, _: &Path) -> PartitionsBuilder<Self, (), E> {
        Partitions::open(host)
    }

    fn command(append: Append) -> Append {
        append
    }

    fn rows_of(chunks: &[Bytes]) -> Rows {
        Rows::decode(chunks.concat().into()).unwrap()
    }
}

impl Storage for Disk {
    fn open<E: Engine>(host: &Host<(), E>, directory: &Path) -> PartitionsBuilder<Self, (), E> {
        let version = program_version(host.id());
        let open = move |directory: &Path| DiskTable::open_with_version(directory, version);
        Partitions::open_on_disk(host, directory, open).unwrap()
    }

    fn command(append: Append) -> DiskCommand {
        DiskCommand::Append(append)
    }

    fn rows_of(chunks: &[Bytes]) -> Rows {
        let rows = |page: &Bytes| match DiskCommand::decode(page.clone()).unwrap() {
            DiskCommand::Insert(rows) => rows,
            _ => panic!("a page inserts rows"),
        };
        chunks.iter().flat_map(rows).collect()
    }
}

/// The images of all partitions, each with its chunks.
pub(crate) type Backup = Vec<(Image, Vec<Bytes>)>;

/// An exactly-once command. Its value is its index in `History::writes`.
#[derive(Clone)]
pub(crate) struct Request {
    pub(crate) id: RequestId,
    value: usize,
}

impl<S: Storage> Actor<S> {
    pub(crate) fn router(&self) -> &Router {
        self.partitions.router()
    }

    /// Records a new request. Each request has a client id of its own.
    pub(crate) fn request(&self, keys: Vec<Key>) -> Request {
        let writes = &mut self.history().writes;
        let value = writes.len();
        let issued_ms = self.partitions.clock().wall().0;
        writes.push(Write {
            keys,
            invoked: self.process.stamp(),
            outcome: WriteOutcome::Unknown,
        });
        let client = (value as u128).reverse_bits();
        Request {
            id: RequestId {
                client,
                sequence: 0,
                acknowledged: 0,
                issued_ms,
            },
            value,
        }
    }

    /// Makes an attempt, and records a final outcome. All final outcomes of a request must agree.
    pub(crate) async fn attempt(&self, request: &Request) -> Result<OnceOutcome<usize>, Error> {
        let keys = self.history().writes[request.value].keys.clone();
        let command = S::command(Append(keys, request.value as u64))
            .into_bytes()
            .unwrap();
        let result = self.router().propose_once(request.id, &command).await;
        let result = result.map(|outcome| OnceOutcome::decode(outcome).unwrap());
        let outcome = match result {
            Ok(OnceOutcome::Applied(position)) => WriteOutcome::Acknowledged {
                at: self.process.stamp(),
                position,
            },
            Err(Error::Apart) => WriteOutcome::Refused,
            _ => return result,
        };
        let mut history = self.history();
        match (history.writes[request.value].outcome, outcome) {
            (WriteOutcome::Unknown, _) => history.writes[request.value].outcome = outcome,
            (WriteOutcome::Refused, WriteOutcome::Refused) => {}
            (WriteOutcome::Acknowledged { position, .. }, _)
                if result == Ok(OnceOutcome::Applied(position)) => {}
            (first, _) => {
                history.record_violation(ONCE, format!("{first:?}, and then {outcome:?}"));
            }
        }
        result
    }

    pub(crate) async fn write_once(&self, keys: &[&str]) -> Result<Request, Error> {
        let request = self.request(keys.iter().map(|key| Key::from(*key)).collect());
        let outcome = self.attempt(&request).await?;
        assert!(matches!(outcome, OnceOutcome::Applied(_)), "{outcome:?}");
        Ok(request)
    }

    /// Exports all partitions, and records the backup as reads.
    pub(crate) async fn back_up(&self) -> Result<Backup, Error> {
        let router = self.router();
        let invoked = self.process.stamp();
        let mut backup = Backup::new();
        while let Some(export) =
            export::begin(router, backup.last().map(|(image, _)| &image.span)).await?
        {
            let mut chunks = Vec::new();
            for number in 0..export.image.chunks {
                chunks.push(export::read(router, &export, number).await?);
            }
            export::end(router, &export).await;
            backup.push((export.image, chunks));
        }
        self.record_reads(
            invoked,
            backup
                .iter()
                .map(|(_, chunks)| S::rows_of(chunks))
                .collect(),
        );
        Ok(backup)
    }

    /// Sends new requests, retries the requests of all hosts, scans, backs up, splits and moves.
    async fn run_retrying_client(self, requests: Arc<Mutex<Vec<Request>>>, hosts: u64) {
        let mut random = self.process.random("client");
        let keys = all_keys().collect::<Vec<_>>();
        while !self.history().is_over {
            self.process
                .sleep(Duration::from_millis(random.between(1, 800)))
                .await;
            let key = random.pick(&keys).unwrap().clone();
            let other = random.pick(&keys).unwrap().clone();
            let map = self.partitions.map();
            let earlier = random.pick(&requests.lock().unwrap()).cloned();
            let group = map.group_of(key.as_ref()).unwrap_or_default();
            let to = random.between(1, hosts);
            let from = map
                .placement(group)
                .and_then(|placement| random.pick(placement.hosts()))
                .copied();
            match (random.below(32), earlier, from) {
                _ if self.fault_state.are_clients_paused() || self.history().is_over => {}
                (0, ..) => {
                    _ = self
                        .process
                        .timeout(SECOND, self.partitions.split(key))
                        .await;
                }
                (1, _, Some(from)) => {
                    self.process
                        .timeout(SECOND, self.partitions.move_replica(group, from, to))
                        .await;
                }
                (2, ..) => _ = self.back_up().await,
                (3..6, ..) => _ = self.scan().await,
                (6..18, Some(earlier), _) => _ = self.attempt(&earlier).await,
                (kind, ..) => {
                    let request = self.request(if kind > 27 && key != other {
                        vec![key, other]
                    } else {
                        vec![key]
                    });
                    requests.lock().unwrap().push(request.clone());
                    _ = self.attempt(&request).await;
                }
            }
        }
    }
}

/// A simulated cluster that starts with one range on the hosts 1 to 3.
pub(crate) struct StorageSimulation<S: Storage> {
    pub(crate) world: World<S>,
    directory: TempDir,
}

impl<S: Storage> StorageSimulation<S> {
    pub(crate) fn new(seed: u64, hosts: u64, has_clients: bool) -> Self {
        Self::in_directory::<Raft>(tempfile::tempdir().unwrap(), seed, hosts, has_clients)
    }

    /// Returns a cluster that keeps the databases of all hosts in `directory`.
    pub(crate) fn in_directory<E: Engine>(
        directory: TempDir,
        seed: u64,
        hosts: u64,
        has_clients: bool,
    ) -> Self {
        let root = directory.path().to_owned();
        let requests = Arc::<Mutex<Vec<Request>>>::default();
        let world = World::with_program(seed, hosts, move |boot, history, fault_state| {
            let directory = root.join(boot.process.id().to_string());
            let requests = requests.clone();
            async move {
                let groups = short_logs().command_bytes_max(COMMAND_BYTES_MAX);
                let groups = groups.manual_finalize(IS_MANUAL.get());
                let piece_bytes_max = if has_clients { 48 } else { 8 };
                let config = PartitionsConfig::default()
                    .piece_bytes_max(piece_bytes_max)
                    .inflight_pieces_max(3);
                let open = |host: &Host<(), E>| {
                    S::open(host, &directory)
                        .config(config)
                        .hosts(1..=hosts)
                        .by_range([""])
                };
                let actor = Actor::start(boot, history, fault_state, groups, open).await?;
                if has_clients {
                    tokio::spawn(actor.clone().run_retrying_client(requests, hosts));
                }
                Ok(actor)
            }
        });
        Self { world, directory }
    }

    /// Returns a cluster without clients, with a value at each key. Also returns the requests that
    /// wrote the values.
    pub(crate) fn filled(seed: u64, hosts: u64) -> (Self, Vec<Request>) {
        let mut cluster = Self::new(seed, hosts, false);
        let requests = cluster.world.run_ok_on(1, async |actor| {
            let mut requests = Vec::new();
            for keys in [
                &["a", "m"][..],
                &["b", "c", "d"],
                &["i", "j", "k", "l", "n", "o"],
                &["p"],
            ] {
                requests.push(actor.write_once(keys).await?);
            }
            actor.partitions.ready().await.map(|()| requests)
        });
        (cluster, requests)
    }

    /// Cuts the power of all hosts, and starts them again.
    pub(crate) fn restart_all(&mut self) {
        self.world.sim.crash_all();
        self.world
            .sim
            .nodes()
            .into_iter()
            .for_each(|host| self.world.sim.start(host));
        self.world.sim.run_for(4 * SECOND);
    }

    pub(crate) fn directory_of(&self, host: NodeId) -> PathBuf {
        self.directory.path().join(host.to_string())
    }

    /// Stops all faults, waits until all changes are complete, and checks the properties.
    pub(crate) fn finish(&mut self) -> Violations {
        self.world
            .await_convergence(|world| Self::divergence(world, self.directory.path()));
        self.world.check_history(1)
    }

    /// Describes a host that does not run exactly the replicas of a settled map, or that has other
    /// databases.
    fn divergence(world: &World<S>, root: &Path) -> Option<String> {
        let map = world.map(1);
        world.sim.nodes().into_iter().find_map(|host| {
            let Some(actor) = world.sim.app(host) else {
                return Some(format!("host {host} is down"));
            };
            let assigned = map
                .groups()
                .filter(|(group, it)| *group != GroupId::ZERO && it.has_replica_on(host));
            let assigned: Vec<GroupId> = assigned.map(|(group, _)| group).collect();
            let context = actor.partitions.context();
            let runs = |group: &GroupId| {
                let presence = context.presence(*group);
                presence.runs && presence.lacks_log.is_none() && context.leader_of(*group).is_some()
            };
            let names = std::fs::read_dir(root.join(host.to_string()))
                .into_iter()
                .flatten();
            let names = names.map(|entry| entry.unwrap().file_name().into_string().unwrap());
            let databases: BTreeSet<String> =
                names.filter(|name| name.starts_with("group-")).collect();
            let expected = assigned
                .iter()
                .filter(|_| context.disk.is_some())
                .map(|group| format!("group-{group}"));
            let has_converged = map.is_settled()
                && actor.partitions.map() == map
                && assigned.iter().all(runs)
                && databases == expected.collect();
            (!has_converged)
                .then(|| format!("host {host} has the databases {databases:?} for\n{map}"))
        })
    }
}
