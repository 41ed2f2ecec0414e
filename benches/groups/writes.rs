//! Durable writes of 256 clients that are spread over more and more groups, and what a busy group does to an idle one.
//!
//! Three hosts and their clients share this process and one disk. They talk over TCP, and have the defaults. Each host has a runtime of one
//! thread, on which the clients of the groups that it leads run, too. With `--workers N` all share one runtime of so many threads instead.
//!
//! `cargo bench --bench groups -- [--millis 2000] [--rounds 5] [--groups-max 1024] [--only GROUPS] [--workers N]`

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use benches::Failure;
use benches::ceiling::Ceiling;
use benches::load::{Latency, Outcome, closed_loop};
use benches::median::median;
use benches::process::number;
use benches::sink::Sink;
use bytes::Bytes;
use futures::TryFutureExt;
use futures::future::{join_all, try_join_all};
use quorate::{FileLog, FileLogs, Host, Node, Raw, Tcp};
use tempfile::TempDir;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::time::sleep;

const CLIENTS: usize = 256;
const COMMAND: Raw = Raw(Bytes::from_static(&[7; 256]));
const IDS: [u64; 3] = [1, 2, 3];
/// Writes to each group before it is measured: enough for its state machine to come to the group's task.
const WARM_UP: usize = 300;

struct Cluster {
    /// Empty for nodes without hosts.
    hosts: Vec<Host>,
    /// The members of each group.
    groups: Vec<Vec<Node<Sink>>>,
    runtimes: [Handle; 3],
    _folder: TempDir,
}

async fn transports() -> Result<Vec<Tcp>, Failure> {
    let listeners = try_join_all(IDS.map(|_| Tcp::listen("127.0.0.1:0"))).await?;
    let peers: Vec<_> =
        IDS.iter().zip(&listeners).map(|(id, it)| (*id, it.local_addr().to_string())).collect();
    Ok(IDS.iter().zip(listeners).map(|(id, listener)| listener.with_peers(*id, &peers[..])).collect())
}

impl Cluster {
    /// With 0 groups: one group of nodes without hosts.
    async fn start(groups: u32, runtimes: &[Handle; 3]) -> Result<Self, Failure> {
        let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
        let (mut hosts, mut alone) = (Vec::new(), Vec::new());
        for (id, tcp) in IDS.into_iter().zip(transports().await?) {
            let _within = runtimes[id as usize - 1].enter();
            let path = folder.path().join(id.to_string());
            if groups == 0 {
                alone.push(
                    Node::builder("bench", id, IDS, Sink(0))
                        .storage(FileLog::open(path)?)
                        .transport(tcp)
                        .start()?,
                );
            } else {
                hosts.push(Host::builder("bench", id).storage(FileLogs::open(path)?).transport(tcp).start()?);
            }
        }
        let members = |group| hosts.iter().map(|host| host.group(group, IDS, Sink(0)).start()).collect();
        let groups =
            if groups == 0 { vec![alone] } else { (1..=groups).map(members).collect::<Result<_, _>>()? };
        let cluster = Self { hosts, groups, runtimes: runtimes.clone(), _folder: folder };
        for leaders in cluster.leaders().await?.chunks(64) {
            try_join_all(leaders.iter().flat_map(|leader| (0..WARM_UP).map(|_| leader.propose(COMMAND))))
                .await?;
        }
        Ok(cluster)
    }

    async fn leaders(&self) -> Result<Vec<Node<Sink>>, Failure> {
        let mut leaders = Vec::new();
        for members in &self.groups {
            let leader = members[0].wait_for_leader().await?;
            leaders.extend(members.iter().find(|member| member.id() == leader).cloned());
        }
        Ok(leaders)
    }

    /// The clients are divided among the hosts as the groups are. Each has its own groups if there are enough, and writes to them in turn.
    async fn load(&self, leaders: &[Node<Sink>], time: Duration) -> Result<Outcome, Failure> {
        let (mut loads, mut groups_before) = (Vec::new(), 0);
        for (id, runtime) in IDS.into_iter().zip(&self.runtimes) {
            let led: Vec<_> = leaders.iter().filter(|leader| leader.id().0 == id).cloned().collect();
            let clients_of = |groups| CLIENTS * groups / leaders.len();
            let clients = clients_of(groups_before + led.len()) - clients_of(groups_before);
            groups_before += led.len();
            let turns: Arc<Vec<AtomicUsize>> = Arc::new((0..clients).map(AtomicUsize::new).collect());
            let write = move |client: usize| {
                let written = led[turns[client].fetch_add(clients, Relaxed) % led.len()].propose(COMMAND);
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

/// The latency of single writes with pauses between them.
async fn seldom<F: Future<Output = Result<(), Failure>> + Send>(
    runtime: &Handle,
    time: Duration,
    write: impl Fn() -> F + Send + 'static,
) -> Result<Latency, Failure> {
    let writes = async move {
        let (began, mut latency) = (Instant::now(), Latency::default());
        while began.elapsed() < time {
            sleep(Duration::from_millis(2)).await;
            let asked = Instant::now();
            write().await?;
            latency.record(asked.elapsed());
        }
        Ok(latency)
    };
    runtime.spawn(writes).await?
}

/// Prints what the first group, when it is busy, does to the latency that `measure` returns. Percentiles are of all rounds together: one has
/// too few writes for a p99.
async fn beside(
    cluster: &Cluster,
    what: &str,
    (time, rounds): (Duration, u64),
    measure: impl AsyncFn() -> Result<Latency, Failure>,
) -> Result<(), Failure> {
    let (leaders, [mut alone, mut beside, mut busy]) = (cluster.leaders().await?, <[Latency; 3]>::default());
    for _ in 0..rounds {
        alone.add(&measure().await?);
        let (load, measured) = tokio::try_join!(cluster.load(&leaders[..1], time), measure())?;
        beside.add(&measured);
        busy.add(&load.latency);
    }
    for (name, quantile) in [("p50", 0.5), ("p99", 0.99)] {
        let [alone, beside, busy] = [&alone, &beside, &busy].map(|latency| latency.ms_at(quantile));
        println!("| {name} of {what} | {alone:.2} | {beside:.2} | {:.2} | {busy:.2} |", beside / alone);
    }
    Ok(())
}

async fn neighbours(cluster: &Cluster, time: Duration, rounds: u64) -> Result<(), Failure> {
    let leaders = cluster.leaders().await?;
    // Both are led by the same host.
    let idle = leaders[1..]
        .iter()
        .find(|leader| leader.id() == leaders[0].id())
        .ok_or("no host leads two groups")?;
    println!(
        "\n| | alone, ms | beside a busy group, ms | times | that group's own, ms |\n|---|---|---|---|---|"
    );
    beside(cluster, "an idle group", (time, rounds), async || {
        let leader = idle.clone();
        let write = move || leader.propose(COMMAND).map_ok(drop).err_into();
        seldom(&cluster.runtimes[idle.id().0 as usize - 1], time, write).await
    })
    .await?;

    // What sharing the machine alone costs: this has no protocol, and a thread, files and connections of its own.
    let (folder, apart) = (tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?, runtime(1)?);
    let path = folder.path().to_owned();
    let ceiling = Arc::new(apart.spawn(async move { Ceiling::start(&path).await }).await??);
    let measured = beside(cluster, "three synced files apart from the hosts", (time, rounds), async || {
        let ceiling = ceiling.clone();
        seldom(apart.handle(), time, move || ceiling.write(COMMAND.0.to_vec()).err_into()).await
    })
    .await;
    apart.shutdown_background();
    measured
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

async fn measure(runtimes: &[Handle; 3]) -> Result<(), Failure> {
    let (time, rounds) = (Duration::from_millis(number("--millis", 2000)?), number("--rounds", 5)?);
    let (most, only) = (number("--groups-max", 1024)? as u32, number("--only", 1)? as u32);
    let counts: Vec<u32> = if only > 1 {
        vec![1, only]
    } else {
        [1, 0, 16, 256, 1024].into_iter().filter(|count| *count <= most).collect()
    };
    let mut clusters = Vec::new();
    for count in &counts {
        clusters.push(Cluster::start(*count, runtimes).await?);
    }
    let mut results = vec![[const { Vec::new() }; 3]; counts.len()];
    for round in 0..rounds as usize {
        for at in (0..counts.len()).map(|at| (at + round) % counts.len()) {
            // Groups that are still awake would take processor time from the next measurement.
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
        let shares: Vec<f64> =
            rates.iter().zip(&results[0][0]).map(|(rate, of_one)| 100.0 * rate / of_one).collect();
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
        neighbours(&clusters[at], time, rounds).await?;
    }
    join_all(clusters.into_iter().map(Cluster::stop)).await;
    Ok(())
}
