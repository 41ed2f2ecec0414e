//! [`System`] and [`Operator`]: what the nemesis needs to know about a system under test. Each
//! system is a module.

mod bank;
mod carts;
mod disk_partitions;
mod etcd;
mod group;
mod kv;
mod partitions;
mod sqlite;

use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use clap::ValueEnum;
use quorate_testkit::Random;

use crate::cluster::NemesisCluster;
use crate::options::{Options, SystemName};
use crate::workloads::Workload;
use crate::workloads::lists::{Consistency, Lists};
use crate::workloads::registers::Registers;
use crate::workloads::store::Store;

/// The member that serves the reads of a run with `--stale-reads`.
pub(crate) const STALE_MEMBER: u64 = 3;
/// Maximum time of an attempt at a change.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum time for the search for the leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);

/// What an operator does to a cluster, concurrently with the faults.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum Change {
    /// Another member becomes the leader.
    TransferLeadership,
    /// A member takes a snapshot, from which it later restarts.
    Snapshot,
    /// A new member joins, and the oldest member is removed.
    ReplaceMember,
    /// A member loses its disk, and returns with an empty disk at the same address.
    LoseDisk,
    /// A range of keys becomes two partitions.
    Split,
    /// A replica of a partition moves to another host.
    MoveReplica,
    /// A backup is taken while the clients write.
    BackUp,
    /// Clients of etcd hold leases while one member is isolated or killed.
    HoldLeases,
}

/// A running system under test.
pub(crate) trait System: Sync {
    /// Returns a client that sends its requests to `member`. A client of the library also uses the
    /// other members.
    fn connect(&self, member: u64) -> Result<Box<dyn Store + '_>>;

    /// Returns whether the system stores texts under keys, as the standard workloads need.
    fn is_store(&self) -> bool {
        true
    }

    /// Returns the guarantee for transactions.
    fn consistency(&self) -> Consistency {
        Consistency::StrictlySerializable
    }

    /// Returns the workloads that only this system supports.
    fn own_workloads(&self) -> Vec<&dyn Workload> {
        Vec::new()
    }

    fn operator(&self) -> &dyn Operator;
}

/// The procedures by which an operator observes and changes a cluster.
pub(crate) trait Operator: Sync {
    /// Returns the leader, if a member names it soon.
    fn leader(&self) -> Option<u64>;

    /// Returns the changes that the system supports on its engine.
    fn changes(&self) -> &'static [Change];

    /// Makes a change, and repeats its steps until they succeed. Returns false if the change was
    /// not possible at this time.
    fn change(&self, change: Change, random: &mut Random) -> Result<bool>;

    /// Waits until every member serves and has its vote.
    fn wait_until_healthy(&self) -> Result<()>;

    /// Returns true if the members have a client port on which `quorate compare` works.
    fn can_compare(&self) -> bool {
        true
    }

    /// Destroys the majority of some groups, rebuilds these groups, and replaces the lost members.
    /// No client writes meanwhile, and the survivors have all entries, so nothing may be lost.
    fn recover_from_lost_majority(&self) -> Result<()> {
        bail!("this system does not support --recover")
    }

    /// Replaces the cluster with a new cluster that has the last backup. Returns the start and the
    /// end of that backup, or `None` if no backup was taken.
    fn restore_backup(&self) -> Result<Option<Range<Instant>>> {
        Ok(None)
    }
}

/// Starts the initial members of the system that `options` names.
pub(crate) fn start<'a>(
    options: &Options,
    cluster: &'a NemesisCluster,
) -> Result<Box<dyn System + 'a>> {
    Ok(match options.system {
        SystemName::Bank => Box::new(bank::Bank::start(cluster, options)?),
        SystemName::Carts => Box::new(carts::Shop::start(cluster, options)?),
        SystemName::DiskPartitions => {
            Box::new(disk_partitions::DiskPartitions::start(cluster, options)?)
        }
        SystemName::Kv => Box::new(kv::Kv::start(cluster, options.engine, options.stale_reads)?),
        SystemName::Etcd => Box::new(etcd::Etcd::start(cluster, options.engine)?),
        SystemName::Sqlite => Box::new(sqlite::Sqlite::start(cluster, options.engine)?),
    })
}

/// Returns the workloads that run on every store.
pub(crate) fn standard_workloads<'a>(system: &'a dyn System) -> Vec<Box<dyn Workload + 'a>> {
    if !system.is_store() {
        return Vec::new();
    }
    vec![
        Box::new(Registers::new(system)),
        Box::new(Lists::new(system)),
    ]
}

fn random_member(cluster: &NemesisCluster, random: &mut Random) -> Result<u64> {
    random
        .pick(&cluster.members())
        .copied()
        .context("the cluster has no members")
}

/// Returns the ID of the oldest member, and the ID for its successor. The IDs stay consecutive, so
/// no two members share a machine.
fn oldest_and_successor(cluster: &NemesisCluster) -> Result<(u64, u64)> {
    let members = cluster.members();
    let (oldest, newest) = members
        .first()
        .zip(members.last())
        .context("the cluster has no members")?;
    Ok((*oldest, newest + 1))
}

/// Returns a runtime for the clients of the library.
fn runtime() -> Result<tokio::runtime::Runtime> {
    Ok(tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()?)
}
