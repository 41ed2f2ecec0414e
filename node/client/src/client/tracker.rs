//! [`Tracker`]: finds the members of a cluster from a few addresses, and follows their changes.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use quorate_consensus_api::internal::Explain;
use quorate_consensus_api::{ClusterId, Error, Index, Membership, NodeId};
use quorate_lock::lock;
use quorate_net::printable;
use quorate_node::internal::HealthInternals;
use quorate_node::{Health, Status};
use quorate_retry::Backoff;
use tokio::sync::Mutex as AsyncMutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::client::remote::{Remote, Tracking};
use crate::protocol::admin_call::AdminCall;
use crate::protocol::status;

/// Interval of the polls. The end of a connection brings the next poll forward.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The least time between two polls.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// Timeout of a status call. A timeout of 3 s would fail the other requests of a silent connection.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout of a health check, which waits for the members that do not respond.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(10);
/// Backoff of the searches while a member is missing.
const SEARCH_BACKOFF: Backoff = Backoff::new(POLL_INTERVAL_MIN, Duration::from_secs(30));

/// Follows the members of the first cluster that it reaches. Its task ends when the tracker is
/// dropped.
///
/// A *given* address comes from the user. An *advertised* address comes from a member's health
/// report. A member is *reached* if it has answered the last poll, at either kind of address.
///
/// A *poll* asks for the status on each open connection, which costs a member little and wakes no
/// quiescent group. A *search* asks a member for the advertised addresses, and dials the members
/// that are not reached. It runs after a change, and with a backoff while a member is missing.
/// Requests go only to reached members, so a wrong advertised address delays no request.
#[derive(Debug)]
pub(crate) struct Tracker {
    shared: Arc<Shared>,
    task: Mutex<Option<JoinHandle<()>>>,
}

/// The result of a poll.
#[derive(Debug, Default)]
pub(crate) struct View {
    /// The newest known membership.
    pub(crate) membership: Option<Membership>,
    /// An endpoint with an open connection for each reached member.
    pub(crate) reached: BTreeMap<NodeId, Arc<Remote>>,
}

#[derive(Debug)]
struct Shared {
    given: Vec<Arc<Remote>>,
    tracking: Arc<Tracking>,
    view: Mutex<Arc<View>>,
    /// Whether a request has failed since the last poll.
    has_request_failed: AtomicBool,
    /// Locked by the task. It outlives the task, which ends with its runtime.
    known: AsyncMutex<Known>,
}

impl Tracker {
    /// Creates a tracker with its own connections to the addresses of `given`.
    pub(crate) fn new<'a>(given: impl IntoIterator<Item = &'a Remote>) -> Self {
        let tracking = Arc::<Tracking>::default();
        let track = |remote: &Remote| Arc::new(remote.tracked_at(remote.address(), &tracking));
        let shared = Shared {
            given: given.into_iter().map(track).collect(),
            tracking,
            view: Mutex::default(),
            has_request_failed: AtomicBool::new(false),
            known: AsyncMutex::default(),
        };
        Self {
            shared: Arc::new(shared),
            task: Mutex::new(None),
        }
    }

    /// Selects the cluster to follow. Must precede [`start`](Self::start).
    pub(crate) fn bind(&self, cluster: ClusterId) {
        self.shared.tracking.cluster.bind(cluster);
    }

    /// Returns the endpoints of the given addresses.
    pub(crate) fn given(&self) -> &[Arc<Remote>] {
        &self.shared.given
    }

    /// Starts the task, unless it runs.
    pub(crate) fn start(&self) {
        let mut task = lock(&self.task);
        if task.as_ref().is_none_or(JoinHandle::is_finished) {
            *task = Some(tokio::spawn(run(self.shared.clone())));
        }
    }

    /// Returns the result of the last poll.
    pub(crate) fn view(&self) -> Arc<View> {
        lock(&self.shared.view).clone()
    }

    /// Records a failed request. A search for the missing members then follows the next poll.
    pub(crate) fn record_failure(&self) {
        self.shared
            .has_request_failed
            .store(true, Ordering::Relaxed);
    }

    /// Returns whether every given address rejects this client, and no member has ever admitted it.
    /// The secret of a client that was admitted may be in the middle of a rotation.
    pub(crate) fn is_rejected(&self) -> bool {
        !self.shared.tracking.cluster.is_bound()
            && self.given().iter().all(|remote| remote.is_rejected())
    }
}

impl Drop for Tracker {
    fn drop(&mut self) {
        if let Some(task) = &*lock(&self.task) {
            task.abort();
        }
    }
}

/// Polls and searches without end.
async fn run(shared: Arc<Shared>) {
    let mut known = shared.known.lock().await;
    let mut delay = Duration::ZERO;
    let mut search_at = Instant::now();
    known.poll(&shared, Scope::Missing).await;
    loop {
        let is_due =
            shared.has_request_failed.swap(false, Ordering::Relaxed) || Instant::now() >= search_at;
        let has_changed = mem::take(&mut known.has_changed);
        if has_changed {
            delay = Duration::ZERO;
        }
        if has_changed || (is_due && !known.is_complete()) {
            known.fetch_addresses(&shared).await;
            known.poll(&shared, Scope::Missing).await;
            delay = SEARCH_BACKOFF.after(delay);
            search_at = Instant::now() + delay;
        }
        let interval = if known.is_complete() && !known.has_changed {
            POLL_INTERVAL
        } else {
            delay.min(POLL_INTERVAL)
        };
        let pause = timeout(interval, shared.tracking.connection_ended.notified());
        let _ = tokio::join!(pause, sleep(POLL_INTERVAL_MIN));
        known.poll(&shared, Scope::Connected).await;
    }
}

/// The addresses that a poll asks.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    /// The addresses with an open connection.
    Connected,
    /// Also the addresses at which a missing member may respond.
    Missing,
}

/// What the task has learned about the cluster.
#[derive(Debug, Default)]
struct Known {
    /// The membership in the status with the highest commit index, which is `commit`.
    membership: Option<Membership>,
    commit: Index,
    advertised: BTreeMap<NodeId, Arc<Remote>>,
    reached: BTreeMap<NodeId, Arc<Remote>>,
    /// The other endpoints that may have a connection, such as a connection to a removed node.
    unused: Vec<Arc<Remote>>,
    /// The members whose advertised address has failed, which is logged once.
    logged: BTreeSet<NodeId>,
    /// Whether the membership has changed, or a member was lost, since the last search.
    has_changed: bool,
    searches: usize,
}

impl Known {
    fn is_member(&self, node: NodeId) -> bool {
        self.membership
            .as_ref()
            .is_some_and(|membership| membership.contains(node))
    }

    /// Returns whether all members are reached.
    fn is_complete(&self) -> bool {
        let is_reached = |node| self.reached.contains_key(&node);
        !self.reached.is_empty()
            && self
                .membership
                .as_ref()
                .is_some_and(|membership| membership.members().all(is_reached))
    }

    /// Asks the addresses in `scope` for their status, and publishes the result.
    async fn poll(&mut self, shared: &Shared, scope: Scope) {
        let may_dial = scope == Scope::Missing && !self.is_complete();
        // An advertised address comes first, because a given address may be a load balancer.
        let advertised = self.advertised.iter().filter(|(node, remote)| {
            remote.is_connected() || (may_dial && !self.reached.contains_key(node))
        });
        let advertised = advertised.map(|(node, remote)| (Some(*node), remote.clone()));
        let given = shared.given.iter();
        let given = given.filter(|remote| remote.is_connected() || may_dial);
        let asked: Vec<_> = advertised
            .chain(given.map(|remote| (None, remote.clone())))
            .collect();
        let statuses = join_all(asked.iter().map(|(_, remote)| status_of(remote))).await;
        let mut responses = Vec::new();
        for ((advertiser, remote), status) in asked.into_iter().zip(statuses) {
            match status {
                Ok(status) => responses.push((remote, status)),
                Err(error) => {
                    remote.disconnect();
                    self.log_failure(advertiser, &error);
                }
            }
        }
        self.record(responses);
        // A removed node stays connected until the search, which may need its health check.
        if scope == Scope::Missing {
            for remote in self.unused.drain(..) {
                remote.disconnect();
            }
        }
        *lock(&shared.view) = Arc::new(View {
            membership: self.membership.clone(),
            reached: self.reached.clone(),
        });
    }

    fn log_failure(&mut self, advertiser: Option<NodeId>, error: &Error) {
        if let Some(node) = advertiser
            && self.logged.insert(node)
        {
            let cause = printable(&error.explain().without_outcome().to_string());
            tracing::info!("the advertised address of node {node} is not usable now: {cause}");
        }
    }

    /// Adopts the newest membership, and chooses the first responding endpoint of each member.
    fn record(&mut self, responses: Vec<(Arc<Remote>, Status)>) {
        let statuses = responses.iter().map(|(_, status)| status);
        // Among equal commit indexes, a change reaches the members at different times.
        if let Some(newest) = statuses.max_by_key(|status| (status.commit, status.last))
            && newest.commit >= self.commit
        {
            self.has_changed |= self.membership.as_ref() != Some(&newest.membership);
            self.membership = Some(newest.membership.clone());
            self.commit = newest.commit;
            self.advertised
                .retain(|node, _| newest.membership.contains(*node));
            self.logged.retain(|node| newest.membership.contains(*node));
        }
        let before = mem::take(&mut self.reached);
        let mut unused = mem::take(&mut self.unused);
        for (remote, status) in responses {
            unused.retain(|other| !Arc::ptr_eq(other, &remote));
            let is_serving = status.removed.is_none() && status.stopped.is_none();
            let node = status.node;
            if is_serving && self.is_member(node) && !self.reached.contains_key(&node) {
                self.reached.insert(node, remote);
            } else {
                unused.push(remote);
            }
        }
        self.unused = unused;
        self.has_changed |= before.keys().any(|node| !self.reached.contains_key(node));
    }

    /// Updates the advertised addresses from a health check. The members take turns, because a
    /// member knows only the addresses of the members that it reaches.
    async fn fetch_addresses(&mut self, shared: &Shared) {
        self.searches = self.searches.wrapping_add(1);
        let turn = self.searches % self.reached.len().max(1);
        let source = self.reached.values().nth(turn).or(self.unused.last());
        let Some(source) = source.cloned() else {
            return;
        };
        let response = call(&source, AdminCall::RecentHealth, HEALTH_TIMEOUT).await;
        let Some(health) = response.ok().and_then(|bytes| Health::decode(&bytes).ok()) else {
            return;
        };
        for member in health.members {
            let known = self.advertised.get(&member.node);
            if let Some(address) = member.client_address
                && self.is_member(member.node)
                && known.is_none_or(|remote| remote.address() != address)
            {
                let remote = Arc::new(source.tracked_at(&address, &shared.tracking));
                self.unused
                    .extend(self.advertised.insert(member.node, remote));
                self.logged.remove(&member.node);
            }
        }
    }
}

async fn status_of(remote: &Remote) -> Result<Status, Error> {
    let response = call(remote, AdminCall::Status, STATUS_TIMEOUT).await?;
    status::decode(response)
        .map_err(|_| Error::unreachable(remote.address(), "its status is invalid"))
}

async fn call(remote: &Remote, call: AdminCall, limit: Duration) -> Result<Bytes, Error> {
    let hung = |_| Err(Error::unreachable(remote.address(), "it does not respond"));
    timeout(limit, remote.probe(call))
        .await
        .unwrap_or_else(hung)
}
