//! The messages with which a remote table waits for contended keys in the queues of a host. They
//! are not stored, but the versions of a client and a host may differ: add variants at the end, and
//! change nothing else.

use std::time::Duration;

use bytes::Bytes;
use quorate_partitions::Error as RouteError;
use serde::{Deserialize, Serialize};

use crate::access_set::AccessSet;
use crate::name::Attempt;
use crate::protocol::{Commit, Reply, TicketUse, Write};
use crate::time::HybridTime;

/// A request about the turns of one run of a remote transaction.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct TurnRequest {
    /// A random ID of the run. The host keeps the turns of the run under this ID.
    pub(crate) run: u64,
    pub(crate) action: TurnAction,
}

/// The work that a [`TurnRequest`] asks for.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum TurnAction {
    /// Waits up to `timeout` for the turn of `key`. The `age` of the transaction determines its
    /// place, so a repeated request has the same place.
    Take {
        key: Bytes,
        claim: Claim,
        age: Duration,
        timeout: Duration,
    },
    /// Waits for the commits of the previous turns, and asks whether the granted value of the key
    /// is still valid.
    AwaitPrevious(Bytes),
    /// Runs a commit attempt with the turns, and gives them up. `accepted` is the highest timestamp
    /// that the client has got from a partition.
    Commit {
        proposal: Box<Proposal>,
        /// If true, the commit is not pipelined: it waits for the previous commits, and keeps the
        /// turns until it is decided.
        is_exclusive: bool,
        accepted: HybridTime,
    },
    /// Gives up the turns.
    Release,
}

/// The response to a [`TurnRequest`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum TurnResponse {
    /// The host grants no turn for the key, or does not know the run. The request had no other
    /// effect.
    NoTurn,
    /// The turn has not begun within the timeout.
    Waiting,
    /// The turn has begun.
    Granted(Grant),
    /// True if the granted value is valid.
    Awaited(bool),
    /// The result of the commit attempt.
    Attempted(Result<Commit, AttemptFailure>),
}

/// The properties of a transaction that a queue considers.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Claim {
    /// True if the transaction writes the key.
    pub(crate) is_writer: bool,
    /// False if the transaction waits only because the queue existed.
    pub(crate) has_conflicted: bool,
    /// Maximum duration of the turn.
    pub(crate) duration: Duration,
}

/// A turn that a host holds for a remote transaction.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Grant {
    /// The host's entry in the partition's queue, with which the commit passes that queue.
    pub(crate) ticket: TicketUse,
    /// The value that the key has once the commits of the previous turns have succeeded, if it is
    /// known.
    pub(crate) value: Option<Write>,
    /// The keys that those commits write; `None` if there are no such commits.
    pub(crate) pending: Option<Vec<Bytes>>,
}

/// The input of a commit attempt.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Proposal {
    pub(crate) attempt: Attempt,
    /// The timestamp that the commit must exceed.
    pub(crate) after: HybridTime,
    pub(crate) access_set: AccessSet,
    /// The encoded result of the transaction's closure.
    pub(crate) encoded_result: Bytes,
}

/// The reason why a commit attempt returns no commit.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum AttemptFailure {
    /// A partition has rejected the attempt. The attempt never commits.
    Rejected(Reply),
    /// A command has failed before the primary could decide. The attempt never commits.
    Undelivered(RouteError),
    /// The attempt may have committed.
    Unknown,
}

impl AttemptFailure {
    /// A conflict without a known lock.
    pub(crate) const CONFLICT: Self = Self::Rejected(Reply::Conflict(None));
}
