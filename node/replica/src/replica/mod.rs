//! [`Replica`]: a consensus engine and all engine-independent logic, as one synchronous state
//! machine.
//!
//! Only the files of this directory implement `Replica`. They route the inputs, and order the steps
//! that involve several parts. The methods of a part take the [`Context`] and the other parts that
//! they need. No part steps the engine: it returns its decision, and the replica passes that on.

mod accessors;
mod advance;
mod committed_entries;
mod comparison;
mod construction;
mod disk_faults;
mod effects;
mod inputs;
mod membership;
mod transport_events;

pub use construction::ReplicaSetup;

use quorate_consensus_api::{Effects, Engine, Entry, Sent, StopCause};

use crate::apply::Apply;
use crate::commit_check::CommitChecks;
use crate::comparison::Comparisons;
use crate::context::Context;
use crate::context::outputs::Outputs;
use crate::frame_limit::FrameLimit;
use crate::health_checks::HealthChecks;
use crate::health_checks::commit_watch::CommitWatch;
use crate::large_frames::LargeFrames;
use crate::leadership::placement::Placement;
use crate::leadership::succession::Succession;
use crate::log::LogState;
use crate::log::watermark_timer::WatermarkTimer;
use crate::log_time::LogClock;
use crate::lost_tail::TailRecovery;
use crate::members::learners::LearnerReports;
use crate::members::steady::WatchedMembers;
use crate::members::unsupported_peers::UnsupportedPeers;
use crate::requests::Requests;
use crate::rollback::RollbackGuard;
use crate::scheduled::Scheduled;
use crate::transfer::SnapshotTransfers;

/// Buffers that are reused between steps.
#[derive(Debug)]
struct Buffers<M> {
    /// The decoded entries of the frame that is being handled.
    entries: Vec<Entry>,
    /// The entries that were sent and are not reported to the engine yet.
    sent: Vec<Sent>,
    /// The messages that the engine has sent to itself and has not received yet.
    own_entries: Vec<effects::OwnEntries<M>>,
}

impl<M> Default for Buffers<M> {
    fn default() -> Self {
        Self {
            entries: Vec::new(),
            sent: Vec::new(),
            own_entries: Vec::new(),
        }
    }
}

/// One member of a cluster, as a synchronous state machine without I/O. This is a low-level
/// interface for drivers and simulators.
///
/// A driver reports any number of inputs, calls [`advance`](Self::advance), and then executes the
/// [`Outputs`]. Nothing is sent or written before that, so the inputs are batched. `P` and `R` are
/// the driver's *tickets* for proposals and reads: values, such as response channels, that the
/// replica returns with the result of the request.
#[derive(Debug)]
pub struct Replica<E: Engine, P, R> {
    /// The state that all parts share.
    cx: Context,
    engine: E,
    /// The effects of the engine's current step.
    effects: Effects<E::Message>,
    log: LogState<E::Message>,
    apply: Apply,
    requests: Requests<P, R>,
    scheduled: Scheduled,
    /// Set if the driver computes digests of the state.
    comparisons: Option<Box<Comparisons>>,
    placement: Placement,
    /// Decides which voter may succeed the leader, and when a leader hands over.
    succession: Succession,
    health: HealthChecks,
    log_clock: LogClock,
    /// The snapshots that are being sent to peers, or fetched from a peer.
    transfers: SnapshotTransfers,
    members: WatchedMembers<E::Options>,
    unsupported_peers: UnsupportedPeers,
    /// Detects a member that runs on an older state of its disk.
    rollback: RollbackGuard,
    /// Set while this node may lack entries that it has acknowledged.
    tail_recovery: Option<Box<TailRecovery>>,
    /// Detects a peer that has committed other entries than this node.
    commit_checks: CommitChecks<E::Message>,
    watermark_timer: WatermarkTimer,
    large_frames: LargeFrames,
    frame_limit: FrameLimit,
    commit_watch: CommitWatch,
    learner_reports: LearnerReports,
    /// Whether an unsent commit index waits for the next entries.
    defers_commit_notice: bool,
    /// The cause of the stop. `None` while the replica runs.
    stopped: Option<StopCause>,
    buffers: Buffers<E::Message>,
    out: Outputs<P, R>,
}
