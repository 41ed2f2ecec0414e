//! Measures durable writes of 256 clients over a growing number of groups, and the latency of a
//! lightly loaded group beside a busy group.
//!
//! The 3 hosts and their clients share this process and one disk. The hosts use TCP and the default
//! configuration. `--threads` lists the runtimes to measure. With N, all hosts share one runtime
//! with N threads. With 0, each host has a runtime with a single thread, which also runs the
//! clients of the groups that the host leads. In `--groups`, 0 stands for nodes without a host. The
//! CPU time needs Linux.
//!
//! `cargo bench --bench groups -- [--millis 600] [--rounds 3] [--groups 1,16,256,1024,10000] [--threads 0,1,2]`

mod cpu_time;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};
use std::{env, process, thread};

use benches::Failure;
use benches::load::{Latency, Outcome, closed_loop};
use benches::median::median;
use benches::process::number;
use benches::sink::Sink;
use bytes::Bytes;
use futures::future::{join_all, try_join_all};
use quorate::engine::{DefaultEngine, Engine};
use quorate::host::SharedFileLog;
use quorate::machine::Raw;
use quorate::{FileLog, Host, Node, Tcp};
use tempfile::TempDir;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::cpu_time::cpu_time;

const CLIENTS: usize = 256;
const COMMAND: Raw = Raw(Bytes::from_static(&[7; 256]));
const IDS: [u64; 3] = [1, 2, 3];
/// Number of writes to each group before it is measured.
const WARM_UP: usize = 10;
/// Number of groups that are started at once.
const START_BATCH: usize = 500;
/// Maximum time to wait until the groups of a cluster have quiesced. Groups on a leaderless engine
/// never do.
const QUIESCE_WAIT_MAX: Duration = Duration::from_secs(3);

/// The result of one period of load.
struct Measured {
    outcome: Outcome,
    /// CPU time of the process for each write, in microseconds. It covers all three members and the
    /// client.
    cpu_micros: f64,
    /// Number of writes that failed. The rate does not include them.
    failed: usize,
}

/// A cluster of 3 hosts with their groups, or of 3 standalone nodes.
struct Cluster {
    /// Empty if the nodes are standalone.
    hosts: Vec<Host>,
    /// The members of each group.
    groups: Vec<Vec<Node<Sink>>>,
    runtimes: [Handle; 3],
    _directory: TempDir,
}

/// Returns the connected TCP transports of three members.
async fn transports() -> Result<Vec<Tcp>, Failure> {
    let listeners = try_join_all(IDS.map(|_| Tcp::listen("127.0.0.1:0"))).await?;
    let peers: Vec<_> = IDS
        .iter()
        .zip(&listeners)
        .map(|(id, it)| (*id, it.local_addr().to_string()))
        .collect();
    Ok(IDS
        .iter()
        .zip(listeners)
        .map(|(id, listener)| listener.with_peers(*id, &peers[..]))
        .collect())
}

impl Cluster {
    /// Starts 3 hosts with `groups` groups, and warms them up. If `groups` is 0, starts 3
    /// standalone nodes instead.
    async fn start(groups: u32, runtimes: &[Handle; 3]) -> Result<Self, Failure> {
        let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
        let mut hosts = Vec::new();
        let mut alone = Vec::new();
        for (id, tcp) in IDS.into_iter().zip(transports().await?) {
            let _entered = runtimes[id as usize - 1].enter();
            let path = directory.path().join(id.to_string());
            if groups == 0 {
                alone.push(
                    Node::builder("bench", id, IDS, Sink(0))
                        .storage(FileLog::open(path)?)
                        .transport(tcp)
                        .start()?,
                );
            } else {
                let host = Host::builder("bench", id)
                    .storage(SharedFileLog::open(path)?)
                    .transport(tcp);
                hosts.push(host.start()?);
            }
        }
        let mut cluster = Self {
            hosts,
            groups: Vec::new(),
            runtimes: runtimes.clone(),
            _directory: directory,
        };
        if groups == 0 {
            cluster.add(vec![alone]).await?;
        }
        for batch in (1..=groups).collect::<Vec<_>>().chunks(START_BATCH) {
            let members = |group: &u32| {
                cluster
                    .hosts
                    .iter()
                    .map(|host| host.group(*group, IDS, Sink(0)).start())
                    .collect()
            };
            let started = batch.iter().map(members).collect::<Result<_, _>>()?;
            cluster.add(started).await?;
        }
        cluster.quiesce().await;
        Ok(cluster)
    }

    /// Warms up `groups`, and adds them to the cluster.
    async fn add(&mut self, groups: Vec<Vec<Node<Sink>>>) -> Result<(), Failure> {
        try_join_all(groups.iter().map(|members| members[0].wait_for_leader())).await?;
        // A write that times out on an overloaded machine does not end the run.
        join_all(
            groups
                .iter()
                .flat_map(|members| (0..WARM_UP).map(|_| members[0].propose(COMMAND))),
        )
        .await;
        self.groups.extend(groups);
        Ok(())
    }

    /// Waits until the heartbeats of this cluster take no noticeable CPU time from the next
    /// measurement.
    async fn quiesce(&self) {
        let began = Instant::now();
        let is_busy = |host: &Host| host.status().groups > host.status().resting + 16;
        while self.hosts.iter().any(is_busy) && began.elapsed() < QUIESCE_WAIT_MAX {
            sleep(Duration::from_millis(20)).await;
        }
    }

    /// Returns the leader of each group.
    async fn leaders(&self) -> Result<Vec<Node<Sink>>, Failure> {
        let mut leaders = Vec::new();
        for members in &self.groups {
            let leader = members[0].wait_for_leader().await?;
            leaders.extend(members.iter().find(|member| member.id() == leader).cloned());
        }
        Ok(leaders)
    }

    /// Runs closed-loop writes to the groups of `leaders`. Each host gets clients in proportion to
    /// the groups that it leads. A client writes to its groups round-robin, and shares them with
    /// other clients only if there are too few groups.
    async fn load(&self, leaders: &[Node<Sink>], time: Duration) -> Result<Measured, Failure> {
        let mut loads = Vec::new();
        let mut counters = Vec::new();
        let mut groups_before = 0;
        let failed = Arc::new(AtomicUsize::new(0));
        let cpu_before = cpu_time(process::id()).unwrap_or_default();
        for (id, runtime) in IDS.into_iter().zip(&self.runtimes) {
            let led: Vec<_> = leaders
                .iter()
                .filter(|leader| leader.id().0 == id)
                .cloned()
                .collect();
            let clients_of = |groups| CLIENTS * groups / leaders.len();
            let clients = clients_of(groups_before + led.len()) - clients_of(groups_before);
            groups_before += led.len();
            let sent: Arc<Vec<AtomicUsize>> =
                Arc::new((0..clients).map(|_| AtomicUsize::new(0)).collect());
            counters.push(sent.clone());
            let failed = failed.clone();
            let write = move |client: usize| {
                let number = client + clients * sent[client].fetch_add(1, Relaxed);
                let written = led[number % led.len()].propose(COMMAND);
                let failed = failed.clone();
                async move {
                    if written.await.is_err() {
                        failed.fetch_add(1, Relaxed);
                    }
                    Ok::<_, Failure>(())
                }
            };
            loads.push(runtime.spawn(closed_loop(clients, time, 8, write)));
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
        let cpu = cpu_time(process::id())
            .unwrap_or_default()
            .saturating_sub(cpu_before);
        let sent: usize = counters
            .iter()
            .flat_map(|sent| sent.iter())
            .map(|sent| sent.load(Relaxed))
            .sum();
        let failed = failed.load(Relaxed);
        let [sent, written] = [sent, sent - failed].map(|count| f64::from(count as u32));
        all.per_second *= written / sent;
        Ok(Measured {
            outcome: all,
            cpu_micros: cpu.as_secs_f64() * 1e6 / written,
            failed,
        })
    }

    async fn stop(self) {
        join_all(self.hosts.iter().map(Host::shutdown)).await;
        join_all(self.groups.iter().flatten().map(Node::shutdown)).await;
    }
}

/// Measures the latency of single writes, 1.5 to 3.5 ms apart. A thread sleeps between them,
/// because tokio's timer has a resolution of 1 ms.
async fn sparse_writes(
    cluster: &Cluster,
    leader: &Node<Sink>,
    time: Duration,
) -> Result<Latency, Failure> {
    let runtime = &cluster.runtimes[leader.id().0 as usize - 1];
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

/// Prints the latency of a lightly loaded group, alone and while the first group is busy.
/// `has_same_leader` selects a group with the same leader as the busy group. The percentiles cover
/// all rounds, because one round has too few writes for a p99.
async fn print_light_latency(
    cluster: &Cluster,
    label: &str,
    has_same_leader: bool,
    time: Duration,
    rounds: u64,
) -> Result<(), Failure> {
    let leaders = cluster.leaders().await?;
    let (heavy, others) = leaders.split_at(1);
    let has_wanted_leader = |other: &&Node<Sink>| (other.id() == heavy[0].id()) == has_same_leader;
    let light = others
        .iter()
        .find(has_wanted_leader)
        .ok_or("the leaders of the groups are not spread over the hosts")?;
    let [mut alone, mut beside] = <[Latency; 2]>::default();
    let mut rates = Vec::new();
    for _ in 0..rounds {
        alone.add(&sparse_writes(cluster, light, time).await?);
        let (load, measured) = tokio::try_join!(
            cluster.load(heavy, time),
            sparse_writes(cluster, light, time * 6 / 5)
        )?;
        beside.add(&measured);
        rates.push(load.outcome.per_second);
    }
    let [p50, p99] = [0.5, 0.99].map(|quantile| {
        let alone = alone.ms_at(quantile);
        let beside = beside.ms_at(quantile);
        format!("{alone:.2} / {beside:.2} / {:.2}", beside / alone)
    });
    println!("| {label} | {p50} | {p99} | {:.0} |", median(&rates));
    Ok(())
}

/// Prints the table that shows how a busy group affects the latency of a lightly loaded group.
async fn print_interference(cluster: &Cluster, time: Duration, rounds: u64) -> Result<(), Failure> {
    println!(
        "\n| a lightly loaded group | p50 in ms alone / beside a busy group / ratio | p99 | that group's writes per second |"
    );
    println!("|---|---|---|---|");
    print_light_latency(cluster, "led by the same host", true, time, rounds).await?;
    // With a leaderless engine, the first host proposes for every group.
    if DefaultEngine::CAPABILITIES.leader {
        print_light_latency(cluster, "led by another host", false, time, rounds).await?;
    }
    Ok(())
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
    for threads in numbers("--threads", "0,1,2")? {
        match threads {
            0 => println!("\nEach host has a runtime with 1 thread:\n"),
            _ => println!("\nThe hosts share a runtime with {threads} thread(s):\n"),
        }
        let runtime = |_| {
            Builder::new_multi_thread()
                .worker_threads(threads.max(1) as usize)
                .enable_all()
                .build()
        };
        let runtimes: Vec<Runtime> = (0..if threads == 0 { 3 } else { 1 })
            .map(runtime)
            .collect::<Result<_, _>>()?;
        runtimes[0].block_on(measure(
            &[0, 1, 2].map(|at| runtimes[at % runtimes.len()].handle().clone()),
        ))?;
    }
    Ok(())
}

/// Measures each number of groups in rotating order, and prints the tables.
async fn measure(runtimes: &[Handle; 3]) -> Result<(), Failure> {
    let time = Duration::from_millis(number("--millis", 600)?);
    let rounds = number("--rounds", 3)?;
    let counts = numbers("--groups", "1,16,256,1024,10000")?;
    let mut clusters = Vec::new();
    for count in &counts {
        clusters.push(Cluster::start(*count, runtimes).await?);
    }
    let mut results: Vec<Vec<Measured>> = counts.iter().map(|_| Vec::new()).collect();
    for round in 0..rounds as usize {
        for at in (0..counts.len()).map(|at| (at + round) % counts.len()) {
            results[at].push(
                clusters[at]
                    .load(&clusters[at].leaders().await?, time)
                    .await?,
            );
            clusters[at].quiesce().await;
        }
    }
    print_rates(&counts, &results);
    if let Some(at) = counts.iter().position(|count| *count == 16) {
        print_interference(&clusters[at], time, rounds).await?;
    }
    join_all(clusters.into_iter().map(Cluster::stop)).await;
    Ok(())
}

/// Prints a row for each number of groups, with the medians of its rounds.
fn print_rates(counts: &[u32], results: &[Vec<Measured>]) {
    println!(
        "| groups | writes per second | % of the first row | p50 ms | p99 ms | CPU µs per write | failed |"
    );
    println!("|---|---|---|---|---|---|---|");
    for (count, rounds) in counts.iter().zip(results) {
        let median_of =
            |figure: fn(&Measured) -> f64| median(&rounds.iter().map(figure).collect::<Vec<_>>());
        let share = |(it, first): (&Measured, &Measured)| {
            100.0 * it.outcome.per_second / first.outcome.per_second
        };
        println!(
            "| {} | {:.0} | {:.0} | {:.2} | {:.2} | {:.1} | {} |",
            if *count == 0 {
                "1, without a host".to_owned()
            } else {
                count.to_string()
            },
            median_of(|it| it.outcome.per_second),
            median(
                &rounds
                    .iter()
                    .zip(&results[0])
                    .map(share)
                    .collect::<Vec<_>>()
            ),
            median_of(|it| it.outcome.latency.ms_at(0.5)),
            median_of(|it| it.outcome.latency.ms_at(0.99)),
            median_of(|it| it.cpu_micros),
            rounds.iter().map(|it| it.failed).sum::<usize>(),
        );
    }
}
