//! [`PlacementStatus`]: why the leader is where it is, and how leadership last moved.

use std::fmt;
use std::time::Duration;

use quorate_consensus_api::{Generation, NodeId};

/// The state of leader placement, as `Node::leader_placement` returns it. `Display` gives one or
/// two sentences for an operator.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
pub struct PlacementStatus {
    /// The reason why the current leader keeps leadership. `None` without a leader, and while the
    /// leader has not reported a reason. A leader that runs a version without leader placement
    /// never reports a reason.
    pub reason: Option<PlacementReason>,
    /// The latest leadership transfer by placement or by an operator that this node knows of.
    /// Elections are not moves.
    pub last_move: Option<LeaderMove>,
}

/// The reason why a leader keeps leadership.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum PlacementReason {
    /// No reachable voter is preferred to the leader.
    Elected,
    /// The leader is in the preferred zone.
    Zone,
    /// The leader has a priority, and no reachable voter ranks higher.
    Priority,
    /// No voter of the leader's rank has a clearly lower write latency.
    Latency {
        /// The estimated mean time that a write spends on the network.
        estimate: Duration,
    },
    /// An operator chose the leader, which suspends placement for 300 times `election_timeout_min`.
    Operator,
    /// Another voter is preferred. It is not ready yet, or a hold-off or a backoff has not passed.
    Waiting {
        /// The preferred voter.
        node: NodeId,
    },
}

/// A completed leadership transfer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct LeaderMove {
    /// The former leader.
    pub from: NodeId,
    /// The new leader.
    pub to: NodeId,
    /// The generation (term or ballot) that the new leader began.
    pub generation: Generation,
    /// The reason for the transfer.
    pub reason: MoveReason,
}

/// The reason for a leadership transfer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum MoveReason {
    /// The new leader is in the preferred zone, and the former leader is not.
    Zone,
    /// The new leader has a higher priority.
    Priority,
    /// The new leader has a clearly lower write latency.
    Latency {
        /// The estimated mean time that a write spends on the network, with the former leader.
        before: Duration,
        /// The estimated mean time that a write spends on the network, with the new leader.
        after: Duration,
    },
    /// An operator requested the transfer.
    Operator,
}

impl fmt::Display for PlacementStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.reason {
            Some(reason) => write!(f, "Leader placement: {reason}.")?,
            None => f.write_str("Leader placement: no leader has reported a reason.")?,
        }
        if let Some(last_move) = self.last_move {
            write!(f, " Last move: {last_move}.")?;
        }
        Ok(())
    }
}

impl fmt::Display for PlacementReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Elected => f.write_str("no reachable voter is preferred to the leader"),
            Self::Zone => f.write_str("the leader is in the preferred zone"),
            Self::Priority => {
                f.write_str("no reachable voter has a higher priority than the leader")
            }
            Self::Latency { estimate } => {
                write!(
                    f,
                    "no voter is clearly faster than the leader, whose writes take an estimated {estimate:.1?} on the network"
                )
            }
            Self::Operator => f.write_str("suspended, because an operator chose the leader"),
            Self::Waiting { node } => write!(f, "waiting to move leadership to node {node}"),
        }
    }
}

impl fmt::Display for LeaderMove {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            from,
            to,
            generation,
            reason,
        } = self;
        write!(
            f,
            "from node {from} to node {to} in term {}, {reason}",
            generation.round
        )
    }
}

impl fmt::Display for MoveReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Zone => f.write_str("for the preferred zone"),
            Self::Priority => f.write_str("for a higher priority"),
            Self::Latency { before, after } => {
                write!(
                    f,
                    "for an estimated write latency of {after:.1?} instead of {before:.1?}"
                )
            }
            Self::Operator => f.write_str("at an operator's request"),
        }
    }
}
