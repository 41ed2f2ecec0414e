//! [`Servers`]: the server processes under measurement.

use std::fs::{self, File};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use tempfile::TempDir;
use tests::ports::free_ports;
use tokio::time::{sleep, timeout};

use crate::Failure;
use crate::client::Client;
use crate::process::{Process, memory};

/// Timeout for electing a leader. Generous, because the machine may be loaded.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The unit in which Linux reports the CPU time of a process.
const TICK: Duration = Duration::from_millis(10);
/// Servers count as idle if they use at most 2 ticks of CPU time in this interval.
const IDLE: Duration = Duration::from_millis(250);

/// A server binary that accepts etcd's flags.
pub struct Program {
    pub name: &'static str,
    pub path: String,
    /// The only tuning flag. All other settings keep their defaults.
    pub flag: String,
}

/// The processes of a 3-member cluster, or of the "ceiling": a no-op server that gives an upper bound for throughput. Dropping the value
/// kills the processes.
pub struct Servers {
    pub name: &'static str,
    urls: Vec<String>,
    members: Vec<Child>,
    ceiling: Vec<Process>,
    directory: TempDir,
}

fn url(port: u16) -> String {
    format!("http://127.0.0.1:{port}")
}

impl Servers {
    pub fn cluster(program: &Program) -> Result<Self, Failure> {
        let (urls, peers) = (free_ports::<3>().map(url), free_ports::<3>().map(url));
        let (name, directory) = (program.name, TempDir::new()?);
        let mut cluster =
            Self { name, urls: urls.to_vec(), members: Vec::new(), ceiling: Vec::new(), directory };
        for (id, (url, peer)) in urls.iter().zip(&peers).enumerate() {
            let data = cluster.directory.path().join(format!("n{id}"));
            let mut command = Command::new(&program.path);
            command.args([&program.flag, "--name", &format!("n{id}"), "--data-dir"]).arg(&data);
            command.args(["--listen-client-urls", url, "--advertise-client-urls", url]);
            command.args(["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer]);
            command.arg(format!("--initial-cluster=n0={},n1={},n2={}", peers[0], peers[1], peers[2]));
            command
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(File::create(data.with_extension("log"))?);
            cluster.members.push(command.spawn()?);
        }
        Ok(cluster)
    }

    pub fn ceiling() -> Result<Self, Failure> {
        let mut process = Process::start([])?;
        let (urls, directory) = (vec![url(process.read_response()?.parse()?)], TempDir::new()?);
        Ok(Self { name: "ceiling", urls, members: Vec::new(), ceiling: vec![process], directory })
    }

    /// Starts the no-op server with a follower. A put completes once both have synced the value.
    pub fn synced_ceiling() -> Result<Self, Failure> {
        let directory = TempDir::new()?;
        let path = directory.path().display().to_string();
        let mut follower = Process::start([path.clone()])?;
        let mut server = Process::start([path, follower.read_response()?])?;
        let (urls, ceiling) = (vec![url(server.read_response()?.parse()?)], vec![server, follower]);
        Ok(Self { name: "ceiling with two syncs", urls, members: Vec::new(), ceiling, directory })
    }

    pub const fn is_ceiling(&self) -> bool {
        !self.ceiling.is_empty()
    }

    /// Returns the client URL of the leader, or of the first member if the engine is leaderless.
    pub async fn leader(&self) -> Result<String, Failure> {
        if self.is_ceiling() {
            return Ok(self.urls[0].clone());
        }
        let begin = Instant::now();
        for url in self.urls.iter().cycle().take_while(|_| begin.elapsed() < TIMEOUT) {
            let leads = timeout(Duration::from_secs(2), async { Client::connect(url).await?.leads().await });
            if matches!(leads.await, Ok(Ok(true))) {
                return Ok(url.clone());
            }
            sleep(Duration::from_millis(20)).await;
        }
        let log = fs::read_to_string(self.directory.path().join("n0.log"))?;
        Err(format!("no member of {} leads; the log of the first member:\n{log}", self.name).into())
    }

    fn processes(&self) -> impl Iterator<Item = u32> {
        self.members.iter().map(Child::id).chain(self.ceiling.iter().map(Process::id))
    }

    /// Returns the total CPU time of all processes.
    pub fn cpu_time(&self) -> Result<Duration, Failure> {
        let mut ticks = 0;
        for process in self.processes() {
            let status = fs::read_to_string(format!("/proc/{process}/stat"))?;
            let (_, fields) = status.rsplit_once(") ").ok_or("/proc reports no CPU time")?;
            // The fields `utime` and `stime`.
            for field in fields.split(' ').skip(11).take(2) {
                ticks += field.parse::<u32>()?;
            }
        }
        Ok(TICK * ticks)
    }

    /// Waits until snapshots and compactions have finished, so that they do not slow down the next measurement.
    pub fn settle(&self, time_max: Duration) -> Result<(), Failure> {
        let begin = Instant::now();
        while begin.elapsed() < time_max {
            let before = self.cpu_time()?;
            thread::sleep(IDLE);
            if self.cpu_time()? <= before + 2 * TICK {
                break;
            }
        }
        Ok(())
    }

    /// Returns the highest value of the memory figure `kind` (such as `VmRSS:`) among the processes, in GB.
    pub fn gigabytes(&self, kind: &str) -> Result<f64, Failure> {
        let most =
            self.processes().try_fold(0, |most, process| memory(process, kind).map(|bytes| bytes.max(most)));
        Ok(most? as f64 / 1e9)
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        for member in &mut self.members {
            let _ = (member.kill(), member.wait());
        }
    }
}
