//! Hosts whose program has changed a type without a new version.

use std::time::Duration;

use ::quorate_tests::ClusterSetup;
use ::quorate_tests::wait::eventually;
use quorate::Raft;
use serde::{Deserialize, Serialize};

use super::table::{Append, Lookup, Rows, Table};
use crate::{Map, Partition, Partitions, PartitionsConfig};

/// A table whose response is signed, unlike that of [`Table`].
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Signed(Table);

impl quorate::StateMachine for Signed {
    type Command = Append;
    type Response = isize;

    fn apply(&mut self, at: quorate::ApplyContext, append: Append) -> isize {
        self.0.apply(at, append).cast_signed()
    }

    fn machine_version(&self) -> u32 {
        self.0.machine_version()
    }

    quorate::snapshot_with_serde!();
}

impl quorate::Queryable for Signed {
    type Query = Lookup;
    type Answer = Rows;

    fn query(&self, lookup: Lookup) -> Rows {
        self.0.query(lookup)
    }
}

impl Partition for Signed {
    fn keys(append: &Append) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        Table::keys(append)
    }

    fn query_keys(lookup: &Lookup) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        Table::query_keys(lookup)
    }

    fn split_off(&mut self, at: &[u8]) -> Self {
        Self(self.0.split_off(at))
    }
}

/// The difference of [`Signed`] from [`Table`], as a refusal names it.
pub(super) const RETYPED: &str = "responses: it was `u64`, and is now `i64`";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn host_restarted_with_changed_type_stops() {
    let setup = ClusterSetup::<Raft>::new("table", [1]).for_hosts_on_files();
    let host = setup.start_host(1);
    let builder = Partitions::<Table>::open(&host).hosts([1]).by_hash(1);
    let partitions = builder.start().unwrap();
    partitions.ready().await.unwrap();
    assert_eq!(partitions.propose(Append(vec!["a".into()], 2)).await, Ok(0));
    let replica = partitions.context().replica(Map::FIRST_GROUP).unwrap();
    eventually("an agreement", async || {
        replica.upgrade().agreed == replica.upgrade().own
    })
    .await;
    drop(replica);
    partitions.shutdown().await;
    host.shutdown().await;

    let host = setup.start_host(1);
    let builder = Partitions::<Signed>::open(&host).hosts([1]).by_hash(1);
    let changed = builder.start().unwrap();
    let cause = eventually("the stop", async || host.status().stopped).await;
    assert!(cause.to_string().contains(RETYPED), "{cause}");
    changed.shutdown().await;
    host.shutdown().await;
}

#[tokio::test]
async fn host_without_replica_with_changed_type_routes_no_command() {
    let setup = ClusterSetup::<Raft>::new("table", [1]).for_hosts();
    let hosts = [1, 2].map(|id| setup.start_host(id));
    let builder = Partitions::<Table>::open(&hosts[0]).hosts([1]).by_hash(1);
    let partitions = builder.copies(1).start().unwrap();
    let config = PartitionsConfig::default().request_deadline(Duration::from_millis(500));
    let builder = Partitions::<Signed>::open(&hosts[1]).join();
    let changed = builder.config(config).start().unwrap();
    partitions.ready().await.unwrap();
    eventually("the new host", async || partitions.add_host(2, "").await).await;
    eventually("its map", async || changed.ready().await).await;

    eventually("the refusal", async || {
        let outcome = changed.propose(Append(vec!["a".into()], 1)).await;
        outcome.unwrap_err().to_string().contains(RETYPED)
    })
    .await;
    let rows = eventually("a read", async || {
        partitions.query(Lookup::Last("a".into())).await
    })
    .await;
    assert_eq!(rows, Rows::new());
}
