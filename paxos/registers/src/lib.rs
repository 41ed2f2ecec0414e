//! A value per key, agreed on by several nodes, without a leader and without a log.
//!
//! [`Registers`] is the handle to a node. Every node accepts any request, proposes it, and is an
//! acceptor for the other nodes. Every acknowledged change is on a majority of the disks.
//! [`quorate_paxos::register`], a pure state machine, makes the decisions; this crate gives it a journal, a
//! transport, a clock and a task. The crate is separate from `node`, which depends on no particular
//! protocol.
//!
//! ```text
//!   propose, change, read ──► Registers ──► task: requests, frames, durable writes, time
//!                                             │ ▲
//!                                             ▼ │
//!                                    quorate_paxos::register::Registers ──► messages, journal writes, responses
//! ```
//!
//! # Guarantees
//!
//! * [`propose`](Registers::propose) writes once: all clients that propose for a key get the same
//!   chosen value.
//! * [`change`](Registers::change) and [`read`](Registers::read) are linearizable, key by key.
//! * A request that fails with [`RegisterError::NotDone`] did not take effect. A request that fails
//!   with [`RegisterError::Unknown`] may have taken effect, or may do so later.
//!   [`retry_change`](Registers::retry_change) with the same [`ChangeId`] resolves that: the change
//!   takes effect at most once, however often it is retried, and the response reports whether it
//!   did.
//!
//! # Limits
//!
//! There is no order across keys, and there are no transactions; for those, use a replicated state
//! machine. The membership is fixed. A deleted key leaves a tombstone. All keys are kept in memory.
//!
//! # When a disk is lost
//!
//! The members identify each other by their disks, and ignore messages from any other disk. So
//! **all nodes must have connected once** before the first request is executed. After that, a
//! majority is enough.
//!
//! Restart a node that has lost its disk with an empty disk. The node logs that its disk is new,
//! requests the registers of every other node, and votes again once all of them have responded. The
//! other nodes continue without it until then. Its own requests fail with
//! [`RegisterError::TakesNoPart`], which names the nodes that have not responded. **Stop the old
//! process first**, if it still runs: if another node lost its disk too, that node could not
//! determine which of the two processes is current.
//!
//! Only one node at a time can be replaced in this way. If a second node loses its disk before the
//! first has restored its registers, neither can rejoin. The other nodes continue as long as they
//! are a majority, and their values can be copied to a cluster with another name. Nodes that have
//! all lost their disks, one after the other, start an empty cluster. **An older copy of a disk**
//! cannot be distinguished from the disk itself, and must never be used: start with an empty disk
//! instead.
//!
//! To repair a damaged log, start the node once with `RecoveryMode::Quarantine`. The node then
//! recovers as after a lost disk.
//!
//! # Operation
//!
//! To move a node, start it at its new address, and restart the other nodes one at a time with the
//! new list.
//!
//! Registers have no metrics. Exit the process when [`Registers::stopped`] returns a cause, use a
//! read as the readiness probe, and find unreachable nodes with [`Registers::connections`]. Keys
//! have up to 1 KiB, and values up to 1 MiB. Allow disk space for 4,096 values, plus two values per
//! key, plus about 300 MiB.

mod config;
mod driver;

use std::sync::Arc;

use bytes::Bytes;
use quorate_consensus_api::{
    Clock, ClusterName, EngineName, Identity, Incarnation, LogReader, LogStorage, Membership,
    PeerConnection, StartError, StoreId, Transport,
};
use quorate_paxos::register::{Registers as Core, Release};
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

pub use quorate_paxos::register::{Answer, Change, ChangeId, Timeouts};

pub use self::config::RegistersConfig;
use self::driver::{Call, Driver, DriverStatus};

/// The engine name in log headers and handshakes.
pub const NAME: EngineName = EngineName("registers");

/// Maximum key length, in bytes.
pub const KEY_BYTES_MAX: usize = 1024;

/// Maximum value length, in bytes.
pub const VALUE_BYTES_MAX: usize = 1 << 20;

/// Maximum number of requests in progress on a node, and the capacity of the queue in front of
/// them. Further callers wait.
const REQUESTS_MAX: usize = 256;

/// The error of a request that was not executed, or whose outcome is unknown.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum RegisterError {
    /// No majority responded in time. **The request did not take effect.** The node keeps running;
    /// retry the request.
    #[error("no majority of the members responded in time; it did not happen, try again")]
    NotDone,
    /// This node is not a voter yet, or no longer. **The request did not take effect.** The node
    /// keeps running, and other nodes may be able to execute the request.
    #[error("it did not happen, because this node does not vote: {problem}")]
    TakesNoPart {
        /// The reason and the remedy.
        problem: String,
    },
    /// **The request may have taken effect, or may do so later.** The node keeps running. Retry
    /// under the same [`ChangeId`].
    #[error(
        "the outcome is unknown: no majority responded in time; it may have happened, retry under the same id"
    )]
    Unknown,
    /// The retry came too late: **the outcome of the first attempt is no longer recorded**, because
    /// other changes of the key followed. The retry had no effect. The node keeps running; read the
    /// key.
    #[error(
        "the change was retried after many other changes of the key: the outcome of the first attempt is no longer \
         recorded, and the retry had no effect; read the key"
    )]
    Forgotten,
    /// The key or the value is too long. **The request did not take effect.** The node keeps
    /// running.
    #[error("{what} takes {bytes} bytes, over the limit of {bytes_max}; it did not happen")]
    TooLarge {
        /// The part that is too long: `"the key"` or `"the value"`.
        what: &'static str,
        /// The length of that part, in bytes.
        bytes: usize,
        /// The limit, in bytes.
        bytes_max: usize,
    },
    /// This node's disk is full. **The request did not take effect.** The node keeps running, and
    /// accepts requests again once there is free space. Other nodes may be able to execute the
    /// request.
    #[error(
        "the disk of this node is full; it did not happen, free disk space or use another node"
    )]
    StorageFull,
    /// The node has stopped, and a request in progress **may have taken effect**.
    /// [`Registers::stopped`] returns the cause. Restart the node.
    #[error("the node has stopped; requests in progress may have taken effect")]
    Stopped,
}

/// A handle to a register node. Cheap to clone. The node stops once every handle is dropped.
#[derive(Clone, Debug)]
pub struct Registers {
    requests: mpsc::Sender<Call>,
    status: Arc<DriverStatus>,
}

impl Registers {
    /// Recovers a node from its log, and spawns it on the current tokio runtime.
    ///
    /// # Errors
    /// [`StartError`], whose message includes the remedy.
    pub async fn start<L: LogStorage, T: Transport>(
        config: impl Into<RegistersConfig>,
        mut log: L,
        mut transport: T,
        clock: impl Clock,
    ) -> Result<Self, StartError> {
        let config = config.into();
        config.check()?;
        let RegistersConfig {
            cluster,
            node,
            members,
            retry_after,
            deadline,
        } = config;
        let runtime = Handle::try_current().map_err(|_| StartError::NoRuntime)?;
        let cluster =
            ClusterName::new(&cluster).ok_or(StartError::ClusterName { name: cluster })?;
        let wrong = |problem| Err(StartError::Members { node, problem });
        let Ok(membership) = Membership::of_voters(members) else {
            return wrong(
                "there are too many members; three or five are usual, and 1024 is the maximum",
            );
        };
        if !membership.is_voter(node) {
            return wrong(
                "it is not among the members; the list names every member, this one included",
            );
        }
        let incarnation = Incarnation(random_u64()?);
        let seed = random_u64()?;
        let mut identity = Identity {
            cluster,
            node,
            engine: NAME,
            store: StoreId::default(),
            incarnation,
        };
        let recovered = log.attach(&identity)?;
        identity.store = recovered.store;
        for warning in &recovered.warnings {
            tracing::warn!(node = node.0, "{warning}");
        }
        let recorded = recovered
            .outline
            .snapshot
            .as_ref()
            .map(|mark| &mark.membership);
        if recorded.is_some_and(|recorded| !recorded.has_same_members(&membership)) {
            return wrong(
                "its log was created with other members, and the members cannot change; name the former ones",
            );
        }
        let first = recovered.outline.compacted.next();
        let last = recovered.outline.last();
        let entries = log.reader().read(first..last.next(), usize::MAX).await?;
        let timeouts = Timeouts {
            retry_after,
            deadline,
        };
        let now = clock.now();
        let core = Core::recover(
            (node, recovered.store),
            membership,
            (&recovered.outline, &entries),
            (timeouts, now, seed),
        );
        let core = core.map_err(|error| StartError::Log {
            node,
            problem: error.to_string(),
        })?;
        transport.refuse_old_members(core.release() == Release::Current);
        transport.attach(&identity)?;
        let (requests, receiver) = mpsc::channel(REQUESTS_MAX);
        let driver = Driver::new(
            core,
            node,
            recovered.store,
            log,
            transport,
            Arc::new(clock),
            receiver,
        );
        let status = driver.status();
        runtime.spawn(driver.run());
        Ok(Self { requests, status })
    }

    /// Returns the reason why the node has stopped, such as a disk failure or a panic. Returns
    /// `None` while the node runs.
    pub fn stopped(&self) -> Option<Arc<str>> {
        self.status.stopped.get().cloned()
    }

    /// Returns the state of the connection to each other member: whether the member is reachable,
    /// and why either side rejects the other.
    pub fn connections(&self) -> Vec<PeerConnection> {
        self.status.connections()
    }

    /// Proposes a value for a write-once key, and returns the chosen value, which may be another
    /// client's.
    ///
    /// # Errors
    /// [`RegisterError`]. Proposing again is harmless.
    pub async fn propose(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
    ) -> Result<Bytes, RegisterError> {
        let value = value.into();
        let response = self.change(key, Change::Init(value)).await?;
        Ok(response.value.unwrap_or_default())
    }

    /// Changes a register under a new random [`ChangeId`].
    ///
    /// # Errors
    /// [`RegisterError`]. To be able to retry the change after [`RegisterError::Unknown`], use
    /// [`change_with_id`](Self::change_with_id).
    pub async fn change(
        &self,
        key: impl Into<Bytes>,
        change: Change,
    ) -> Result<Answer, RegisterError> {
        self.change_with_id(key, Self::new_change_id()?, change)
            .await
    }

    /// Changes a register, with an idempotency key: an id that the caller drew with
    /// [`new_change_id`](Self::new_change_id) and has used for no other change.
    ///
    /// # Errors
    /// [`RegisterError`]. After [`RegisterError::Unknown`], retry the change with
    /// [`retry_change`](Self::retry_change) and the same id.
    #[doc(alias = "idempotency key")]
    pub async fn change_with_id(
        &self,
        key: impl Into<Bytes>,
        id: ChangeId,
        change: Change,
    ) -> Result<Answer, RegisterError> {
        self.submit(key.into(), id, false, change).await
    }

    /// Retries a change under its original id, at any node.
    ///
    /// The change takes effect at most once, as long as the node that first received it has
    /// executed no other change of this key, or at most
    /// [`RECENT_CHANGES_MAX`](quorate_paxos::register::RECENT_CHANGES_MAX) other changes have taken effect
    /// since. After that, a compare-and-set or a first write whose outcome is no longer recorded
    /// fails with [`RegisterError::Forgotten`]. Any other change would take effect again.
    ///
    /// # Errors
    /// [`RegisterError`].
    pub async fn retry_change(
        &self,
        key: impl Into<Bytes>,
        id: ChangeId,
        change: Change,
    ) -> Result<Answer, RegisterError> {
        self.submit(key.into(), id, true, change).await
    }

    /// Checks the sizes, passes a change to the node's task, and waits for the outcome. `again`
    /// states that the change may have been requested before under `id`.
    async fn submit(
        &self,
        key: Bytes,
        id: ChangeId,
        again: bool,
        change: Change,
    ) -> Result<Answer, RegisterError> {
        check("the key", key.len(), KEY_BYTES_MAX)?;
        if let Change::Init(value) | Change::Put(value) | Change::CompareAndSet { value, .. } =
            &change
        {
            check("the value", value.len(), VALUE_BYTES_MAX)?;
        }
        let (response, receiver) = oneshot::channel();
        let call = Call {
            key,
            id,
            again,
            change,
            response,
        };
        self.requests
            .send(call)
            .await
            .map_err(|_| RegisterError::Stopped)?;
        receiver.await.unwrap_or(Err(RegisterError::Stopped))
    }

    /// Reads the value and the version of a register. The read is linearizable.
    ///
    /// # Errors
    /// [`RegisterError`]. A read changes nothing, and can always be retried.
    pub async fn read(&self, key: impl Into<Bytes>) -> Result<Answer, RegisterError> {
        self.change_with_id(key, ChangeId::default(), Change::Read)
            .await
    }

    /// Returns a new random id for a change.
    ///
    /// # Errors
    /// [`RegisterError::NotDone`] when the system has no source of randomness.
    pub fn new_change_id() -> Result<ChangeId, RegisterError> {
        let mut bytes = [0; 16];
        getrandom::fill(&mut bytes).map_err(|_| RegisterError::NotDone)?;
        Ok(ChangeId(u128::from_le_bytes(bytes)))
    }
}

/// Fails if `what`, the key or the value, is longer than `bytes_max`.
const fn check(what: &'static str, bytes: usize, bytes_max: usize) -> Result<(), RegisterError> {
    if bytes > bytes_max {
        Err(RegisterError::TooLarge {
            what,
            bytes,
            bytes_max,
        })
    } else {
        Ok(())
    }
}

fn random_u64() -> Result<u64, StartError> {
    getrandom::u64().map_err(|_| StartError::Options {
        field: "seed",
        problem: "cannot be drawn, because the system has no source of randomness".into(),
    })
}
