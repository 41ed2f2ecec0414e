//! Remote clients on real sockets, with hosts in this process.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use ::quorate_tests::ClusterSetup;
use ::quorate_tests::authority::Authority;
use ::quorate_tests::wait::Wait;
use bytes::Bytes;
use futures::future::{join, join_all};
use quorate::{Host, Raft};
use quorate_client::{
    AdminClient, ClientAccess, ClientCredentials, ClientListener, ClientListenerConfig, ClientTls,
    Endpoint, Extension, ExtensionClient, ExtensionRequest, ListenerTls, Permission, Remote,
    Request as GroupRequest, Secret,
};
use quorate_consensus_api::{GroupId, NodeId, Payload, SessionOp};
use quorate_node::{IdempotencyKey, ReadLevel, SharedMemoryLog};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};

use super::actors::all_keys;
use super::changed_types::{RETYPED, Signed};
use super::table::{Append, INTERNAL, Lookup, Table};
use crate::admin::protocol::{AdminRequest, RestoreStep};
use crate::remote::protocol::{Operation, Request, Response};
use crate::shard::once::RequestId;
use crate::{
    Error, Key, KeyRange, Map, Partitions, PartitionsAdmin, RemoteConfig, RemotePartitions, Span,
};

/// A timeout that does not expire even on a slow machine.
const LONG: Duration = Duration::from_secs(200);
const POLL: Duration = Duration::from_millis(20);
const WAIT: Wait = Wait {
    timeout: LONG,
    interval: POLL,
};

struct Member {
    host: Host<Raft>,
    partitions: Partitions<Table>,
    listener: ClientListener,
}

/// Hosts 1 to 3, with ranges that are cut at "i". Further hosts join.
struct ListeningHosts {
    setup: ClusterSetup<Raft, SharedMemoryLog>,
    access: ClientAccess,
    members: BTreeMap<u64, Member>,
}

impl ListeningHosts {
    async fn start(access: ClientAccess) -> Self {
        let setup = ClusterSetup::new("table", 1..=3).for_hosts();
        let mut cluster = Self {
            setup,
            access,
            members: BTreeMap::new(),
        };
        for id in 1..=3 {
            cluster.start_host(id).await;
        }
        cluster.members[&1].partitions.ready().await.unwrap();
        cluster
    }

    async fn start_host(&mut self, id: u64) {
        let host = self.setup.start_host(id);
        let builder = Partitions::open(&host);
        let partitions = if id > 3 {
            builder.join()
        } else {
            builder.hosts(1..=3).by_range(["i"])
        }
        .start()
        .unwrap();
        let listener = partitions
            .listen("127.0.0.1:0", self.access.clone())
            .await
            .unwrap();
        self.members.insert(
            id,
            Member {
                host,
                partitions,
                listener,
            },
        );
    }

    fn address(&self, id: u64) -> String {
        self.members[&id].listener.local_addr().to_string()
    }

    /// Connects a client that knows only host 1.
    async fn connect(
        &self,
        credentials: ClientCredentials,
    ) -> Result<RemotePartitions<Table>, Error> {
        let config = RemoteConfig::default()
            .request_timeout(LONG)
            .refresh_interval(5 * POLL);
        RemotePartitions::builder("table", [self.address(1)])
            .credentials(credentials)
            .config(config)
            .connect()
            .await
    }
}

/// Retries an idempotent change, because a slow machine may hold an election at any time.
async fn retry(change: impl AsyncFn() -> Result<(), Error>) {
    while let Err(error) = change().await {
        assert!(
            matches!(
                error,
                Error::OutcomeUnknown { .. } | Error::Unavailable { .. }
            ),
            "{error}"
        );
        sleep(POLL).await;
    }
}

fn secret(byte: u8) -> Secret {
    Secret::new([byte; 32]).unwrap()
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(
    outcome: Result<T, impl ToString + std::fmt::Debug>,
    words: &str,
) {
    let error = outcome.unwrap_err().to_string();
    assert!(
        error.contains(words) && error.contains("it did not happen"),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn internal_command_is_refused_only_from_remote_clients() {
    let cluster = ListeningHosts::start(ClientAccess::default()).await;
    let client = cluster.connect(ClientCredentials::default()).await.unwrap();
    let append = |value| Append(vec!["a".into()], value);
    assert_refused(client.propose(append(INTERNAL)).await, "is internal");
    assert_refused(
        client.propose_at_most_once(append(INTERNAL)).await,
        "is internal",
    );
    assert_eq!(client.propose(append(1)).await, Ok(0));
    let partitions = &cluster.members[&1].partitions;
    retry(async || partitions.propose(append(INTERNAL)).await.map(drop)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn command_with_large_decoded_size_is_refused() {
    let cluster = ListeningHosts::start(ClientAccess::default()).await;
    let client = cluster.connect(ClientCredentials::default()).await.unwrap();
    let keys = vec![Key::default(); (64 << 20) / size_of::<Key>() + 1];
    let refused = client.propose(Append(keys, 1)).await;
    assert_refused(refused, "67108864 bytes of memory");
    assert_eq!(client.propose(Append(vec![Key::default()], 1)).await, Ok(0));
}

/// Each key has a counter: its writer appends 0, 1, 2 and so on, and each response must be the
/// value itself.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn remote_counters_across_splits_moves_and_kills_count_once() {
    let mut cluster = ListeningHosts::start(ClientAccess::default()).await;
    let client = cluster.connect(ClientCredentials::default()).await.unwrap();
    let is_over = AtomicBool::new(false);
    let written = AtomicUsize::new(0);
    let count = async |key: Key| {
        let mut next = 0;
        while !is_over.load(Relaxed) {
            assert_eq!(
                client.propose(Append(vec![key.clone()], next as u64)).await,
                Ok(next)
            );
            next += 1;
            written.fetch_add(1, Relaxed);
            sleep(POLL).await;
        }
        (key, (0..next as u64).collect::<Vec<_>>())
    };
    let progress = async || {
        let before = written.load(Relaxed);
        WAIT.until("more writes", async || written.load(Relaxed) > before + 16)
            .await;
    };
    let operate = async {
        let operator = cluster.members[&2].partitions.clone();
        retry(async || operator.split("e").await).await;
        cluster.start_host(4).await;
        retry(async || operator.add_host(4, "").await).await;
        WAIT.until("the client reaches the hosts", async || {
            client.reachable_hosts().len() == 4
        })
        .await;
        // A closed listener breaks its connections, whose commands are in flight.
        for id in [2, 3, 4] {
            progress().await;
            let member = cluster.members.get_mut(&id).unwrap();
            member.listener = member
                .partitions
                .listen("127.0.0.1:0", ClientAccess::default())
                .await
                .unwrap();
        }
        retry(async || operator.split("m").await).await;
        // Host 1 is the only address that the client was given.
        let Member { host, listener, .. } = cluster.members.remove(&1).unwrap();
        WAIT.until("the client reaches the hosts", async || {
            client.reachable_hosts().len() == 4
        })
        .await;
        host.shutdown().await;
        progress().await;
        retry(async || operator.drain(1).await).await;
        retry(async || operator.run(&operator.plan().await?).await).await;
        retry(async || operator.settled().await).await;
        retry(async || operator.remove_host(1).await).await;
        drop(listener);
        progress().await;
        WAIT.until("the client forgets host 1", async || {
            client.reachable_hosts() == [2, 3, 4].map(NodeId) && client.map().hosts().count() == 3
        })
        .await;
        let admin = crate::internal::remote_admin(&client).unwrap();
        WAIT.until("a report through the new addresses", async || {
            admin.report().await
        })
        .await;
        is_over.store(true, Relaxed);
    };
    let (expected, ()) = join(join_all(all_keys().step_by(2).map(count)), operate).await;

    let parts = client
        .scan(KeyRange::all(), |span| {
            Lookup::Rows(span.range().unwrap().clone())
        })
        .await
        .unwrap();
    assert_eq!(parts.len(), 4);
    assert_eq!(parts.into_iter().flatten().collect::<Vec<_>>(), expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn remote_client_with_tls_has_permission_of_its_credential() {
    let authority = Authority::default();
    let writers = Authority::named("writers");
    let [certificate, key] = authority.issue(&["127.0.0.1"]);
    let tls = ListenerTls::from_pem(&certificate, &key)
        .unwrap()
        .admit_pem(Permission::Write, &writers.pem());
    let access = ClientAccess::default()
        .tls(tls.unwrap())
        .secret(Permission::Read, secret(1));
    let cluster = ListeningHosts::start(access.secret(Permission::Administer, secret(2))).await;
    let tls = ClientTls::from_pem(&authority.pem()).unwrap();
    let [certificate, key] = writers.issue(&["writer"]);
    let with_secret = |byte| ClientCredentials::from(tls.clone()).secret(secret(byte));

    let writer = cluster
        .connect(
            tls.clone()
                .certificate_pem(&certificate, &key)
                .unwrap()
                .into(),
        )
        .await
        .unwrap();
    let reader = cluster.connect(with_secret(1)).await.unwrap();
    let operator = cluster.connect(with_secret(2)).await.unwrap();
    let permissions = [&reader, &writer, &operator].map(RemotePartitions::permission);
    assert_eq!(
        permissions,
        [Permission::Read, Permission::Write, Permission::Administer]
    );
    let append = |value| Append(vec!["a".into()], value);
    assert_refused(reader.propose(append(1)).await, "may read, not write");
    assert_refused(
        reader.propose_at_most_once(append(2)).await,
        "may read, not write",
    );
    assert_eq!(
        (
            writer.propose(append(3)).await,
            operator.propose(append(4)).await
        ),
        (Ok(0), Ok(1))
    );
    assert_eq!(
        reader.query(Lookup::Last("a".into())).await.unwrap()[&Key::from("a")],
        [4]
    );
    reader.query_stale(Lookup::Last("a".into())).await.unwrap();
    WAIT.until("the reader reaches the hosts", async || {
        reader.reachable_hosts().len() == 3
    })
    .await;

    assert_refused(
        cluster.connect(with_secret(3)).await,
        "does not accept the client's secret",
    );
    assert_refused(
        cluster.connect(tls.clone().into()).await,
        "asks for a secret or a certificate",
    );
    assert_refused(cluster.connect(secret(1).into()).await, "demands TLS");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn managed_groups_report_status_and_refuse_bypass() {
    let cluster =
        ListeningHosts::start(ClientAccess::default().anonymous(Permission::Administer)).await;
    let admin = AdminClient::remote("table", [cluster.address(1)], None);
    let groups = admin.groups().await.remove(0).1.unwrap();
    assert!(
        groups.len() == 3 && groups.iter().all(|group| group.role.is_some()),
        "{groups:?}"
    );
    let health = admin.health().await.unwrap();
    assert_eq!(health.members[0].client_address, Some(cluster.address(1)));

    for group in [GroupId::ZERO, Map::FIRST_GROUP] {
        let admin = admin.in_group(group);
        let remote = Remote::new("table", cluster.address(1)).in_group(group);
        assert_eq!(
            admin
                .statuses()
                .await
                .remove(0)
                .1
                .unwrap()
                .membership
                .voters()
                .len(),
            3
        );
        let query = GroupRequest::Query {
            level: ReadLevel::Linearizable,
            query: Bytes::new(),
        };
        let open = GroupRequest::Session {
            op: SessionOp::Open { idle_max_ms: 1000 },
            command: Bytes::new(),
        };
        let outcomes = [
            remote.ask(query).await.map(drop),
            remote.ask(open).await.map(drop),
            admin.add_learner(9, "").await,
            admin.promote(3).await,
            admin.remove(3).await,
            admin.force_remove(3).await,
            admin.set_address(3, "elsewhere:1").await,
        ];
        outcomes
            .into_iter()
            .for_each(|outcome| assert_refused(outcome, "would bypass the extension"));
    }
    let other_host = cluster.members[&2]
        .partitions
        .serve(&cluster.members[&1].listener);
    assert_refused(other_host, "belongs to host 1 of table, not to host 2");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn remote_client_with_unreachable_hosts_uses_any_host() {
    let mut cluster = ListeningHosts::start(ClientAccess::default()).await;
    // Hosts 2 and 3 advertise a port that accepts connections and never responds.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    for Member {
        host,
        partitions,
        listener,
    } in cluster.members.values_mut().skip(1)
    {
        let config = ClientListenerConfig::default()
            .advertised_address(Some(silent.local_addr().unwrap().to_string()));
        *listener = config
            .serve_host(
                TcpListener::bind("127.0.0.1:0").await.unwrap(),
                host,
                ClientAccess::default(),
            )
            .unwrap();
        partitions.serve(listener).unwrap();
    }
    let client = cluster.connect(ClientCredentials::default()).await.unwrap();
    silent.set_nonblocking(true).unwrap();
    let silent = TcpListener::from_std(silent).unwrap();
    let _probe = timeout(LONG, silent.accept())
        .await
        .expect("the client probes the advertised address");
    for key in all_keys() {
        assert_eq!(client.propose(Append(vec![key], 1)).await, Ok(0));
    }
    assert!(client.reachable_hosts().iter().all(|host| host.0 == 1));

    assert_eq!(
        client
            .propose(Append(vec!["a".into(), "z".into()], 2))
            .await,
        Err(Error::Apart)
    );
    assert_eq!(client.group_by_partition(all_keys(), Key::as_ref).len(), 2);
    assert_refused(client.propose(Append(Vec::new(), 3)).await, "names no key");
    assert_refused(
        client
            .propose(Append(vec![vec![0; 40 << 20].into()], 4))
            .await,
        "over the limit",
    );
}

/// A request of a later version.
#[derive(Serialize, Deserialize)]
struct LaterRequest(Option<()>, Option<GroupId>, u8);

impl ExtensionRequest for LaterRequest {
    const EXTENSION: &'static str = Request::EXTENSION;
    type Response = Response;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn host_refuses_unknown_requests_and_other_clusters() {
    let cluster = ListeningHosts::start(ClientAccess::default()).await;
    let other = ListeningHosts::start(ClientAccess::default()).await;
    let later = ExtensionClient::new("table", [cluster.address(1)], ClientCredentials::default());
    for _ in 0..2 {
        assert_refused(
            later.call(&LaterRequest(None, None, 100)).await,
            "upgrade the member",
        );
    }

    let cluster_id = |cluster: &ListeningHosts| {
        cluster.members[&1]
            .partitions
            .context()
            .map_replica()
            .cluster_id()
    };
    WAIT.until("both clusters have IDs", async || {
        cluster_id(&cluster).is_some() && cluster_id(&other).is_some()
    })
    .await;
    let client = ExtensionClient::new("table", [cluster.address(1)], ClientCredentials::default());
    for operation in [Operation::Addresses, Operation::Describe { known_epoch: 0 }] {
        let request = Request {
            cluster: cluster_id(&other),
            group: None,
            operation,
        };
        assert_refused(
            client.call(&request).await.unwrap().outcome,
            "or create a new client",
        );
    }

    let config = ClientListenerConfig::default();
    let bare = config
        .serve_host(
            TcpListener::bind("127.0.0.1:0").await.unwrap(),
            &cluster.members[&1].host,
            ClientAccess::default(),
        )
        .unwrap();
    let builder = RemotePartitions::<Table>::builder("table", [bare.local_addr().to_string()]);
    assert_refused(builder.connect().await, "does not serve \"partitions\"");
    let admin = |addresses: &[String]| {
        PartitionsAdmin::remote("table", addresses, ClientCredentials::default())
    };
    let addresses = [bare.local_addr().to_string(), cluster.address(1)];
    assert_refused(
        admin(&addresses[..1]).report().await,
        "the endpoint serves no partitions",
    );
    assert_eq!(admin(&addresses[..1]).is_partitioned().await, Ok(false));
    assert_eq!(admin(&addresses).is_partitioned().await, Ok(true));
}

/// An admin request whose response is empty, so that the client cannot decode it.
#[derive(Serialize, Deserialize)]
struct GarbledRequest(AdminRequest);

impl ExtensionRequest for GarbledRequest {
    const EXTENSION: &'static str = AdminRequest::EXTENSION;
    type Response = ();
}

/// An admin service whose responses are lost.
struct GarbledService;

impl Extension for GarbledService {
    type Request = GarbledRequest;

    fn request_bytes_max(&self) -> usize {
        1024
    }

    fn permission(&self, _: &GarbledRequest) -> Permission {
        Permission::Read
    }

    async fn handle(&self, _: GarbledRequest, _: Permission) {}
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn admin_import_without_response_has_unknown_outcome() {
    let cluster = ListeningHosts::start(ClientAccess::default()).await;
    cluster.members[&1].listener.add_extension(GarbledService);
    let admin =
        PartitionsAdmin::remote("table", [cluster.address(1)], ClientCredentials::default());
    let step = RestoreStep::Begin(Span::Range(KeyRange::all()));
    let error = admin
        .call::<bool>(AdminRequest::Import { id: 1, step })
        .await
        .unwrap_err();
    assert!(error.may_have_happened(), "{error}");
    assert_refused(admin.report().await, "does not decode");
}

#[test]
fn remote_requests_have_stable_bytes() {
    let span = Some(Span::Range(KeyRange::new("a", "b")));
    let id = RequestId {
        client: 1,
        sequence: 2,
        acknowledged: 3,
        issued_ms: 4,
    };
    let command = Bytes::from_static(b"c");
    let cases: [(_, &[u8]); 5] = [
        (Operation::Describe { known_epoch: 9 }, b"\0\x01\x07\0\x09"),
        (Operation::Addresses, b"\0\x01\x07\x01"),
        (
            Operation::Query {
                is_stale: true,
                span,
                query: command.clone(),
            },
            b"\0\x01\x07\x02\x01\x01\0\x01a\x01\x01b\x01c",
        ),
        (Operation::Command(command.clone()), b"\0\x01\x07\x03\x01c"),
        (
            Operation::CommandOnce { id, command },
            b"\0\x01\x07\x04\x01\x02\x03\x04\x01c",
        ),
    ];
    for (operation, bytes) in cases {
        assert_eq!(
            Request {
                cluster: None,
                group: Some(GroupId(7)),
                operation
            }
            .into_bytes()
            .unwrap(),
            bytes
        );
    }
    let response = Response {
        epoch: 9,
        leader: Some(NodeId(2)),
        outcome: Err(Error::Apart),
    };
    assert_eq!(response.into_bytes().unwrap(), &b"\x09\x01\x02\x01\0"[..]);
}

impl ListeningHosts {
    /// Stops hosts 2 and 3, and recovers the map and the partitions from host 1.
    async fn recover_from_host_1(&mut self) {
        let operator = self.members[&1].partitions.clone();
        retry(async || operator.caught_up().await).await;
        for id in [2, 3] {
            self.members.remove(&id).unwrap().host.shutdown().await;
        }
        retry(async || {
            operator
                .unsafe_recover(&operator.plan_recovery([2, 3]).await?)
                .await
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recovered_map_keeps_client_addresses_and_running_clients() {
    let mut cluster = ListeningHosts::start(ClientAccess::default()).await;
    let client = cluster.connect(ClientCredentials::default()).await.unwrap();
    assert_eq!(client.propose(Append(vec!["a".into()], 1)).await, Ok(0));
    let old_id = cluster.members[&1]
        .partitions
        .context()
        .map_replica()
        .cluster_id();
    cluster.recover_from_host_1().await;

    let map_replica = cluster.members[&1].partitions.context().map_replica();
    assert!(
        old_id.is_some()
            && map_replica
                .cluster_id()
                .is_some_and(|id| Some(id) != old_id)
    );
    assert_eq!(
        map_replica.health_report().await.unwrap().client_address,
        Some(cluster.address(1))
    );
    assert_eq!(client.propose(Append(vec!["a".into()], 2)).await, Ok(1));
    let stale = ExtensionClient::new("table", [cluster.address(1)], ClientCredentials::default());
    let request = Request {
        cluster: old_id,
        group: None,
        operation: Operation::Addresses,
    };
    assert_refused(
        stale.call(&request).await.unwrap().outcome,
        "lacks the new cluster ID",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn client_with_changed_type_is_refused() {
    let cluster = ListeningHosts::start(ClientAccess::default()).await;
    let builder = RemotePartitions::<Signed>::builder("table", [cluster.address(1)]);
    let config = RemoteConfig::default().request_timeout(LONG);
    assert_refused(builder.config(config).connect().await.map(drop), RETYPED);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn command_with_key_is_applied_once_for_clients_and_hosts() {
    let cluster = ListeningHosts::start(ClientAccess::default()).await;
    let client = cluster.connect(ClientCredentials::default()).await.unwrap();
    let host = &cluster.members[&2].partitions;
    let key = IdempotencyKey::new("order-1").unwrap();
    let command = |value| Append(vec!["j".into(), "p".into()], value);
    assert_eq!(
        client
            .propose_with_key(&key, command(1))
            .await
            .unwrap()
            .response,
        0
    );
    // The retries find the key, although the split separates the keys of the command.
    host.split("m").await.unwrap();
    let of_client = client.propose_with_key(&key, command(1)).await.unwrap();
    let of_host = host.propose_with_key(&key, command(1)).await.unwrap();
    for retry in [of_client, of_host] {
        assert_eq!((retry.response, retry.is_replayed), (0, true));
    }
    assert_eq!(
        client.propose_with_key(&key, command(2)).await,
        Err(Error::KeyReused)
    );
}
