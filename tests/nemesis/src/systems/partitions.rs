//! [`Hosts`]: operates a cluster with partitions through `quorate partitions`, as the manual
//! describes it.

use std::marker::PhantomData;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use quorate::NodeId;
use quorate::client::Secret;
use quorate_lock::lock;
use quorate_partitions::{GroupReport, Map, Partition, PartitionsAdmin, RemotePartitions, Report};
use quorate_testkit::Random;
use tokio::runtime::Runtime;

use super::{CHANGE_TIMEOUT, Change, Operator, oldest_and_successor, random_member, runtime};
use crate::cluster::{
    CLIENT_PORT, CommandLine, NemesisCluster, PEER_PORT, SECRET_FILE, TIMEOUT, address,
    address_list, data,
};
use crate::options::{Engine, Options};

/// The initial hosts. A partition has three replicas, so a replica can always move.
const HOSTS: [u64; 4] = [1, 2, 3, 4];
/// The number of hosts onto which the backup is restored.
const RESTORED_HOSTS: u64 = 3;
/// The number of hosts that are lost before a recovery. Each group keeps a survivor, and some group
/// loses its majority.
const LOST_HOSTS: usize = 2;
/// The number of zones of a run with `--planner`. Any four consecutive hosts cover all zones.
const ZONES: u64 = 3;
/// The options of a host in a run with `--planner`. The ranges of the workloads soon exceed this
/// size.
const PLANNER: &str =
    "--planner.split-ranges true --planner.range-bytes-max 512 --planner.balance-replicas true";
const BACKUP_FILE: &str = "backup";
/// The time for which faults continue after a disk was lost. Then they pause until the cluster is
/// healthy.
const FAULTS_AFTER_LOSS: Duration = Duration::from_secs(4);
/// The time in which a host of the earlier cluster accepts the new hosts, and exchanges frames with
/// them.
const CONTACT_WITH_FORMER_HOST: Duration = Duration::from_secs(3);

/// A program that runs hosts. All such programs have the same options for the ID, the directory,
/// the addresses and the engine.
#[derive(Clone, Copy)]
pub(super) struct Service {
    /// The name of the cluster.
    pub(super) name: &'static str,
    /// The start of a host's command line.
    pub(super) program: &'static str,
    /// The boundaries of the initial ranges.
    pub(super) cuts: &'static [&'static str],
    /// Returns a key among the keys of the workloads.
    pub(super) split_key: fn(&mut Random) -> String,
}

/// The hosts of partitions of the type `S`.
pub(super) struct Hosts<'a, S> {
    pub(super) cluster: &'a NemesisCluster,
    /// The runtime of all clients.
    pub(super) runtime: Runtime,
    service: Service,
    engine: Engine,
    has_planner: bool,
    /// The start and the end of the last backup.
    backup: Mutex<Option<Range<Instant>>>,
    partition: PhantomData<fn(S)>,
}

impl<'a, S: Partition> Hosts<'a, S> {
    /// Starts the initial hosts.
    pub(super) fn start(
        cluster: &'a NemesisCluster,
        options: &Options,
        service: Service,
    ) -> Result<Self> {
        let hosts = Self {
            cluster,
            runtime: runtime()?,
            service,
            engine: options.engine,
            has_planner: options.planner,
            backup: Mutex::default(),
            partition: PhantomData,
        };
        cluster.install(HOSTS, |id| hosts.command_line(id, &HOSTS, &hosts.cuts()))?;
        Ok(hosts)
    }

    fn cuts(&self) -> String {
        self.service
            .cuts
            .iter()
            .flat_map(|cut| [" --cut ", cut])
            .collect()
    }

    /// Returns the command line of a host. It stays the same at each restart, so the host must find
    /// new peers by itself.
    fn command_line(&self, id: u64, peers: &[u64], extra: &str) -> CommandLine {
        let program = self.service.program;
        let engine = self.engine;
        let peers = address_list(peers, PEER_PORT);
        let data = data(id);
        let listen = address(id, PEER_PORT);
        let clients = address(id, CLIENT_PORT);
        let planner = if self.has_planner {
            format!("--zone {} {PLANNER}", id % ZONES)
        } else {
            String::new()
        };
        let line = format!(
            "{program} --engine {engine} --id {id} --data {data} --peer-listen {listen} --client-listen {clients} \
             --secret-file {SECRET_FILE} --client-admin-secret-file {SECRET_FILE} \
             --peer {peers} {planner} {extra}"
        );
        Box::new(move |_| line.clone())
    }

    /// Returns the client ports of the current hosts, and the secret.
    fn access(&self) -> Result<(Vec<String>, Secret)> {
        let endpoints = self
            .cluster
            .members()
            .into_iter()
            .map(|id| address(id, CLIENT_PORT).to_string());
        Ok((
            endpoints.collect(),
            Secret::from_file(self.cluster.directory.join(SECRET_FILE))?,
        ))
    }

    /// Returns a new client of the current hosts.
    pub(super) fn connect(&self) -> Result<RemotePartitions<S>> {
        let (endpoints, secret) = self.access()?;
        let builder = RemotePartitions::builder(self.service.name, endpoints).credentials(secret);
        Ok(self.runtime.block_on(builder.connect())?)
    }

    /// Returns the map of some host. It may be stale.
    fn map(&self) -> Result<Arc<Map>> {
        Ok(self.connect()?.map())
    }

    fn report(&self) -> Result<Report> {
        let (endpoints, secret) = self.access()?;
        let report = async {
            PartitionsAdmin::remote(self.service.name, endpoints, secret)
                .report()
                .await
        };
        Ok(self.runtime.block_on(report)?)
    }

    /// Repeats `quorate partitions` until it succeeds, or until it fails although the map shows
    /// that it `is_done`.
    fn run_until(&self, arguments: &str, is_done: impl Fn(&Map) -> bool) -> Result<()> {
        let mut via = self.cluster.members();
        self.cluster.retry(arguments, || {
            via.rotate_left(1);
            match self
                .cluster
                .quorate(&via, &format!("partitions {arguments}"), CHANGE_TIMEOUT)
            {
                Err(error) if !self.map().is_ok_and(|map| is_done(&map)) => Err(error),
                _ => Ok(()),
            }
        })
    }

    fn run(&self, arguments: &str) -> Result<()> {
        self.run_until(arguments, |_| false)
    }

    /// Waits for a map that shows the current hosts, and that `is_wanted`.
    fn wait_for_map(&self, goal: &str, is_wanted: impl Fn(&Map) -> bool) -> Result<Arc<Map>> {
        self.cluster.retry(goal, || {
            let map = self.map()?;
            let has_hosts = map.hosts().map(|host| host.0).eq(self.cluster.members());
            ensure!(has_hosts && is_wanted(&map), "{map}");
            Ok(map)
        })
    }

    fn settled_map(&self) -> Result<Arc<Map>> {
        self.wait_for_map("a settled map", Map::is_settled)
    }

    fn split(&self, random: &mut Random) -> Result<bool> {
        if self.has_planner {
            let has_split = |map: &Map| map.partitions().len() > self.service.cuts.len() + 1;
            return self
                .wait_for_map("a split by the planner", has_split)
                .map(|_| true);
        }
        let before = self.settled_map()?.partitions().len();
        self.run(&format!("split {}", (self.service.split_key)(random)))?;
        Ok(self.settled_map()?.partitions().len() > before)
    }

    /// Moves a replica, or the leadership, of a random partition.
    fn relocate(&self, change: Change, random: &mut Random) -> Result<()> {
        // While the clients write, the planner may always have a split in progress.
        let map = self.wait_for_map("a map", |map| self.has_planner || map.is_settled())?;
        let group = random
            .pick(map.partitions())
            .context("the map has no partitions")?
            .group;
        let hosts = map
            .placement(group)
            .context("the partition has no placement")?
            .hosts();
        let replica = *random
            .pick(hosts)
            .context("the partition has no replicas")?;
        if change == Change::TransferLeadership {
            let is_gone = |map: &Map| {
                map.placement(group)
                    .is_none_or(|it| !it.hosts().contains(&replica))
            };
            return self.run_until(&format!("transfer {} {replica}", group.0), is_gone);
        }
        let target = map
            .hosts()
            .find(|host| !hosts.contains(host))
            .context("all hosts have a replica")?;
        let has_moved = |map: &Map| {
            map.placement(group)
                .is_some_and(|it| it.is_settled() && it.hosts().contains(&target))
        };
        self.run_until(&format!("move {} {replica} {target}", group.0), has_moved)
    }

    /// Starts a host with an empty disk, which waits to be added.
    fn start_joining(&self, host: u64) -> Result<()> {
        let peers = self.cluster.members();
        self.cluster
            .install([host], |id| self.command_line(id, &peers, "--join"))
    }

    /// Waits until the planner has moved all partitions off `host`. Each move restarts the timeout,
    /// because splits keep adding partitions.
    fn wait_until_drained(&self, host: NodeId) -> Result<()> {
        let mut remaining = usize::MAX;
        while remaining > 0 {
            remaining = self
                .cluster
                .retry(&format!("a replica to leave host {host}"), || {
                    let map = self.map()?;
                    let placements = map
                        .partitions()
                        .iter()
                        .filter_map(|it| map.placement(it.group));
                    let count = placements
                        .filter(|it| it.hosts().iter().chain(it.leaving()).any(|it| *it == host))
                        .count();
                    ensure!(count < remaining, "{map}");
                    Ok(count)
                })?;
        }
        Ok(())
    }

    fn replace_oldest_host(&self) -> Result<()> {
        let (oldest, successor) = oldest_and_successor(self.cluster)?;
        self.start_joining(successor)?;
        self.run(&format!(
            "add-host {successor} {}",
            address(successor, PEER_PORT)
        ))?;
        self.run(&format!("drain {oldest}"))?;
        if self.has_planner {
            self.wait_until_drained(NodeId(oldest))?;
        } else {
            self.run("plan --run")?;
        }
        self.cluster.allow_exit(oldest);
        let is_removed = |map: &Map| {
            map.hosts().any(|it| it.0 == successor) && map.hosts().all(|it| it != NodeId(oldest))
        };
        self.run_until(&format!("remove-host {oldest}"), is_removed)?;
        self.cluster.retire(oldest)
    }

    /// Restarts a host with an empty disk. Its groups must readmit it without an operator.
    fn lose_disk(&self, host: u64) -> Result<()> {
        let cluster = self.cluster;
        let peers = self.cluster.members();
        // The loss must not cost a group its majority of disks.
        cluster.without_faults(|| self.wait_until_healthy())?;
        cluster.degraded(|| {
            cluster.announce(format_args!("host {host} loses its disk"));
            cluster.retire(host)?;
            let extra = if peers == HOSTS {
                self.cuts()
            } else {
                "--join".to_owned()
            };
            cluster.install([host], |id| self.command_line(id, &peers, &extra))?;
            sleep(FAULTS_AFTER_LOSS);
            cluster.without_faults(|| self.wait_until_healthy())
        })
    }

    fn back_up(&self) -> Result<()> {
        let mut via = self.cluster.members();
        let arguments = format!("partitions backup {BACKUP_FILE} --overwrite");
        self.cluster.retry("a backup", || {
            via.rotate_left(1);
            let start = Instant::now();
            self.cluster.quorate(&via, &arguments, CHANGE_TIMEOUT)?;
            *lock(&self.backup) = Some(start..Instant::now());
            Ok(())
        })
    }

    /// Waits until all replicas have applied all entries. Returns the hosts of the first partition.
    fn wait_for_all_replicas(&self) -> Result<Vec<u64>> {
        self.wait_until_healthy()?;
        self.cluster.retry("all replicas to catch up", || {
            let report = self.report()?;
            let lags =
                |group: &&GroupReport| group.replicas.iter().any(|it| it.lag_entries != Some(0));
            let lagging: Vec<_> = report.groups().filter(lags).collect();
            ensure!(lagging.is_empty(), "{lagging:?}");
            let first = report
                .partitions
                .first()
                .context("the report has no partitions")?;
            Ok(first
                .group
                .replicas
                .iter()
                .map(|replica| replica.host.0)
                .collect())
        })
    }

    /// Kills and restarts all hosts, to show that the result of a procedure is durable.
    fn restart_all(&self) -> Result<()> {
        let hosts = self.cluster.members();
        self.cluster.kill(&hosts)?;
        hosts.iter().try_for_each(|id| self.cluster.start(*id))?;
        self.wait_until_healthy()
    }
}

impl<S: Partition> Operator for Hosts<'_, S> {
    /// Returns no leader, because every host leads some partition.
    fn leader(&self) -> Option<u64> {
        None
    }

    fn changes(&self) -> &'static [Change] {
        use Change::{BackUp, LoseDisk, MoveReplica, ReplaceMember, Split, TransferLeadership};
        // The planner may move the same replica as the operator.
        match (self.engine, self.has_planner) {
            (Engine::Paxos, true) => &[Split, ReplaceMember, LoseDisk, BackUp],
            (Engine::Paxos, false) => &[Split, MoveReplica, ReplaceMember, LoseDisk, BackUp],
            (_, true) => &[Split, TransferLeadership, ReplaceMember, LoseDisk, BackUp],
            (_, false) => &[
                Split,
                MoveReplica,
                TransferLeadership,
                ReplaceMember,
                LoseDisk,
                BackUp,
            ],
        }
    }

    fn change(&self, change: Change, random: &mut Random) -> Result<bool> {
        match change {
            Change::Split => return self.split(random),
            Change::MoveReplica | Change::TransferLeadership => self.relocate(change, random)?,
            Change::ReplaceMember => self.replace_oldest_host()?,
            Change::LoseDisk => self.lose_disk(random_member(self.cluster, random)?)?,
            Change::BackUp => self.back_up()?,
            Change::Snapshot | Change::HoldLeases => bail!("partitions do not support this change"),
        }
        Ok(true)
    }

    fn wait_until_healthy(&self) -> Result<()> {
        self.settled_map()?;
        self.run("--check")
    }

    fn recover_from_lost_majority(&self) -> Result<()> {
        let cluster = self.cluster;
        let (_, first) = oldest_and_successor(self.cluster)?;
        let lost: Vec<_> = self
            .wait_for_all_replicas()?
            .into_iter()
            .take(LOST_HOSTS)
            .collect();
        cluster.announce(format_args!(
            "the hosts {lost:?} are lost, and the other hosts restart"
        ));
        cluster.kill(&cluster.members())?;
        lost.iter().try_for_each(|id| cluster.retire(*id))?;
        cluster
            .members()
            .into_iter()
            .try_for_each(|id| cluster.start(id))?;
        let list: Vec<_> = lost.iter().map(u64::to_string).collect();
        self.run(&format!("recover --lost {}", list.join(",")))?;
        for (old, new) in lost.into_iter().zip(first..) {
            self.start_joining(new)?;
            self.run(&format!(
                "replace-host {old} {new} {}",
                address(new, PEER_PORT)
            ))?;
        }
        self.wait_until_healthy()?;
        self.restart_all()
    }

    fn restore_backup(&self) -> Result<Option<Range<Instant>>> {
        let Some(time) = lock(&self.backup).clone() else {
            return Ok(None);
        };
        let cluster = self.cluster;
        let (_, first) = oldest_and_successor(self.cluster)?;
        let hosts: Vec<_> = (first..first + RESTORED_HOSTS).collect();
        cluster.announce(format_args!(
            "restoring the last backup onto the new hosts {hosts:?}"
        ));
        let former = first - 1;
        cluster.beside_former_member(former, || {
            cluster
                .members()
                .into_iter()
                .try_for_each(|id| cluster.retire(id))?;
            cluster.install(hosts.clone(), |id| self.command_line(id, &hosts, ""))?;
            self.wait_until_healthy()?;
            cluster.quorate(
                &hosts,
                &format!("partitions restore {BACKUP_FILE}"),
                TIMEOUT,
            )?;
            cluster.announce(format_args!(
                "adding host {former}, which still runs on its old directory"
            ));
            self.run(&format!("add-host {former} {}", address(former, PEER_PORT)))?;
            sleep(CONTACT_WITH_FORMER_HOST);
            cluster.kill(&hosts)?;
            hosts.iter().try_for_each(|id| cluster.start(*id))?;
            sleep(CONTACT_WITH_FORMER_HOST);
            Ok(())
        })?;
        self.start_joining(former)?;
        self.wait_until_healthy()?;
        Ok(Some(time))
    }
}
