//! [`ComparedCluster`]: the member processes of one program, on an emulated network of their own.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::process::Stdio;
use std::thread;
use std::time::{Duration, Instant};

use quorate_network::{Link, Network};
use quorate_tests::process::{Process, with_data_limit};
use quorate_tests::small_disk::SmallDisk;
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

use crate::client::Client;
use crate::program::{Kind, Program};
use crate::{Failure, runtime, service};

/// Timeout for electing a leader. Generous, because the machine may be loaded.
pub const TIMEOUT: Duration = Duration::from_secs(60);
/// The unit in which Linux reports the CPU time of a process.
const TICK: Duration = Duration::from_millis(10);
/// A cluster counts as idle if it uses at most two ticks of CPU time in this interval.
const IDLE: Duration = Duration::from_millis(100);
/// The number of keys that requests are spread over in a cluster without a large state.
pub const FEW_KEYS: usize = 1000;
const CLIENT_PORT: u16 = 2379;
const PEER_PORT: u16 = 2380;

/// The members of a cluster. Member `n` runs on host `n`. Dropping the value kills the processes.
pub struct ComparedCluster {
    pub program: Program,
    pub network: Network,
    pub members: Vec<Process>,
    /// The file system of each member, or `None` if the member uses the disk of `TMPDIR`.
    pub disks: Vec<Option<SmallDisk>>,
    /// The number of keys that requests are spread over.
    pub keys: usize,
    directory: TempDir,
}

/// Returns a network in which all hosts are `round_trip` apart.
pub fn uniform_network(hosts: usize, round_trip: Duration) -> Result<Network, Failure> {
    let network = Network::new(hosts)?;
    network.set_all(Link::with_round_trip(round_trip));
    Ok(network)
}

impl ComparedCluster {
    /// Starts a member on each host of `network`. Does not wait for a leader.
    pub fn start(program: &Program, network: Network) -> Result<Self, Failure> {
        let size = network.hosts();
        Self::start_with(program, network, size, None)
    }

    /// Starts a member on each of the first `size` hosts. With `disk_bytes`, each member gets a
    /// tmpfs of that size, if this process may mount.
    pub fn start_with(
        program: &Program,
        network: Network,
        size: usize,
        disk_bytes: Option<u64>,
    ) -> Result<Self, Failure> {
        let program = program.clone();
        let directory = TempDir::new()?;
        let mut cluster = Self {
            program,
            network,
            members: Vec::new(),
            disks: Vec::new(),
            keys: FEW_KEYS,
            directory,
        };
        let hosts = 0..size;
        let peers = hosts
            .clone()
            .map(|host| format!("n{host}={}", cluster.url(host, PEER_PORT)));
        let peers = peers.collect::<Vec<_>>().join(",");
        for host in hosts {
            let disk = cluster.file(host, "disk");
            fs::create_dir(&disk)?;
            cluster
                .disks
                .push(disk_bytes.and_then(|bytes| SmallDisk::mount(&disk, bytes)));
            let url = cluster.url(host, CLIENT_PORT);
            let peer_url = cluster.url(host, PEER_PORT);
            let mut command = cluster.network.command_on(host, &cluster.program.path);
            command
                .args(&cluster.program.flags)
                .args(["--initial-cluster", &peers]);
            command
                .args(["--name", &format!("n{host}"), "--data-dir"])
                .arg(cluster.data(host));
            command.args([
                "--listen-client-urls",
                &url,
                "--advertise-client-urls",
                &url,
            ]);
            command.args([
                "--listen-peer-urls",
                &peer_url,
                "--initial-advertise-peer-urls",
                &peer_url,
            ]);
            if let Some(bytes) = cluster.program.memory_bytes {
                command = with_data_limit(&command, bytes);
            } else {
                // etcd's default quota would reject the writes of long runs.
                command.arg(format!("--quota-backend-bytes={}", 8_u64 << 30));
            }
            // etcd serves other machines without credentials too, and ignores this variable.
            command.env("ETCD_INSECURE", "true");
            let log = fs::File::create(cluster.file(host, "log"))?;
            cluster.members.push(Process::spawn(
                command
                    .envs(cluster.program.environment.iter().copied())
                    .stdin(Stdio::null())
                    .stdout(Stdio::null())
                    .stderr(log),
            )?);
        }
        Ok(cluster)
    }

    /// Starts a cluster of each program, with `members` members that are `round_trip` apart.
    pub fn start_each(
        programs: &[Program],
        members: usize,
        round_trip: Duration,
    ) -> Result<Vec<Self>, Failure> {
        let start = |program| Self::start(program, uniform_network(members, round_trip)?);
        let clusters = programs.iter().map(start).collect::<Result<Vec<_>, _>>()?;
        clusters
            .iter()
            .try_for_each(|cluster| cluster.leader().map(drop))?;
        Ok(clusters)
    }

    /// Changes the round trip between all hosts.
    pub fn set_round_trip(&self, round_trip: Duration) {
        self.network.set_all(Link::with_round_trip(round_trip));
    }

    fn url(&self, host: usize, port: u16) -> String {
        format!("http://{}:{port}", self.network.address(host))
    }

    pub fn client_url(&self, host: usize) -> String {
        self.url(host, CLIENT_PORT)
    }

    /// Returns the client address of the member on `host`, as `host:port`.
    pub fn client_address(&self, host: usize) -> String {
        format!("{}:{CLIENT_PORT}", self.network.address(host))
    }

    /// Returns the path of a temporary file that belongs to the member on `host`.
    pub fn file(&self, host: usize, extension: &str) -> PathBuf {
        self.directory.path().join(format!("n{host}.{extension}"))
    }

    /// Returns the data directory of the member on `host`.
    pub fn data(&self, host: usize) -> PathBuf {
        self.file(host, "disk").join("data")
    }

    /// Runs `work` on `host`. Fails after `TIMEOUT`.
    pub fn run_on<T: Send>(
        &self,
        host: usize,
        work: impl AsyncFnOnce() -> Result<T, Failure> + Send,
    ) -> Result<T, Failure> {
        self.network.run_on(host, || {
            runtime()?.block_on(async { timeout(TIMEOUT, work()).await? })
        })?
    }

    /// Runs `work` with `count` clients for each of `hosts`. A client is connected to the member on
    /// its own host.
    pub fn with_clients<T: Send>(
        &self,
        hosts: &[usize],
        count: usize,
        work: impl AsyncFnOnce(Vec<Client>) -> Result<T, Failure> + Send,
    ) -> Result<T, Failure> {
        self.network.run_on(hosts[0], || {
            let runtime = runtime()?;
            let mut clients = Vec::new();
            for &host in hosts {
                let connect = || runtime.block_on(Client::many(&self.client_url(host), count));
                clients.extend(self.network.run_on(host, connect)??);
            }
            runtime.block_on(work(clients))
        })?
    }

    /// Runs `work` with a single client of the member on `host`. Fails after `TIMEOUT`.
    pub fn with_client<T: Send>(
        &self,
        host: usize,
        work: impl AsyncFnOnce(&Client) -> Result<T, Failure> + Send,
    ) -> Result<T, Failure> {
        self.with_clients(&[host], 1, async |clients| {
            timeout(TIMEOUT, work(&clients[0])).await?
        })
    }

    /// Waits for a leader, and returns its host. Under a leaderless engine, returns the first
    /// available member.
    pub fn leader(&self) -> Result<usize, Failure> {
        let begin = Instant::now();
        let name = &self.program.name;
        for host in (0..self.members.len())
            .cycle()
            .take_while(|_| begin.elapsed() < TIMEOUT)
        {
            if let Some(status) = self.members[host].exit_status() {
                return Err(format!(
                    "a member of {name} has ended ({status}): {}",
                    self.last_log_line(host)
                )
                .into());
            }
            let leads = if self.program.kind == Kind::Library {
                self.run_on(host, async || {
                    service::leads(self.client_address(host)).await
                })
            } else {
                self.with_client(host, Client::leads)
            };
            if matches!(leads, Ok(true)) {
                return Ok(host);
            }
            thread::sleep(Duration::from_millis(10));
        }
        Err(format!("no member of {name} leads: {}", self.last_log_line(0)).into())
    }

    /// Calls `measure` with the leader's host, and waits until the cluster is idle again. Fails if
    /// the leader has changed, because the figures would then be those of a follower.
    pub fn at_leader<T>(
        &self,
        measure: impl FnOnce(usize) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let leader = self.leader()?;
        let result = measure(leader);
        self.settle()?;
        if self.leader()? != leader {
            return Err("the leader changed during the measurement".into());
        }
        result
    }

    /// Waits until a write through the member on `host` succeeds. Then that member has a leader,
    /// and has caught up.
    pub fn wait_for_write(&self, host: usize) -> Result<(), Failure> {
        self.with_client(host, async |client| {
            let write = || timeout(Duration::from_secs(2), client.put("ready".to_owned(), &[]));
            while !matches!(write().await, Ok(Ok(_))) {
                sleep(Duration::from_millis(10)).await;
            }
            Ok(())
        })
    }

    fn last_log_line(&self, host: usize) -> String {
        let log = fs::read_to_string(self.file(host, "log")).unwrap_or_default();
        log.lines().last().unwrap_or("its log is empty").to_owned()
    }

    /// Returns the host of a member other than `leader`.
    pub fn follower_of(&self, leader: usize) -> usize {
        (leader + 1) % self.members.len()
    }

    /// Sends SIGKILL to the member on `host`.
    pub fn kill(&self, host: usize) {
        self.members[host].kill();
    }

    /// Returns the total CPU time of all members.
    pub fn cpu_time(&self) -> Result<Duration, Failure> {
        let mut ticks = 0;
        for member in &self.members {
            let status = fs::read_to_string(format!("/proc/{}/stat", member.id()))?;
            let (_, fields) = status
                .rsplit_once(") ")
                .ok_or("/proc reports no CPU time")?;
            // The fields `utime` and `stime`.
            for field in fields.split(' ').skip(11).take(2) {
                ticks += field.parse::<u32>()?;
            }
        }
        Ok(TICK * ticks)
    }

    /// Returns the bytes that `host` has sent to the other hosts.
    pub fn sent_bytes(&self, host: usize) -> u64 {
        (0..self.network.hosts())
            .map(|to| self.network.sent_bytes(host, to))
            .sum()
    }

    /// Returns the files with `extension` in the directory of snapshots of the member on `host`.
    /// Only `quorate-etcd` has that directory.
    fn snapshot_files(&self, host: usize, extension: &str) -> Result<BTreeSet<PathBuf>, Failure> {
        let mut files = BTreeSet::new();
        if self.program.kind == Kind::Quorate {
            for entry in self.data(host).join("log/snapshots").read_dir()? {
                files.insert(entry?.path());
            }
        }
        files.retain(|path| path.extension().is_some_and(|it| it == extension));
        Ok(files)
    }

    /// Returns the finished snapshots that the member of `quorate-etcd` on `host` has at present.
    pub fn finished_snapshots(&self, host: usize) -> Result<BTreeSet<PathBuf>, Failure> {
        self.snapshot_files(host, "snap")
    }

    /// Returns the hosts on which a member of `quorate-etcd` is writing a snapshot.
    pub fn snapshotting_hosts(&self) -> Result<Vec<usize>, Failure> {
        let mut hosts = Vec::new();
        for host in 0..self.members.len() {
            if !self.snapshot_files(host, "new")?.is_empty() {
                hosts.push(host);
            }
        }
        Ok(hosts)
    }

    /// Waits until snapshots and queued requests have finished, so that they do not slow down the
    /// next measurement.
    pub fn settle(&self) -> Result<(), Failure> {
        let begin = Instant::now();
        while begin.elapsed() < TIMEOUT {
            let before = self.cpu_time()?;
            thread::sleep(IDLE);
            if self.cpu_time()? <= before + 2 * TICK && self.snapshotting_hosts()?.is_empty() {
                break;
            }
        }
        Ok(())
    }

    /// Compacts all history.
    pub fn compact(&self) -> Result<(), Failure> {
        self.at_leader(|leader| self.with_client(leader, Client::compact))
    }
}
