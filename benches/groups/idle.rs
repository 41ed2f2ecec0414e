//! What idle groups cost a process, and how long they take to be led again after one of three processes is killed, and after its restart.
//!
//! Each host is a process with `#[tokio::main]`, files, TCP and the defaults. Every group has had one write. Linux only.
//!
//! `cargo bench --bench idle_groups -- [--groups 10000] [--seconds 5]`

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
use quorate::host::SharedFileLog;
use quorate::machine::Raw;
use quorate::{Host, Node, NodeId, Tcp};
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};

#[global_allocator]
static HEAP: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const IDS: [u64; 3] = [1, 2, 3];
/// Groups that are started at once.
const STEP: u32 = 500;

/// One host: `FOLDER ID RESTS ADDRESS`. Answers with its address, and then takes orders.
#[tokio::main]
async fn serve(arguments: Vec<String>) -> Result<(), Failure> {
    let [folder, id, rests, address] = &arguments[..] else { return Err("a host has four arguments".into()) };
    let (id, mut orders, listener) =
        (id.parse::<u64>()?, process::orders(), Tcp::listen(address.clone()).await?);
    process::answer(listener.local_addr());
    let peers = orders.recv().await.ok_or("no peers were given")?;
    let tcp = listener.with_peers(id, &process::peers(&peers.split(' ').collect::<Vec<_>>())?[..]);
    let config = HostConfig::default().rests(rests.parse()?);
    let host = Host::builder("bench", id)
        .storage(SharedFileLog::open(folder)?)
        .transport(tcp)
        .config(config)
        .start()?;
    let mut groups: Vec<Node<Sink>> = Vec::new();
    process::answer("started");
    while let Some(order) = orders.recv().await {
        let (order, argument) = order.split_once(' ').ok_or("an order has an argument")?;
        let argument: u64 = argument.parse()?;
        let led = |node: &&Node<Sink>| node.known_leader().is_some_and(|leader| leader != NodeId(argument));
        process::answer(match order {
            "start" => {
                for group in groups.len() as u32 + 1..=argument as u32 {
                    groups.push(host.group(group, IDS, Sink(0)).start()?);
                }
                groups.len()
            }
            "write" => {
                let command = Raw(Bytes::from_static(&[7; 256]));
                try_join_all(groups[argument as usize..].iter().map(|node| node.propose(command.clone())))
                    .await?
                    .len()
            }
            "led-without" => groups.iter().filter(led).count(),
            "resting" => host.status().resting,
            "leading" => host.status().leading,
            _ => HEAP.stats().bytes_allocated - HEAP.stats().bytes_deallocated,
        });
    }
    Ok(())
}

struct Hosts {
    processes: Vec<Process>,
    addresses: Vec<String>,
    groups: u32,
}

fn spawn(folder: &Path, id: u64, rests: bool, address: &str) -> Result<(Process, String), Failure> {
    let folder = folder.join(id.to_string()).display().to_string();
    let mut process = Process::start([folder, id.to_string(), rests.to_string(), address.to_owned()])?;
    let address = process.answer()?;
    Ok((process, address))
}

fn ask(process: &mut Process, order: &str, argument: u32) -> Result<f64, Failure> {
    Ok(process.ask(format!("{order} {argument}"))?.parse()?)
}

impl Hosts {
    fn start(folder: &Path, rests: bool) -> Result<Self, Failure> {
        let spawned: Result<Vec<_>, _> =
            IDS.iter().map(|id| spawn(folder, *id, rests, "127.0.0.1:0")).collect();
        let (processes, addresses) = spawned?.into_iter().unzip();
        let mut hosts = Self { processes, addresses, groups: 0 };
        (0..IDS.len()).try_for_each(|at| hosts.introduce(at))?;
        Ok(hosts)
    }

    fn introduce(&mut self, at: usize) -> Result<(), Failure> {
        let peers: Vec<_> =
            IDS.iter().zip(&self.addresses).map(|(id, address)| format!("{id}={address}")).collect();
        self.processes[at].ask(peers.join(" ")).map(drop)
    }

    /// The mean of all hosts' answers.
    fn mean(&mut self, order: &str, argument: u32) -> Result<f64, Failure> {
        let answers = self
            .processes
            .iter_mut()
            .map(|process| ask(process, order, argument))
            .collect::<Result<Vec<_>, _>>()?;
        Ok(answers.iter().sum::<f64>() / f64::from(answers.len() as u32))
    }

    /// Waits until each host answers with the number of groups.
    fn until_all(&mut self, order: &str, argument: u32) -> Result<(), Failure> {
        let began = Instant::now();
        while self.mean(order, argument)? < f64::from(self.groups) {
            if began.elapsed() > Duration::from_secs(120) {
                return Err(format!(
                    "only {} of {} groups are {order}",
                    self.mean(order, argument)?,
                    self.groups
                )
                .into());
            }
            thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }

    fn grow(&mut self, groups: u32, rests: bool) -> Result<(), Failure> {
        while self.groups < groups {
            let before = self.groups;
            self.groups = groups.min(before + STEP);
            self.mean("start", self.groups)?;
            self.until_all("led-without", 0)?;
            ask(&mut self.processes[0], "write", before)?;
            if rests {
                self.until_all("resting", 0)?;
            }
        }
        Ok(())
    }

    fn resident(&self) -> Result<u64, Failure> {
        memory(self.processes[0].id(), "VmRSS:")
    }

    /// Prints what the first host takes while it is idle. `empty` is its heap and resident memory without groups, `half` the latter with
    /// half of them: that includes what a start of [`STEP`] groups needs for a moment, and the allocator keeps.
    #[allow(clippy::cast_precision_loss)] // sizes of a benchmark
    fn print_idle(
        &mut self,
        state: &str,
        time: Duration,
        empty: (f64, u64),
        half: u64,
    ) -> Result<(), Failure> {
        let id = self.processes[0].id();
        thread::sleep(time / 2);
        let (before, began) = (processor_time(id)?, Instant::now());
        thread::sleep(time);
        let share =
            100.0 * processor_time(id)?.saturating_sub(before).as_secs_f64() / began.elapsed().as_secs_f64();
        let each = |bytes: f64| bytes / f64::from(self.groups) / 1024.0;
        let resident = each(self.resident()?.saturating_sub(empty.1) as f64);
        let further = 2.0 * each(self.resident()?.saturating_sub(half) as f64);
        let heap = each(ask(&mut self.processes[0], "heap", 0)? - empty.0);
        let [threads, files] =
            ["task", "fd"].map(|what| fs::read_dir(format!("/proc/{id}/{what}")).map_or(0, Iterator::count));
        println!(
            "| {} {state} | {share:.2} | {heap:.1} | {resident:.1} | {further:.1} | {threads} | {files} |",
            self.groups
        );
        Ok(())
    }

    /// Kills the third host, and starts it again.
    fn fail_over(&mut self, folder: &Path) -> Result<String, Failure> {
        let led = ask(&mut self.processes[2], "leading", 0)?;
        let killed = Instant::now();
        self.processes.pop();
        self.until_all("led-without", 3)?;
        let led_again = killed.elapsed().as_secs_f64();
        self.until_all("resting", 0)?;
        let started = Instant::now();
        self.processes.push(spawn(folder, 3, true, &self.addresses[2])?.0);
        self.introduce(2)?;
        ask(&mut self.processes[2], "start", self.groups)?;
        self.until_all("led-without", 0)?;
        let follows = started.elapsed().as_secs_f64();
        self.until_all("resting", 0)?;
        Ok(format!(
            "| {} | {led} | {led_again:.2} | {follows:.2} | {:.2} |",
            self.groups,
            started.elapsed().as_secs_f64()
        ))
    }
}

/// Of all threads that a process has now.
fn processor_time(process: u32) -> Result<Duration, Failure> {
    let mut nanos = 0;
    for thread in fs::read_dir(format!("/proc/{process}/task"))? {
        let told = fs::read_to_string(thread?.path().join("schedstat")).unwrap_or_default();
        nanos += told.split(' ').next().and_then(|nanos| nanos.parse::<u64>().ok()).unwrap_or_default();
    }
    Ok(Duration::from_nanos(nanos))
}

fn main() -> Result<(), Failure> {
    if let Some(arguments) = process::arguments() {
        return serve(arguments);
    }
    let (groups, time) = (number("--groups", 10_000)? as u32, Duration::from_secs(number("--seconds", 5)?));
    println!(
        "| groups | % of a core | KiB of heap for each | KiB resident for each | for each of the second half | threads | open files |\n|---|---|---|---|---|---|---|"
    );
    let mut failovers = Vec::new();
    for (rests, groups) in [(false, groups / 10), (true, groups / 10), (true, groups)] {
        let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
        let mut hosts = Hosts::start(folder.path(), rests)?;
        hosts.grow(1, rests)?;
        let empty = (ask(&mut hosts.processes[0], "heap", 0)?, hosts.resident()?);
        hosts.grow(groups / 2, rests)?;
        thread::sleep(time);
        let half = hosts.resident()?;
        hosts.grow(groups, rests)?;
        hosts.print_idle(if rests { "resting" } else { "awake" }, time, empty, half)?;
        if rests {
            failovers.push(hosts.fail_over(folder.path())?);
        }
    }
    println!(
        "\n| groups | led by the killed host | s until all are led again | s from its start until it follows in all | and rests |"
    );
    println!("|---|---|---|---|---|\n{}", failovers.join("\n"));
    Ok(())
}
