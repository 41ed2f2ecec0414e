//! Remote reads whose callers have stopped waiting.

use std::io::Read;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use bytes::Bytes;
use quorate::client::{
    ClientCredentials, ClientRequest, Endpoint, Extension, ExtensionClient, ExtensionRequest,
    Permission, Remote,
};
use quorate::config::ClientListenerConfig;
use quorate::engine::Engine;
use quorate::machine::{Failure, Index, Payload, SerdeSnapshot};
use quorate::{ApplyContext, ClientListener, Error, Node, Queryable, ReadLevel, StateMachine};
use quorate_lock::lock;
use quorate_tests::wait::eventually;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use crate::services::site::Site;

const LOCAL: ReadLevel = ReadLevel::AtLeast(Index::ZERO);

/// The IDs of the queries that a member has decoded.
static DECODED: Mutex<Vec<u64>> = Mutex::new(Vec::new());

/// A query with an ID that is unique in this process.
#[derive(Serialize, Deserialize)]
#[serde(from = "u64")]
struct Traced(u64);

impl From<u64> for Traced {
    fn from(id: u64) -> Self {
        lock(&DECODED).push(id);
        Self(id)
    }
}

/// A state that counts the queries that have run.
#[derive(Default)]
struct Counting(AtomicU64);

impl StateMachine for Counting {
    type Command = ();
    type Response = ();
    type Snapshot = SerdeSnapshot<()>;

    fn apply(&mut self, _: ApplyContext, (): ()) {}

    fn snapshot(&self) -> Self::Snapshot {
        SerdeSnapshot(())
    }

    fn restore(&mut self, _: &mut dyn Read) -> Result<(), Failure> {
        Ok(())
    }

    fn proofread(_: u32, _: &mut dyn Read) -> Result<(), Failure> {
        Ok(())
    }
}

impl Queryable for Counting {
    type Query = Traced;
    type Answer = u64;

    fn query(&self, _: Traced) -> u64 {
        self.0.fetch_add(1, SeqCst)
    }
}

async fn serve<E: Engine>(
    site: &Site,
    config: ClientListenerConfig,
) -> (Node<Counting>, ClientListener) {
    let node = site.start_with::<E, _>(1, Counting::default());
    let node = node.await.unwrap();
    node.read(|_| ()).await.unwrap();
    let listener = config.open("127.0.0.1:0", node.clone()).await.unwrap();
    (node, listener)
}

/// Sends a query, and drops its future once the member has decoded it.
async fn abandon_query(remote: &Remote) {
    static NEXT_ID: AtomicU64 = AtomicU64::new(0);
    let id = NEXT_ID.fetch_add(1, SeqCst);
    let query = id.into_bytes().unwrap();
    let is_decoded = async || lock(&DECODED).contains(&id);
    tokio::select! {
        reply = remote.ask(ClientRequest::Query { level: LOCAL, query }) => panic!("{reply:?}"),
        () = eventually("the member has the query", is_decoded) => {}
    }
}

/// Returns whether the member refuses an invalid query, for which it needs no state machine.
async fn responds(remote: &Remote) -> bool {
    let query = Bytes::new();
    let reply = remote.ask(ClientRequest::Query {
        level: LOCAL,
        query,
    });
    matches!(reply.await, Err(Error::Refused { .. }))
}

/// Runs `abandon` while the state machine is blocked, and asserts that no query runs afterwards.
async fn assert_no_query_runs(node: Node<Counting>, abandon: impl Future) {
    let (release, released) = mpsc::channel::<()>();
    let slow = node.read_at(LOCAL, move |_| released.recv());
    let _kept = abandon.await;
    release.send(()).unwrap();
    slow.await.unwrap().unwrap();
    assert_eq!(node.read(|state| state.0.load(SeqCst)).await, Ok(0));
    node.shutdown().await;
}

pub(crate) async fn dropped_remote_query_does_not_run<E: Engine>() {
    let site = Site::new(&[1]);
    let (node, listener) = serve::<E>(&site, ClientListenerConfig::default()).await;
    let remote = Remote::new("jobs", listener.local_addr().to_string());
    let abandon = async {
        for _ in 0..2 {
            abandon_query(&remote).await;
            // The question, the cancellation and its execution each take a round trip at most.
            for _ in 0..3 {
                assert!(responds(&remote).await);
            }
        }
    };
    assert_no_query_runs(node, abandon).await;
}

pub(crate) async fn query_of_closed_connection_at_request_limit_does_not_run<E: Engine>() {
    let mut site = Site::new(&[1]);
    // The deadline would end the query too.
    site.setup.config.request_timeout = Duration::from_secs(600);
    let config = ClientListenerConfig::default()
        .requests_max(1)
        .connections_max(1);
    let (node, listener) = serve::<E>(&site, config).await;
    let connect = || Remote::new("jobs", listener.local_addr().to_string());
    let abandon = async {
        abandon_query(&connect()).await;
        let is_admitted = async || responds(&connect()).await;
        eventually("the member has closed the connection", is_admitted).await;
    };
    assert_no_query_runs(node, abandon).await;
}

#[derive(Serialize, Deserialize)]
struct Hold {
    is_write: bool,
}

impl ExtensionRequest for Hold {
    const EXTENSION: &'static str = "hold";
    type Response = ();
}

/// An extension whose requests never end. Each request holds a permit until it is dropped.
struct Holding(Arc<Semaphore>);

impl Extension for Holding {
    type Request = Hold;

    fn request_bytes_max(&self) -> usize {
        1
    }

    fn permission(&self, request: &Hold) -> Permission {
        if request.is_write {
            Permission::Write
        } else {
            Permission::Read
        }
    }

    async fn handle(&self, request: Hold, _: Permission) {
        let _permits = self.0.acquire_many(1 + u32::from(request.is_write)).await;
        std::future::pending::<()>().await;
    }
}

pub(crate) async fn dropped_extension_read_ends_and_write_continues<E: Engine>() {
    let site = Site::new(&[1]);
    let (node, listener) = serve::<E>(&site, ClientListenerConfig::default()).await;
    let permits = Arc::new(Semaphore::new(3));
    listener.add_extension(Holding(permits.clone()));
    let address = listener.local_addr().to_string();
    let client = ExtensionClient::new("jobs", [address], ClientCredentials::default());
    for (is_write, free) in [(true, 1), (false, 0)] {
        let has_begun = async || permits.available_permits() == free;
        tokio::select! {
            reply = client.call(&Hold { is_write }) => panic!("{reply:?}"),
            () = eventually("the request has begun", has_begun) => {}
        }
    }
    eventually("the read has ended", async || {
        permits.available_permits() > 0
    })
    .await;
    assert_eq!(permits.available_permits(), 1);
    node.shutdown().await;
}
