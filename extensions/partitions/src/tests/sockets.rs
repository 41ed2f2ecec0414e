//! Tests of lost disks and absent hosts with TCP, files and real time. Each host keeps its address
//! across restarts.

use std::collections::BTreeMap;
use std::time::Duration;

use ::quorate_tests::wait::eventually;
use ::quorate_tests::{ClusterSetup, TcpNetwork};
use quorate::{Host, Raft, Tcp};
use quorate_consensus_api::{Membership, NodeId};
use quorate_node::NodeConfig;
use quorate_storage_file::SharedFileLog;

use super::actors::all_keys;
use super::table::{Append, Lookup, Table};
use crate::{Error, Partitions, PartitionsConfig};

/// Hosts 1 to 3 with two partitions, and addresses for hosts 4 and 5.
struct TcpHosts {
    setup: ClusterSetup<Raft, SharedFileLog>,
    addresses: BTreeMap<u64, String>,
    running: BTreeMap<u64, (Host<Raft>, Partitions<Table>)>,
}

/// Repeats an idempotent call until it succeeds, because a slow machine may hold an election at any
/// time.
async fn retry<T>(call: impl AsyncFn() -> Result<T, Error>) -> T {
    eventually("the call succeeds", call).await
}

impl TcpHosts {
    fn new() -> Self {
        let network = TcpNetwork::new(1..=5);
        let addresses = (1..=5)
            .map(|id| (id, network.address(id).to_string()))
            .collect();
        let config = NodeConfig::default().request_timeout(Duration::from_secs(2));
        let setup = ClusterSetup::new("table", 1..=3)
            .config(config)
            .for_hosts_on_files();
        Self {
            setup,
            addresses,
            running: BTreeMap::new(),
        }
    }

    async fn filled() -> Self {
        let mut cluster = Self::new();
        for id in 1..=3 {
            cluster.start(id, &[1, 2, 3]).await;
        }
        cluster.write(1, 1).await;
        cluster.catch_up().await;
        cluster
    }

    /// Starts a host that is configured with the addresses of `peers`.
    async fn start_host(&self, id: u64, peers: &[u64]) -> Host<Raft> {
        let peers: BTreeMap<u64, String> = peers
            .iter()
            .chain([&id])
            .map(|it| (*it, self.addresses[it].clone()))
            .collect();
        self.setup
            .host_builder(id)
            .transport(Tcp::bind(id, &peers).await.unwrap())
            .start()
            .unwrap()
    }

    async fn start(&mut self, id: u64, peers: &[u64]) {
        let host = self.start_host(id, peers).await;
        let builder = Partitions::open(&host).config(
            PartitionsConfig::default()
                .request_deadline(Duration::from_secs(5))
                .change_deadline(Duration::from_secs(15)),
        );
        let partitions = if id > 3 {
            builder.join()
        } else {
            builder.hosts(1..=3).by_range(["i"])
        };
        self.running.insert(id, (host, partitions.start().unwrap()));
    }

    async fn stop(&mut self, id: u64) {
        let (host, partitions) = self.running.remove(&id).unwrap();
        drop(partitions);
        host.shutdown().await;
    }

    async fn wipe(&mut self, id: u64) {
        self.stop(id).await;
        std::fs::remove_dir_all(self.setup.directory(id)).unwrap();
    }

    fn on(&self, id: u64) -> &Partitions<Table> {
        &self.running[&id].1
    }

    async fn catch_up(&self) {
        for id in self.running.keys() {
            retry(async || self.on(*id).caught_up().await).await;
        }
    }

    async fn write(&self, id: u64, value: u64) {
        retry(async || {
            self.on(id)
                .propose(Append(all_keys().take(8).collect(), value))
                .await
        })
        .await;
        retry(async || {
            self.on(id)
                .propose(Append(all_keys().skip(8).collect(), value))
                .await
        })
        .await;
    }

    async fn assert_last_value(&self, id: u64, value: u64) {
        for key in all_keys() {
            assert_eq!(
                retry(async || self.on(id).query(Lookup::Last(key.clone())).await).await[&key],
                [value]
            );
        }
    }

    /// Replaces the stopped host `old` by `new`, which knows only the host `id`.
    async fn replace(&mut self, id: u64, old: u64, new: u64) {
        self.start(new, &[id]).await;
        retry(async || {
            self.on(id)
                .replace_host(old, new, &self.addresses[&new])
                .await
        })
        .await;
    }
}

#[tokio::test]
async fn empty_disk_at_old_address_returns_with_old_or_new_id() {
    let mut cluster = TcpHosts::filled().await;
    let recorded_address = async || {
        cluster
            .on(2)
            .context()
            .map_replica()
            .status()
            .membership
            .address(NodeId(1))
            .is_some()
    };
    eventually("the address of host 1", recorded_address).await;
    let taken = cluster
        .on(2)
        .add_host(5, &cluster.addresses[&1])
        .await
        .unwrap_err()
        .to_string();
    assert!(taken.starts_with("host 1 is at"), "{taken}");
    cluster.wipe(3).await;
    cluster.start(3, &[1, 2]).await;
    cluster.catch_up().await;
    cluster.wipe(2).await;
    cluster.addresses.insert(4, cluster.addresses[&2].clone());
    cluster.replace(1, 2, 4).await;
    cluster.catch_up().await;
    cluster.stop(1).await;
    cluster.assert_last_value(4, 1).await;
}

#[tokio::test]
#[ignore = "takes long"]
async fn absent_host_finds_peers_that_replaced_its_peers() {
    let mut cluster = TcpHosts::filled().await;
    cluster.stop(3).await;
    for (old, new) in [(1, 4), (2, 5)] {
        cluster.start(new, &[old]).await;
        let partitions = cluster.on(old);
        retry(async || partitions.add_host(new, &cluster.addresses[&new]).await).await;
        for (group, _) in partitions.map().groups() {
            let has_moved = || {
                !partitions
                    .map()
                    .placement(group)
                    .unwrap()
                    .hosts()
                    .contains(&NodeId(old))
            };
            retry(async || {
                if has_moved() {
                    partitions.settled().await
                } else {
                    partitions.move_replica(group, old, new).await
                }
            })
            .await;
        }
        retry(async || cluster.on(new).remove_host(old).await).await;
        cluster.stop(old).await;
    }
    cluster.write(4, 2).await;
    cluster.start(3, &[1, 2]).await;
    cluster.assert_last_value(3, 2).await;
    cluster.catch_up().await;
    cluster.stop(4).await;
    cluster.write(3, 3).await;
}

#[tokio::test]
#[ignore = "takes long"]
async fn last_host_recovers_and_removed_hosts_never_serve_again() {
    let mut cluster = TcpHosts::filled().await;
    for id in 1..=3 {
        cluster.stop(id).await;
    }
    cluster.start(3, &[1, 2]).await;
    retry(async || {
        cluster
            .on(3)
            .unsafe_recover(&cluster.on(3).plan_recovery([1, 2]).await?)
            .await
    })
    .await;
    cluster.assert_last_value(3, 1).await;
    cluster.replace(3, 1, 4).await;
    cluster.replace(3, 2, 5).await;
    cluster.write(4, 2).await;
    cluster.catch_up().await;
    for id in 3..=5 {
        cluster.stop(id).await;
    }
    for id in 3..=5 {
        cluster.start(id, &[]).await;
    }
    cluster.assert_last_value(5, 2).await;
    for id in 1..=2 {
        cluster.start(id, &[1, 2, 3]).await;
    }
    let refusal = async || match cluster.on(1).query_stale(Lookup::Last("a".into())).await {
        Err(Error::Unavailable { reason }) if reason.contains("host 3 does not know it") => Ok(()),
        outcome => Err(outcome.expect_err("a removed host serves nothing")),
    };
    retry(refusal).await;
    cluster.assert_last_value(3, 2).await;
}

/// Replaces members 1 and 2 of `group` by 4 and 5 while member 3 is down, on hosts without
/// partitions. Group 0 works like a single node.
async fn absent_member_finds_new_members(group: u32) {
    let cluster = TcpHosts::new();
    let mut members = BTreeMap::new();
    let start = async |cluster: &TcpHosts, id: u64, peers: &[u64]| {
        let host = cluster.start_host(id, peers).await;
        let builder = host.group(group, 1..=3, Table::default());
        (
            host.clone(),
            if id > 3 { builder.join() } else { builder }
                .start()
                .unwrap(),
        )
    };
    for id in 1..=5 {
        members.insert(
            id,
            start(
                &cluster,
                id,
                if id > 3 { &[1, 2, 3, 4, 5] } else { &[1, 2, 3] },
            )
            .await,
        );
    }
    retry(async || {
        Ok(members[&3]
            .1
            .propose(Append(all_keys().collect(), 1))
            .await?)
    })
    .await;
    members.remove(&3).unwrap().0.shutdown().await;
    let mut voters = Membership::of_voters([3, 4, 5].map(NodeId)).unwrap();
    for id in 4..=5 {
        voters = voters
            .with_address(NodeId(id), &cluster.addresses[&id])
            .unwrap();
    }
    retry(async || {
        Ok(members[&1]
            .1
            .change_membership(voters.clone())
            .await
            .or_else(|error| {
                members[&4]
                    .1
                    .status()
                    .membership
                    .has_same_members(&voters)
                    .then_some(())
                    .ok_or(error)
            })?)
    })
    .await;
    for id in 1..=2 {
        members.remove(&id).unwrap().0.shutdown().await;
    }
    let (_host, absent) = start(&cluster, 3, &[1, 2]).await;
    assert!(
        retry(async || Ok(absent.members().await?))
            .await
            .has_same_members(&voters)
    );
}

#[tokio::test]
#[ignore = "takes long"]
async fn absent_member_of_plain_group_finds_new_members() {
    futures::future::join(
        absent_member_finds_new_members(0),
        absent_member_finds_new_members(7),
    )
    .await;
}
