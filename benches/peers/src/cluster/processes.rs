//! [`ComparedCluster`]: the member processes of one system, on an emulated network of their own.

use std::net::SocketAddr;
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate_network::{Link, Network};
use tempfile::TempDir;

use super::case::Case;
use super::member::{Figures, Load, Request, Setup};
use super::table::COMMAND_BYTES;
use super::{Options, System};
use crate::Failure;
use crate::process::Process;

const MEMBERS: usize = 3;
/// Timeout for an election, and for the members to reach the same state.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The log that quorate writes before it reuses its files, besides two intervals between snapshots.
const PRELOAD_BYTES: u64 = 128 << 20;

/// The result of a run.
#[derive(Debug)]
pub(super) struct Measurement {
    pub(super) figures: Figures,
    /// The CPU time of all members, including the load generator.
    pub(super) cpu_micros: f64,
    /// The mean number of snapshots that a member has begun.
    pub(super) snapshots: f64,
    /// The mean number of commands that a member has applied on a thread.
    pub(super) applied_on_thread: f64,
}

impl Measurement {
    /// The result of a run that has failed.
    pub(super) const MISSING: Self = Self {
        figures: Figures::MISSING,
        cpu_micros: f64::NAN,
        snapshots: f64::NAN,
        applied_on_thread: f64::NAN,
    };
}

/// A running cluster. Dropping the value kills the processes.
pub(super) struct ComparedCluster {
    members: Vec<Process>,
    network: Network,
    round_trip: Duration,
    directory: TempDir,
}

impl ComparedCluster {
    pub(super) fn start(system: System, case: Case, options: &Options) -> Result<Self, Failure> {
        let network = Network::new(MEMBERS)?;
        let directory = tempfile::tempdir()?;
        let address = |host| SocketAddr::from((network.address(host), 7000));
        let start = |host: usize| {
            let setup = Setup {
                system,
                case,
                id: host as u64 + 1,
                addresses: (1..).zip((0..MEMBERS).map(address)).collect(),
                directory: directory.path().join(host.to_string()),
                options: options.clone(),
            };
            let argument = serde_json::to_string(&setup)?;
            network.run_on(host, || Process::start([argument]))?
        };
        let mut cluster = Self {
            members: (0..MEMBERS).map(start).collect::<Result<_, _>>()?,
            network,
            round_trip: case.round_trip(options),
            directory,
        };
        if system == System::Quorate && !options.cold {
            let interval = case.writes_per_snapshot(options) * COMMAND_BYTES as u64;
            let preload = Request::Preload(PRELOAD_BYTES + 2 * interval);
            cluster.leader()?.ask(preload)?;
        }
        // Later snapshots reuse the files and the buffers of the first two.
        for _ in 0..2 {
            cluster.settle()?;
            cluster.ask_all(&Request::Snapshot)?;
        }
        Ok(cluster)
    }

    /// Runs `load` at the leader.
    pub(super) fn measure(&mut self, load: Load) -> Result<Measurement, Failure> {
        self.network.set_all(Link::with_round_trip(self.round_trip));
        let snapshots = self.mean(&Request::CountSnapshots)?;
        let applied_on_thread = self.mean(&Request::CountAppliedOnThread)?;
        let cpu_time = self.cpu_time()?;
        let response = self.leader()?.ask(Request::Measure(load))?;
        let figures = serde_json::from_str::<Result<Figures, String>>(&response)??;
        // A follower that lags still has work of this run to do.
        self.settle()?;
        self.wait_for_snapshots()?;
        Ok(Measurement {
            figures,
            cpu_micros: self.cpu_time()?.saturating_sub(cpu_time).as_secs_f64() * 1e6,
            snapshots: self.mean(&Request::CountSnapshots)? - snapshots,
            applied_on_thread: self.mean(&Request::CountAppliedOnThread)? - applied_on_thread,
        })
    }

    fn cpu_time(&self) -> Result<Duration, Failure> {
        self.members.iter().map(Process::cpu_time).sum()
    }

    /// Returns the mean of the numbers with which the members respond to `request`.
    fn mean(&mut self, request: &Request) -> Result<f64, Failure> {
        let mut sum = 0.0;
        for response in self.ask_all(request)? {
            sum += response.parse::<f64>()?;
        }
        Ok(sum / MEMBERS as f64)
    }

    /// Waits until no member writes a snapshot, which would slow down the next system's run. Both
    /// systems write a snapshot to a file `snapshots/*.new`.
    fn wait_for_snapshots(&self) -> Result<(), Failure> {
        let begin = Instant::now();
        while begin.elapsed() < SETTLE_TIMEOUT {
            let mut is_writing = false;
            for host in 0..MEMBERS {
                let directory = self.directory.path().join(format!("{host}/snapshots"));
                for entry in directory.read_dir()? {
                    is_writing |= entry?.path().extension().is_some_and(|it| it == "new");
                }
            }
            if !is_writing {
                return Ok(());
            }
            sleep(POLL_INTERVAL);
        }
        Err("a snapshot does not finish".into())
    }

    /// Waits for a leader that has committed a write.
    fn leader(&mut self) -> Result<&mut Process, Failure> {
        let begin = Instant::now();
        while begin.elapsed() < SETTLE_TIMEOUT {
            let responses = self.ask_all(&Request::WriteIfLeader)?;
            if let Some(leader) = responses.iter().position(|it| it == "true") {
                return Ok(&mut self.members[leader]);
            }
            sleep(POLL_INTERVAL);
        }
        Err("no leader commits a write".into())
    }

    /// Waits until all writes have ended, and all members have the same state.
    fn settle(&mut self) -> Result<(), Failure> {
        self.leader()?;
        let begin = Instant::now();
        loop {
            let digests = self.ask_all(&Request::Digest)?;
            if digests.iter().all(|digest| *digest == digests[0]) {
                return Ok(());
            }
            if begin.elapsed() > SETTLE_TIMEOUT {
                return Err(format!("the states of the members differ: {digests:?}").into());
            }
            sleep(POLL_INTERVAL);
        }
    }

    fn ask_all(&mut self, request: &Request) -> Result<Vec<String>, Failure> {
        self.members
            .iter_mut()
            .try_for_each(|it| it.send(request))?;
        self.members
            .iter_mut()
            .map(Process::read_response)
            .collect()
    }
}
