//! [`SnapshotCluster`]: the member processes, and the three measurements of a round.

use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::Plan;
use crate::file_transfer::FileTransfer;
use crate::load::ENTRIES_PER_SECOND_MAX;
use benches::Failure;
use benches::process::{Process, memory};
use quorate_tests::ports::free_ports;

/// Number of initial members. The first member is the leader.
const MEMBERS: usize = 3;
/// Pause between a transfer and the next measurement.
const PAUSE: Duration = Duration::from_secs(1);
/// Interval at which a condition is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const TIMEOUT: Duration = Duration::from_secs(300);
/// Number of entries that the write load must add to trigger a snapshot. No-op commands provide the
/// entries before them.
const TRIGGER_ENTRIES: u64 = 500;

/// A cluster of three member processes that hold the state.
pub(crate) struct SnapshotCluster {
    plan: Plan,
    directory: PathBuf,
    members: Vec<Process>,
    peers: Vec<String>,
    file_transfer: FileTransfer,
    /// The leader's `snapshot_every_entries`.
    entries: u64,
    /// Time that the leader took to write its last snapshot.
    write_time: Duration,
    pub(crate) generation: String,
    /// Resident bytes of the state, measured alone in a process.
    pub(crate) state_bytes: u64,
}

/// The p99 write latency in milliseconds: overall, and with the duration of each phase of a
/// snapshot (write, send, restore).
#[derive(Clone, Copy, Default)]
pub(crate) struct Latencies {
    pub(crate) whole: f64,
    phases: [(f64, Duration); 3],
}

/// The measurements of one snapshot transfer.
pub(crate) struct Transfer {
    pub(crate) p99: Latencies,
    /// The sender's resident bytes before the transfer. `sender_growth` is the peak growth from
    /// there.
    pub(crate) sender_before: u64,
    pub(crate) sender_growth: u64,
    /// Bytes of values that were overwritten while the snapshot was being taken.
    pub(crate) overwritten: u64,
    /// The receiver's peak resident bytes.
    pub(crate) receiver: u64,
}

impl SnapshotCluster {
    /// Starts the members, fills the state, and waits for the leader's first snapshot.
    pub(crate) fn start(plan: &Plan, directory: &Path) -> Result<Self, Failure> {
        let peers: Vec<String> = (1..)
            .zip(free_ports::<MEMBERS>())
            .map(|(id, port)| format!("{id}=127.0.0.1:{port}"))
            .collect();
        let state_bytes = measure_state_memory(plan, directory)?;
        let bytes = plan.state.bytes();
        let mut cluster = Self {
            plan: *plan,
            directory: directory.to_owned(),
            members: Vec::new(),
            peers,
            file_transfer: FileTransfer::new(directory.to_owned(), bytes, plan.bytes_per_second),
            entries: 0,
            write_time: Duration::from_secs(bytes >> 28),
            generation: String::new(),
            state_bytes,
        };
        // No snapshot may be triggered during the two baseline measurements and the idle
        // measurement that can lie between two snapshots.
        cluster.entries = 2 * TRIGGER_ENTRIES + 3 * cluster.seconds() * ENTRIES_PER_SECOND_MAX;
        for id in 1..=MEMBERS as u64 {
            let member = cluster.member(id, "bootstrap", &cluster.peers)?;
            cluster.members.push(member);
        }
        cluster.file_transfer.write_source(Duration::ZERO)?;
        cluster.leader().ask("lead")?;
        cluster.leader().ask(format!("fill {}", plan.state))?;
        let entries = cluster.entries;
        cluster.leader().ask(format!("pad-log {entries}"))?;
        cluster.await_snapshot(0)?;
        sleep(PAUSE);
        cluster.generation = cluster.current_generation()?;
        Ok(cluster)
    }

    /// Returns the estimated duration of one transfer, in seconds.
    fn seconds(&self) -> u64 {
        let bytes = self.plan.state.bytes();
        let rate = self.plan.bytes_per_second.unwrap_or(256 << 20);
        bytes / rate + (bytes >> 26) + 3
    }

    /// Starts the process of member `id`. `mode` is `bootstrap` or `join`. Only member 1 takes
    /// snapshots.
    fn member(&self, id: u64, mode: &str, peers: &[String]) -> Result<Process, Failure> {
        let directory = self.directory.join(id.to_string());
        let rate = self.plan.bytes_per_second.unwrap_or_default();
        let entries = if id == 1 { self.entries } else { u64::MAX };
        let arguments = [
            "member".to_owned(),
            id.to_string(),
            directory.display().to_string(),
        ];
        let options = [rate.to_string(), entries.to_string(), mode.to_owned()];
        Process::started(
            arguments
                .into_iter()
                .chain(options)
                .chain(peers.iter().cloned()),
        )
    }

    fn leader(&mut self) -> &mut Process {
        &mut self.members[0]
    }

    /// Returns the leader's current generation (term).
    pub(crate) fn current_generation(&mut self) -> Result<String, Failure> {
        self.leader().ask("generation")
    }

    /// Waits until the index of the leader's snapshot differs from `before`, and returns the new
    /// index.
    fn await_snapshot(&mut self, before: u64) -> Result<u64, Failure> {
        let end = Instant::now() + TIMEOUT;
        while Instant::now() < end {
            let now = self.leader().numbers::<u64>("snapshot")?[0];
            if now != before {
                return Ok(now);
            }
            sleep(POLL_INTERVAL);
        }
        Err("the leader took no snapshot".into())
    }

    /// Starts the write load at the leader.
    fn load(&mut self) -> Result<(), Failure> {
        let request = format!("load {} {}", self.plan.writes_per_second, self.plan.state);
        self.leader().ask(request).map(drop)
    }

    /// Returns the p99 write latency in milliseconds since the previous call.
    fn lap(&mut self) -> Result<f64, Failure> {
        Ok(self.leader().numbers("lap")?[0])
    }

    /// Stops the write load, and returns its overall p99 latency in milliseconds.
    fn end(&mut self) -> Result<f64, Failure> {
        let p99 = self.leader().numbers("end")?[0];
        sleep(PAUSE);
        Ok(p99)
    }

    /// Returns the p99 write latency in milliseconds while nothing else runs.
    pub(crate) fn measure_idle(&mut self) -> Result<f64, Failure> {
        self.load()?;
        sleep(Duration::from_secs(self.seconds() / 3));
        self.end()
    }

    /// Returns the p99 write latencies during the baseline [`FileTransfer`].
    pub(crate) fn measure_baseline(&mut self) -> Result<Latencies, Failure> {
        let before = self.leader().ask("snapshot")?;
        let mut p99 = Latencies::default();
        self.load()?;
        sleep(PAUSE);
        self.lap()?;
        let phase_start = Instant::now();
        self.file_transfer.write_source(self.write_time)?;
        p99.phases[0] = (self.lap()?, phase_start.elapsed());
        let phase_start = Instant::now();
        self.file_transfer.transfer()?;
        p99.phases[1] = (self.lap()?, phase_start.elapsed());
        let phase_start = Instant::now();
        self.file_transfer.read_received()?;
        p99.phases[2] = (self.lap()?, phase_start.elapsed());
        p99.whole = self.end()?;
        self.file_transfer.remove_received()?;
        if self.leader().ask("snapshot")? != before {
            return Err(
                "the leader took a snapshot during the baseline transfer: use a smaller state"
                    .into(),
            );
        }
        sleep(PAUSE);
        Ok(p99)
    }

    /// Triggers a snapshot under load, adds the learner `id`, and waits until the learner has
    /// restored the snapshot. Then removes the learner.
    pub(crate) fn measure_transfer(&mut self, id: u64) -> Result<Transfer, Failure> {
        let [port] = free_ports::<1>();
        let address = format!("127.0.0.1:{port}");
        let peers = [&self.peers[..], &[format!("{id}={address}")]].concat();
        let mut learner = self.member(id, "join", &peers)?;
        let pad_log = format!("pad-log {}", self.entries - TRIGGER_ENTRIES);
        self.leader().ask(pad_log)?;
        let before = self.leader().numbers::<u64>("snapshot")?[0];
        sleep(PAUSE);
        let sender_before = memory(self.leader().id(), "VmRSS:")?;
        self.leader().reset_peak()?;

        let mut p99 = Latencies::default();
        self.load()?;
        let phase_start = Instant::now();
        while !self.is_writing()? {
            if phase_start.elapsed() > TIMEOUT {
                return Err("the load triggered no snapshot".into());
            }
            sleep(POLL_INTERVAL);
        }
        let written: u64 = self.leader().numbers("written")?[0];
        self.lap()?;
        let phase_start = Instant::now();
        let snapshot = self.await_snapshot(before)?;
        self.write_time = phase_start.elapsed();
        let written = self.leader().numbers::<u64>("written")?[0] - written;
        p99.phases[0] = (self.lap()?, self.write_time);
        let phase_start = Instant::now();
        self.leader().ask(format!("add {id} {address}"))?;
        while learner.numbers::<u64>("snapshot")?[0] == 0 {
            if phase_start.elapsed() > TIMEOUT {
                return Err("the learner received no snapshot".into());
            }
            sleep(POLL_INTERVAL);
        }
        p99.phases[1] = (self.lap()?, phase_start.elapsed());
        let phase_start = Instant::now();
        let keys: u64 = learner.numbers(format!("keys {snapshot}"))?[0];
        if keys != self.plan.state.keys {
            return Err(format!("the learner has {keys} keys").into());
        }
        p99.phases[2] = (self.lap()?, phase_start.elapsed());
        p99.whole = self.end()?;
        // The kernel counts memory in per-thread batches, so the peak can be slightly below the
        // earlier value.
        let sender_growth = memory(self.leader().id(), "VmHWM:")?.saturating_sub(sender_before);
        let receiver = memory(learner.id(), "VmHWM:")?;
        self.leader().ask(format!("remove {id}"))?;
        drop(learner);
        fs::remove_dir_all(self.directory.join(id.to_string()))?;
        sleep(PAUSE);
        let overwritten = written * self.plan.state.value_bytes;
        Ok(Transfer {
            p99,
            sender_before,
            sender_growth,
            overwritten,
            receiver,
        })
    }

    /// Returns true while the leader is writing a snapshot.
    fn is_writing(&self) -> Result<bool, Failure> {
        for file in fs::read_dir(self.directory.join("1").join("snapshots"))? {
            if file?
                .path()
                .extension()
                .is_some_and(|extension| extension == "new")
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Returns the resident bytes of the state, measured alone in a process.
fn measure_state_memory(plan: &Plan, directory: &Path) -> Result<u64, Failure> {
    let file = directory.join("state");
    let name = file.display().to_string();
    drop(Process::started([
        "write-snapshot".to_owned(),
        plan.state.to_string(),
        name.clone(),
    ])?);
    let mut child = Process::start(["measure-memory".to_owned(), name])?;
    let bytes = child.read_response()?.parse()?;
    fs::remove_file(file)?;
    Ok(bytes)
}

impl fmt::Display for Latencies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.2} ms", self.whole)?;
        let [written, sent, restored] = self
            .phases
            .map(|(p99, took)| format!("{p99:.2} in {:.1} s", took.as_secs_f64()));
        write!(
            f,
            " (written: {written}, sent: {sent}, restored: {restored})"
        )
    }
}
