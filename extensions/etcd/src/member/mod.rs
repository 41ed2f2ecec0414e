//! [`MemberHandle`]: a running node and the resources that all gRPC services share.

pub(crate) mod availability;
mod blocking_pool;
pub(crate) mod contenders;
mod expiry;
mod passwords;
pub(crate) mod quota;
pub(crate) mod watch_scheduler;

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, MutexGuard, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use quorate::machine::Index;
use quorate::{Error, Node, NodeId, ReadLevel, Status as NodeStatus};
use quorate_coordination::{
    Contents, Done, KeyRange, Revision, Transaction, TransactionAnswer, Watches,
};
use quorate_lock::lock;
use quorate_net::internal::LoadShedder;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tonic::Status;

use crate::accounts::{Accounts, Caller};
use crate::config::ServerConfig;
use crate::grpc::metrics::GrpcMetrics;
use crate::grpc::{status, to_i64};
use crate::intake::Budgets;
use crate::member::availability::Availability;
use crate::member::blocking_pool::BlockingPool;
use crate::member::contenders::{Contender, Contenders};
use crate::member::passwords::Passwords;
use crate::member::watch_scheduler::WatchScheduler;
use crate::state::{Command, Feeds, State};
use crate::wire::ResponseHeader;

/// The etcd version that this server reports, without a suffix, because clients parse it as three
/// integers. Kubernetes requests watch progress from servers of version 3.5.13 and later.
pub const VERSION: &str = "3.6.5";

/// Maximum number of unsent keys in all large range responses. Each key takes 8 bytes.
const UNSENT_KEYS_MAX: usize = 32_000_000;

/// A handle to a running node that executes requests on behalf of a single caller. All gRPC
/// services are implemented on this type.
#[derive(Clone)]
pub(crate) struct MemberHandle {
    shared: Arc<Shared>,
    caller: Caller,
}

/// The state that all handles to a member share.
struct Shared {
    node: Node<State>,
    /// The key events, the accounts and the log time that the state machine publishes.
    feeds: Feeds,
    config: ServerConfig,
    passwords: Passwords,
    ports: Arc<PortState>,
    scan_pool: BlockingPool,
    /// The budget for the unsent keys of large responses, with a permit for each key.
    unsent_keys: Arc<Semaphore>,
    shedder: LoadShedder,
    watch_scheduler: WatchScheduler,
    token_lifetime: Duration,
    /// The cluster ID that the cluster's name determines.
    named_cluster_id: u64,
    random_ids: RandomIds,
    /// The source of snapshots without a majority, if the program has set one.
    log_replay: OnceLock<LogReplay>,
    status: watch::Receiver<NodeStatus>,
    availability: watch::Receiver<Availability>,
    contenders: Contenders,
    /// Whether this member has seen that leases use measured (monotonic) time instead of log time.
    measures_time: AtomicBool,
    quota: quota::Quota,
    expiry: expiry::Expiry,
}

/// The state that all client ports of a member share. It exists before the node.
pub(crate) struct PortState {
    pub(crate) budgets: Budgets,
    pub(crate) grpc_metrics: GrpcMetrics,
}

impl PortState {
    pub(crate) fn new(config: &ServerConfig) -> Arc<Self> {
        Arc::new(Self {
            budgets: Budgets::new(config),
            grpc_metrics: GrpcMetrics::default(),
        })
    }
}

/// A blocking function that returns the state after the last entry of the member's log.
pub(crate) type LogReplay = Arc<dyn Fn() -> Result<State, String> + Send + Sync>;

/// Which IDs are random, instead of derived from the cluster's name.
#[derive(Default)]
pub(crate) struct RandomIds {
    pub(crate) of_cluster: AtomicBool,
    pub(crate) of_members: AtomicBool,
}

impl MemberHandle {
    /// Creates a handle with the caller [`Caller::Server`], and spawns its background tasks.
    pub(crate) fn new(
        node: Node<State>,
        feeds: Feeds,
        config: &ServerConfig,
        ports: Arc<PortState>,
    ) -> Self {
        let named_cluster_id = stable_hash(&[node.cluster().as_str()]);
        let status = node.watch();
        let availability =
            availability::track(status.clone(), config.election_timeout.saturating_mul(3));
        let (watch_scheduler, wake_in_batches) = WatchScheduler::new();
        tokio::spawn(node.supervise("the scheduler of watch streams", wake_in_batches));
        let shared = Shared {
            shedder: LoadShedder::new(node.request_timeout()),
            node,
            feeds,
            config: config.clone(),
            passwords: Passwords::new(config.bcrypt_cost),
            ports,
            scan_pool: BlockingPool::default(),
            unsent_keys: Arc::new(Semaphore::new(UNSENT_KEYS_MAX)),
            watch_scheduler,
            token_lifetime: config.token_lifetime,
            named_cluster_id,
            random_ids: RandomIds::default(),
            log_replay: OnceLock::new(),
            status,
            availability,
            contenders: Contenders::default(),
            measures_time: AtomicBool::new(false),
            quota: quota::Quota::new(config),
            expiry: expiry::Expiry::default(),
        };
        Self {
            shared: Arc::new(shared),
            caller: Caller::Server,
        }
    }

    /// Returns a handle to the same node that acts for `caller`.
    pub(crate) fn on_behalf_of(&self, caller: Caller) -> Self {
        Self {
            shared: self.shared.clone(),
            caller,
        }
    }

    pub(crate) const fn caller(&self) -> &Caller {
        &self.caller
    }

    pub(crate) fn node(&self) -> &Node<State> {
        &self.shared.node
    }

    pub(crate) fn config(&self) -> &ServerConfig {
        &self.shared.config
    }

    pub(crate) fn watches(&self) -> &Watches {
        &self.shared.feeds.watches
    }

    pub(crate) fn feeds(&self) -> &Feeds {
        &self.shared.feeds
    }

    /// Returns the locally applied accounts, which may be stale.
    pub(crate) fn accounts(&self) -> Arc<Accounts> {
        self.shared.feeds.accounts_now()
    }

    pub(crate) fn passwords(&self) -> &Passwords {
        &self.shared.passwords
    }

    pub(crate) fn ports(&self) -> &Arc<PortState> {
        &self.shared.ports
    }

    pub(crate) fn grpc_metrics(&self) -> &GrpcMetrics {
        &self.shared.ports.grpc_metrics
    }

    /// Returns the pool for reads that scan many keys.
    pub(crate) fn scan_pool(&self) -> &BlockingPool {
        &self.shared.scan_pool
    }

    /// Reserves budget for a response with `keys` unsent keys. Returns `None` if the budget is
    /// exhausted.
    pub(crate) fn reserve_unsent_keys(&self, keys: usize) -> Option<OwnedSemaphorePermit> {
        self.shared
            .unsent_keys
            .clone()
            .try_acquire_many_owned(keys.try_into().ok()?)
            .ok()
    }

    pub(crate) fn budgets(&self) -> &Budgets {
        &self.shared.ports.budgets
    }

    pub(crate) fn watch_scheduler(&self) -> &WatchScheduler {
        &self.shared.watch_scheduler
    }

    pub(crate) fn token_lifetime(&self) -> Duration {
        self.shared.token_lifetime
    }

    /// Returns a receiver of the node's status.
    pub(crate) fn status(&self) -> &watch::Receiver<NodeStatus> {
        &self.shared.status
    }

    pub(crate) fn availability(&self) -> watch::Receiver<Availability> {
        self.shared.availability.clone()
    }

    /// Locks the table of pending lock and campaign requests. The guard must be held only briefly.
    pub(crate) fn contenders(&self) -> MutexGuard<'_, HashMap<Bytes, Contender>> {
        lock(&self.shared.contenders)
    }

    pub(crate) fn log_replay(&self) -> &OnceLock<LogReplay> {
        &self.shared.log_replay
    }

    pub(crate) fn random_ids(&self) -> &RandomIds {
        &self.shared.random_ids
    }

    /// Returns the cluster ID that clients see. A random ID is 0 until the member has bootstrapped
    /// or joined its cluster.
    fn cluster_id(&self) -> u64 {
        if !self.random_ids().of_cluster.load(Ordering::Relaxed) {
            return self.shared.named_cluster_id;
        }
        self.node()
            .cluster_id()
            .and_then(|id| id.0.first_chunk().copied())
            .map_or(0, u64::from_be_bytes)
    }

    /// Returns the ID for a new member at `peer_urls`.
    pub(crate) fn new_member_id(&self, peer_urls: &[String]) -> Result<NodeId, Status> {
        if !self.random_ids().of_members.load(Ordering::Relaxed) {
            return Ok(member_id(self.node().cluster().as_str(), peer_urls));
        }
        getrandom::u64()
            .map(|id| NodeId(id.max(1)))
            .map_err(|error| Status::internal(error.to_string()))
    }

    /// Returns a response header. `revision` must be that of the request, not the newest: clients
    /// read the revision of their writes from it.
    #[expect(
        clippy::unnecessary_wraps,
        reason = "messages may lack other messages, so they are made of options"
    )]
    pub(crate) fn header(&self, revision: Revision) -> Option<ResponseHeader> {
        let raft_term = self.shared.status.borrow().generation.round;
        let cluster_id = self.cluster_id();
        let member_id = self.shared.node.id().0;
        Some(ResponseHeader {
            cluster_id,
            member_id,
            revision: to_i64(revision.0),
            raft_term,
        })
    }

    /// Returns a response header with the newest local revision, for responses that concern no key.
    pub(crate) fn header_now(&self) -> Option<ResponseHeader> {
        self.header(self.watches().revision())
    }

    /// Wraps a store command with the caller's identity.
    pub(crate) fn command(&self, command: quorate_coordination::Command) -> Command {
        match &self.caller {
            Caller::Nobody => Command::Store(command),
            // A command with a caller is refused until the version with accounts is agreed.
            _ if !self.accounts().is_enabled() => Command::Store(command),
            caller => Command::As(caller.clone(), command),
        }
    }

    /// Proposes a store command on behalf of the caller, and returns its result. Permissions are
    /// checked when the command is applied.
    pub(crate) async fn propose(
        &self,
        command: quorate_coordination::Command,
    ) -> Result<Done, Status> {
        if self.caller == Caller::Stranger {
            self.accounts()
                .check_authenticated(&self.caller)
                .map_err(status::from_account_refusal)?;
        }
        let _in_flight = self.admit(&command).await?;
        let measures_time = &self.shared.measures_time;
        if matches!(command, quorate_coordination::Command::Grant { .. })
            && !measures_time.load(Ordering::Relaxed)
        {
            // Switch leases to monotonic time first, or the first lease would start on log time,
            // which follows wall clocks. The switch is refused until its version is agreed.
            match self
                .node()
                .propose(quorate_coordination::Command::MEASURE.into())
                .await
            {
                Ok(_) => measures_time.store(true, Ordering::Relaxed),
                Err(Error::Refused { .. }) => {}
                Err(error) => return Err(status::from_node_error(&error)),
            }
        }
        self.execute(self.command(command)).await
    }

    /// Proposes a transaction on behalf of the caller, and returns its result.
    pub(crate) async fn transact(
        &self,
        transaction: Transaction,
    ) -> Result<TransactionAnswer, Status> {
        match self
            .propose(quorate_coordination::Command::Transaction(transaction))
            .await?
        {
            Done::Transaction(result) => Ok(result),
            other => Err(status::unexpected_result(&other)),
        }
    }

    /// Proposes a transaction of the KV service, whose request has `bytes`, unless the member is
    /// overloaded. Leases and locks are never refused for that reason.
    pub(crate) async fn transact_unless_busy(
        &self,
        bytes: usize,
        transaction: Transaction,
    ) -> Result<TransactionAnswer, Status> {
        let transact = || self.transact(transaction);
        let admitted = self.shared.shedder.run(bytes, transact).await;
        admitted.map_err(|busy| status::from_node_error(&busy))?
    }

    /// Proposes a command as it is, and converts any error into a gRPC status.
    pub(crate) async fn execute(&self, command: Command) -> Result<Done, Status> {
        let result = self.shared.node.propose(command).await;
        let result = result.inspect_err(|_| self.feeds().meters().count_failed_proposal());
        let result = result.map_err(|error| status::from_node_error(&error))?;
        result.map_err(|refusal| status::from_command_refusal(&refusal))
    }

    /// Reads the replicated state. `read` should be short, because it blocks the applying of
    /// commands.
    pub(crate) async fn read<A: Send + 'static>(
        &self,
        level: ReadLevel,
        read: impl FnOnce(&State) -> A + Send + 'static,
    ) -> Result<A, Status> {
        self.shared
            .node
            .read_at(level, read)
            .await
            .map_err(|error| status::from_node_error(&error))
    }

    /// Returns a copy-on-write view of all keys, without a permission check.
    pub(crate) async fn contents(&self, level: ReadLevel) -> Result<Contents, Status> {
        self.read(level, |state| state.store.contents().clone())
            .await
    }

    /// Returns a copy-on-write view of all keys if the caller may read `range`. Only `range` may be
    /// queried in the view.
    pub(crate) async fn authorized_contents(
        &self,
        range: &KeyRange,
        level: ReadLevel,
    ) -> Result<Contents, Status> {
        let read = |state: &State| (state.accounts.clone(), state.store.contents().clone());
        let (accounts, contents) = self.read(level, read).await?;
        accounts
            .check_read(&self.caller, range)
            .map_err(status::from_account_refusal)?;
        Ok(contents)
    }

    /// Rejects unauthenticated callers if authentication is enabled.
    pub(crate) fn require_authenticated(&self) -> Result<(), Status> {
        self.accounts()
            .check_authenticated(&self.caller)
            .map_err(status::from_account_refusal)
    }

    /// Rejects callers without the role `root` if authentication is enabled.
    pub(crate) async fn require_root(&self, level: ReadLevel) -> Result<(), Status> {
        let accounts = self.read(level, |state| state.accounts.clone()).await?;
        accounts
            .check_root(&self.caller)
            .map_err(status::from_account_refusal)
    }
}

/// Reads this member's applied state without contacting other members. etcd calls this a
/// serializable read.
pub(crate) const LOCAL: ReadLevel = ReadLevel::AtLeast(Index::ZERO);

/// Returns the ID of the initial member with `peer_urls`. All members compute the same ID. An added
/// member has this ID too, unless the server [assigns random
/// IDs](crate::Server::assign_random_member_ids).
pub fn member_id(cluster: &str, peer_urls: &[String]) -> NodeId {
    let mut urls: Vec<&str> = peer_urls
        .iter()
        .map(|url| url.trim_end_matches('/'))
        .collect();
    urls.sort_unstable();
    urls.insert(0, cluster);
    NodeId(stable_hash(&urls))
}

/// Returns a non-zero hash that is the same on every platform: FNV-1a, with a final mix so that
/// every bit depends on all words.
fn stable_hash(words: &[&str]) -> u64 {
    let bytes = words.iter().flat_map(|word| word.bytes().chain([0]));
    let hash = bytes.fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    });
    let mixed = (hash ^ (hash >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (mixed ^ (mixed >> 29)).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_id_depends_only_on_cluster_and_url_set() {
        let id = |cluster, urls: &[&str]| {
            member_id(
                cluster,
                &urls.iter().map(ToString::to_string).collect::<Vec<_>>(),
            )
        };
        let one = "http://10.0.0.1:2380";
        let two = "http://10.0.0.2:2380";
        assert_eq!(
            id("a", &[one, two]),
            id("a", &[two, "http://10.0.0.1:2380/"])
        );
        assert_ne!(id("a", &[one]), id("a", &[two]));
        assert_ne!(
            id("a", &[one]),
            id("b", &[one]),
            "the ID depends on the cluster"
        );
    }
}
