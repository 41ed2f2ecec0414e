//! Benchmark of a transaction against a plain write: three hosts in this process, each with
//! `SharedFileLog` and TCP.
//!
//! The plain write puts the same key and value into a partitioned map without transactions, on 3
//! other hosts. The lower bound for a write is measured too: an addition in a group without
//! partitions.
//!
//! Run `cargo bench -p quorate-transactions --bench commit`; `-- --short` is a smoke test. The
//! workloads are interleaved in short slices, so that other load on the machine slows all of them
//! equally. Every client runs on the host that leads its groups.
//!
//! The last table compares 120 clients on a hot key with 1 client. `-- --hot-key` runs only that
//! part.

use std::error::Error;
use std::path::Path;
use std::time::{Duration, Instant};

use client::{ClientAccess, Permission};
use consensus_api::Prng;
use futures::future::{join_all, try_join_all};
use imbl::OrdMap;
use quorate::host::SharedFileLog;
use quorate::{ApplyContext, Host, Node, Queryable, Raft, StateMachine, snapshot_with_serde};
use quorate_partitions::{Partition, Partitions, RemotePartitions, Span};
use quorate_transactions::{Table, TableConfig, Tablet};
use serde::{Deserialize, Serialize};
use tests::TcpNetwork;

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

const HOSTS: [u64; 3] = [1, 2, 3];
/// Number of groups of each kind that the clients' host leads.
const GROUPS: usize = 8;
/// The numbers of partitions, with one client each, at which throughput is measured.
const WIDTHS: [usize; 4] = [1, 2, 4, GROUPS];
/// Number of clients that compete for a hot key.
const CONTENDERS: usize = 120;

/// The state machine of the group without partitions.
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

/// The baseline: a partitioned map without versions or locks.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Values(OrdMap<String, u64>);

impl StateMachine for Values {
    type Command = (String, u64);
    type Response = ();

    fn apply(&mut self, _: ApplyContext, (key, value): (String, u64)) {
        self.0.insert(key, value);
    }

    snapshot_with_serde!(nonblocking);
}

impl Queryable for Values {
    type Query = String;
    type Answer = Option<u64>;

    fn query(&self, key: String) -> Option<u64> {
        self.0.get(&key).copied()
    }
}

impl Partition for Values {
    fn keys((key, _): &(String, u64)) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        [key]
    }

    fn query_keys(key: &String) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        [key]
    }

    fn split_off(&mut self, at: &[u8]) -> Self {
        let (lower, upper) = std::mem::take(&mut self.0)
            .into_iter()
            .partition(|(key, _)| key.as_bytes() < at);
        self.0 = lower;
        Self(upper)
    }
}

/// The operation that a client repeats.
#[derive(Clone)]
enum Work {
    Add(Node<Counter>),
    /// Writes the keys sequentially, without a transaction.
    Write(Partitions<Values>, Vec<String>),
    /// Writes all keys in a transaction without reads.
    Put(Table, Vec<String>),
    /// Increments all keys in a read-modify-write transaction.
    Count(Table, Vec<String>),
}

impl Work {
    async fn once(&self) -> Result<()> {
        match self {
            Self::Add(node) => drop(node.propose(1).await?),
            Self::Write(values, keys) => {
                for key in keys {
                    values.propose((key.clone(), 1)).await?;
                }
            }
            Self::Put(table, keys) => {
                table
                    .transact(async |t| keys.iter().try_for_each(|key| t.put(key, 1_u64)))
                    .await?;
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

    /// Returns the latency of each operation; `None` if it has ended with a conflict.
    async fn repeat(self, duration: Duration) -> Result<Vec<Option<Duration>>> {
        let start = Instant::now();
        let mut latencies = Vec::new();
        while latencies.is_empty() || start.elapsed() < duration {
            let began = Instant::now();
            latencies.push(match self.once().await {
                Ok(()) => Some(began.elapsed()),
                Err(error)
                    if error.downcast_ref() == Some(&quorate_transactions::Error::Conflict) =>
                {
                    None
                }
                Err(error) => return Err(error),
            });
        }
        Ok(latencies)
    }
}

/// A set of concurrent clients, and their measurements.
struct Series {
    clients: Vec<Work>,
    latencies: Vec<Duration>,
    conflicts: usize,
    /// Total duration of the slices so far.
    took: Duration,
}

impl Series {
    fn of(clients: impl IntoIterator<Item = Work>) -> Self {
        Self {
            clients: clients.into_iter().collect(),
            latencies: Vec::new(),
            conflicts: 0,
            took: Duration::ZERO,
        }
    }

    /// Runs all clients concurrently for `duration`, and adds their measurements.
    async fn slice(&mut self, duration: Duration) -> Result<()> {
        let start = Instant::now();
        for latencies in try_join_all(
            self.clients
                .iter()
                .map(|work| tokio::spawn(work.clone().repeat(duration))),
        )
        .await?
        {
            let latencies = latencies?;
            self.conflicts += latencies.iter().filter(|latency| latency.is_none()).count();
            self.latencies.extend(latencies.into_iter().flatten());
        }
        self.took += start.elapsed();
        Ok(())
    }

    /// Returns a percentile of the latencies, in milliseconds. The latencies must be sorted.
    fn millis(&self, percentile: usize) -> f64 {
        self.latencies
            .get(self.latencies.len() * percentile / 100)
            .map_or(f64::NAN, |it| it.as_secs_f64() * 1e3)
    }

    /// Returns the successful operations per second.
    fn rate(&self) -> f64 {
        f64::from(self.latencies.len() as u32) / self.took.as_secs_f64()
    }
}

fn hosts(directory: &Path) -> Result<Vec<Host<Raft>>> {
    let network = TcpNetwork::new(HOSTS);
    let mut hosts = Vec::new();
    for id in HOSTS {
        let host = Host::builder("bench", id)
            .storage(SharedFileLog::open(directory.join(id.to_string()))?);
        hosts.push(
            host.transport(network.transport(id))
                .engine::<Raft>()
                .start()?,
        );
    }
    Ok(hosts)
}

/// Number of groups that guarantees that some host leads at least [`GROUPS`].
const GROUPS_STARTED: u32 = (HOSTS.len() * GROUPS) as u32;

/// Starts partitions on all hosts. Returns the index of the host that leads most partitions, a key
/// in each of [`GROUPS`] partitions that the host leads, and the handles of all hosts.
async fn partitioned<S: Partition + Default>(
    hosts: &[Host<Raft>],
) -> Result<(usize, Vec<String>, Vec<Partitions<S>>)> {
    let open = |host| {
        Partitions::<S>::open(host)
            .hosts(HOSTS)
            .by_hash(GROUPS_STARTED)
            .start()
    };
    let partitions = hosts
        .iter()
        .map(open)
        .collect::<std::result::Result<Vec<_>, _>>()?;
    try_join_all(partitions.iter().map(Partitions::ready)).await?;
    let here = (0..HOSTS.len())
        .max_by_key(|host| partitions[*host].led().len())
        .ok_or("no hosts")?;
    let key_in = |span: &Span| {
        (0..u32::MAX)
            .map(|n| format!("account/{n}"))
            .find(|key| span.contains(key.as_bytes()))
    };
    let keys: Vec<String> = partitions[here].led().iter().filter_map(key_in).collect();
    Ok((
        here,
        keys.get(..GROUPS)
            .ok_or("some partitions have no leader")?
            .to_vec(),
        partitions,
    ))
}

/// Starts a group without partitions. Returns its members, the leader first.
async fn counters(hosts: &[Host<Raft>]) -> Result<Vec<Node<Counter>>> {
    let start = |host: &Host<Raft>| host.group(1, HOSTS, Counter(0)).start();
    let mut members = hosts
        .iter()
        .map(start)
        .collect::<std::result::Result<Vec<_>, _>>()?;
    let leader = members[0].wait_for_leader().await?;
    members.sort_by_key(|member| member.id() != leader);
    Ok(members)
}

/// Returns a workload on partitions whose history and outcomes are at their size limits, as in a
/// long-running table. Each commit therefore pays for garbage collection.
async fn collecting(tablets: &Partitions<Tablet>, keys: &[String], is_short: bool) -> Result<Work> {
    let mut config = TableConfig::default();
    (config.history_bytes_max, config.outcome_bytes_max) = (1 << 20, 1 << 20);
    let work = Work::Put(Table::with_config(tablets.clone(), config)?, keys.to_vec());
    // A version and an outcome each count as at least 160 bytes.
    for _ in 0..if is_short { 0 } else { (1 << 20) / 160 } {
        work.once().await?;
    }
    Ok(work)
}

/// Compares [`CONTENDERS`] clients that increment a hot key with one client on each of the same
/// tables in turn.
async fn hot_key(tables: &[Table], hot: &str, rounds: usize, slice_ms: u64) -> Result<()> {
    let access = ClientAccess::default().anonymous(Permission::Write);
    let listeners = try_join_all(
        tables
            .iter()
            .map(|table| table.listen("127.0.0.1:0", access.clone())),
    )
    .await?;
    let mut remotes = Vec::new();
    for _ in 0..CONTENDERS {
        let addresses = listeners
            .iter()
            .map(|listener| listener.local_addr().to_string());
        remotes.push(Table::remote(
            RemotePartitions::builder("bench", addresses)
                .connect()
                .await?,
        )?);
    }
    println!(
        "\n| hot key, clients in | transaction | 1 client, per s | {CONTENDERS} clients, per s | ratio | conflicts |"
    );
    println!("|---|---|---|---|---|---|");
    for (place, tables) in [
        ("3 hosts", tables),
        ("3 remote tables", &remotes[..3]),
        ("a remote table each", &remotes),
    ] {
        for (kind, key_count) in [("transfer", 2), ("counter", 1)] {
            let work = |client: usize| {
                let keys = [hot.to_owned(), format!("payee/{client}")];
                Work::Count(
                    tables[client % tables.len()].clone(),
                    keys[..key_count].to_vec(),
                )
            };
            let mut singles = [0, 1, 2].map(|client| Series::of([work(client)]));
            let mut contended = Series::of((0..CONTENDERS).map(work));
            run_interleaved(
                singles.iter_mut().chain([&mut contended]).collect(),
                rounds,
                slice_ms,
            )
            .await?;
            let alone = singles.iter().map(Series::rate).sum::<f64>() / 3.0;
            let rate = contended.rate();
            println!(
                "| {place} | {kind} | {alone:.0} | {rate:.0} | {:.2} | {} |",
                rate / alone,
                contended.conflicts
            );
        }
    }
    Ok(())
}

#[tokio::main]
async fn main() -> Result<()> {
    // `cargo test --all-targets` runs it without `--bench`.
    let has = |flag| std::env::args().any(|argument| argument == flag);
    let is_short = has("--short") || !has("--bench");
    let (rounds, slice) = if is_short { (1_usize, 20) } else { (300, 20) };
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
    let of_table = hosts(&directory.path().join("table"))?;
    let of_values = hosts(&directory.path().join("values"))?;
    let (here, keys, tablets) = partitioned::<Tablet>(&of_table).await?;
    let (there, plain_keys, values) = partitioned::<Values>(&of_values).await?;
    let tables = tablets
        .iter()
        .cloned()
        .map(Table::new)
        .collect::<std::result::Result<Vec<_>, _>>()?;
    let counters = counters(&of_values).await?;

    let write = |keys: &[String]| Work::Write(values[there].clone(), keys.to_vec());
    let count = |keys: &[String]| Work::Count(tables[here].clone(), keys.to_vec());
    let put = |keys: &[String]| Work::Put(tables[here].clone(), keys.to_vec());
    let mut singles = [
        ("a write to one partition", write(&plain_keys[..1])),
        (
            "an addition in a group without partitions",
            Work::Add(counters[0].clone()),
        ),
        (
            "a transaction that writes in one partition",
            put(&keys[..1]),
        ),
        ("... and reads the key first", count(&keys[1..2])),
        (
            "two writes in a row, to two partitions",
            write(&plain_keys[2..4]),
        ),
        (
            "a transaction that writes in two partitions",
            put(&keys[2..4]),
        ),
        ("... and reads both keys first", count(&keys[2..4])),
        (
            "a transaction that writes in two partitions whose old versions expire",
            collecting(&tablets[here], &keys[4..6], is_short || has("--hot-key")).await?,
        ),
    ]
    .map(|(kind, work)| (kind, Series::of([work])));
    let mut writes = WIDTHS.map(|width| Series::of(plain_keys[..width].chunks(1).map(write)));
    let mut transactions = WIDTHS.map(|width| Series::of(keys[..width].chunks(1).map(count)));
    if !has("--hot-key") {
        run_interleaved(
            singles.iter_mut().map(|(_, series)| series).collect(),
            rounds,
            slice,
        )
        .await?;
        run_interleaved(
            writes.iter_mut().chain(&mut transactions).collect(),
            rounds.div_ceil(3),
            slice,
        )
        .await?;
        report(&singles, &writes, &transactions);
    }
    // Each slice begins without a queue, and every client conflicts twice before it joins the
    // queue. Short slices would measure only that.
    let (rounds, slice) = if is_short { (1, slice) } else { (2, 4000) };
    hot_key(&tables, &keys[7], rounds, slice).await?;

    join_all(tablets.iter().map(Partitions::shutdown)).await;
    join_all(values.iter().map(Partitions::shutdown)).await;
    join_all(of_table.iter().chain(&of_values).map(Host::shutdown)).await;
    Ok(())
}

/// Runs a slice of each series in each round, and then sorts the latencies.
async fn run_interleaved(mut all: Vec<&mut Series>, rounds: usize, slice_ms: u64) -> Result<()> {
    let mut prng = Prng(1);
    for _ in 0..rounds {
        for series in &mut all {
            series.slice(Duration::from_millis(slice_ms)).await?;
        }
        // A slice leaves timers and lock resolutions behind, so shuffle to vary which workload
        // inherits them.
        all.sort_by_cached_key(|_| prng.roll());
    }
    for series in all {
        series.latencies.sort();
    }
    Ok(())
}

fn report(singles: &[(&str, Series)], writes: &[Series], transactions: &[Series]) {
    println!("| one client | p50, ms | p99, ms | p50 in writes |\n|---|---|---|---|");
    for (kind, series) in singles {
        let p50 = series.millis(50);
        let p99 = series.millis(99);
        println!(
            "| {kind} | {p50:.3} | {p99:.3} | {:.2} |",
            p50 / singles[0].1.millis(50)
        );
    }
    println!(
        "\n| partitions, one client each | transactions/s | times one | writes/s | times one |"
    );
    println!("|---|---|---|---|---|");
    for ((width, plain), series) in WIDTHS.iter().zip(writes).zip(transactions) {
        let rate = series.rate();
        let plain = plain.rate();
        let gain = rate / transactions[0].rate();
        let plain_gain = plain / writes[0].rate();
        println!("| {width} | {rate:.0} | {gain:.1} | {plain:.0} | {plain_gain:.1} |");
    }
}
