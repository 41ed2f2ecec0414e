//! Measures durable writes of 256 clients over a growing number of groups, and the latency of an idle group beside a heavily loaded group.
//!
//! The 3 hosts and their clients share this process and one disk. The hosts use TCP and the default configuration. Each host has a runtime with
//! a single thread, which also runs the clients of the groups that the host leads. With `--workers N`, all hosts share one
//! runtime with N threads.
//!
//! `cargo bench --bench groups -- [--millis 2000] [--rounds 5] [--groups-max 1024] [--only GROUPS] [--workers N]`

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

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

const CLIENTS: usize = 256;
const COMMAND: Raw = Raw(Bytes::from_static(&[7; 256]));
const IDS: [u64; 3] = [1, 2, 3];
/// Number of writes to each group before it is measured.
const WARM_UP: usize = 300;

/// A cluster of 3 hosts with their groups, or of 3 standalone nodes.
struct Cluster {
    /// Empty if the nodes are standalone.
    hosts: Vec<Host>,
    /// The members of each group.
    groups: Vec<Vec<Node<Sink>>>,
    runtimes: [Handle; 3],
    _directory: TempDir,
}

/// Returns the connected TCP transports of 3 members.
async fn transports() -> Result<Vec<Tcp>, Failure> {
    let listeners = try_join_all(IDS.map(|_| Tcp::listen("127.0.0.1:0"))).await?;
    let peers: Vec<_> =
        IDS.iter().zip(&listeners).map(|(id, it)| (*id, it.local_addr().to_string())).collect();
    Ok(IDS.iter().zip(listeners).map(|(id, listener)| listener.with_peers(*id, &peers[..])).collect())
}

impl Cluster {
    /// Starts 3 hosts with `groups` groups, and warms them up. If `groups` is 0, starts 3 standalone nodes instead.
    async fn start(groups: u32, runtimes: &[Handle; 3]) -> Result<Self, Failure> {
        let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
        let (mut hosts, mut alone) = (Vec::new(), Vec::new());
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
                let host = Host::builder("bench", id).storage(SharedFileLog::open(path)?).transport(tcp);
                hosts.push(host.start()?);
            }
        }
        let members = |group| hosts.iter().map(|host| host.group(group, IDS, Sink(0)).start()).collect();
        let groups =
            if groups == 0 { vec![alone] } else { (1..=groups).map(members).collect::<Result<_, _>>()? };
        let cluster = Self { hosts, groups, runtimes: runtimes.clone(), _directory: directory };
        for leaders in cluster.leaders().await?.chunks(64) {
            try_join_all(leaders.iter().flat_map(|leader| (0..WARM_UP).map(|_| leader.propose(COMMAND))))
                .await?;
        }
        Ok(cluster)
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

    /// Runs closed-loop writes to the groups of `leaders`. Each host gets clients in proportion to the groups that it leads. A client writes to
    /// its groups round-robin, and shares them with other clients only if there are too few groups.
    async fn load(&self, leaders: &[Node<Sink>], time: Duration) -> Result<Outcome, Failure> {
        let (mut loads, mut groups_before) = (Vec::new(), 0);
        for (id, runtime) in IDS.into_iter().zip(&self.runtimes) {
            let led: Vec<_> = leaders.iter().filter(|leader| leader.id().0 == id).cloned().collect();
            let clients_of = |groups| CLIENTS * groups / leaders.len();
            let clients = clients_of(groups_before + led.len()) - clients_of(groups_before);
            groups_before += led.len();
            let cursors: Arc<Vec<AtomicUsize>> = Arc::new((0..clients).map(AtomicUsize::new).collect());
            let write = move |client: usize| {
                let written = led[cursors[client].fetch_add(clients, Relaxed) % led.len()].propose(COMMAND);
                async { written.await.map(drop) }
            };
            loads.push(runtime.spawn(closed_loop(clients, time, 8, write)));
        }
        let mut all = Outcome { per_second: 0.0, latency: Latency::default() };
        for outcome in try_join_all(loads).await? {
            let outcome = outcome?;
            all.per_second += outcome.per_second;
            all.latency.add(&outcome.latency);
        }
        Ok(all)
    }

    async fn stop(self) {
        join_all(self.hosts.iter().map(Host::shutdown)).await;
        join_all(self.groups.iter().flatten().map(Node::shutdown)).await;
    }
}

/// Measures the latency of single writes, 1.5 to 3.5 ms apart. A thread sleeps between them, because tokio's timer has a resolution of 1 ms.
async fn sparse_writes(cluster: &Cluster, leader: &Node<Sink>, time: Duration) -> Result<Latency, Failure> {
    let (runtime, leader) = (&cluster.runtimes[leader.id().0 as usize - 1], leader.clone());
    let writes = async move {
        let (began, mut latency) = (Instant::now(), Latency::default());
        for pause_micros in (1500..3500).step_by(137).cycle().take_while(|_| began.elapsed() < time) {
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

/// Prints the latency of an idle group, alone and while the first group is heavily loaded. `has_same_leader` selects an idle group with the
/// same leader as the loaded group. The percentiles cover all rounds, because one round has too few writes for a p99.
async fn print_idle_latency(
    cluster: &Cluster,
    label: &str,
    has_same_leader: bool,
    time: Duration,
    rounds: u64,
) -> Result<(), Failure> {
    let leaders = cluster.leaders().await?;
    let (heavy, others) = leaders.split_at(1);
    let has_wanted_leader = |other: &&Node<Sink>| (other.id() == heavy[0].id()) == has_same_leader;
    let idle = others
        .iter()
        .find(has_wanted_leader)
        .ok_or("the leaders of the groups are not spread over the hosts")?;
    let ([mut alone, mut beside], mut rates) = (<[Latency; 2]>::default(), Vec::new());
    for _ in 0..rounds {
        alone.add(&sparse_writes(cluster, idle, time).await?);
        let (load, measured) =
            tokio::try_join!(cluster.load(heavy, time), sparse_writes(cluster, idle, time * 6 / 5))?;
        beside.add(&measured);
        rates.push(load.per_second);
    }
    let [p50, p99] = [0.5, 0.99].map(|quantile| {
        let (alone, beside) = (alone.ms_at(quantile), beside.ms_at(quantile));
        format!("{alone:.2} / {beside:.2} / {:.2}", beside / alone)
    });
    println!("| {label} | {p50} | {p99} | {:.0} |", median(&rates));
    Ok(())
}

/// Prints the table that shows how a heavily loaded group affects an idle group's latency.
async fn print_interference(cluster: &Cluster, time: Duration, rounds: u64) -> Result<(), Failure> {
    println!(
        "\n| an idle group | p50 in ms alone / beside a heavy group / ratio | p99 | that group's writes per second |"
    );
    println!("|---|---|---|---|");
    print_idle_latency(cluster, "led by the same host", true, time, rounds).await?;
    // With a leaderless engine, the first host proposes for every group.
    if DefaultEngine::CAPABILITIES.leader {
        print_idle_latency(cluster, "led by another host", false, time, rounds).await?;
    }
    Ok(())
}

fn runtime(workers: usize) -> std::io::Result<Runtime> {
    Builder::new_multi_thread().worker_threads(workers).enable_all().build()
}

fn main() -> Result<(), Failure> {
    let workers = number("--workers", 0)? as usize;
    let runtimes: Vec<Runtime> =
        (0..if workers == 0 { 3 } else { 1 }).map(|_| runtime(workers.max(1))).collect::<Result<_, _>>()?;
    runtimes[0].block_on(measure(&[0, 1, 2].map(|at| runtimes[at % runtimes.len()].handle().clone())))
}

/// Measures each number of groups in rotating order, and prints the tables.
async fn measure(runtimes: &[Handle; 3]) -> Result<(), Failure> {
    let (time, rounds) = (Duration::from_millis(number("--millis", 2000)?), number("--rounds", 5)?);
    let (groups_max, only) = (number("--groups-max", 1024)? as u32, number("--only", 1)? as u32);
    let counts: Vec<u32> = if only > 1 {
        vec![1, only]
    } else {
        [1, 0, 16, 256, 1024].into_iter().filter(|count| *count <= groups_max).collect()
    };
    let mut clusters = Vec::new();
    for count in &counts {
        clusters.push(Cluster::start(*count, runtimes).await?);
    }
    let mut results = vec![[const { Vec::new() }; 3]; counts.len()];
    for round in 0..rounds as usize {
        for at in (0..counts.len()).map(|at| (at + round) % counts.len()) {
            // Let the previous cluster's groups quiesce, or they would take CPU time from this measurement.
            sleep(time.min(Duration::from_millis(1300))).await;
            let Outcome { per_second, latency } =
                clusters[at].load(&clusters[at].leaders().await?, time).await?;
            results[at]
                .iter_mut()
                .zip([per_second, latency.ms_at(0.5), latency.ms_at(0.99)])
                .for_each(|(all, it)| all.push(it));
        }
    }
    println!("| groups | writes per second | % of one group | p50 ms | p99 ms |\n|---|---|---|---|---|");
    for (count, [rates, p50, p99]) in counts.iter().zip(&results) {
        let shares: Vec<f64> = rates
            .iter()
            .zip(&results[0][0])
            .map(|(rate, single_group_rate)| 100.0 * rate / single_group_rate)
            .collect();
        let name = if *count == 0 { "1, without a host".to_owned() } else { count.to_string() };
        println!(
            "| {name} | {:.0} | {:.0} | {:.2} | {:.2} |",
            median(rates),
            median(&shares),
            median(p50),
            median(p99)
        );
    }
    if let Some(at) = counts.iter().position(|count| *count == 16) {
        print_interference(&clusters[at], time, rounds).await?;
    }
    join_all(clusters.into_iter().map(Cluster::stop)).await;
    Ok(())
}
