//! [`Member`]: a running node as the services see it.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, MutexGuard, PoisonError};
use std::thread::available_parallelism;
use std::time::Duration;

use bytes::Bytes;
use coordination::{Contents, Done, KeyRange, Revision, Watches};
use quorate::{Error, Index, Node, NodeId, ReadLevel, Status as NodeStatus};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tonic::Status;

use crate::accounts::{Accounts, Caller};
use crate::busy_poll::BusyPoll;
use crate::config::ServerConfig;
use crate::passwords::Passwords;
use crate::queue::{Contender, Contenders};
use crate::standing::{self, Availability};
use crate::state::{Command, Feeds, State};
use crate::status;
use crate::tally::Tally;
use crate::threads::Threads;
use crate::watch_scheduler::WatchScheduler;
use crate::wire::ResponseHeader;

/// The version of etcd whose behaviour this is, in the form in which clients compare versions. Kubernetes asks servers from 3.5.13 on for
/// the progress of watches.
pub const VERSION: &str = concat!("3.6.5-quorate.", env!("CARGO_PKG_VERSION"));

/// The keys of all long lists that clients have not taken yet. Each takes 8 bytes.
const LISTED_KEYS_MAX: usize = 32_000_000;
/// The memory of all watchers, in bytes.
const WATCHER_BYTES_MAX: usize = 1 << 30;

/// A running node as the services see it, on behalf of one caller. All services are implemented on it.
#[derive(Clone)]
pub(crate) struct Member {
    shared: Arc<Shared>,
    caller: Caller,
}

struct Shared {
    node: Node<State>,
    feeds: Feeds,
    passwords: Passwords,
    tally: Tally,
    searches: Threads,
    listed_keys: Arc<Semaphore>,
    watcher_bytes: Arc<Semaphore>,
    watch_scheduler: WatchScheduler,
    busy_poll: Option<BusyPoll>,
    token_lifetime: Duration,
    cluster_id: u64,
    status: watch::Receiver<NodeStatus>,
    standing: watch::Receiver<Availability>,
    contenders: Contenders,
    /// This member knows that leases count measured time.
    measures_time: AtomicBool,
}

impl Member {
    /// For the server's own requests.
    pub(crate) fn new(node: Node<State>, feeds: Feeds, config: &ServerConfig) -> Self {
        let (cluster_id, status) = (number_of(&[node.cluster().as_str()]), node.watch());
        let standing = standing::of(status.clone(), config.election_timeout.saturating_mul(3));
        let (watch_scheduler, wake_in_turns) = WatchScheduler::new();
        tokio::spawn(node.supervise("the scheduler of watch streams", wake_in_turns));
        let polls = config.busy_poll && available_parallelism().is_ok_and(|processors| processors.get() > 1);
        let busy_poll = polls.then(|| BusyPoll::new(feeds.applied())).map(|(busy_poll, polling)| {
            tokio::spawn(node.supervise("busy polling", polling));
            busy_poll
        });
        let shared = Shared {
            node,
            feeds,
            passwords: Passwords::new(config.bcrypt_cost),
            tally: Tally::default(),
            searches: Threads::default(),
            listed_keys: Arc::new(Semaphore::new(LISTED_KEYS_MAX)),
            watcher_bytes: Arc::new(Semaphore::new(WATCHER_BYTES_MAX.min(Semaphore::MAX_PERMITS))),
            watch_scheduler,
            busy_poll,
            token_lifetime: config.token_lifetime,
            cluster_id,
            status,
            standing,
            contenders: Contenders::default(),
            measures_time: AtomicBool::new(false),
        };
        Self { shared: Arc::new(shared), caller: Caller::Server }
    }

    /// The same for this caller's requests.
    pub(crate) fn on_behalf_of(&self, caller: Caller) -> Self {
        Self { shared: self.shared.clone(), caller }
    }

    pub(crate) const fn caller(&self) -> &Caller {
        &self.caller
    }

    pub(crate) fn node(&self) -> &Node<State> {
        &self.shared.node
    }

    pub(crate) fn watches(&self) -> &Watches {
        &self.shared.feeds.watches
    }

    pub(crate) fn feeds(&self) -> &Feeds {
        &self.shared.feeds
    }

    /// The accounts, as far as this member knows.
    pub(crate) fn accounts(&self) -> Arc<Accounts> {
        self.shared.feeds.accounts_now()
    }

    pub(crate) fn passwords(&self) -> &Passwords {
        &self.shared.passwords
    }

    pub(crate) fn tally(&self) -> &Tally {
        &self.shared.tally
    }

    /// Where many keys are looked at.
    pub(crate) fn searches(&self) -> &Threads {
        &self.shared.searches
    }

    /// Room for a list of so many keys, unless others have taken it.
    pub(crate) fn room_to_list(&self, keys: usize) -> Option<OwnedSemaphorePermit> {
        self.shared.listed_keys.clone().try_acquire_many_owned(keys.try_into().ok()?).ok()
    }

    /// Room for a watcher of so many bytes, unless others have taken it.
    pub(crate) fn room_to_watch(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.shared.watcher_bytes.clone().try_acquire_many_owned(bytes.try_into().ok()?).ok()
    }

    pub(crate) fn watch_scheduler(&self) -> &WatchScheduler {
        &self.shared.watch_scheduler
    }

    pub(crate) fn token_lifetime(&self) -> Duration {
        self.shared.token_lifetime
    }

    /// The node's status as it changes.
    pub(crate) fn status(&self) -> &watch::Receiver<NodeStatus> {
        &self.shared.status
    }

    pub(crate) fn standing(&self) -> watch::Receiver<Availability> {
        self.shared.standing.clone()
    }

    /// Those who wait in queues. Locked only for a moment.
    pub(crate) fn contenders(&self) -> MutexGuard<'_, HashMap<Bytes, Contender>> {
        self.shared.contenders.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What each answer begins with. `revision` is that of the request, not the newest one: clients take their writes' revision from it.
    #[expect(
        clippy::unnecessary_wraps,
        reason = "messages may lack other messages, so they are made of options"
    )]
    pub(crate) fn header(&self, revision: Revision) -> Option<ResponseHeader> {
        let raft_term = self.shared.status.borrow().generation.round;
        let (cluster_id, member_id) = (self.shared.cluster_id, self.shared.node.id().0);
        Some(ResponseHeader { cluster_id, member_id, revision: signed(revision.0), raft_term })
    }

    /// A header for answers that concern no key.
    pub(crate) fn header_now(&self) -> Option<ResponseHeader> {
        self.header(self.watches().revision())
    }

    /// A command for the store, on behalf of the caller.
    pub(crate) fn command(&self, command: coordination::Command) -> Command {
        match &self.caller {
            Caller::Nobody => Command::Store(command),
            // Members of an earlier version know no callers, and then nobody needs an account.
            _ if !self.accounts().is_enabled() => Command::Store(command),
            caller => Command::As(caller.clone(), command),
        }
    }

    /// Has a command for the store carried out, if the caller may do that.
    pub(crate) async fn propose(&self, command: coordination::Command) -> Result<Done, Status> {
        if self.caller == Caller::Stranger {
            self.accounts().check_known(&self.caller).map_err(status::of_account)?;
        }
        let measures_time = &self.shared.measures_time;
        if matches!(command, coordination::Command::Grant { .. }) && !measures_time.load(Ordering::Relaxed) {
            // Otherwise the first lease would begin by wall clocks. Members of an earlier version know no others.
            match self.node().propose(coordination::Command::MEASURE.into()).await {
                Ok(_) => measures_time.store(true, Ordering::Relaxed),
                Err(Error::Refused { .. }) => {}
                Err(error) => return Err(status::of_error(&error)),
            }
        }
        self.execute(self.command(command)).await
    }

    pub(crate) async fn execute(&self, command: Command) -> Result<Done, Status> {
        let _under_way = self.shared.busy_poll.as_ref().map(BusyPoll::begin_request);
        let answer = self.shared.node.propose(command).await.map_err(|error| status::of_error(&error))?;
        answer.map_err(|refusal| status::of_answer(&refusal))
    }

    /// Reads the replicated state. `read` should be short: nothing is applied meanwhile.
    pub(crate) async fn read<A: Send + 'static>(
        &self,
        level: ReadLevel,
        read: impl FnOnce(&State) -> A + Send + 'static,
    ) -> Result<A, Status> {
        let busy_poll = self.shared.busy_poll.as_ref().filter(|_| matches!(level, ReadLevel::Linearizable));
        let _under_way = busy_poll.map(BusyPoll::begin_request);
        self.shared.node.read_at(level, read).await.map_err(|error| status::of_error(&error))
    }

    /// The keys, to be searched for what concerns nobody's permissions.
    pub(crate) async fn contents(&self, level: ReadLevel) -> Result<Contents, Status> {
        self.read(level, |state| state.store.contents().clone()).await
    }

    /// The keys, to be searched in this range only, if the caller may read it.
    pub(crate) async fn readable(&self, range: &KeyRange, level: ReadLevel) -> Result<Contents, Status> {
        let look = |state: &State| (state.accounts.clone(), state.store.contents().clone());
        let (accounts, contents) = self.read(level, look).await?;
        accounts.check_read(&self.caller, range).map_err(status::of_account)?;
        Ok(contents)
    }

    /// Refuses callers without an account, if one is needed.
    pub(crate) fn require_known(&self) -> Result<(), Status> {
        self.accounts().check_known(&self.caller).map_err(status::of_account)
    }

    /// Refuses everyone but administrators.
    pub(crate) async fn require_root(&self, level: ReadLevel) -> Result<(), Status> {
        let accounts = self.read(level, |state| state.accounts.clone()).await?;
        accounts.check_root(&self.caller).map_err(status::of_account)
    }
}

/// What this member has applied, whether it reaches others or not.
pub(crate) const LOCAL: ReadLevel = ReadLevel::AtLeast(Index::ZERO);

/// The id of the member that was added, or begun, with these URLs for its peers. All members compute the same one.
pub fn member_id(cluster: &str, peer_urls: &[String]) -> NodeId {
    let mut urls: Vec<&str> = peer_urls.iter().map(|url| url.trim_end_matches('/')).collect();
    urls.sort_unstable();
    urls.insert(0, cluster);
    NodeId(number_of(&urls))
}

/// A number for these words, the same everywhere and never 0: FNV-1a, mixed so that all bits depend on all words.
fn number_of(words: &[&str]) -> u64 {
    let bytes = words.iter().flat_map(|word| word.bytes().chain([0]));
    let hash = bytes.fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    });
    let mixed = (hash ^ (hash >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (mixed ^ (mixed >> 29)).max(1)
}

/// A number as etcd's messages have it.
pub(crate) fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_get_the_same_id_everywhere_and_others_get_another() {
        let id = |cluster, urls: &[&str]| {
            member_id(cluster, &urls.iter().map(ToString::to_string).collect::<Vec<_>>())
        };
        let (one, two) = ("http://10.0.0.1:2380", "http://10.0.0.2:2380");
        assert_eq!(id("a", &[one, two]), id("a", &[two, "http://10.0.0.1:2380/"]));
        assert_ne!(id("a", &[one]), id("a", &[two]));
        assert_ne!(id("a", &[one]), id("b", &[one]), "another cluster's");
    }
}
