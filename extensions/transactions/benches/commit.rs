//! What a transaction costs beside a plain write: three hosts in this process, each with `FileLogs` and TCP.
//!
//! `cargo bench -p quorate-transactions --bench commit`; with `-- --short` it only shows that it runs. All kinds take turns, round after
//! round, so that whatever else the machine does slows them alike. Every client is on the host that leads its groups.

use std::error::Error;
use std::path::Path;
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use quorate::{ApplyContext, FileLogs, Host, Node, Raft, StateMachine, Tcp, snapshot_with_serde};
use quorate_partitions::Partitions;
use quorate_transactions::{Table, Tablet};
use serde::{Deserialize, Serialize};

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

const HOSTS: [u64; 3] = [1, 2, 3];
/// The groups of each kind that one host leads.
const GROUPS: usize = 8;
const WIDTHS: [usize; 4] = [1, 2, 4, GROUPS];

#[derive(Clone, Default, Serialize, Deserialize)]
struct Counter(u64);

impl StateMachine for Counter {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, _: ApplyContext, add: u64) -> u64 {
        self.0 += add;
        self.0
    }

    snapshot_with_serde!(nonblocking);
}

/// What one client does again and again.
#[derive(Clone)]
enum Work {
    Write(Node<Counter>),
    /// Writes each key: a transaction that is nothing but its commit.
    Put(Table, Vec<String>),
    /// Reads each key, and writes it back with one more.
    Count(Table, Vec<String>),
}

impl Work {
    async fn once(&self) -> Result<()> {
        match self {
            Self::Write(node) => drop(node.propose(1).await?),
            Self::Put(table, keys) => {
                table.transact(async |t| keys.iter().try_for_each(|key| t.put(key, 1_u64))).await?;
            }
            Self::Count(table, keys) => {
                let counted = table.transact(async |t| {
                    for key in keys {
                        let count: u64 = t.get(key).await?.unwrap_or(0);
                        t.put(key, count + 1)?;
                    }
                    Ok::<_, quorate_transactions::Error>(())
                });
                counted.await?;
            }
        }
        Ok(())
    }

    async fn repeat(self, duration: Duration) -> Result<Vec<Duration>> {
        let (start, mut latencies) = (Instant::now(), Vec::new());
        while latencies.is_empty() || start.elapsed() < duration {
            let began = Instant::now();
            self.once().await?;
            latencies.push(began.elapsed());
        }
        Ok(latencies)
    }
}

/// Clients that work at once, and what they have measured so far.
struct Series {
    clients: Vec<Work>,
    latencies: Vec<Duration>,
    took: Duration,
}

impl Series {
    fn of(clients: impl IntoIterator<Item = Work>) -> Self {
        Self { clients: clients.into_iter().collect(), latencies: Vec::new(), took: Duration::ZERO }
    }

    async fn turn(&mut self, duration: Duration) -> Result<()> {
        let start = Instant::now();
        for latencies in
            try_join_all(self.clients.iter().map(|work| tokio::spawn(work.clone().repeat(duration)))).await?
        {
            self.latencies.extend(latencies?);
        }
        self.took += start.elapsed();
        self.latencies.sort();
        Ok(())
    }

    fn millis(&self, percentile: usize) -> f64 {
        self.latencies[self.latencies.len() * percentile / 100].as_secs_f64() * 1e3
    }

    fn rate(&self) -> f64 {
        f64::from(self.latencies.len() as u32) / self.took.as_secs_f64()
    }
}

async fn hosts(folder: &Path) -> Result<Vec<Host<Raft>>> {
    let listeners = try_join_all(HOSTS.map(|_| Tcp::listen("127.0.0.1:0"))).await?;
    let peers: Vec<_> =
        HOSTS.iter().zip(&listeners).map(|(id, it)| (*id, it.local_addr().to_string())).collect();
    let mut hosts = Vec::new();
    for (id, listener) in HOSTS.into_iter().zip(listeners) {
        let host = Host::builder("bench", id).storage(FileLogs::open(folder.join(id.to_string()))?);
        hosts.push(host.transport(listener.with_peers(id, &peers[..])).engine::<Raft>().start()?);
    }
    Ok(hosts)
}

/// Of so many groups, one host leads at least [`GROUPS`].
const GROUPS_STARTED: u32 = (HOSTS.len() * GROUPS) as u32;

/// The plain groups of each host.
async fn plain_groups(hosts: &[Host<Raft>]) -> Result<Vec<Vec<Node<Counter>>>> {
    let start = |host: &Host<Raft>| {
        (1..=GROUPS as u32).map(|group| host.group(group, HOSTS, Counter(0)).start()).collect()
    };
    let groups = hosts.iter().map(start).collect::<std::result::Result<Vec<Vec<_>>, _>>()?;
    try_join_all(groups.iter().flatten().map(Node::wait_for_leader)).await?;
    Ok(groups)
}

#[tokio::main]
async fn main() -> Result<()> {
    // `cargo test --all-targets` runs it without `--bench`.
    let has = |flag| std::env::args().any(|argument| argument == flag);
    let (rounds, turn) = if has("--short") || !has("--bench") { (1, 20) } else { (20, 100) };
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
    let hosts = hosts(folder.path()).await?;
    let open = |host| Partitions::<Tablet>::open(host).hosts(HOSTS).by_hash(GROUPS_STARTED).start();
    let partitions = hosts.iter().map(open).collect::<std::result::Result<Vec<_>, _>>()?;
    try_join_all(partitions.iter().map(Partitions::ready)).await?;
    let tables = partitions.iter().cloned().map(Table::new).collect::<std::result::Result<Vec<_>, _>>()?;
    let groups = plain_groups(&hosts).await?;

    let here = (0..HOSTS.len()).max_by_key(|host| partitions[*host].led().len()).ok_or("no hosts")?;
    for node in &groups[here] {
        if node.known_leader() != Some(node.id()) {
            node.transfer_leadership(Some(node.id())).await?;
        }
    }
    let key_in = |span: &quorate_partitions::Span| {
        (0..u32::MAX).map(|n| format!("account/{n}")).find(|key| span.contains(key.as_bytes()))
    };
    let keys: Vec<String> = partitions[here].led().iter().filter_map(key_in).collect();
    let keys = keys.get(..GROUPS).ok_or("some partitions have no leader")?;
    let write = |node: &Node<Counter>| Work::Write(node.clone());
    let count = |keys: &[String]| Work::Count(tables[here].clone(), keys.to_vec());
    let put = |keys: &[String]| Work::Put(tables[here].clone(), keys.to_vec());

    let mut singles = [put(&keys[..1]), put(&keys[2..4]), count(&keys[4..6])].map(|work| Series::of([work]));
    let mut writes = WIDTHS.map(|width| Series::of(groups[here][..width].iter().map(write)));
    let mut transactions = WIDTHS.map(|width| Series::of(keys[..width].chunks(1).map(count)));
    for _ in 0..rounds {
        for series in writes.iter_mut().zip(&mut transactions).flat_map(<[_; 2]>::from).chain(&mut singles) {
            series.turn(Duration::from_millis(turn)).await?;
        }
    }
    report(&writes, &transactions, &singles);
    for (partitions, host) in partitions.iter().zip(&hosts) {
        partitions.shutdown().await;
        host.shutdown().await;
    }
    Ok(())
}

fn report(writes: &[Series], transactions: &[Series], [put_one, put_two, count_two]: &[Series; 3]) {
    println!("| one client | p50, ms | p99, ms | p50 in plain writes |\n|---|---|---|---|");
    for (kind, series) in [
        ("a plain write to a group", &writes[0]),
        ("a transaction that writes in one group", put_one),
        ("... and reads the key first", &transactions[0]),
        ("a transaction that writes in two groups", put_two),
        ("... and reads both keys first", count_two),
    ] {
        let (p50, p99) = (series.millis(50), series.millis(99));
        println!("| {kind} | {p50:.3} | {p99:.3} | {:.2} |", p50 / writes[0].millis(50));
    }
    println!(
        "\n| groups, one client each | transactions/s | times one group | plain writes/s | times one group |"
    );
    println!("|---|---|---|---|---|");
    for ((width, plain), series) in WIDTHS.iter().zip(writes).zip(transactions) {
        let (rate, plain) = (series.rate(), plain.rate());
        let (gain, plain_gain) = (rate / transactions[0].rate(), plain / writes[0].rate());
        println!("| {width} | {rate:.0} | {gain:.1} | {plain:.0} | {plain_gain:.1} |");
    }
}
