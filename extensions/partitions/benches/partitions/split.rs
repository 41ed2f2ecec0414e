//! The pause of a split: three hosts in this process, with log files and TCP, split a range in the
//! middle while a client writes to each half.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clap::Parser;
use futures::future::{join_all, try_join3};
use quorate::{Raft, Tcp};
use quorate_node::Host;
use quorate_partitions::{Partitions, PartitionsBuilder};
use quorate_storage_file::SharedFileLog;

use crate::meter::measure;
use crate::store::{BATCH_ROWS, InMemory, InRedb, Store, batches_per_partition, key, load, put};
use crate::{Result, network};

/// Time between two writes of a client.
const WRITE_INTERVAL: Duration = Duration::from_millis(5);

#[derive(Parser)]
pub(crate) struct Options {
    /// Size of the range in MiB.
    #[arg(long, default_value_t = 64)]
    mib: u64,
    /// Delay that is added to each round trip between hosts, in milliseconds.
    #[arg(long, default_value_t = 2)]
    round_trip_ms: u64,
    /// Keeps the partitions in redb.
    #[arg(long)]
    on_disk: bool,
}

pub(crate) async fn run(options: Options) -> Result {
    let directory = tempfile::tempdir()?;
    let mut listeners = Vec::new();
    let mut addresses = Vec::new();
    for id in 1..=3_u64 {
        let listener = Tcp::listen("127.0.0.1:0").await?;
        let delay = Duration::from_millis(options.round_trip_ms) / 2;
        addresses.push((
            id,
            network::delayed(listener.local_addr(), delay)
                .await?
                .to_string(),
        ));
        listeners.push((id, listener));
    }
    let peers: Vec<(u64, &str)> = addresses
        .iter()
        .map(|(id, address)| (*id, address.as_str()))
        .collect();
    let mut hosts = Vec::new();
    for (id, listener) in listeners {
        let logs = SharedFileLog::open(directory.path().join(format!("{id}/logs")))?;
        let host = Host::<()>::builder("bench", id)
            .storage(logs)
            .transport(listener.with_peers(id, &peers[..]));
        hosts.push(host.engine::<Raft>().start()?);
    }
    if options.on_disk {
        let state = |host: &Host<(), Raft>| directory.path().join(format!("{}/state", host.id()));
        let builders = hosts
            .iter()
            .map(|host| Partitions::open_on_disk(host, state(host), InRedb::open));
        split(builders.collect::<std::io::Result<_>>()?, options.mib).await?;
    } else {
        split(
            hosts.iter().map(Partitions::<InMemory>::open).collect(),
            options.mib,
        )
        .await?;
    }
    join_all(hosts.iter().map(Host::shutdown)).await;
    Ok(())
}

async fn split<S: Store>(builders: Vec<PartitionsBuilder<S, (), Raft>>, mib: u64) -> Result {
    let start =
        |builder: PartitionsBuilder<S, (), Raft>| builder.hosts(1..=3).by_range([""]).start();
    let all = builders
        .into_iter()
        .map(start)
        .collect::<std::result::Result<Vec<_>, _>>()?;
    let client = &all[0];
    let batches = batches_per_partition(mib, 1);
    client.ready().await?;
    measure("load", load(client, 0..batches)).await?;
    // Lets the snapshots of the load finish.
    measure("idle", async {
        tokio::time::sleep(Duration::from_secs(3)).await;
        Ok(())
    })
    .await?;
    let rows = batches * BATCH_ROWS;
    let is_over = AtomicBool::new(false);
    let split = async {
        let outcome = client.split(key(rows / 2)).await;
        is_over.store(true, Ordering::Relaxed);
        Ok(outcome?)
    };
    let writers = (
        longest_write(client, 0, &is_over),
        longest_write(client, rows - 1, &is_over),
    );
    let ((), lower, upper) = measure("split", try_join3(split, writers.0, writers.1)).await?;
    println!("longest write: {upper:.2?} to the upper half, {lower:.2?} to the lower half");
    Ok(())
}

/// Writes `row` repeatedly until `is_over` is set, and returns the highest latency.
async fn longest_write<S: Store>(
    client: &Partitions<S>,
    row: u64,
    is_over: &AtomicBool,
) -> Result<Duration> {
    let mut longest = Duration::ZERO;
    while !is_over.load(Ordering::Relaxed) {
        let start = Instant::now();
        client.propose(put([row])).await?;
        longest = longest.max(start.elapsed());
        tokio::time::sleep(WRITE_INTERVAL).await;
    }
    Ok(longest)
}
