//! Time and memory as the data grows: two hosts in this process, with log files, and one replica of
//! each partition in redb.

use std::path::Path;
use std::time::Duration;

use clap::Parser;
use futures::future::join_all;
use quorate::Raft;
use quorate::config::NodeConfig;
use quorate::disk::OnDisk;
use quorate::local::LocalNetwork;
use quorate_node::Host;
use quorate_partitions::{Key, Partitions, PartitionsConfig};
use quorate_storage_file::{FileLogConfig, SharedFileLog};

use crate::Result;
use crate::meter::measure;
use crate::store::{BATCH_ROWS, InRedb, batches_per_partition, key, load};

/// The timeout of a request with its retries. The benchmark measures slow phases instead of failing
/// in them.
const DEADLINE: Duration = Duration::from_secs(600);
/// The timeout of an attempt. The last host of a group to stop has no quorum, and may wait for half
/// of this time.
const ATTEMPT_DEADLINE: Duration = Duration::from_secs(30);

#[derive(Parser)]
pub(crate) struct Options {
    /// Number of partitions.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
    partitions: u64,
    /// Size of all values in MiB. The directory in TMPDIR needs about twice as much.
    #[arg(long, default_value_t = 1024, value_parser = clap::value_parser!(u64).range(1..))]
    mib: u64,
    /// The option `shared_segments_max` of each host's log. A segment has 64 MiB.
    #[arg(long, default_value_t = 8)]
    log_segments: u64,
}

type Running = Vec<(Host<(), Raft>, Partitions<OnDisk<InRedb>>)>;

pub(crate) async fn run(
    Options {
        partitions: count,
        mib,
        log_segments,
    }: Options,
) -> Result {
    let directory = tempfile::tempdir()?;
    let batches = batches_per_partition(mib, count);
    let rows = batches * BATCH_ROWS;
    let cuts: Vec<Key> = (0..count)
        .map(|partition| key(partition * rows))
        .skip(1)
        .collect();
    let last_keys = || (1..=count).map(|partition| key(partition * rows - 1));

    let hosts = measure("create", start(directory.path(), &cuts, log_segments)).await?;
    // Each partition gets its next batch in turn, so that all partitions are active throughout.
    let order =
        (0..batches).flat_map(|batch| (0..count).map(move |partition| partition * batches + batch));
    measure("load", load(&hosts[0].1, order)).await?;
    measure("idle", idle()).await?;
    measure("stop", stop(hosts)).await?;
    let restart = async {
        let hosts = start(directory.path(), &cuts, log_segments).await?;
        expect_keys(&hosts, last_keys()).await.map(|()| hosts)
    };
    let hosts = measure("restart", restart).await?;
    measure("idle", idle()).await?;

    let client = &hosts[0].1;
    let group = quorate_partitions::Map::FIRST_GROUP;
    measure("move", async {
        Ok(client.move_replica(group, 1, 2).await?)
    })
    .await?;
    measure("split", async { Ok(client.split(key(rows / 2)).await?) }).await?;
    expect_keys(&hosts, (0..rows).map(key)).await?;
    stop(hosts).await
}

/// Starts both hosts, and waits until the map shows all partitions as serving.
async fn start(directory: &Path, cuts: &[Key], log_segments: u64) -> Result<Running> {
    let network = LocalNetwork::new();
    let mut hosts = Running::new();
    for id in 1..=2_u64 {
        let config = FileLogConfig::default().shared_segments_max(log_segments);
        let logs = SharedFileLog::open_with_config(directory.join(format!("{id}/logs")), config)?;
        let host = Host::<()>::builder("bench", id)
            .storage(logs)
            .transport(network.transport(id));
        let host = host
            .engine::<Raft>()
            .group_config(NodeConfig::default().request_timeout(ATTEMPT_DEADLINE))
            .start()?;
        let config = PartitionsConfig::default().request_deadline(DEADLINE);
        let builder =
            Partitions::open_on_disk(&host, directory.join(format!("{id}/state")), InRedb::open)?;
        let partitions = builder
            .hosts(1..=2)
            .copies(1)
            .by_range(cuts.iter().cloned())
            .config(config)
            .start()?;
        hosts.push((host, partitions));
    }
    hosts[0].1.ready().await?;
    Ok(hosts)
}

async fn expect_keys(hosts: &Running, keys: impl Iterator<Item = Key>) -> Result {
    for key in keys {
        if !hosts[0].1.query(key.clone()).await? {
            return Err(format!("the key {key} is missing").into());
        }
    }
    Ok(())
}

async fn idle() -> Result {
    tokio::time::sleep(Duration::from_secs(10)).await;
    Ok(())
}

async fn stop(hosts: Running) -> Result {
    join_all(hosts.iter().map(|(_, partitions)| partitions.shutdown())).await;
    join_all(hosts.iter().map(|(host, _)| host.shutdown())).await;
    Ok(())
}
