//! Benchmark of transactions on Raft: without contention beside plain writes, and on a hot key.
//!
//! Three hosts and all clients share this process, with `SharedFileLog` and TCP on loopback. The
//! plain writes go to a map without transactions on three further hosts, which has the same keys in
//! the same partitions. Clients run in a closed loop, and a failed request ends the benchmark.
//!
//! Run `cargo bench -p quorate-transactions --bench commit`; `-- --help` lists the options.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use clap::Parser;
use futures::future::{join_all, try_join_all};
use futures::{StreamExt, TryStreamExt, stream};
use imbl::OrdMap;
use quorate::host::SharedFileLog;
use quorate::{ApplyContext, Host, Queryable, Raft, StateMachine, Tcp, snapshot_with_serde};
use quorate_client::{ClientAccess, ClientListener, Permission};
use quorate_consensus_api::Prng;
use quorate_load::{Table as Figures, closed_loop, rounds};
use quorate_partitions::{Partition, Partitions, RemotePartitions};
use quorate_tests::ClusterSetup;
use quorate_transactions::{Table, TableConfig, Tablet, Transaction};
use serde::{Deserialize, Serialize};

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

const CLUSTER: &str = "bench";
const HOSTS: [u64; 3] = [1, 2, 3];
const PARTITIONS: usize = 16;
/// Number of concurrent clients without contention.
const CLIENTS: usize = 64;
/// Number of clients that compete for a hot key.
const CONTENDERS: usize = 120;
/// Limit of the history, and of the outcomes, of a partition. The warm-up reaches this limit, so
/// each commit pays for garbage collection, as in a table that has run for long.
const RETAINED_BYTES_MAX: u64 = 1 << 20;
/// The least size that a table counts for a replaced version or an outcome.
const RECORD_BYTES_MIN: u64 = 160;
/// Number of keys that one command of the initial load writes.
const LOADED_KEYS_MAX: usize = 1000;

#[derive(Parser)]
struct Options {
    /// Number of repetitions of each measurement
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Duration of a measurement. A measurement of a contended key takes twice as long
    #[arg(long, default_value_t = 1.0)]
    seconds: f64,
    /// Number of keys in the table
    #[arg(long, default_value_t = 1_000_000)]
    keys: usize,
    /// Only check that the benchmark works, and ignore the other options
    #[arg(long)]
    short: bool,
    /// Ignored. `cargo bench` passes this flag to every benchmark
    #[arg(long, hide = true)]
    bench: bool,
}

impl Options {
    const SHORT: Self = Self {
        rounds: 1,
        seconds: 0.05,
        keys: 2 * PARTITIONS * CLIENTS,
        short: true,
        bench: false,
    };
}

/// The baseline: a partitioned map without versions or locks.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Values(OrdMap<String, u64>);

impl StateMachine for Values {
    type Command = Vec<(String, u64)>;
    type Response = ();

    fn apply(&mut self, _: ApplyContext, entries: Self::Command) {
        self.0.extend(entries);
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
    fn keys(entries: &Self::Command) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        entries.iter().map(|(key, _)| key)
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

/// The process in which clients run.
#[derive(Clone, Copy)]
enum Place {
    Hosts,
    Remote,
}

impl Place {
    const fn label(self) -> &'static str {
        match self {
            Self::Hosts => "the hosts",
            Self::Remote => "remote clients",
        }
    }
}

/// The request that clients without contention repeat.
#[derive(Clone, Copy)]
enum Request {
    PlainWrite,
    /// A transaction that reads and writes one key.
    OnePartition,
    /// A transaction that reads and writes a key in each of two partitions.
    TwoPartitions,
}

impl Request {
    const ALL: [Self; 3] = [Self::PlainWrite, Self::OnePartition, Self::TwoPartitions];

    const fn column(self) -> &'static str {
        match self {
            Self::PlainWrite => "plain writes/s",
            Self::OnePartition => "transactions/s in one partition",
            Self::TwoPartitions => "transactions/s across two",
        }
    }
}

/// A set of clients without contention.
#[derive(Clone, Copy)]
struct Load {
    place: Place,
    clients: usize,
    /// The number of partitions over which the requests are spread.
    partitions: usize,
}

impl Load {
    const ON_HOSTS: Self = Self {
        place: Place::Hosts,
        clients: CLIENTS,
        partitions: PARTITIONS,
    };
    const ALL: [Self; 4] = [
        Self {
            clients: 1,
            ..Self::ON_HOSTS
        },
        Self::ON_HOSTS,
        // All clients share one log, so its batches are large, and applying them dominates.
        Self {
            partitions: 1,
            ..Self::ON_HOSTS
        },
        Self {
            place: Place::Remote,
            ..Self::ON_HOSTS
        },
    ];
}

/// The handles through which clients send requests, and the keys.
struct Targets {
    /// The table of each host.
    tables: Vec<Table>,
    /// A remote table for each of the [`CONTENDERS`].
    remote_tables: Vec<Table>,
    /// The plain map of each host.
    values: Vec<Partitions<Values>>,
    /// As many remote clients of the plain map as there are hosts.
    remote_values: Vec<RemotePartitions<Values>>,
    /// The keys of each partition.
    keys: Vec<Vec<String>>,
    /// The number of requests so far, which seeds the random choices of the next request.
    requests: AtomicU64,
}

/// Adds 1 to each of `keys` in a transaction.
async fn increment(table: &Table, keys: &[String]) -> Result<()> {
    let work = async |t: &mut Transaction| {
        let counts = t.get_many::<u64>(keys).await?;
        let mut entries = keys.iter().zip(counts);
        entries.try_for_each(|(key, count)| t.put(key, count.unwrap_or(0) + 1))
    };
    Ok(table.transact(work).await?)
}

impl Targets {
    fn tables_in(&self, place: Place) -> &[Table] {
        match place {
            Place::Hosts => &self.tables,
            Place::Remote => &self.remote_tables,
        }
    }

    /// Writes all keys to the table and to the plain map.
    async fn load(&self) -> Result<()> {
        let load_partition = async |keys: &Vec<String>| {
            for keys in keys.chunks(LOADED_KEYS_MAX) {
                let put =
                    async |t: &mut Transaction| keys.iter().try_for_each(|it| t.put(it, 0_u64));
                self.tables[0].transact(put).await?;
                let entries = keys.iter().map(|key| (key.clone(), 0)).collect();
                self.values[0].propose(entries).await?;
            }
            Result::Ok(())
        };
        try_join_all(self.keys.iter().map(load_partition)).await?;
        Ok(())
    }

    /// Commits transactions until the history and the outcomes have reached their limit.
    async fn warm_up(&self) -> Result<()> {
        let count = PARTITIONS * (RETAINED_BYTES_MAX / RECORD_BYTES_MIN) as usize;
        stream::iter(0..count)
            .map(|number| self.send(Load::ON_HOSTS, Request::OnePartition, number % CLIENTS))
            .buffer_unordered(CLIENTS)
            .try_collect()
            .await
    }

    /// Sends a request for random keys that no other client uses. The request goes through a random
    /// host or remote client, so the placement of the leaders favours neither cluster.
    async fn send(&self, load: Load, request: Request, client: usize) -> Result<()> {
        let mut prng = Prng(self.requests.fetch_add(1, Ordering::Relaxed));
        let mut below = |end: usize| prng.below(end as u64) as usize;
        let via = below(HOSTS.len());
        let partition = below(load.partitions);
        let mut key_in = |partition: usize| {
            let keys = &self.keys[partition % PARTITIONS];
            keys[below(keys.len() / CLIENTS) * CLIENTS + client].clone()
        };
        let key = key_in(partition);
        let table = &self.tables_in(load.place)[via];
        match (request, load.place) {
            (Request::PlainWrite, Place::Hosts) => self.values[via].propose(vec![(key, 1)]).await?,
            (Request::PlainWrite, Place::Remote) => {
                self.remote_values[via].propose(vec![(key, 1)]).await?;
            }
            (Request::OnePartition, _) => increment(table, &[key]).await?,
            (Request::TwoPartitions, _) => increment(table, &[key, key_in(partition + 1)]).await?,
        }
        Ok(())
    }
}

/// Returns the requests per second of `clients` that each repeat `send`.
async fn rate<F: Future<Output = Result<()>> + Send + 'static>(
    targets: &Arc<Targets>,
    clients: usize,
    duration: Duration,
    send: impl Fn(Arc<Targets>, usize) -> F + Send + Sync + 'static,
) -> Result<f64> {
    let targets = targets.clone();
    let send = move |client| send(targets.clone(), client);
    Ok(closed_loop(clients, duration, 1, send).await?.per_second)
}

/// Compares transactions without contention with plain writes.
async fn uncontended(targets: &Arc<Targets>, count: usize, duration: Duration) -> Result<Figures> {
    let headings = ["the clients run in", "clients", "spread over partitions"];
    let mut figures = Figures::new("transactions", &headings);
    for load in Load::ALL {
        let [clients, partitions] = [load.clients, load.partitions].map(|it| it.to_string());
        let row = [load.place.label(), &clients, &partitions];
        eprintln!("without contention: {row:?}");
        for (_, request) in rounds(count, Request::ALL) {
            let send = move |targets: Arc<Targets>, client| async move {
                targets.send(load, request, client).await
            };
            let rate = rate(targets, load.clients, duration, send).await?;
            figures.record(&row, request.column(), rate);
        }
    }
    let [plain, one, two] = Request::ALL.map(Request::column);
    figures.add_ratio("ratio in one", one, plain);
    figures.add_ratio("ratio across two", two, plain);
    Ok(figures)
}

/// Increments the hot key. A transfer also increments a key of its own client.
async fn contend(
    targets: Arc<Targets>,
    place: Place,
    is_transfer: bool,
    client: usize,
) -> Result<()> {
    let mut keys = vec!["hot".to_owned()];
    if is_transfer {
        keys.push(format!("payee/{client}"));
    }
    let tables = targets.tables_in(place);
    increment(&tables[client % tables.len()], &keys).await
}

/// Compares [`CONTENDERS`] clients that increment a hot key with a single client.
async fn hot_key(targets: &Arc<Targets>, count: usize, duration: Duration) -> Result<Figures> {
    let mut figures = Figures::new("hot-key", &["the clients run in", "transaction"]);
    let single = "1 client, per s";
    let contended = format!("{CONTENDERS} clients, per s");
    for place in [Place::Hosts, Place::Remote] {
        for (kind, is_transfer) in [("transfer", true), ("counter", false)] {
            let row = [place.label(), kind];
            eprintln!("hot key: {row:?}");
            let send = move |targets, client| contend(targets, place, is_transfer, client);
            for (_, is_contended) in rounds(count, [false, true]) {
                if is_contended {
                    // Each client conflicts twice before it joins the queue. A short measurement
                    // would see only that.
                    let rate = rate(targets, CONTENDERS, duration * 2, send).await?;
                    figures.record(&row, &contended, rate);
                    continue;
                }
                // A client is fastest on the leader's host, so take the mean of all hosts.
                let share = 1.0 / f64::from(HOSTS.len() as u32);
                let mut mean = 0.0;
                for client in 0..HOSTS.len() {
                    let send = move |targets, _| send(targets, client);
                    mean += share * rate(targets, 1, duration.mul_f64(share), send).await?;
                }
                figures.record(&row, single, mean);
            }
        }
    }
    figures.add_ratio("ratio", &contended, single);
    Ok(figures)
}

/// Three hosts, and the partitions on each host.
struct PartitionedHosts<S: Partition> {
    hosts: Vec<Host<Raft>>,
    partitions: Vec<Partitions<S>>,
    /// Owns the directories of the hosts.
    _setup: ClusterSetup<Raft, SharedFileLog, Tcp>,
}

impl<S: Partition + Default> PartitionedHosts<S> {
    async fn start() -> Result<Self> {
        let setup = ClusterSetup::new(CLUSTER, HOSTS)
            .logs(|path| SharedFileLog::open(path).expect("the directory is new"))
            .on_tcp();
        let mut hosts = Vec::new();
        let mut partitions = Vec::new();
        for id in HOSTS {
            let host = setup.start_host(id);
            let builder = Partitions::open(&host).hosts(HOSTS);
            partitions.push(builder.by_hash(PARTITIONS as u32).start()?);
            hosts.push(host);
        }
        try_join_all(partitions.iter().map(Partitions::ready)).await?;
        Ok(Self {
            hosts,
            partitions,
            _setup: setup,
        })
    }

    async fn shutdown(self) {
        join_all(self.partitions.iter().map(Partitions::shutdown)).await;
        join_all(self.hosts.iter().map(Host::shutdown)).await;
    }
}

/// Connects `count` remote clients to the hosts of `listeners`.
async fn connect<S: Partition>(
    listeners: &[ClientListener],
    count: usize,
) -> Result<Vec<RemotePartitions<S>>> {
    let mut clients = Vec::new();
    for _ in 0..count {
        let addresses = listeners.iter().map(|it| it.local_addr().to_string());
        clients.push(
            RemotePartitions::builder(CLUSTER, addresses)
                .connect()
                .await?,
        );
    }
    Ok(clients)
}

#[tokio::main]
async fn main() -> Result<()> {
    let mut options = Options::parse();
    if options.short {
        options = Options::SHORT;
    }
    let duration = Duration::try_from_secs_f64(options.seconds)?;
    let of_table = PartitionedHosts::<Tablet>::start().await?;
    let of_values = PartitionedHosts::<Values>::start().await?;

    let config = TableConfig::default()
        .history_bytes_max(RETAINED_BYTES_MAX)
        .outcome_bytes_max(RETAINED_BYTES_MAX);
    let access = ClientAccess::default().anonymous(Permission::Write);
    let mut tables = Vec::new();
    let mut table_listeners = Vec::new();
    let mut value_listeners = Vec::new();
    for (tablets, values) in of_table.partitions.iter().zip(&of_values.partitions) {
        let table = Table::with_config(tablets.clone(), config.clone())?;
        table_listeners.push(table.listen("127.0.0.1:0", access.clone()).await?);
        value_listeners.push(values.listen("127.0.0.1:0", access.clone()).await?);
        tables.push(table);
    }
    let mut remote_tables = Vec::new();
    for client in connect(&table_listeners, CONTENDERS).await? {
        remote_tables.push(Table::remote(client)?);
    }
    let remote_values = connect(&value_listeners, HOSTS.len()).await?;

    let keys = (0..options.keys).map(|number| format!("account/{number:08}"));
    let keys = remote_values[0].group_by_partition(keys, String::as_bytes);
    if keys.len() < PARTITIONS || keys.iter().any(|keys| keys.len() < CLIENTS) {
        return Err("each client needs a key in each partition; raise --keys".into());
    }
    let targets = Arc::new(Targets {
        tables,
        remote_tables,
        values: of_values.partitions.clone(),
        remote_values,
        keys,
        requests: AtomicU64::new(0),
    });
    eprintln!("loading {} keys on Raft", options.keys);
    targets.load().await?;
    if !options.short {
        eprintln!("warming up");
        targets.warm_up().await?;
    }
    uncontended(&targets, options.rounds, duration)
        .await?
        .publish()?;
    hot_key(&targets, options.rounds, duration)
        .await?
        .publish()?;

    drop(targets);
    of_table.shutdown().await;
    of_values.shutdown().await;
    Ok(())
}
