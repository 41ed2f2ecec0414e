//! [`Writer`]: a client that writes numbered keys to any kind of program, and reads them back.

use std::collections::BTreeSet;
use std::error::Error as _;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use bytes::Bytes;
use quorate::client::{ClientReply, ClientRequest, Endpoint, Remote};
use quorate::config::ClientConfig;
use quorate::machine::Index;
use quorate::{Error, NodeId, ReadLevel};
use quorate_lock::lock;
use tokio::time::{sleep, timeout};
use tonic::Status;

use crate::Failure;
use crate::client::Client;
use crate::cluster::ComparedCluster;
use crate::program::Kind;
use crate::service::{CLUSTER, Keys, node_id};

/// A value that is large enough for a few writers to fill a thin link.
pub const VALUE: &[u8] = &[7; 16 << 10];
/// The time for which round robin skips a member without a connection: gRPC's first backoff.
const RECONNECT_BACKOFF: Duration = Duration::from_secs(1);

/// The latency of each write that a member has responded to with an error.
pub type Refusals = Arc<Mutex<Vec<Duration>>>;

/// A client of some members of a cluster. Clones share the connections.
#[derive(Clone)]
pub enum Writer {
    Etcd(Arc<RoundRobin>),
    Library(quorate::Client<Keys>),
}

impl Writer {
    /// Returns a client of the members on `hosts`, which waits for a member's response for at most
    /// `attempt_timeout`.
    pub async fn connect(
        cluster: &ComparedCluster,
        hosts: &[usize],
        attempt_timeout: Duration,
        refusals: &Refusals,
    ) -> Result<Self, Failure> {
        if cluster.program.kind == Kind::Library {
            let member = |&host: &usize| -> (NodeId, Arc<dyn Endpoint>) {
                let remote = Remote::new(CLUSTER, cluster.client_address(host));
                let refusals = refusals.clone();
                (node_id(host), Arc::new(Observed { remote, refusals }))
            };
            let config = ClientConfig::default().attempt_timeout(attempt_timeout);
            let client = quorate::Client::with_config(hosts.iter().map(member), config);
            return Ok(Self::Library(client));
        }
        let mut members = Vec::new();
        for &host in hosts {
            members.push(Member {
                client: Client::connect(&cluster.client_url(host)).await?,
                skipped_until: Mutex::new(Instant::now()),
            });
        }
        Ok(Self::Etcd(Arc::new(RoundRobin {
            members,
            turn: AtomicUsize::new(0),
            timeout: attempt_timeout,
            refusals: refusals.clone(),
        })))
    }

    /// Writes `key` with `VALUE`.
    pub async fn write(&self, key: u64) -> Result<(), Failure> {
        match self {
            Self::Etcd(client) => client.put(format!("k{key}")).await,
            Self::Library(client) => Ok(client.execute(&(key, Bytes::from_static(VALUE))).await?),
        }
    }

    /// Returns all keys. The read is linearizable unless `is_local` is true.
    pub async fn keys(&self, is_local: bool) -> Result<BTreeSet<u64>, Failure> {
        match self {
            Self::Etcd(client) => {
                let keys = client.pick().client.keys("k".."l", is_local);
                let number = |key: &Bytes| Ok(str::from_utf8(&key[1..])?.parse()?);
                let keys = timeout(client.timeout, keys).await??;
                keys.iter().map(number).collect()
            }
            Self::Library(client) if is_local => {
                Ok(client.query_at(ReadLevel::AtLeast(Index(0)), &()).await?)
            }
            Self::Library(client) => Ok(client.query(&()).await?),
        }
    }
}

/// Runs `work` on `host`, with a new client of the member on that host, until `work` succeeds.
pub fn retry_at<T: Send>(
    cluster: &ComparedCluster,
    host: usize,
    work: impl AsyncFn(Writer) -> Result<T, Failure> + Sync,
) -> Result<T, Failure> {
    let attempt = async || {
        let timeout = Duration::from_secs(2);
        work(Writer::connect(cluster, &[host], timeout, &Refusals::default()).await?).await
    };
    cluster.run_on(host, async || {
        loop {
            match attempt().await {
                Ok(result) => return Ok(result),
                Err(_) => sleep(Duration::from_millis(10)).await,
            }
        }
    })
}

/// Waits until every member has accepted a write of the key 0, and returns the leader's host.
pub fn wait_until_ready(cluster: &ComparedCluster) -> Result<usize, Failure> {
    cluster.leader()?;
    for host in 0..cluster.members.len() {
        retry_at(cluster, host, async |writer| writer.write(0).await)?;
    }
    cluster.leader()
}

/// The policy of etcd's Go client: requests rotate over the members that have a connection, even
/// over a member that is slow. A put that was sent is not retried.
pub struct RoundRobin {
    members: Vec<Member>,
    turn: AtomicUsize,
    timeout: Duration,
    refusals: Refusals,
}

struct Member {
    client: Client,
    skipped_until: Mutex<Instant>,
}

impl RoundRobin {
    fn pick(&self) -> &Member {
        let next = || &self.members[self.turn.fetch_add(1, Relaxed) % self.members.len()];
        (0..self.members.len())
            .map(|_| next())
            .find(|member| *lock(&member.skipped_until) <= Instant::now())
            .unwrap_or_else(next)
    }

    async fn put(&self, key: String) -> Result<(), Failure> {
        let member = self.pick();
        let sent = Instant::now();
        let Err(error) = timeout(self.timeout, member.client.put(key, VALUE)).await? else {
            return Ok(());
        };
        // A status that tonic derives from a transport error has that error as its source.
        let status = error.downcast_ref::<Status>();
        if status.is_some_and(|status| status.source().is_none()) {
            lock(&self.refusals).push(sent.elapsed());
        } else {
            *lock(&member.skipped_until) = Instant::now() + RECONNECT_BACKOFF;
        }
        Err(error)
    }
}

/// An endpoint that records its errors, which the library's client hides by retrying.
struct Observed {
    remote: Remote,
    refusals: Refusals,
}

#[async_trait]
impl Endpoint for Observed {
    async fn ask(&self, request: ClientRequest) -> Result<ClientReply, Error> {
        let sent = Instant::now();
        let reply = self.remote.ask(request).await;
        reply.inspect_err(|_| lock(&self.refusals).push(sent.elapsed()))
    }

    fn leader(&self) -> Option<NodeId> {
        self.remote.leader()
    }
}
