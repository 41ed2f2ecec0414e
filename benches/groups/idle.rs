//! Measures the CPU time and memory of idle groups, and their failover time when one of three hosts
//! is killed and restarted.
//!
//! Each host is a process with `#[tokio::main]`, Raft, a file log, TCP and the default
//! configuration. Every group has had one write. Starting the groups takes most of the time, so the
//! rounds share a cluster, and each round measures or kills the next host. Linux only.
//!
//! `cargo bench --bench idle_groups -- [--groups 10000] [--seconds 1] [--rounds 5]`

mod cpu_time;

use std::alloc::System;
use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, thread};

use benches::Failure;
use benches::load::Table;
use benches::process::{self, Process, memory, number};
use benches::sink::Sink;
use bytes::Bytes;
use futures::future::try_join_all;
use quorate::config::HostConfig;
use quorate::host::SharedFileLog;
use quorate::machine::Raw;
use quorate::{Host, Node, NodeId, Raft, Tcp};
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};

use crate::cpu_time::CpuTimes;

#[global_allocator]
static HEAP: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const IDS: [u64; 3] = [1, 2, 3];
/// Number of groups that are started at once.
const START_BATCH: u32 = 500;

/// Runs one host as a child process, with the arguments `DIRECTORY ID QUIESCES ADDRESS`. Prints its
/// address, reads its peers, and then serves the parent's requests.
#[tokio::main]
async fn serve(arguments: Vec<String>) -> Result<(), Failure> {
    let [directory, id, quiesces, address] = &arguments[..] else {
        return Err("a host needs the arguments DIRECTORY ID QUIESCES ADDRESS".into());
    };
    let id = id.parse::<u64>()?;
    let mut requests = process::requests();
    let listener = Tcp::listen(address.clone()).await?;
    process::respond(listener.local_addr());
    let peers = requests.recv().await.ok_or("no peers were given")?;
    let tcp = listener.with_peers(
        id,
        &process::peers(&peers.split(' ').collect::<Vec<_>>())?[..],
    );
    let config = HostConfig::default().quiesce(quiesces.parse()?);
    let host = Host::builder("bench", id)
        .engine::<Raft>()
        .storage(SharedFileLog::open(directory)?)
        .transport(tcp)
        .config(config)
        .start()?;
    let mut groups: Vec<Node<Sink>> = Vec::new();
    process::respond("started");
    while let Some(request) = requests.recv().await {
        let (request, argument) = request
            .split_once(' ')
            .ok_or("a request lacks its argument")?;
        let argument: u64 = argument.parse()?;
        let led = |node: &&Node<Sink>| {
            node.known_leader()
                .is_some_and(|leader| leader != NodeId(argument))
        };
        process::respond(match request {
            "start" => {
                for group in groups.len() as u32 + 1..=argument as u32 {
                    groups.push(host.group(group, IDS, Sink(0)).start()?);
                }
                groups.len()
            }
            "write" => {
                let command = Raw(Bytes::from_static(&[7; 256]));
                try_join_all(
                    groups[argument as usize..]
                        .iter()
                        .map(|node| node.propose(command.clone())),
                )
                .await?
                .len()
            }
            "led-without" => groups.iter().filter(led).count(),
            "quiescent" => host.status().quiescent,
            "leading" => host.status().leading,
            _ => HEAP.stats().bytes_allocated - HEAP.stats().bytes_deallocated,
        });
    }
    Ok(())
}

/// The memory of a host.
#[derive(Clone, Copy)]
struct MemoryUse {
    heap_bytes: f64,
    resident_bytes: f64,
}

/// The three host processes, and the number of groups that they have started.
struct Hosts {
    processes: Vec<Process>,
    addresses: Vec<String>,
    groups: u32,
}

/// Starts the process of host `id`, and returns it with the address at which it listens.
fn spawn(
    directory: &Path,
    id: u64,
    quiesces: bool,
    address: &str,
) -> Result<(Process, String), Failure> {
    let directory = directory.join(id.to_string()).display().to_string();
    let mut process = Process::start([
        directory,
        id.to_string(),
        quiesces.to_string(),
        address.to_owned(),
    ])?;
    let address = process.read_response()?;
    Ok((process, address))
}

/// Sends a request to a host, and returns the number in its response.
fn ask(process: &mut Process, request: &str, argument: u32) -> Result<f64, Failure> {
    Ok(process.ask(format!("{request} {argument}"))?.parse()?)
}

impl Hosts {
    fn start(directory: &Path, quiesces: bool) -> Result<Self, Failure> {
        let spawned: Result<Vec<_>, _> = IDS
            .iter()
            .map(|id| spawn(directory, *id, quiesces, "127.0.0.1:0"))
            .collect();
        let (processes, addresses) = spawned?.into_iter().unzip();
        let mut hosts = Self {
            processes,
            addresses,
            groups: 0,
        };
        (0..IDS.len()).try_for_each(|at| hosts.send_peers(at))?;
        Ok(hosts)
    }

    /// Sends the addresses of all hosts to the host at position `at`, and waits until that host has
    /// started.
    fn send_peers(&mut self, at: usize) -> Result<(), Failure> {
        let peers: Vec<_> = IDS
            .iter()
            .zip(&self.addresses)
            .map(|(id, address)| format!("{id}={address}"))
            .collect();
        self.processes[at].ask(peers.join(" ")).map(drop)
    }

    /// Sends a request to every host, and returns the mean of the responses.
    fn mean(&mut self, request: &str, argument: u32) -> Result<f64, Failure> {
        let responses = self
            .processes
            .iter_mut()
            .map(|process| ask(process, request, argument))
            .collect::<Result<Vec<_>, _>>()?;
        Ok(responses.iter().sum::<f64>() / f64::from(responses.len() as u32))
    }

    /// Repeats a request until the hosts respond with at least `groups` on average.
    fn until(&mut self, groups: u32, request: &str, argument: u32) -> Result<(), Failure> {
        let began = Instant::now();
        while self.mean(request, argument)? < f64::from(groups) {
            if began.elapsed() > Duration::from_secs(120) {
                return Err(format!(
                    "only {} of {groups} groups are {request}",
                    self.mean(request, argument)?
                )
                .into());
            }
            thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }

    /// Starts groups until there are `groups`, and writes once to each. If `quiesces` is true,
    /// waits until they are quiescent.
    fn start_groups(&mut self, groups: u32, quiesces: bool) -> Result<(), Failure> {
        while self.groups < groups {
            let before = self.groups;
            self.groups = groups.min(before + START_BATCH);
            self.mean("start", self.groups)?;
            self.until(self.groups, "led-without", 0)?;
            ask(&mut self.processes[0], "write", before)?;
            if quiesces {
                // The heartbeats of all groups together could overload the machine.
                self.until(before.saturating_sub(START_BATCH), "quiescent", 0)?;
            }
        }
        if quiesces {
            self.until(groups, "quiescent", 0)?;
        }
        Ok(())
    }

    /// Returns the memory of the host at position `at`.
    #[allow(clippy::cast_precision_loss)] // an approximate value suffices
    fn memory_use(&mut self, at: usize) -> Result<MemoryUse, Failure> {
        Ok(MemoryUse {
            heap_bytes: ask(&mut self.processes[at], "heap", 0)?,
            resident_bytes: memory(self.processes[at].id(), "VmRSS:")? as f64,
        })
    }

    /// Records the resource usage of the host at position `at`, which is idle for `time`. `empty`
    /// is the host's memory with only a single group.
    fn record_idle(
        &mut self,
        at: usize,
        time: Duration,
        empty: MemoryUse,
        mut record: impl FnMut(&str, f64),
    ) -> Result<(), Failure> {
        let id = self.processes[at].id();
        let before = CpuTimes::of(id)?;
        let began = Instant::now();
        thread::sleep(time);
        let cores = CpuTimes::of(id)?
            .since(&before)
            .div_duration_f64(began.elapsed());
        record("% of a core for a host", 100.0 * cores);
        let used = self.memory_use(at)?;
        let kib_per_group = |bytes: f64| bytes / f64::from(self.groups) / 1024.0;
        let heap = kib_per_group(used.heap_bytes - empty.heap_bytes);
        record("heap for a replica, KiB", heap);
        let resident = kib_per_group(used.resident_bytes - empty.resident_bytes);
        record("resident for a replica, KiB", resident);
        for (column, directory) in [("threads", "task"), ("open files", "fd")] {
            let count = fs::read_dir(format!("/proc/{id}/{directory}"))?.count();
            record(column, f64::from(u32::try_from(count)?));
        }
        Ok(())
    }

    /// Kills the host at position `at` and restarts it, and records the times of the failover and
    /// of the recovery.
    fn fail_over(
        &mut self,
        at: usize,
        directory: &Path,
        mut record: impl FnMut(&str, f64),
    ) -> Result<(), Failure> {
        let led = ask(&mut self.processes[at], "leading", 0)?;
        record("led by the killed host", led);
        let killed = Instant::now();
        self.processes.remove(at);
        self.until(self.groups, "led-without", IDS[at].try_into()?)?;
        record("until all have a leader, s", killed.elapsed().as_secs_f64());
        self.until(self.groups, "quiescent", 0)?;
        let started = Instant::now();
        let (process, _) = spawn(directory, IDS[at], true, &self.addresses[at])?;
        self.processes.insert(at, process);
        self.send_peers(at)?;
        ask(&mut self.processes[at], "start", self.groups)?;
        self.until(self.groups, "led-without", 0)?;
        let follows = started.elapsed().as_secs_f64();
        record("from the restart until the host follows in all, s", follows);
        self.until(self.groups, "quiescent", 0)
    }
}

fn main() -> Result<(), Failure> {
    if let Some(arguments) = process::arguments() {
        return serve(arguments);
    }
    let groups = number("--groups", 10_000)? as u32;
    let time = Duration::from_secs(number("--seconds", 1)?);
    let rounds = number("--rounds", 5)? as usize;
    let positions = || (0..IDS.len()).cycle().take(rounds);
    let mut idle = Table::new("idle-groups", &["groups", "state"]);
    let mut failover = Table::new("groups-failover", &["groups"]);
    for (quiesces, groups) in [(false, groups / 10), (true, groups / 10), (true, groups)] {
        let label = groups.to_string();
        let state = if quiesces { "quiescent" } else { "awake" };
        eprintln!("{groups} {state} groups");
        let directory = tempfile::tempdir()?;
        let mut hosts = Hosts::start(directory.path(), quiesces)?;
        hosts.start_groups(1, quiesces)?;
        let empty = (0..IDS.len()).map(|at| hosts.memory_use(at));
        let empty = empty.collect::<Result<Vec<_>, _>>()?;
        hosts.start_groups(groups, quiesces)?;
        thread::sleep(time);
        for at in positions() {
            let record = |column: &str, value| idle.record(&[&label, state], column, value);
            hosts.record_idle(at, time, empty[at], record)?;
        }
        if quiesces {
            for at in positions() {
                let record = |column: &str, value| failover.record(&[&label], column, value);
                hosts.fail_over(at, directory.path(), record)?;
            }
        }
    }
    idle.publish()?;
    Ok(failover.publish()?)
}
