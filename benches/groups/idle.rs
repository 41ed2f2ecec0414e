//! Measures the CPU time and memory of idle groups, and their failover time when 1 of 3 hosts is
//! killed and restarted.
//!
//! Each host is a process with `#[tokio::main]`, a file log, TCP and the default configuration.
//! Every group has had one write. Linux only.
//!
//! `cargo bench --bench idle_groups -- [--groups 10000] [--seconds 5]`

mod cpu_time;

use std::alloc::System;
use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, thread};

use benches::Failure;
use benches::process::{self, Process, memory, number};
use benches::sink::Sink;
use bytes::Bytes;
use futures::future::try_join_all;
use quorate::config::HostConfig;
use quorate::engine::{DefaultEngine, Engine};
use quorate::host::SharedFileLog;
use quorate::machine::Raw;
use quorate::{Host, Node, NodeId, Tcp};
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};

use crate::cpu_time::cpu_time;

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
    let config = HostConfig::default().rests(quiesces.parse()?);
    let host = Host::builder("bench", id)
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
            "quiescent" => host.status().resting,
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
    resident_bytes: u64,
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

    /// Repeats a request until every host responds with the total number of groups.
    fn until_all(&mut self, request: &str, argument: u32) -> Result<(), Failure> {
        let began = Instant::now();
        while self.mean(request, argument)? < f64::from(self.groups) {
            if began.elapsed() > Duration::from_secs(120) {
                return Err(format!(
                    "only {} of {} groups are {request}",
                    self.mean(request, argument)?,
                    self.groups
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
            self.until_all("led-without", 0)?;
            ask(&mut self.processes[0], "write", before)?;
            if quiesces {
                self.until_all("quiescent", 0)?;
            }
        }
        Ok(())
    }

    /// Returns the resident bytes of the first host.
    fn resident(&self) -> Result<u64, Failure> {
        memory(self.processes[0].id(), "VmRSS:")
    }

    /// Prints the resource usage of the first host while it is idle.
    ///
    /// `empty` is the host's memory with only a single group. `resident_at_half` is its resident
    /// bytes with half of the groups, which includes the memory that the allocator retains after a
    /// start of [`START_BATCH`] groups.
    #[allow(clippy::cast_precision_loss)] // an approximate value suffices
    fn print_idle(
        &mut self,
        state: &str,
        time: Duration,
        empty: MemoryUse,
        resident_at_half: u64,
    ) -> Result<(), Failure> {
        let id = self.processes[0].id();
        thread::sleep(time / 2);
        let before = cpu_time(id)?;
        let began = Instant::now();
        thread::sleep(time);
        let share = 100.0 * cpu_time(id)?.saturating_sub(before).as_secs_f64()
            / began.elapsed().as_secs_f64();
        let kib_per_group = |bytes: f64| bytes / f64::from(self.groups) / 1024.0;
        let resident = kib_per_group(self.resident()?.saturating_sub(empty.resident_bytes) as f64);
        let marginal =
            2.0 * kib_per_group(self.resident()?.saturating_sub(resident_at_half) as f64);
        let heap = kib_per_group(ask(&mut self.processes[0], "heap", 0)? - empty.heap_bytes);
        let [threads, files] = ["task", "fd"]
            .map(|what| fs::read_dir(format!("/proc/{id}/{what}")).map_or(0, Iterator::count));
        println!(
            "| {} {state} | {share:.2} | {heap:.1} | {resident:.1} | {marginal:.1} | {threads} | {files} |",
            self.groups
        );
        Ok(())
    }

    /// Kills the third host and restarts it. Returns the table row with the failover and recovery
    /// times.
    fn fail_over(&mut self, directory: &Path) -> Result<String, Failure> {
        let led = ask(&mut self.processes[2], "leading", 0)?;
        let killed = Instant::now();
        self.processes.pop();
        self.until_all("led-without", 3)?;
        let led_again = killed.elapsed().as_secs_f64();
        self.until_all("quiescent", 0)?;
        let started = Instant::now();
        self.processes
            .push(spawn(directory, 3, true, &self.addresses[2])?.0);
        self.send_peers(2)?;
        ask(&mut self.processes[2], "start", self.groups)?;
        self.until_all("led-without", 0)?;
        let follows = started.elapsed().as_secs_f64();
        self.until_all("quiescent", 0)?;
        Ok(format!(
            "| {} | {led} | {led_again:.2} | {follows:.2} | {:.2} |",
            self.groups,
            started.elapsed().as_secs_f64()
        ))
    }
}

fn main() -> Result<(), Failure> {
    if let Some(arguments) = process::arguments() {
        return serve(arguments);
    }
    let groups = number("--groups", 10_000)? as u32;
    let time = Duration::from_secs(number("--seconds", 5)?);
    println!(
        "| groups | % of a core | KiB of heap for each | KiB resident for each | for each of the second half | threads | open files |\n|---|---|---|---|---|---|---|"
    );
    let mut failovers = Vec::new();
    for (quiesces, groups) in [(false, groups / 10), (true, groups / 10), (true, groups)] {
        // Only a leader can quiesce a group.
        if quiesces && !DefaultEngine::CAPABILITIES.leader {
            continue;
        }
        let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
        let mut hosts = Hosts::start(directory.path(), quiesces)?;
        hosts.start_groups(1, quiesces)?;
        let empty = MemoryUse {
            heap_bytes: ask(&mut hosts.processes[0], "heap", 0)?,
            resident_bytes: hosts.resident()?,
        };
        hosts.start_groups(groups / 2, quiesces)?;
        thread::sleep(time);
        let resident_at_half = hosts.resident()?;
        hosts.start_groups(groups, quiesces)?;
        hosts.print_idle(
            if quiesces { "quiescent" } else { "active" },
            time,
            empty,
            resident_at_half,
        )?;
        if quiesces {
            failovers.push(hosts.fail_over(directory.path())?);
        }
    }
    println!(
        "\n| groups | led by the killed host | s until all have a leader again | s from its restart until it follows in all | until all are quiescent |"
    );
    println!("|---|---|---|---|---|\n{}", failovers.join("\n"));
    Ok(())
}
