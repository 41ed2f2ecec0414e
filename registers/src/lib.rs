//! A value per key, agreed on by several nodes, without a leader and without a log.
//!
//! [`Registers`] is a node's handle. Every node takes any request, proposes it, and is an acceptor for the others; a majority of disks
//! keeps what was answered. [`paxos::register`], a pure state machine, makes the decisions; this crate gives it a journal, a transport,
//! a clock and a task. It is a crate of its own because `node` names no protocol.
//!
//! ```text
//!   propose, change, read ──► Registers ──► task: requests, arrivals, durable writes, time
//!                                             │ ▲
//!                                             ▼ │
//!                                    paxos::register::Registers ──► messages, journal writes, answers
//! ```
//!
//! # What is promised
//!
//! * [`propose`](Registers::propose) writes once: however many clients propose, all get the one value that was chosen.
//! * [`change`](Registers::change) and [`read`](Registers::read) are linearizable, key by key.
//! * A request ends with an answer; or as [`RegisterError::NotDone`]: it did not happen; or as
//!   [`RegisterError::Unknown`]: it may have happened, or may yet. [`retry_change`](Registers::retry_change) with the same
//!   [`ChangeId`] resolves that: the change takes effect once, however often it is repeated, and the answer says whether it did.
//!
//! # What it does not do
//!
//! No order across keys and no transactions; for these, use a replicated state machine. Members are fixed. A deleted key leaves a
//! tombstone. All keys are in memory.
//!
//! # When a disk is lost
//!
//! The members identify each other by their disks, and ignore messages from any other disk. So **all nodes must have connected
//! once** before the first request is carried out; later a majority is enough.
//!
//! Restart a node that has lost its disk with an empty one. It logs that its disk is new, asks every other node for its registers, and
//! votes again once all of them have answered; until then the others continue without it. Its own requests meanwhile end as
//! [`RegisterError::TakesNoPart`], which names the nodes that have not answered. **Stop the old process first**, if it still runs: if
//! another node lost its disk, too, it could not tell which of the two processes is the right one.
//!
//! Only one node at a time can be replaced in this way. If a second one loses its disk before the first has its registers back, neither
//! can return: as long as the others are a majority they continue, and their values can be copied to registers of another name. Nodes
//! that have all lost their disks, one after the other, start an empty cluster. **An older copy of a disk** cannot be distinguished from
//! the disk itself, and must never be used: start with an empty one instead.

mod config;
mod driver;

use std::sync::Arc;

use bytes::Bytes;
use consensus_api::{
    Clock, ClusterName, EngineName, Identity, Incarnation, LogReader, LogStorage, Membership, PeerConnection,
    StartError, StoreId, Transport,
};
use paxos::register::Registers as Core;
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

pub use paxos::register::{Answer, Change, ChangeId, Timeouts};

pub use self::config::RegistersConfig;
use self::driver::{Call, Driver, DriverStatus};

#[allow(deprecated, reason = "former names")]
mod former;
#[allow(deprecated, reason = "former names")]
pub use former::{Keepers, Times};

/// The name in log headers and handshakes.
pub const NAME: EngineName = EngineName("registers");

/// The longest key, in bytes.
pub const KEY_BYTES_MAX: usize = 1024;

/// The longest value, in bytes.
pub const VALUE_BYTES_MAX: usize = 1 << 20;

/// Requests that a node carries out at the same time. As many more are queued; beyond that, callers wait.
const REQUESTS_MAX: usize = 256;

/// A request was not carried out, or its outcome is not known.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum RegisterError {
    /// No majority answered in time. **It did not happen.** The node keeps running; try again.
    #[error("no majority of the members answered in time; it did not happen, try again")]
    NotDone,
    /// This node does not vote yet, or no longer, and `problem` has the reason and the remedy. **It did not happen.** The node keeps
    /// running; others may carry the request out.
    #[error("it did not happen, because this node does not vote: {problem}")]
    TakesNoPart {
        /// The reason and the remedy.
        problem: String,
    },
    /// **It may have happened, or may yet.** The node keeps running. Ask again under the same [`ChangeId`].
    #[error(
        "the outcome is unknown: no majority answered in time; it may have happened, ask again under the same id"
    )]
    Unknown,
    /// The change was repeated too late: **whether it took effect the first time is no longer recorded**, because other changes of the
    /// key followed. The repetition took no effect. The node keeps running; read the key.
    #[error(
        "the change was repeated after many others of the key: whether it took effect the first time is no longer \
         recorded, and the repetition took none; read the key"
    )]
    Forgotten,
    /// The key or the value is too long. **It did not happen.** The node keeps running.
    #[error("{what} takes {bytes} bytes, over the limit of {bytes_max}; it did not happen")]
    TooLarge {
        /// The key or the value.
        what: &'static str,
        /// Its size.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// This node's disk is full. **It did not happen.** The node keeps running, and takes requests again once there is room;
    /// others may carry the request out.
    #[error("the disk of this node is full; it did not happen, make room or ask another node")]
    StorageFull,
    /// The node no longer runs, and what was under way **may have happened**. [`Registers::stopped`] has the cause. Restart the node.
    #[error("the node has stopped; what was under way may have happened")]
    Stopped,
}

/// A node that keeps registers. Cheap to clone. The node stops once every handle is dropped.
#[derive(Clone, Debug)]
pub struct Registers {
    requests: mpsc::Sender<Call>,
    status: Arc<DriverStatus>,
}

impl Registers {
    /// Starts a node as a task of the current tokio runtime, on what its log holds.
    ///
    /// # Errors
    /// [`StartError`], with what to do about it.
    pub async fn start<L: LogStorage, T: Transport>(
        config: impl Into<RegistersConfig>,
        mut log: L,
        mut transport: T,
        clock: impl Clock,
    ) -> Result<Self, StartError> {
        let config = config.into();
        config.check()?;
        let RegistersConfig { cluster, node, members, retry_after, deadline } = config;
        let runtime = Handle::try_current().map_err(|_| StartError::NoRuntime)?;
        let cluster = ClusterName::new(&cluster).ok_or(StartError::ClusterName { name: cluster })?;
        let wrong = |problem| Err(StartError::Members { node, problem });
        let Ok(membership) = Membership::of_voters(members) else {
            return wrong("there are too many members; 3 or 5 are usual, 1024 the most");
        };
        if !membership.is_voter(node) {
            return wrong("it is not among the members; the list names every member, this one included");
        }
        let (incarnation, seed) = (Incarnation(draw()?), draw()?);
        let mut identity = Identity { cluster, node, engine: NAME, store: StoreId::default(), incarnation };
        let recovered = log.attach(&identity)?;
        identity.store = recovered.store;
        recovered.notes.iter().for_each(|note| tracing::warn!(node = node.0, "{note}"));
        let recorded = recovered.outline.snapshot.as_ref().map(|mark| &mark.membership);
        if recorded.is_some_and(|recorded| !recorded.has_same_members(&membership)) {
            return wrong("its log was begun among other members, and they are fixed; name the former ones");
        }
        let (first, last) = (recovered.outline.compacted.next(), recovered.outline.last());
        let entries = log.reader().read(first..last.next(), usize::MAX).await?;
        let times = (Timeouts { retry_after, deadline }, clock.now(), seed);
        let core = Core::recover((node, recovered.store), membership, (&recovered.outline, &entries), times);
        let core = core.map_err(|error| StartError::Log { node, problem: error.to_string() })?;
        transport.attach(&identity)?;
        let (requests, receiver) = mpsc::channel(REQUESTS_MAX);
        let (clock, status) = (Arc::new(clock), Arc::new(DriverStatus::default()));
        let handles = (receiver, status.clone());
        runtime.spawn(Driver::new((core, node, recovered.store), log, transport, clock, handles).run());
        Ok(Self { requests, status })
    }

    /// Why the node no longer runs: a disk that failed, or a part that panicked. `None` while it runs.
    pub fn stopped(&self) -> Option<Arc<str>> {
        self.status.stopped.get().cloned()
    }

    /// The transport's connection to each other member: whether it is reachable, and why one of the two refuses the other.
    pub fn connections(&self) -> Vec<PeerConnection> {
        self.status.connections()
    }

    /// Proposes a value for a key that can be written once, and returns the value chosen: this one, or another's.
    ///
    /// # Errors
    /// [`RegisterError`]. Proposing again is harmless.
    pub async fn propose(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
    ) -> Result<Bytes, RegisterError> {
        let value = value.into();
        let answer = self.change(key, Change::Init(value)).await?;
        Ok(answer.value.unwrap_or_default())
    }

    /// Changes a register, with a random id.
    ///
    /// # Errors
    /// [`RegisterError`]. To be able to repeat the change after [`RegisterError::Unknown`], use
    /// [`change_with_id`](Self::change_with_id).
    pub async fn change(&self, key: impl Into<Bytes>, change: Change) -> Result<Answer, RegisterError> {
        self.change_with_id(key, Self::new_change_id()?, change).await
    }

    /// Changes a register, with an idempotency key: an id that the caller drew with [`new_change_id`](Self::new_change_id) and has used
    /// for no other change.
    ///
    /// # Errors
    /// [`RegisterError`]. After [`RegisterError::Unknown`], repeat the change with [`retry_change`](Self::retry_change) and the same id.
    #[doc(alias = "idempotency key")]
    pub async fn change_with_id(
        &self,
        key: impl Into<Bytes>,
        id: ChangeId,
        change: Change,
    ) -> Result<Answer, RegisterError> {
        self.ask(key.into(), id, false, change).await
    }

    /// Repeats a change, with its id. It takes effect once, however often and at whichever node it is repeated: as long as the node
    /// that got it first has not carried out another change of this key, or at most
    /// [`RECENT_CHANGES_MAX`](paxos::register::RECENT_CHANGES_MAX) others have taken effect since. Later, a compare-and-set or a first
    /// write whose outcome is no longer recorded ends as [`RegisterError::Forgotten`]; any other change would take effect a second time.
    ///
    /// # Errors
    /// [`RegisterError`].
    pub async fn retry_change(
        &self,
        key: impl Into<Bytes>,
        id: ChangeId,
        change: Change,
    ) -> Result<Answer, RegisterError> {
        self.ask(key.into(), id, true, change).await
    }

    async fn ask(
        &self,
        key: Bytes,
        id: ChangeId,
        again: bool,
        change: Change,
    ) -> Result<Answer, RegisterError> {
        check("the key", key.len(), KEY_BYTES_MAX)?;
        if let Change::Init(value) | Change::Put(value) | Change::CompareAndSet { value, .. } = &change {
            check("the value", value.len(), VALUE_BYTES_MAX)?;
        }
        let (answer, answered) = oneshot::channel();
        let call = Call { key, id, again, change, answer };
        self.requests.send(call).await.map_err(|_| RegisterError::Stopped)?;
        answered.await.unwrap_or(Err(RegisterError::Stopped))
    }

    /// Reads a register: its value, and its version. Linearizable.
    ///
    /// # Errors
    /// [`RegisterError`]. A read changes nothing, and can always be tried again.
    pub async fn read(&self, key: impl Into<Bytes>) -> Result<Answer, RegisterError> {
        self.change_with_id(key, ChangeId::default(), Change::Read).await
    }

    /// A random id for a change.
    ///
    /// # Errors
    /// [`RegisterError::NotDone`] when the system has no source of randomness.
    pub fn new_change_id() -> Result<ChangeId, RegisterError> {
        let mut bytes = [0; 16];
        getrandom::fill(&mut bytes).map_err(|_| RegisterError::NotDone)?;
        Ok(ChangeId(u128::from_le_bytes(bytes)))
    }
}

const fn check(what: &'static str, bytes: usize, bytes_max: usize) -> Result<(), RegisterError> {
    if bytes > bytes_max { Err(RegisterError::TooLarge { what, bytes, bytes_max }) } else { Ok(()) }
}

fn draw() -> Result<u64, StartError> {
    getrandom::u64().map_err(|_| StartError::Options {
        field: "seed",
        problem: "cannot be drawn, because the system has no source of randomness",
    })
}
