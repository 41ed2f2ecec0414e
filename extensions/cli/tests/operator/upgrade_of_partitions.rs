//! Tests of `quorate upgrade` on hosts with partitions.

use quorate::client::{ClientAccess, Permission, Secret};
use quorate::{
    ApplyContext, ClientListener, Host, NodeConfig, Queryable, Raft, StateMachine,
    snapshot_with_serde,
};
use quorate_partitions::{Key, Partition, Partitions};
use quorate_tests::ClusterSetup;
use serde::{Deserialize, Serialize};

use crate::{SECRET, run_until};

/// A partition without a state, whose program has the version `V`. Each command needs version 5.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Program<const V: u32>;

impl<const V: u32> StateMachine for Program<V> {
    type Command = Key;
    type Response = ();

    fn apply(&mut self, _: ApplyContext, _: Key) {}

    fn machine_version(&self) -> u32 {
        V
    }

    fn version_needed(_: &Key) -> u32 {
        5
    }

    snapshot_with_serde!(nonblocking);
}

impl<const V: u32> Queryable for Program<V> {
    type Query = Key;
    type Answer = ();

    fn query(&self, _: Key) {}
}

impl<const V: u32> Partition for Program<V> {
    fn keys(key: &Key) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        [key]
    }

    fn query_keys(key: &Key) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        [key]
    }

    fn split_off(&mut self, _: &[u8]) -> Self {
        Self
    }
}

/// Opens the partitions of `host` with the program of version `V`. Also returns the endpoint.
async fn open<const V: u32>(host: &Host<Raft>) -> (Partitions<Program<V>>, ClientListener, String) {
    let builder = Partitions::open(host).hosts([1]).by_range(["m"]);
    let partitions = builder.start().unwrap();
    let access =
        ClientAccess::default().secret(Permission::Administer, Secret::new(SECRET).unwrap());
    let listener = partitions.listen("127.0.0.1:0", access).await.unwrap();
    let endpoint = listener.local_addr().to_string();
    (partitions, listener, endpoint)
}

#[tokio::test]
async fn upgrade_finalize_changes_all_partitions_and_ends_rollback() {
    let setup = ClusterSetup::<Raft>::new("bank", [1])
        .config(NodeConfig::default().manual_finalize(true))
        .for_hosts();
    let host = setup.start_host(1);
    let (old, _listener, endpoint) = open::<4>(&host).await;
    old.ready().await.unwrap();
    run_until(&endpoint, "status", "Version 4 is agreed.").await;
    old.shutdown().await;

    let (new, _listener, endpoint) = open::<5>(&host).await;
    let pending = "Version 4 is agreed. All members run version 5, and can still roll back.";
    run_until(&endpoint, "upgrade", pending).await;
    let refusal = new.propose("a".into()).await.unwrap_err().to_string();
    assert!(refusal.contains("upgrade finalize"), "{refusal}");
    run_until(&endpoint, "upgrade finalize", "add --yes").await;
    let of_group = "--group 1000000 upgrade finalize --yes";
    run_until(&endpoint, of_group, "leave out --group").await;
    let done = run_until(&endpoint, "upgrade finalize --yes", "Version 5 is agreed.").await;
    assert_eq!(done.0, 0, "{}", done.1);
    for key in ["a", "z"] {
        assert_eq!(new.propose(key.into()).await, Ok(()));
    }
    new.shutdown().await;

    let builder = Partitions::<Program<4>>::open(&host);
    let _old = builder.hosts([1]).by_range(["m"]).start().unwrap();
    let ended = host.run_until(tokio::time::sleep(std::time::Duration::from_secs(120)));
    let cause = ended.await.unwrap_err().to_string();
    assert!(cause.contains("start it with version 5"), "{cause}");
}
