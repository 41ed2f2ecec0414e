//! [`Bank`]: `examples/bank`, a table in range partitions. Its clients are remote tables, and `quorate partitions` operates it.

mod ledger;
mod transfers;

use std::ops::Range;
use std::sync::Mutex;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use quorate::NodeId;
use quorate::client::Secret;
use quorate_partitions::{Map, RemotePartitions};
use quorate_transactions::{Error, Table, Tablet, Transaction};
use testkit::Random;
use tokio::runtime::Runtime;

use self::ledger::{ACCOUNTS, OPENING_BALANCE};
use self::transfers::{Transfers, account};
use super::{CHANGE_TIMEOUT, Change, System, oldest_and_successor, random_member, runtime};
use crate::cluster::{
    CLIENT_PORT, Cluster, CommandLine, PEER_PORT, SECRET_FILE, TIMEOUT, address, data, endpoints, lock,
};
use crate::options::Engine;
use crate::workloads::lists::Consistency;
use crate::workloads::store::{Failure, Step, Store, is_read_only};
use crate::workloads::{PREFIXES, Workload};

/// The initial hosts. A partition has 3 replicas, so a replica can always move.
const HOSTS: [u64; 4] = [1, 2, 3, 4];
/// The initial ranges divide the keys of each workload.
const CUTS: &str = "--cut 50 --cut account/00000008";
/// The number of hosts onto which the backup is restored.
const RESTORED_HOSTS: u64 = 3;
const BACKUP_FILE: &str = "backup";
/// The time for which faults continue after a disk was lost. Then they pause until the cluster is healthy.
const FAULTS_AFTER_LOSS: Duration = Duration::from_secs(4);

pub(super) struct Bank<'a> {
    engine: Engine,
    transfers: Transfers<'a>,
    /// The start and the end of the last backup.
    backup: Mutex<Option<Range<Instant>>>,
}

/// Connects clients to the current hosts.
struct Connector<'a> {
    cluster: &'a Cluster,
    runtime: Runtime,
}

impl Connector<'_> {
    fn partitions(&self, seeds: &[u64]) -> Result<RemotePartitions<Tablet>> {
        let seeds = seeds.iter().map(|id| address(*id, CLIENT_PORT).to_string());
        let secret = Secret::from_file(self.cluster.directory.join(SECRET_FILE))?;
        Ok(self.runtime.block_on(RemotePartitions::builder("bank", seeds).credentials(secret).connect())?)
    }

    /// Returns a new client of the table.
    fn table(&self) -> Result<Table> {
        let partitions = self.partitions(&self.cluster.members())?;
        let _entered = self.runtime.enter();
        Ok(Table::remote(partitions)?)
    }

    /// Runs a client command of `bank`, and returns its output.
    fn bank(&self, arguments: &str) -> Result<String> {
        let endpoints = endpoints(&self.cluster.members());
        let line = format!("bank --endpoint {endpoints} --secret-file {SECRET_FILE} {arguments}");
        let output = self.cluster.output_of(&line, CHANGE_TIMEOUT)?;
        ensure!(output.status.success(), "`bank {arguments}`: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }
}

/// Returns the command line of a host. It stays the same at each restart, so the host must find new peers by itself.
fn command_line(engine: Engine, id: u64, peers: &[u64], extra: &str) -> CommandLine {
    let (data, listen, clients) = (data(id), address(id, PEER_PORT), address(id, CLIENT_PORT));
    let peers: Vec<_> = peers.iter().map(|id| format!("--peer {id}={}", address(*id, PEER_PORT))).collect();
    let line = format!(
        "bank host --engine {engine} --id {id} --data {data} --listen {listen} --client-listen {clients} \
         --peer-secret-file {SECRET_FILE} --admin-secret-file {SECRET_FILE} {} {extra}",
        peers.join(" ")
    );
    Box::new(move |_| line.clone())
}

impl<'a> Bank<'a> {
    pub(super) fn start(cluster: &'a Cluster, engine: Engine) -> Result<Self> {
        ensure!(engine != Engine::Paxos, "partitions need Raft or Multi-Paxos");
        cluster.install(HOSTS, |id| command_line(engine, id, &HOSTS, CUTS))?;
        let connector = Connector { cluster, runtime: runtime()? };
        let open = format!("open {ACCOUNTS} --balance {OPENING_BALANCE}");
        cluster.retry("the accounts", || connector.bank(&open))?;
        Ok(Self { engine, transfers: Transfers::new(connector), backup: Mutex::default() })
    }

    const fn cluster(&self) -> &'a Cluster {
        self.transfers.connector.cluster
    }

    /// Returns the map of some host. It may be stale.
    fn map(&self) -> Result<Map> {
        Ok(Map::clone(&self.transfers.connector.partitions(&self.cluster().members())?.map()))
    }

    /// Repeats `quorate partitions` until it succeeds, or until it fails although the map shows that it `is_done`.
    fn run_until(&self, arguments: &str, is_done: impl Fn(&Map) -> bool) -> Result<()> {
        let mut via = self.cluster().members();
        self.cluster().retry(arguments, || {
            via.rotate_left(1);
            match self.cluster().quorate(&via, &format!("partitions {arguments}"), CHANGE_TIMEOUT) {
                Err(error) if !self.map().is_ok_and(|map| is_done(&map)) => Err(error),
                _ => Ok(()),
            }
        })
    }

    fn run(&self, arguments: &str) -> Result<()> {
        self.run_until(arguments, |_| false)
    }

    /// Returns a map that shows the current hosts, and no change in progress.
    fn settled_map(&self) -> Result<Map> {
        self.cluster().retry("a settled map", || {
            let map = self.map()?;
            let has_hosts = map.hosts().map(|host| host.0).eq(self.cluster().members());
            ensure!(map.is_settled() && has_hosts, "{map}");
            Ok(map)
        })
    }

    fn split(&self, random: &mut Random) -> Result<bool> {
        let prefix = format!("{:02}", random.below(PREFIXES));
        let key = if random.one_in(2) { account(random.below(ACCOUNTS)) } else { prefix };
        let before = self.settled_map()?.partitions().len();
        self.run(&format!("split {key}"))?;
        Ok(self.settled_map()?.partitions().len() > before)
    }

    /// Moves a replica, or the leadership, of a random partition.
    fn relocate(&self, change: Change, random: &mut Random) -> Result<()> {
        let map = self.settled_map()?;
        let group = random.pick(map.partitions()).context("the map has no partitions")?.group;
        let hosts = map.placement(group).context("the partition has no placement")?.hosts();
        let replica = *random.pick(hosts).context("the partition has no replicas")?;
        if change == Change::TransferLeadership {
            let is_gone = |map: &Map| map.placement(group).is_none_or(|it| !it.hosts().contains(&replica));
            return self.run_until(&format!("transfer {} {replica}", group.0), is_gone);
        }
        let target = map.hosts().find(|host| !hosts.contains(host)).context("all hosts have a replica")?;
        let has_moved = |map: &Map| {
            map.placement(group).is_some_and(|it| it.is_settled() && it.hosts().contains(&target))
        };
        self.run_until(&format!("move {} {replica} {target}", group.0), has_moved)
    }

    fn replace_oldest_host(&self) -> Result<()> {
        let (cluster, (oldest, successor)) = (self.cluster(), oldest_and_successor(self.cluster())?);
        let peers = cluster.members();
        cluster.install([successor], |id| command_line(self.engine, id, &peers, "--join"))?;
        self.run(&format!("add-host {successor} {}", address(successor, PEER_PORT)))?;
        self.run(&format!("drain {oldest}"))?;
        self.run("plan --run")?;
        cluster.allow_exit(oldest);
        let is_removed =
            |map: &Map| map.hosts().any(|it| it.0 == successor) && map.hosts().all(|it| it != NodeId(oldest));
        self.run_until(&format!("remove-host {oldest}"), is_removed)?;
        cluster.retire(oldest)
    }

    /// Restarts a host with an empty disk. Its groups must readmit it without an operator.
    fn lose_disk(&self, host: u64) -> Result<()> {
        let (cluster, peers) = (self.cluster(), self.cluster().members());
        // The loss must not cost a group its majority of disks.
        cluster.without_faults(|| self.wait_until_healthy())?;
        cluster.degraded(|| {
            cluster.announce(format_args!("host {host} loses its disk"));
            cluster.retire(host)?;
            let extra = if peers == HOSTS { CUTS } else { "--join" };
            cluster.install([host], |id| command_line(self.engine, id, &peers, extra))?;
            sleep(FAULTS_AFTER_LOSS);
            cluster.without_faults(|| self.wait_until_healthy())
        })
    }

    fn back_up(&self) -> Result<()> {
        let mut via = self.cluster().members();
        let arguments = format!("partitions backup {BACKUP_FILE} --overwrite");
        self.cluster().retry("a backup", || {
            via.rotate_left(1);
            let start = Instant::now();
            self.cluster().quorate(&via, &arguments, CHANGE_TIMEOUT)?;
            *lock(&self.backup) = Some(start..Instant::now());
            Ok(())
        })
    }
}

impl System for Bank<'_> {
    fn connect(&self, _member: u64) -> Result<Box<dyn Store + '_>> {
        let connector = &self.transfers.connector;
        Ok(Box::new(RemoteTable { table: connector.table()?, runtime: &connector.runtime }))
    }

    fn consistency(&self) -> Consistency {
        Consistency::Serializable
    }

    fn own_workload(&self) -> Option<&dyn Workload> {
        Some(&self.transfers)
    }

    /// Returns no leader, because every host leads some partition.
    fn leader(&self) -> Option<u64> {
        None
    }

    fn changes(&self) -> &'static [Change] {
        use Change::{BackUp, LoseDisk, MoveReplica, ReplaceMember, Split, TransferLeadership};
        &[Split, MoveReplica, TransferLeadership, ReplaceMember, LoseDisk, BackUp]
    }

    fn change(&self, change: Change, random: &mut Random) -> Result<bool> {
        match change {
            Change::Split => return self.split(random),
            Change::MoveReplica | Change::TransferLeadership => self.relocate(change, random)?,
            Change::ReplaceMember => self.replace_oldest_host()?,
            Change::LoseDisk => self.lose_disk(random_member(self.cluster(), random)?)?,
            Change::BackUp => self.back_up()?,
            Change::Snapshot => bail!("the bank does not support this change"),
        }
        Ok(true)
    }

    fn wait_until_healthy(&self) -> Result<()> {
        self.settled_map()?;
        self.run("--check")
    }

    fn restore_backup(&self) -> Result<Option<Range<Instant>>> {
        let Some(time) = lock(&self.backup).clone() else { return Ok(None) };
        let (cluster, (_, first)) = (self.cluster(), oldest_and_successor(self.cluster())?);
        let hosts: Vec<_> = (first..first + RESTORED_HOSTS).collect();
        cluster.announce(format_args!("restoring the last backup onto the new hosts {hosts:?}"));
        cluster.members().into_iter().try_for_each(|id| cluster.retire(id))?;
        cluster.install(hosts.clone(), |id| command_line(self.engine, id, &hosts, ""))?;
        self.wait_until_healthy()?;
        cluster.quorate(&hosts, &format!("partitions restore {BACKUP_FILE}"), TIMEOUT)?;
        // The restored data must be durable.
        cluster.kill(&hosts)?;
        hosts.iter().try_for_each(|id| cluster.start(*id))?;
        self.wait_until_healthy()?;
        Ok(Some(time))
    }
}

struct RemoteTable<'a> {
    table: Table,
    runtime: &'a Runtime,
}

impl Store for RemoteTable<'_> {
    fn execute(&mut self, steps: &[Step]) -> Result<Vec<String>, Failure> {
        let read = async || {
            let view = self.table.read(steps.iter().map(|step| &step.key)).await?;
            steps.iter().map(|step| Ok(view.get(&step.key)?.unwrap_or_default())).collect()
        };
        let write = async |transaction: &mut Transaction| {
            let mut texts = Vec::new();
            for Step { key, action } in steps {
                let text = if action.is_blind() { None } else { transaction.get::<String>(key).await? };
                let text = text.unwrap_or_default();
                action.apply(&text).map(|new| transaction.put(key, new)).transpose()?;
                texts.push(text);
            }
            Ok(texts)
        };
        let result: Result<_, Error> = if is_read_only(steps) {
            self.runtime.block_on(read())
        } else {
            self.runtime.block_on(self.table.transact(write))
        };
        result.map_err(|error| Failure::new(error.may_have_happened(), error))
    }
}
