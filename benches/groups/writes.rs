//! Measures the CPU time of a durable write over a growing number of groups, and the latency of a
//! lightly loaded group beside a busy group.
//!
//! Three hosts and their clients share this process and one disk. The hosts use Raft and TCP. Each
//! measurement has a new cluster in its steady state: every group is awake and has been written to.
//! The writes go to the groups in turn, first from 256 clients in a closed loop, and then at the
//! fixed rate `--rate`. From 256 groups on, each write has its own entry.
//!
//! With `--threads 0`, each host has a runtime with one thread, which also runs the closed-loop
//! clients of the groups that the host leads. With N, all hosts share one runtime with N threads.
//! The CPU time needs Linux.
//!
//! `cargo bench --bench groups -- [--millis 1500] [--rounds 5] [--groups 1,16,256,1024] [--rate 4000] [--threads 0]`

mod cluster;
mod cpu_time;

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};
use std::{env, process, slice, thread};

use benches::Failure;
use benches::load::{Latency, OpenLoop, Outcome, Table, closed_loop, rounds};
use benches::process::number;
use benches::sink::Sink;
use futures::future::try_join_all;
use quorate::{Node, NodeId};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::cluster::{COMMAND, HostCluster, IDS};
use crate::cpu_time::CpuTimes;

const CLIENTS: usize = 256;
/// A closed-loop client times one of this many writes.
const TIMED_ONE_IN: usize = 8;
/// Number of groups in the cluster that has a lightly loaded group beside a busy group.
const NEIGHBOURS: u32 = 16;

/// The settings from the command line.
struct Options {
    /// The duration of each load.
    time: Duration,
    rounds: usize,
    groups: Vec<u32>,
    /// The offered writes per second of the open loop.
    rate: u32,
}

/// The counter of the writes that have completed.
#[derive(Clone, Default)]
struct Written(Arc<AtomicU32>);

impl Written {
    /// Writes to `leader`, and counts the write once it has succeeded.
    fn write(&self, leader: &Node<Sink>) -> impl Future<Output = Result<(), Failure>> + use<> {
        let response = leader.propose(COMMAND);
        let counter = self.0.clone();
        async move {
            response.await?;
            counter.fetch_add(1, Relaxed);
            Ok(())
        }
    }

    /// Returns the CPU time of this process for each write, in microseconds, during a load of
    /// `time` that starts now. The period excludes the load's warm-up and its end.
    async fn cpu_micros(&self, time: Duration) -> Result<f64, Failure> {
        sleep(time / 5).await;
        let cpu_before = CpuTimes::of(process::id())?;
        let written_before = self.0.load(Relaxed);
        sleep(time * 9 / 10).await;
        let cpu = CpuTimes::of(process::id())?.since(&cpu_before);
        Ok(match self.0.load(Relaxed) - written_before {
            0 => f64::NAN,
            written => cpu.as_secs_f64() * 1e6 / f64::from(written),
        })
    }
}

/// Runs closed-loop writes to the groups of `leaders`. Each host gets clients in proportion to the
/// groups that it leads. A client writes to its groups in turn, and shares them with other clients
/// only if there are too few groups.
async fn closed_load(
    cluster: &HostCluster,
    leaders: &[Node<Sink>],
    time: Duration,
    written: &Written,
) -> Result<Outcome, Failure> {
    let mut loads = Vec::new();
    let mut groups_before = 0;
    for id in IDS.map(NodeId) {
        let led = leaders.iter().filter(|leader| leader.id() == id);
        let led: Vec<_> = led.cloned().collect();
        let clients_of = |groups| CLIENTS * groups / leaders.len();
        let clients = clients_of(groups_before + led.len()) - clients_of(groups_before);
        groups_before += led.len();
        let sent: Vec<_> = (0..clients).map(|_| AtomicUsize::new(0)).collect();
        let written = written.clone();
        let write = move |client: usize| {
            let number = client + clients * sent[client].fetch_add(1, Relaxed);
            written.write(&led[number % led.len()])
        };
        let load = closed_loop(clients, time, TIMED_ONE_IN, write);
        loads.push(cluster.runtime(id).spawn(load));
    }
    let mut all = Outcome {
        per_second: 0.0,
        latency: Latency::default(),
    };
    for outcome in try_join_all(loads).await? {
        let outcome = outcome?;
        all.per_second += outcome.per_second;
        all.latency.add(&outcome.latency);
    }
    Ok(all)
}

/// Writes at the offered rate to the groups of `leaders` in turn. Returns whether the cluster has
/// sustained that rate.
async fn open_load(
    leaders: &[Node<Sink>],
    options: &Options,
    written: &Written,
) -> Result<bool, Failure> {
    let mut sent = 0;
    let write = || {
        sent += 1;
        written.write(&leaders[sent % leaders.len()])
    };
    let step = OpenLoop::new(options.time).run(options.rate, write).await?;
    Ok(!step.failed)
}

/// Measures each number of groups, and publishes the table `groups`.
async fn measure_writes(options: &Options, runtimes: &[Handle; 3]) -> Result<(), Failure> {
    let mut table = Table::new("groups", &["groups"]);
    let at_rate = format!("CPU for a write at {} writes/s, µs", options.rate);
    for (round, groups) in rounds(options.rounds, options.groups.clone()) {
        eprintln!("round {}: {groups} groups", round + 1);
        let cluster = HostCluster::start(groups, runtimes).await?;
        let leaders = cluster.leaders().await?;
        let written = Written::default();
        let (closed, closed_cpu) = tokio::try_join!(
            closed_load(&cluster, &leaders, options.time, &written),
            written.cpu_micros(options.time)
        )?;
        let (is_sustained, open_cpu) = tokio::try_join!(
            open_load(&leaders, options, &written),
            written.cpu_micros(options.time)
        )?;
        cluster.stop().await;
        let row = [&*groups.to_string()];
        table.record(&row, "writes/s", closed.per_second);
        table.record(&row, "p99, ms", closed.latency.ms_at(0.99));
        table.record(&row, "CPU for a write, µs", closed_cpu);
        let open_cpu = if is_sustained { open_cpu } else { f64::NAN };
        table.record(&row, &at_rate, open_cpu);
    }
    Ok(table.publish()?)
}

/// Measures the latency of single writes, 1.5 to 3.5 ms apart. A thread sleeps between them,
/// because tokio's timer has a resolution of 1 ms.
async fn sparse_writes(
    cluster: &HostCluster,
    leader: &Node<Sink>,
    time: Duration,
) -> Result<Latency, Failure> {
    let runtime = cluster.runtime(leader.id());
    let leader = leader.clone();
    let writes = async move {
        let began = Instant::now();
        let mut latency = Latency::default();
        for pause_micros in (1500..3500)
            .step_by(137)
            .cycle()
            .take_while(|_| began.elapsed() < time)
        {
            let sent_at = spawn_blocking(move || {
                thread::sleep(Duration::from_micros(pause_micros));
                Instant::now()
            });
            let sent_at = sent_at.await?;
            leader.propose(COMMAND).await?;
            latency.record(sent_at.elapsed());
        }
        Ok(latency)
    };
    runtime.spawn(writes).await?
}

/// Measures the latency of a lightly loaded group, alone and while another group is busy, and
/// publishes the table `busy-neighbour`.
async fn measure_neighbour(options: &Options, runtimes: &[Handle; 3]) -> Result<(), Failure> {
    let mut table = Table::new("busy-neighbour", &["the busy group"]);
    let time = options.time / 2;
    let cluster = HostCluster::start(NEIGHBOURS, runtimes).await?;
    let leaders = cluster.leaders().await?;
    let (light, others) = leaders.split_first().ok_or("the cluster has no groups")?;
    let led_by = |is_same_host| {
        let mut candidates = others.iter();
        let found = candidates.find(|other| (other.id() == light.id()) == is_same_host);
        found.ok_or("the leaders of the groups are not spread over the hosts")
    };
    let cases = [
        ("none", None),
        ("led by the same host", Some(led_by(true)?)),
        ("led by another host", Some(led_by(false)?)),
    ];
    for (_, (label, busy)) in rounds(options.rounds, cases) {
        let load = async {
            if let Some(busy) = busy {
                closed_load(&cluster, slice::from_ref(busy), time, &Written::default()).await?;
            }
            Ok(())
        };
        let ((), latency) = tokio::try_join!(load, sparse_writes(&cluster, light, time * 6 / 5))?;
        table.record(&[label], "p50, ms", latency.ms_at(0.5));
        table.record(&[label], "p99, ms", latency.ms_at(0.99));
    }
    cluster.stop().await;
    Ok(table.publish()?)
}

/// Returns the comma-separated numbers after the option `name` on the command line, or those of
/// `default` if the option is absent.
fn numbers(name: &str, default: &str) -> Result<Vec<u32>, Failure> {
    let list = env::args().skip_while(|argument| argument != name).nth(1);
    Ok(list
        .as_deref()
        .unwrap_or(default)
        .split(',')
        .map(str::parse)
        .collect::<Result<_, _>>()?)
}

fn main() -> Result<(), Failure> {
    let options = Options {
        time: Duration::from_millis(number("--millis", 1500)?),
        rounds: number("--rounds", 5)? as usize,
        groups: numbers("--groups", "1,16,256,1024")?,
        rate: number("--rate", 4000)?.try_into()?,
    };
    if options.groups.contains(&0) {
        return Err("--groups needs numbers from 1".into());
    }
    let threads = number("--threads", 0)? as usize;
    let runtime = |_| {
        Builder::new_multi_thread()
            .worker_threads(threads.max(1))
            .enable_all()
            .build()
    };
    let runtimes: Vec<Runtime> = (0..if threads == 0 { 3 } else { 1 })
        .map(runtime)
        .collect::<Result<_, _>>()?;
    let handles = [0, 1, 2].map(|at| runtimes[at % runtimes.len()].handle().clone());
    runtimes[0].block_on(async {
        measure_writes(&options, &handles).await?;
        measure_neighbour(&options, &handles).await
    })
}
