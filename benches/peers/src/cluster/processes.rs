//! [`ComparedCluster`]: the member processes of one system, on an emulated network of their own.

use std::net::SocketAddr;
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate_network::{Link, Network};
use tempfile::TempDir;

use super::member::{Figures, Load, Request, Setup};
use super::{Options, System};
use crate::Failure;
use crate::process::Process;

const MEMBERS: usize = 3;
/// Timeout for an election, and for the members to reach the same state.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A running cluster. Dropping the value kills the processes.
pub(super) struct ComparedCluster {
    members: Vec<Process>,
    system: System,
    network: Network,
    directory: TempDir,
}

impl ComparedCluster {
    pub(super) fn start(system: System, options: &Options) -> Result<Self, Failure> {
        let network = Network::new(MEMBERS)?;
        let directory = tempfile::tempdir()?;
        let address = |host| SocketAddr::from((network.address(host), 7000));
        let start = |host: usize| {
            let setup = Setup {
                system,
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
            system,
            network,
            directory,
        };
        if system.is_quorate() && !options.cold {
            cluster.leader()?.ask(Request::Preload)?;
        }
        cluster.settle()?;
        Ok(cluster)
    }

    /// Runs `load` at the leader. Returns the figures, and the fewest snapshots that a member has
    /// begun meanwhile.
    pub(super) fn measure(
        &mut self,
        round_trip: Duration,
        load: Load,
    ) -> Result<(Figures, u32), Failure> {
        self.network.set_all(Link::with_round_trip(round_trip));
        let before = self.snapshots()?;
        let response = self.leader()?.ask(Request::Measure(load))?;
        let figures = serde_json::from_str::<Result<Figures, String>>(&response)??;
        self.wait_for_snapshots()?;
        let after = self.snapshots()?;
        self.settle()?;
        let counts = after
            .iter()
            .zip(before)
            .map(|(after, before)| after - before);
        Ok((figures, counts.min().unwrap_or(0)))
    }

    /// Returns the number of snapshots that each member has completed.
    fn snapshots(&mut self) -> Result<Vec<u32>, Failure> {
        let counts = self.ask_all(&Request::CountSnapshots)?;
        counts.iter().map(|count| Ok(count.parse()?)).collect()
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
                break;
            }
            if begin.elapsed() > SETTLE_TIMEOUT {
                return Err(format!("the states of the members differ: {digests:?}").into());
            }
            sleep(POLL_INTERVAL);
        }
        if self.system == System::QuorateWithoutSnapshots {
            // Frees the log's files, so that the next run reuses files as the other cluster does.
            self.ask_all(&Request::Snapshot)?;
        }
        Ok(())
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
