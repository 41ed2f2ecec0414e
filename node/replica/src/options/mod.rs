//! [`NodeConfig`]: all options of a node, each with its default and its range.

pub(crate) mod compat;

use std::time::Duration;

use consensus_api::{FlowLimits, OptionError, SessionOp, StartError, Timing, options, record};

/// Room for the headers of a message and of an entry, beside the commands.
pub const FRAME_OVERHEAD_BYTES: usize = 1024;
/// Snapshots are sent in pieces of a frame's size; smaller ones would take for ever.
const FRAME_BYTES_LEAST: usize = 64 << 10;

/// Where the state machine runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ApplyOn {
    /// On a thread of its own: a slow state machine delays no heartbeat.
    #[default]
    Thread,
    /// On the node's own task. Saves two hand-overs between threads per batch, but every heartbeat waits for the longest `apply`: for state
    /// machines that are quick without exception.
    Inline,
}

/// Which node sends a snapshot to a member that needs one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum SnapshotSource {
    /// The leader. The default.
    #[default]
    Leader,
    /// A follower that has one: the leader asks it to, which spares the leader's disk and network. The leader sends it itself if no
    /// follower can, or if the one it asked is gone, or silent for four of the shortest election timeouts. No effect without a leader.
    Follower,
}

options! {
    /// All options of a node. The defaults suit a local network and an ordinary disk.
    ///
    /// ```
    /// # use quorate_replica::NodeConfig;
    /// let config = NodeConfig::default().snapshot_every_entries(10_000).entry_bytes_max(256 << 10);
    /// ```
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct NodeConfig {
        /// How often a leader sends heartbeats.
        heartbeat: Duration = [100 ms] in [1 ms ..= 1_000_000 days],
        /// The shortest time without a leader's message after which a follower starts an election. At least twice the heartbeat, and well
        /// above a round trip plus a slow sync.
        election_timeout_min: Duration = [1 s] in [2 ms ..= 1_000_000 days],
        /// The longest such time; each timeout is drawn between the two.
        election_timeout_max: Duration = [2 s] in [2 ms ..= 1_000_000 days],
        /// Timeout of a request, waiting for a leader included; not less than `election_timeout_max`. After it, a proposal that is under
        /// way ends as [`OutcomeUnknown`](consensus_api::Error::OutcomeUnknown); any other request as
        /// [`NoLeader`](consensus_api::Error::NoLeader).
        #[doc(alias = "timeout")]
        request_deadline: Duration = [5 s] in [2 ms ..= 1_000_000 days],
        /// Timeout of a change of membership, including the time that new members need to catch up. After it, the change ends as
        /// [`OutcomeUnknown`](consensus_api::Error::OutcomeUnknown), and so it does if the node knows no leader for `request_deadline`.
        /// Choose more than the engine's own limit.
        #[doc(alias = "timeout")]
        change_deadline: Duration = [15 min] in [100 ms ..],
        /// Bytes of requests under way on this node; further ones wait.
        request_bytes_max: usize = [64 MiB] in [1 ..],
        /// Bytes of one command. At most the transport's frame, and at most `request_bytes_max`.
        command_bytes_max: usize = [8 MiB] in [1 ..= 64 MiB],
        /// Bytes of commands that go into one entry, unless a single one is larger.
        entry_bytes_max: usize = [1 MiB] in [0 ..= 64 MiB],
        /// Bytes of recent entries kept in memory.
        cache_bytes_max: usize = [32 MiB] in [0 ..],
        /// Frames with entries on their way to a peer that have no answer yet. Few large frames beat many small ones.
        inflight_frames_max: usize = [4] in [1 ..],
        /// Bytes of entries on their way to a peer.
        inflight_bytes_max: usize = [8 MiB] in [1 ..],
        /// Bytes of entries in one frame; a single larger entry still goes, alone.
        inflight_frame_bytes_max: usize = [1 MiB] in [0 ..= 64 MiB],
        /// Longest time that a loaded node delays proposals, so that more of them share an entry and a sync. The node waits only while
        /// further proposals keep arriving, and never with a log in memory. 0 disables the delay.
        batch_delay_max: Duration = [5 ms] in [0 ms ..= 100 ms],
        /// Bytes of entries handed to the state machine and not yet applied.
        apply_bytes_max: usize = [16 MiB] in [1 ..],
        /// Bytes of committed entries that the state machine is given before they are durable on this node's own disk. With 0 it is given
        /// nothing that its node could lose. With more, a leader with a slower disk than the others keeps answering: a quorum has the
        /// entries, and sends them again after a restart. No snapshot holds what the log lacks, and a state machine that persists its state
        /// itself ([`StateMachine::applied`](consensus_api::StateMachine::applied)) never runs ahead of the log.
        apply_ahead_bytes_max: usize = [0] in [0 ..],
        /// Where the state machine runs. If not set, a state machine that [may block](consensus_api::StateMachine::may_block) runs on a
        /// thread. Any other state machine runs on the node's task, until a batch takes longer than half a heartbeat.
        apply_on: Option<ApplyOn> = [None] in [any],
        /// How far this member's wall clock may be off those of the others, ahead or behind, before it reports that and hands over
        /// leadership. Log time follows a majority of clocks, whatever this one shows.
        #[doc(alias = "clock skew")]
        clock_ahead_max: Duration = [10 s] in [1 ms ..],
        /// A snapshot is taken once this many bytes of log were applied since the last one. 0 means that the node takes none by itself.
        snapshot_every_bytes: u64 = [64 MiB] in [0 ..],
        /// A snapshot is also taken once this many entries (batches) were applied since the last one. 0 switches that off.
        snapshot_every_entries: u64 = [100_000] in [0 ..],
        /// Bytes of log kept behind a snapshot, give or take a sixteenth, so that a follower that was away briefly needs no snapshot.
        keep_bytes: u64 = [16 MiB] in [0 ..],
        /// The most bytes of log that are kept while a member needs them: one that is being sent a snapshot, or the log after it. Choose
        /// more than is written while a snapshot crosses the slowest link. Otherwise the member there is sent one after the other, and
        /// never catches up. Absent members cost nothing, and a full disk keeps only `keep_bytes`. Below `keep_bytes` it is ignored.
        keep_bytes_max: u64 = [1 GiB] in [0 ..],
        /// Which node sends snapshots while this one leads.
        snapshot_source: SnapshotSource = [SnapshotSource::Leader] in [any],
        /// Every so many entries the replicas compare digests of their states
        /// ([`StateMachine::digest`](consensus_api::StateMachine::digest)). One that differs from a majority stops, and names the entry. 0
        /// means never. Choose the same on all members, or they have little to compare.
        #[doc(alias("checksum", "consistency check"))]
        compare_every_entries: u64 = [0] in [0 ..],
        /// The source of randomness for election timeouts. By default it is drawn at random.
        seed: Option<u64> = [None] in [0 ..],
    }
    ignored { thrifty: bool = true, }
    fits Self::fit_each_other;
}

impl NodeConfig {
    /// Sets [`request_deadline`](Self#structfield.request_deadline), which is a duration.
    #[must_use]
    pub fn request_timeout(self, timeout: Duration) -> Self {
        self.request_deadline(timeout)
    }

    /// Sets [`change_deadline`](Self#structfield.change_deadline), which is a duration.
    #[must_use]
    pub fn membership_timeout(self, timeout: Duration) -> Self {
        self.change_deadline(timeout)
    }

    /// Returns the heartbeat interval and the election timeouts.
    pub const fn timing(&self) -> Timing {
        let Self { heartbeat, election_timeout_min, election_timeout_max, .. } = *self;
        Timing { heartbeat, election_timeout_min, election_timeout_max }
    }

    /// Returns the limits of flow control.
    pub const fn flow(&self) -> FlowLimits {
        let Self { inflight_frames_max, inflight_bytes_max, inflight_frame_bytes_max, .. } = *self;
        FlowLimits { inflight_frames_max, inflight_bytes_max, frame_bytes_max: inflight_frame_bytes_max }
    }

    /// Returns the size in bytes of the largest entry: one command, or an atomic batch. Each command has a length prefix of 4 bytes.
    pub fn batch_bytes_max(&self) -> usize {
        self.entry_bytes_max.max(self.command_bytes_max + 4)
    }

    /// Checks the options, and that they fit a transport whose frames have at most `frame_bytes_max` bytes.
    pub fn check_with_transport(&self, frame_bytes_max: usize) -> Result<(), StartError> {
        self.check()?;
        Ok(self.check_frame(frame_bytes_max)?)
    }

    fn fit_each_other(&self) -> Result<(), OptionError> {
        let wrong = |option, problem| Err(OptionError::new(option, problem));
        let (min, max) = (self.election_timeout_min, self.election_timeout_max);
        if min / 2 < self.heartbeat {
            let heartbeat = self.heartbeat;
            let problem = format!(
                "is {min:?}; it must be at least twice the heartbeat of {heartbeat:?}, ten times is usual"
            );
            return wrong("election_timeout_min", problem);
        }
        if max < min {
            let problem =
                format!("is {max:?}; it must not be below election_timeout_min, {min:?}: twice is usual");
            return wrong("election_timeout_max", problem);
        }
        if self.request_deadline < max {
            let deadline = self.request_deadline;
            let problem = format!(
                "is {deadline:?}; it must not be below election_timeout_max, {max:?}: twice is usual"
            );
            return wrong("request_deadline", problem);
        }
        let command = self.command_bytes_max;
        if command > self.request_bytes_max {
            let requests = self.request_bytes_max;
            let problem = format!("is {command}; it must not exceed request_bytes_max, {requests}");
            return wrong("command_bytes_max", problem);
        }
        // In its entry, a command of a session follows the session's operation.
        if command + SessionOp::BYTES_MAX + 4 > record::BODY_BYTES_MAX {
            return wrong(
                "command_bytes_max",
                format!("is {command}; it must stay {} bytes below 64 MiB", SessionOp::BYTES_MAX + 4),
            );
        }
        if self.entry_bytes_max + 4 > record::BODY_BYTES_MAX {
            let problem = format!("is {}; it must stay 4 bytes below 64 MiB", self.entry_bytes_max);
            return wrong("entry_bytes_max", problem);
        }
        Ok(())
    }

    /// Checks that everything fits into the largest frame of the transport.
    fn check_frame(&self, frame_bytes_max: usize) -> Result<(), OptionError> {
        if frame_bytes_max < FRAME_BYTES_LEAST {
            let problem =
                format!("carries frames of {frame_bytes_max} bytes only; let it carry 64 KiB or more");
            return Err(OptionError::new("transport", problem));
        }
        let sizes = [
            ("command_bytes_max", self.command_bytes_max),
            ("entry_bytes_max", self.entry_bytes_max),
            ("inflight_frame_bytes_max", self.inflight_frame_bytes_max),
        ];
        match sizes.into_iter().find(|(_, bytes)| bytes + FRAME_OVERHEAD_BYTES > frame_bytes_max) {
            Some((option, bytes)) => {
                let room = frame_bytes_max - FRAME_OVERHEAD_BYTES;
                let problem = format!(
                    "is {bytes}; it must fit into a frame of the transport, which has room for {room}: choose less, or larger frames"
                );
                Err(OptionError::new(option, problem))
            }
            None => Ok(()),
        }
    }
}
