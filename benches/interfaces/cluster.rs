//! [`Cluster`]: the child processes of one build, in network namespaces of their own.

use std::array;
use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use quorate_network::{Link, Network};
use quorate_test_base::Failure;
use quorate_test_base::benchmark_process::Process;
use tempfile::TempDir;

use crate::cases::Scenario;
use crate::job::{CALLER, Job, Kind, MEMBERS, Operation, Outcome, SPARE, Setup};

/// The names of the figures of [`Cluster::measure`].
pub(crate) const FIGURES: [&str; 3] = ["units/s", "CPU for a unit, µs", "commands in an entry"];

/// A running cluster. Dropping the value kills the processes.
pub(crate) struct Cluster {
    /// The processes, in the order of their IDs.
    processes: Vec<Process>,
    kind: Kind,
    megabytes: usize,
    _network: Network,
    _directory: TempDir,
}

impl Cluster {
    /// Starts the processes of `program`. Without a delay they share one namespace, so that no
    /// packet passes the emulation.
    pub(crate) fn start(program: &Path, scenario: &Scenario) -> Result<Self, Failure> {
        let is_loopback = scenario.round_trip.is_zero();
        let network = Network::new(if is_loopback { 1 } else { SPARE as usize })?;
        network.set_all(Link::with_round_trip(scenario.round_trip));
        let directory = tempfile::tempdir()?;
        let address = |machine| {
            if is_loopback {
                Ipv4Addr::LOCALHOST
            } else {
                network.address(machine)
            }
        };
        let start = |id: u64| {
            let setup = Setup {
                kind: scenario.kind,
                id,
                is_multi_thread: scenario.is_multi_thread,
                has_ranges: scenario.megabytes > 0,
                machines: array::from_fn(address),
                directory: directory.path().to_owned(),
            };
            let argument = serde_json::to_string(&setup)?;
            let machine = if is_loopback || id == CALLER {
                0
            } else {
                id - 1
            };
            network.run_on(machine as usize, || {
                Process::start_program(program, [argument])
            })?
        };
        let last = match scenario.kind {
            Kind::References => 1,
            _ => CALLER,
        };
        Ok(Self {
            processes: (1..=last).map(start).collect::<Result<_, _>>()?,
            kind: scenario.kind,
            megabytes: scenario.megabytes,
            _network: network,
            _directory: directory,
        })
    }

    /// Waits until the cluster works, and writes its state.
    pub(crate) fn prepare(&mut self) -> Result<(), Failure> {
        self.ask(MEMBERS[0], Operation::Settle)?;
        if self.megabytes > 0 {
            self.ask(MEMBERS[0], Operation::Fill)?;
            for id in MEMBERS {
                self.ask(id, Operation::Snapshot)?;
            }
        }
        Ok(())
    }

    /// Runs `job`, and returns its [`FIGURES`]. Returns no figure if the build lacks the operation.
    pub(crate) fn measure(&mut self, job: Job) -> Result<Vec<f64>, Failure> {
        self.ask(MEMBERS[0], Operation::Settle)?;
        let (commands_before, entries_before) = self.count()?;
        let cpu_before = self.cpu_time()?;
        let outcome = self.run(job.operation.process(), job)?;
        let cpu_time = self.cpu_time()?.saturating_sub(cpu_before);
        let (commands, entries) = self.count()?;
        let Outcome::Measured { units, per_second } = outcome else {
            return Ok(Vec::new());
        };
        let figures = [
            per_second,
            cpu_time.as_secs_f64() * 1e6 / units,
            (commands - commands_before) as f64 / (entries - entries_before) as f64,
        ];
        Ok(figures[..job.operation.figures()].to_vec())
    }

    /// Returns the numbers of commands and of their entries that a single group has applied.
    fn count(&mut self) -> Result<(u64, u64), Failure> {
        if self.kind == Kind::Group
            && let Outcome::Counted { commands, entries } =
                self.ask(MEMBERS[0], Operation::Count)?
        {
            return Ok((commands, entries));
        }
        Ok((0, 0))
    }

    fn cpu_time(&self) -> Result<Duration, Failure> {
        self.processes.iter().map(Process::cpu_time).sum()
    }

    /// Runs an operation that is not measured.
    fn ask(&mut self, id: u64, operation: Operation) -> Result<Outcome, Failure> {
        let job = Job {
            operation,
            load: self.megabytes,
            duration: Duration::ZERO,
            round: 0,
        };
        self.run(id, job)
    }

    fn run(&mut self, id: u64, job: Job) -> Result<Outcome, Failure> {
        let response = self.processes[id as usize - 1].ask(serde_json::to_string(&job)?)?;
        let outcome: Result<Outcome, String> = serde_json::from_str(&response)?;
        Ok(outcome.map_err(|error| format!("{:?}: {error}", job.operation))?)
    }
}
