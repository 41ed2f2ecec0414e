//! The processes of a partitioned map and of a table: the hosts, and their remote callers.

use std::sync::Arc;

use futures::future::try_join_all;
use quorate::host::SharedFileLog;
use quorate::{Host, Raft};
use quorate_partitions::{Partition, Partitions, RemotePartitions};
use quorate_test_base::Failure;
use quorate_transactions::{Table, Tablet};
use tokio::sync::OnceCell;

use crate::job::{
    CALLER, CLUSTER, Job, MEMBERS, Operation, Outcome, SPARE, Setup, client_access, client_secret,
    serve,
};
use crate::store::{VALUE_BYTES, Values, fill, key, put};

/// Number of hash partitions.
const PARTITIONS: u32 = 16;
/// A number of keys that reach each hash partition.
const KEYS_OF_ALL_PARTITIONS: u64 = 64;

async fn start_host(setup: &Setup) -> Result<Host<Raft>, Failure> {
    let directory = setup.directory.join(setup.id.to_string());
    let builder = Host::builder(CLUSTER, setup.id)
        .storage(SharedFileLog::open(directory)?)
        .transport(setup.transport(setup.id).await?);
    Ok(builder.engine::<Raft>().start()?)
}

fn open<S: Partition + Default>(
    host: &Host<Raft>,
    setup: &Setup,
) -> Result<Partitions<S>, Failure> {
    let builder = Partitions::<S>::open(host).hosts(MEMBERS);
    let builder = match (setup.has_ranges, setup.id) {
        (true, SPARE) => builder.by_range([""]).join(),
        (true, _) => builder.by_range([""]),
        (false, _) => builder.by_hash(PARTITIONS),
    };
    Ok(builder.start()?)
}

async fn connect<S: Partition>(setup: &Setup) -> Result<RemotePartitions<S>, Failure> {
    let builder = RemotePartitions::builder(CLUSTER, setup.client_addresses());
    Ok(builder.credentials(client_secret()?).connect().await?)
}

/// Runs the process of `setup`, for the partitioned map.
pub(crate) async fn run_partitions(setup: &Setup) -> Result<(), Failure> {
    if setup.id == CALLER {
        let remote = OnceCell::new();
        return serve(async |job| {
            let remote = remote.get_or_try_init(|| connect::<Values>(setup)).await?;
            // Connects to the leaders before the timing begins.
            try_join_all((0..KEYS_OF_ALL_PARTITIONS).map(|it| remote.propose(put(it)))).await?;
            job.call(remote.clone(), |remote, _, number| async move {
                Ok(remote.propose(put(number)).await?)
            })
            .await
        })
        .await;
    }
    if setup.id == SPARE && !setup.has_ranges {
        return serve(async |_| Ok(Outcome::Unsupported)).await;
    }
    let host = start_host(setup).await?;
    let partitions = open::<Values>(&host, setup)?;
    let address = setup.client_address(setup.id);
    let _clients = partitions.listen(address, client_access()?).await?;
    serve(async |job| execute(partitions.clone(), setup, job).await).await
}

/// Runs a job in a host of the partitioned map.
async fn execute(
    partitions: Partitions<Values>,
    setup: &Setup,
    job: Job,
) -> Result<Outcome, Failure> {
    match job.operation {
        Operation::Settle => {
            partitions.ready().await?;
            partitions.settled().await?;
            Ok(Outcome::Done)
        }
        Operation::Fill => {
            partitions
                .add_host(SPARE, setup.member_address(SPARE))
                .await?;
            let propose = async |command| Ok(partitions.propose(command).await?);
            fill(job.load, propose).await?;
            Ok(Outcome::Done)
        }
        Operation::HostCommand => {
            job.call(partitions, |partitions, _, number| async move {
                Ok(partitions.propose(put(number)).await?)
            })
            .await
        }
        Operation::Move => {
            let group = partitions.map().group_of(key(0).as_bytes());
            let group = group.ok_or("the map has no partition")?;
            let mut hosts = [MEMBERS[2], SPARE];
            hosts.rotate_left(job.round % 2);
            let work = async {
                partitions.move_replica(group, hosts[0], hosts[1]).await?;
                Ok(partitions.settled().await?)
            };
            job.time(work).await
        }
        // Each round splits off all keys but one.
        Operation::Split => {
            let work = async {
                partitions.split(key(job.round as u64 + 1).as_str()).await?;
                Ok(partitions.settled().await?)
            };
            job.time(work).await
        }
        _ => Ok(Outcome::Unsupported),
    }
}

/// Runs the process of `setup`, for the table.
pub(crate) async fn run_table(setup: &Setup) -> Result<(), Failure> {
    if setup.id == CALLER {
        let table = OnceCell::new();
        let open = async || Ok::<_, Failure>(Table::remote(connect(setup).await?)?);
        return serve(async |job| {
            let table = table.get_or_try_init(open).await?;
            table.read((0..KEYS_OF_ALL_PARTITIONS).map(key)).await?;
            job.call(table.clone(), transact).await
        })
        .await;
    }
    if setup.id == SPARE {
        return serve(async |_| Ok(Outcome::Unsupported)).await;
    }
    let host = start_host(setup).await?;
    let partitions = open::<Tablet>(&host, setup)?;
    let table = Table::new(partitions.clone())?;
    let address = setup.client_address(setup.id);
    let _clients = table.listen(address, client_access()?).await?;
    serve(async |job| {
        if job.operation == Operation::Settle {
            partitions.ready().await?;
            table.read((0..KEYS_OF_ALL_PARTITIONS).map(key)).await?;
            return Ok(Outcome::Done);
        }
        job.call(table.clone(), transact).await
    })
    .await
}

/// Reads and writes two keys that no other caller uses. Most pairs are in two partitions.
async fn transact(table: Arc<Table>, caller: usize, _number: u64) -> Result<(), Failure> {
    let keys = [0, 1].map(|it| key(2 * caller as u64 + it));
    let transaction = table.transact(async move |transaction| {
        let _: Vec<Option<String>> = transaction.get_many(keys.clone()).await?;
        for key in keys.clone() {
            transaction.put(key, "v".repeat(VALUE_BYTES / 2))?;
        }
        Ok::<_, quorate_transactions::Error>(())
    });
    Ok(transaction.await?)
}
