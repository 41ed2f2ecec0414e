//! Tests of streams and leases while members lose their leader.

use std::net::SocketAddr;
use std::time::Duration;

use futures::{StreamExt, stream};
use prost::Message;
use quorate::local::{LocalNetwork, MemoryLog};
use quorate::{Node, NodeConfig, Raft};
use quorate_coordination::{Done, LeaseId};
use quorate_etcd::wire::v3electionpb::LeaderRequest;
use quorate_etcd::wire::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseLeasesRequest,
    LeaseLeasesResponse, WatchRequest,
};
use quorate_etcd::{Server, ServerConfig, State};
use quorate_tests::virtual_clock::{VirtualClock, inline_config};
use quorate_tests::wait::eventually;
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Endpoint;
use tonic::{Code, Request, Status, Streaming};
use tonic_prost::ProstCodec;

const TIMEOUT: Duration = Duration::from_secs(60);
const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
/// An election timeout for servers that end their streams soon.
pub(super) const SHORT_ELECTION: Duration = Duration::from_millis(100);

/// A member in this process.
pub(super) struct Member {
    pub(super) node: Node<State>,
    pub(super) address: SocketAddr,
    server: Server,
}

/// Starts three members, and waits for their leader. No request times out during a test. Only the
/// servers get `election_timeout`.
pub(super) async fn start(election_timeout: Duration) -> (LocalNetwork, Vec<Member>) {
    let network = LocalNetwork::new();
    let config = ServerConfig::default().election_timeout(election_timeout);
    let mut members = Vec::new();
    for id in 1..=3_u64 {
        let state = State::default();
        let watches = state.watches();
        let node = Node::builder("calls", id, 1..=3_u64, state)
            .engine::<Raft>()
            .config(NodeConfig::default().request_timeout(5 * TIMEOUT))
            .storage(MemoryLog::new())
            .transport(network.transport(id))
            .start()
            .unwrap();
        let server = Server::with_config(node.clone(), watches, &config).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        members.push(Member {
            node,
            address: listener.local_addr().unwrap(),
            server: server.clone(),
        });
        tokio::spawn(async move { server.accept(listener).await });
    }
    for member in &members {
        member.node.wait_for_leader().await.unwrap();
    }
    (network, members)
}

impl Member {
    /// Starts a call with one request message. A stream of renewals stays open, as a client's does.
    async fn open<Q, A>(
        &self,
        method: &'static str,
        message: Q,
        needs_leader: bool,
    ) -> Result<Streaming<A>, Status>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let endpoint = Endpoint::from_shared(format!("http://{}", self.address)).unwrap();
        let mut client = Grpc::new(endpoint.connect().await.unwrap());
        client.ready().await.unwrap();
        let mut requests = stream::iter([message]).boxed();
        if method == KEEP_ALIVE {
            requests = requests.chain(stream::pending()).boxed();
        }
        let mut request = Request::new(requests);
        if needs_leader {
            let metadata = request.metadata_mut();
            metadata.insert("hasleader", "true".parse().unwrap());
        }
        let path = PathAndQuery::from_static(method);
        let opened = client.streaming(request, path, ProstCodec::default());
        Ok(timeout(TIMEOUT, opened).await.unwrap()?.into_inner())
    }

    /// Opens a stream that requires a leader, and ignores the fields of its responses.
    async fn open_with_leader<Q>(&self, method: &'static str, message: Q) -> Streaming<()>
    where
        Q: Message + Clone + 'static,
    {
        eventually(method, async || {
            self.open::<_, ()>(method, message.clone(), true).await
        })
        .await
    }

    async fn call<Q, A>(&self, method: &'static str, message: Q) -> A
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let mut responses = self.open::<Q, A>(method, message, false).await.unwrap();
        responses.message().await.unwrap().unwrap()
    }

    /// Grants a lease, and returns its TTL.
    async fn grant(&self, id: i64, ttl: i64) -> i64 {
        let grant = LeaseGrantRequest { ttl, id };
        let granted: LeaseGrantResponse = self.call("/etcdserverpb.Lease/LeaseGrant", grant).await;
        granted.ttl
    }
}

fn assert_no_leader(status: &Status) {
    assert_eq!(
        (status.code(), status.message()),
        (Code::Unavailable, "etcdserver: no leader")
    );
}

async fn assert_ends_without_leader(mut responses: Streaming<()>) {
    let end = timeout(TIMEOUT, responses.message()).await.unwrap();
    assert_no_leader(&end.unwrap_err());
}

#[tokio::test]
async fn streams_that_require_leader_end_at_isolated_member() {
    let (network, members) = start(SHORT_ELECTION).await;
    let member = &members[0];
    let renewal = LeaseKeepAliveRequest { id: 1 };
    let mut renewals = member.open_with_leader(KEEP_ALIVE, renewal).await;
    let mut health = member
        .open_with_leader("/grpc.health.v1.Health/Watch", ())
        .await;
    let watch = member
        .open_with_leader("/etcdserverpb.Watch/Watch", WatchRequest::default())
        .await;
    let election = LeaderRequest { name: "e".into() };
    let observe = member
        .open_with_leader("/v3electionpb.Election/Observe", election)
        .await;
    renewals.message().await.unwrap().unwrap();
    health.message().await.unwrap().unwrap();
    network.isolate(member.node.id());
    for responses in [renewals, health, watch, observe] {
        assert_ends_without_leader(responses).await;
    }
}

#[tokio::test]
async fn pending_renewal_at_isolated_member_fails_before_its_deadline() {
    let (network, members) = start(SHORT_ELECTION).await;
    network.isolate(members[0].node.id());
    let renewal = LeaseKeepAliveRequest { id: 1 };
    let renewals = members[0].open(KEEP_ALIVE, renewal, false).await;
    assert_ends_without_leader(renewals.unwrap()).await;
}

#[tokio::test]
async fn renewals_at_starting_member_are_refused_without_waiting() {
    let (_network, members) = start(TIMEOUT).await;
    let directory = tempfile::tempdir().unwrap();
    let accounts = directory.path().join("accounts");
    members[0].server.hold_requests(accounts);
    let renewal = LeaseKeepAliveRequest { id: 1 };
    let refused = members[0].open::<_, ()>(KEEP_ALIVE, renewal, true).await;
    assert_no_leader(&refused.unwrap_err());
}

/// Starts three members without ports, on tokio's paused time.
fn start_in_virtual_time(network: &LocalNetwork) -> [Node<State>; 3] {
    let clock = VirtualClock::begin();
    [1, 2, 3_u64].map(|id| {
        let state = State::default();
        let watches = state.watches();
        let node = Node::builder("calls", id, 1..=3_u64, state)
            .engine::<Raft>()
            .config(inline_config())
            .storage(MemoryLog::new())
            .transport(network.transport(id))
            .clock(clock.clone())
            .start()
            .unwrap();
        // The server's background tasks run until the node stops.
        drop(Server::new(node.clone(), watches));
        node
    })
}

/// Renews `lease`. Returns false if the lease has ended.
async fn renew(node: &Node<State>, lease: LeaseId) -> bool {
    let renewal = quorate_coordination::Command::Renew(vec![lease]);
    match node.propose(renewal.into()).await.unwrap().unwrap() {
        Done::Renewed { ttls_seconds, .. } => ttls_seconds != [0],
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn lease_whose_ttl_ends_during_election_survives_and_later_ends_on_time() {
    for left_ms in [100, 400, 700] {
        let network = LocalNetwork::new();
        let nodes = start_in_virtual_time(&network);
        // The members agree on their version, and the first leader is no longer new.
        sleep(Duration::from_secs(20)).await;
        let leader = nodes[0].wait_for_leader().await.unwrap();
        let follower = nodes.iter().find(|node| node.id() != leader).unwrap();
        let lease = LeaseId(1);
        let grant = quorate_coordination::Command::Grant {
            lease: Some(lease),
            ttl_seconds: 5,
        };
        for command in [quorate_coordination::Command::MEASURE, grant] {
            follower.propose(command.into()).await.unwrap().unwrap();
        }
        sleep(Duration::from_millis(5000 - left_ms)).await;
        network.isolate(leader);
        sleep(Duration::from_secs(4)).await;
        assert!(renew(follower, lease).await, "{left_ms} ms were left");
        // The lease clock alone would end the lease after 5.7 s.
        sleep(Duration::from_millis(5500)).await;
        assert!(!renew(follower, lease).await, "{left_ms} ms were left");
        quorate_tests::stop(nodes).await;
    }
}

#[tokio::test(start_paused = true)]
async fn new_leader_extends_only_leases_that_are_about_to_end() {
    let network = LocalNetwork::new();
    let nodes = start_in_virtual_time(&network);
    // A first leader that is still new would use up the one extension of a lease.
    sleep(Duration::from_secs(20)).await;
    let leader = nodes[0].wait_for_leader().await.unwrap();
    let follower = nodes.iter().find(|node| node.id() != leader).unwrap();
    let (short, long) = (LeaseId(1), LeaseId(2));
    let grant = |lease, ttl_seconds| quorate_coordination::Command::Grant {
        lease: Some(lease),
        ttl_seconds,
    };
    let measure = quorate_coordination::Command::MEASURE;
    for command in [measure, grant(short, 15), grant(long, 30)] {
        follower.propose(command.into()).await.unwrap().unwrap();
    }
    sleep(Duration::from_secs(8)).await;
    let transfer = follower.transfer_leadership(Some(follower.id()));
    transfer.await.unwrap();
    sleep(Duration::from_secs(12)).await;
    assert!(renew(follower, short).await, "it had 7 s left");
    sleep(Duration::from_secs(13)).await;
    assert!(!renew(follower, long).await, "it had 22 s left");
    quorate_tests::stop(nodes).await;
}

/// Cuts off the leader for 4 s, and lets all members work for another 2 s.
async fn fail_over(network: &LocalNetwork, node: &Node<State>) {
    network.isolate(node.wait_for_leader().await.unwrap());
    sleep(Duration::from_secs(4)).await;
    network.heal();
    sleep(Duration::from_secs(2)).await;
}

#[tokio::test(start_paused = true)]
async fn repeated_failovers_extend_lease_once_between_two_renewals() {
    let network = LocalNetwork::new();
    let nodes = start_in_virtual_time(&network);
    sleep(Duration::from_secs(20)).await;
    let node = &nodes[0];
    let lease = LeaseId(1);
    let grant = quorate_coordination::Command::Grant {
        lease: Some(lease),
        ttl_seconds: 15,
    };
    for command in [quorate_coordination::Command::MEASURE, grant] {
        node.propose(command.into()).await.unwrap().unwrap();
    }
    // Each renewal comes 24 s after the previous renewal, so each needs an extension.
    for round in 0..2 {
        sleep(Duration::from_secs(12)).await;
        for _ in 0..2 {
            fail_over(&network, node).await;
        }
        assert!(renew(node, lease).await, "round {round}");
    }
    for _ in 0..7 {
        fail_over(&network, node).await;
    }
    assert!(!renew(node, lease).await, "the lease lives after 42 s");
    quorate_tests::stop(nodes).await;
}

#[tokio::test]
async fn leases_outlast_an_election_and_are_listed_by_expiry() {
    let (_network, members) = start(Duration::from_secs(101)).await;
    let member = &members[0];
    for (id, ttl) in [(1, 9000), (4, 3000), (3, 3000)] {
        assert_eq!(member.grant(id, ttl).await, ttl);
    }
    assert_eq!(member.grant(2, 5).await, 152);
    let method = "/etcdserverpb.Lease/LeaseLeases";
    let listed: LeaseLeasesResponse = member.call(method, LeaseLeasesRequest {}).await;
    let ids: Vec<_> = listed.leases.iter().map(|lease| lease.id).collect();
    assert_eq!(ids, [2, 4, 3, 1]);
}
