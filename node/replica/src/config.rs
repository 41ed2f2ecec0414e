//! [`NodeConfig`]: the options of a node, with their defaults and ranges.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::time::Duration;

use quorate_consensus_api::{FlowLimits, OptionError, StartError, Timing, record};
use quorate_options::options;

use crate::format::request_header::RequestHeader;

/// Bytes of a frame that are reserved for the message header and the entry header.
pub const FRAME_OVERHEAD_BYTES: usize = 1024;
/// Smallest frame size that a transport must support. A snapshot is sent with a chunk per frame, so
/// smaller frames would be too slow.
const FRAME_BYTES_MIN: usize = 64 << 10;

/// Maximum number of labels of a member.
const LABELS_MAX: usize = 16;
/// Maximum size in bytes of the keys and values of all labels of a member.
const LABEL_BYTES_MAX: usize = 1024;
/// The label that names a member's zone.
const ZONE_LABEL: &str = "zone";

/// The place where the state machine runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ApplyOn {
    /// A worker thread. A slow state machine does not delay heartbeats.
    #[default]
    Thread,
    /// The node's own task. This saves two thread switches per batch, but heartbeats wait for
    /// `apply`. Use it only if `apply` is always fast.
    Inline,
}

/// The node that sends a snapshot to a lagging member.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum SnapshotSource {
    /// The leader. This is the default.
    #[default]
    Leader,
    /// A follower, which saves the leader's disk and network bandwidth. The follower first takes a
    /// new snapshot if its own is too old. The leader sends the snapshot itself if no follower can,
    /// or if the chosen follower is unreachable or reports no progress for four times
    /// `election_timeout_min`. An engine without a leader ignores this setting.
    Follower,
}

/// The rule that places leadership among the voters of the highest rank. Zone and priority
/// determine the rank.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum LeaderPlacement {
    /// Leadership moves only to a voter of a higher rank. This is the default.
    #[default]
    Rank,
    /// Leadership also moves to the voter of equal rank with the lowest estimated write latency.
    /// The gain must be at least 20 % and 2 ms, for three times `election_timeout_min`. Each voter
    /// then measures its round trips to all members, twice per `election_timeout_min`.
    Latency,
}

impl FromStr for LeaderPlacement {
    type Err = &'static str;

    /// Parses `rank` or `latency`.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "rank" => Ok(Self::Rank),
            "latency" => Ok(Self::Latency),
            _ => Err("write rank or latency"),
        }
    }
}

options! {
    /// The options of a node. The defaults suit a local network and an ordinary disk.
    ///
    /// ```
    /// # use quorate_replica::NodeConfig;
    /// let config = NodeConfig::default().snapshot_every_entries(10_000).entry_bytes_max(256 << 10);
    /// ```
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct NodeConfig {
        /// Interval between a leader's heartbeats. Without leases, a write that all members
        /// acknowledge counts as a heartbeat.
        heartbeat: Duration = [100 ms] in [1 ms ..= 1_000_000 days],
        /// Minimum time without a message from the leader before a follower starts an election. It
        /// must be at least twice `heartbeat`, and should be well above a round trip plus a slow
        /// sync.
        election_timeout_min: Duration = [1 s] in [2 ms ..= 1_000_000 days],
        /// Maximum election timeout. Each timeout is drawn at random between `election_timeout_min`
        /// and this value.
        election_timeout_max: Duration = [2 s] in [2 ms ..= 1_000_000 days],
        /// Timeout of a request, including the wait for a leader. It must be at least
        /// `election_timeout_max`. A proposal that times out in flight fails with
        /// [`OutcomeUnknown`](quorate_consensus_api::Error::OutcomeUnknown). Any other request fails with
        /// [`NoLeader`](quorate_consensus_api::Error::NoLeader), with
        /// [`IndexNotReached`](quorate_consensus_api::Error::IndexNotReached) if it waited for an index, or
        /// with [`Lagging`](quorate_consensus_api::Error::Lagging) if it waited for the state machine.
        #[doc(alias = "timeout")]
        request_timeout: Duration = [5 s] in [2 ms ..= 1_000_000 days],
        /// Timeout of a membership change, including the catch-up of new members. A change that
        /// times out fails with [`OutcomeUnknown`](quorate_consensus_api::Error::OutcomeUnknown). It also
        /// does if the node has no leader for `request_timeout`. Choose a value above the engine's
        /// own limit.
        #[doc(alias = "timeout")]
        membership_timeout: Duration = [15 min] in [100 ms ..],
        /// Maximum bytes of requests in flight on this node. Further requests wait.
        request_bytes_max: usize = [64 MiB] in [1 ..],
        /// Maximum size of a command in bytes. It must not exceed `request_bytes_max`, and must be
        /// at least 1 KiB below the transport's frame size, so 64 MiB itself is refused.
        command_bytes_max: usize = [8 MiB] in [1 ..= 64 MiB],
        /// Maximum bytes of commands that are batched into an entry. A larger command gets an entry
        /// of its own. Must be at least 1 KiB below the transport's frame size, so 64 MiB itself is
        /// refused.
        entry_bytes_max: usize = [1 MiB] in [0 ..= 64 MiB],
        /// Number of remembered idempotency keys at which this member's commands with a new key are
        /// refused. A key stays for 1 hour, so choose 3,600 times the commands per second. A key
        /// takes about 42 bytes of memory on every member, and each partition has its own keys. Use
        /// the same value on all nodes. While a member runs quorate 0.1.3, the limit is 1,200,000.
        idempotency_keys_max: u32 = [2_400_000] in [1 ..= 150_000_000],
        /// Size in bytes of the cache of recent entries.
        cache_bytes_max: usize = [32 MiB] in [0 ..],
        /// Maximum number of unacknowledged frames with entries per peer. The default is high
        /// enough that `inflight_bytes_max` is the effective limit, so a write does not wait for
        /// the acknowledgement of an earlier write.
        inflight_frames_max: usize = [4096] in [1 ..],
        /// Maximum bytes of unacknowledged entries per peer.
        inflight_bytes_max: usize = [8 MiB] in [1 ..],
        /// Maximum bytes of entries in a frame. A larger entry is sent in a frame of its own. Must
        /// be at least 1 KiB below the transport's frame size, which is at most 64 MiB with TCP.
        inflight_frame_bytes_max: usize = [1 MiB] in [0 ..= 64 MiB],
        /// Longest time that a loaded node delays proposals, so that more of them share an entry
        /// and a sync. The node waits only while further proposals keep arriving, and never with a
        /// log in memory. Zero disables the delay.
        batch_delay_max: Duration = [5 ms] in [0 ms ..= 100 ms],
        /// Latency above which a proposal or a read is logged as a warning, with the time that it
        /// spent in each stage. The line is in the caller's `tracing` span. A node or a host logs
        /// at most one proposal and one read per second. The line has the field `error` if the
        /// request has failed, and the field `abandoned` if the caller has stopped waiting.
        #[doc(alias("slow request", "slow log"))]
        request_latency_max: Duration = [500 ms] in [1 ms ..],
        /// Maximum bytes of entries that were passed to the state machine and are not applied yet.
        apply_bytes_max: usize = [16 MiB] in [1 ..],
        /// Maximum bytes of committed entries that are applied before they are durable on this
        /// node. With 0, the state machine gets no entry that the node could lose. With a higher
        /// value, a leader whose disk is slower than its followers' disks keeps responding: a
        /// quorum has the entries, and sends them again after a restart. A snapshot never runs
        /// ahead of the local log. Neither does a state machine that persists its own state
        /// ([`StateMachine::applied`](quorate_consensus_api::StateMachine::applied)).
        apply_ahead_bytes_max: usize = [16 MiB] in [0 ..],
        /// The place where the state machine runs. If this is not set, a state machine that [may
        /// block](quorate_consensus_api::StateMachine::may_block) or persists its own state runs on a
        /// thread. Any other state machine runs on the node's task from its first command. It moves
        /// to a thread for a while if a batch takes longer than half a heartbeat.
        apply_on: Option<ApplyOn> = [None] in [any],
        /// Maximum skew, in either direction, between this node's wall clock and the median of
        /// the members' clocks. Beyond it, the node logs a warning and transfers leadership. Log
        /// time follows the majority of clocks in any case.
        #[doc(alias = "clock skew")]
        clock_ahead_max: Duration = [10 s] in [1 ms ..],
        /// Bytes of applied log after which the node takes a snapshot. Voters shorten an interval
        /// occasionally, to take their snapshots in turn. Zero disables all automatic snapshots.
        snapshot_every_bytes: u64 = [64 MiB] in [0 ..],
        /// Number of applied entries (batches) after which the node takes a snapshot. Zero disables
        /// this trigger.
        snapshot_every_entries: u64 = [100_000] in [0 ..],
        /// Whether both snapshot intervals grow in proportion to the size of the last snapshot.
        /// With the default intervals and enough free disk space, the log grows to about four times
        /// that size. Otherwise only a snapshot that is larger than `snapshot_every_bytes` and 64
        /// MiB extends the intervals, and the log grows about as large as the state.
        snapshot_interval_grows: bool = [true] in [any],
        /// Bytes of log that are retained behind a snapshot, accurate to 1/16. A follower that was
        /// briefly absent then needs no snapshot, and a stopped node can go back to these entries.
        keep_bytes: u64 = [16 MiB] in [0 ..],
        /// Log time for which entries are retained, however large they are. The log is compacted
        /// only at a snapshot. A disk that is nearly full retains only `keep_bytes`.
        keep_duration: Duration = [0 ms] in [0 ms ..= 1_000_000 days],
        /// Maximum bytes of log that are retained for a member that is receiving a snapshot or
        /// catching up after it. Choose more than the cluster writes while a snapshot crosses the
        /// slowest link. Otherwise that member needs snapshot after snapshot, and never catches up.
        /// The limit also applies to an archiver. No log is retained for a member that is absent,
        /// has a full disk or makes no progress. A disk that is nearly full retains only
        /// `keep_bytes`. A value below `keep_bytes` has no effect.
        keep_bytes_max: u64 = [1 GiB] in [0 ..],
        /// The node that sends snapshots while this node is the leader.
        snapshot_source: SnapshotSource = [SnapshotSource::Leader] in [any],
        /// Minimum pause between two comparisons of the replicas, and the time from the first
        /// command to the first comparison. The pause grows so that the comparisons take about 1 %
        /// of a core, up to a day. Zero makes this node take no part in them.
        #[doc(alias("checksum", "consistency check"))]
        compare_interval_min: Duration = [20 s] in [0 ms ..= 1 days],
        /// Whether the replicas compare their responses and states after each entry, and one of
        /// them restores its snapshot now and then. All nodes stop at the first difference, so use
        /// it for development only. If this is not set, only `quorate::local` and the command `dev`
        /// are strict.
        strict_checks: Option<bool> = [None] in [any],
        /// The labels of this member, such as a client address or a zone: at most 16, with 1 KiB of
        /// keys and values in total. The member records them in the log. See
        /// [`StateMachine::members_changed`](quorate_consensus_api::StateMachine::members_changed).
        labels: BTreeMap<String, String> = [BTreeMap::new()] in [any],
        /// The zone that should have the leader. A voter whose label `zone` equals its own
        /// `preferred_zone` ranks above all other voters, whatever their `leader_priority`. Use the
        /// same value on all nodes. An engine without a leader ignores this option.
        preferred_zone: Option<String> = [None] in [any],
        /// This member's priority as a leader. Leadership moves to the voter with the highest
        /// priority that is reachable and has caught up. An engine without a leader ignores this
        /// option.
        leader_priority: u8 = [0] in [0 ..= 255],
        /// Whether leadership also moves to where writes are quickest. Use the same value on all
        /// nodes. An engine without a leader ignores this option.
        leader_placement: LeaderPlacement = [LeaderPlacement::Rank] in [any],
        /// Interval between the health checks that a node runs by itself. They give each problem
        /// its start time, and they update the log and the metrics. Zero disables them. A group of
        /// a host, other than group 0, checks its health only on request.
        health_interval: Duration = [2 s] in [0 ms ..= 1_000_000 days],
        /// Time within which a node must respond to a health check, and must reach the commit
        /// index from the start of the check. A node that takes longer is unresponsive or lags.
        /// Choose a value well above two round trips.
        health_timeout: Duration = [1 s] in [1 ms ..= 1 min],
        /// Latency of a sync above which the disk is reported as slow.
        sync_latency_max: Duration = [500 ms] in [1 ms ..],
        /// Free bytes, in addition to the size of the data, below which the disk is reported as
        /// nearly full. A disk with more than 20 % of free space is never reported.
        disk_free_bytes_min: u64 = [2 GiB] in [0 ..],
        /// Remaining validity below which a certificate is reported. A certificate is reported only
        /// in the last quarter of its lifetime.
        certificate_validity_min: Duration = [30 days] in [0 ms ..],
        /// Time for which the nodes may run different versions before that is reported. Choose
        /// more than a rolling upgrade takes.
        version_skew_max: Duration = [1 h] in [0 ms ..= 1_000_000 days],
        /// Whether a new version of the state machine takes effect only once the operator finalizes
        /// the upgrade, with `quorate upgrade finalize` or `Node::finalize_upgrade`. Until then,
        /// every node can roll back. One node with this option holds back all nodes, but set
        /// it on every node. A new cluster begins with the version of its program.
        manual_finalize: bool = [false] in [any],
        /// Whether a member that starts with an empty log asks its cluster for readmission, as after
        /// a quarantine. It votes again once a running majority has readmitted it, and it has caught
        /// up. If `false`, an operator must remove and add it, because an empty directory can be a
        /// volume that failed to mount. A host's groups other than 0 ignore this option.
        #[doc(alias("lost disk", "lost volume"))]
        rejoin_if_empty: bool = [false] in [any],
        /// Seed for the random election timeouts. By default the seed is random.
        seed: Option<u64> = [None] in [0 ..],
    }
    fits Self::check_consistency;
}

impl NodeConfig {
    /// Adds a label to [`labels`](Self#structfield.labels).
    #[must_use]
    pub fn label(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.labels.insert(key.into(), value.into());
        self
    }

    /// Sets the label `zone`, which [`preferred_zone`](Self#structfield.preferred_zone) refers to.
    #[must_use]
    pub fn zone(self, zone: impl Into<String>) -> Self {
        self.label(ZONE_LABEL, zone)
    }

    /// Returns this member's label `zone`.
    pub(crate) fn own_zone(&self) -> Option<&str> {
        self.labels.get(ZONE_LABEL).map(String::as_str)
    }

    /// Returns whether any option of leader placement is set.
    pub(crate) fn has_placement(&self) -> bool {
        self.leader_priority > 0
            || self.preferred_zone.is_some()
            || self.leader_placement != LeaderPlacement::Rank
    }

    pub(crate) fn is_in_preferred_zone(&self) -> bool {
        self.preferred_zone.is_some() && self.labels.get(ZONE_LABEL) == self.preferred_zone.as_ref()
    }

    /// Returns the warning about placement options that have no effect. `can_transfer` says whether
    /// the engine transfers leadership.
    pub(crate) fn placement_warning(&self, can_transfer: bool) -> Option<&'static str> {
        if self.has_placement() && !can_transfer {
            Some(
                "this engine cannot transfer leadership, so leader_priority, preferred_zone and leader_placement have no effect; remove them",
            )
        } else if self.preferred_zone.is_some() && !self.labels.contains_key(ZONE_LABEL) {
            Some(
                "preferred_zone is set, but this member has no zone, so it counts as outside the preferred zone; set its zone",
            )
        } else {
            None
        }
    }

    /// Returns the heartbeat interval and the election timeouts.
    pub const fn timing(&self) -> Timing {
        let Self {
            heartbeat,
            election_timeout_min,
            election_timeout_max,
            ..
        } = *self;
        Timing {
            heartbeat,
            election_timeout_min,
            election_timeout_max,
        }
    }

    /// Returns the limits of flow control.
    pub const fn flow(&self) -> FlowLimits {
        let Self {
            inflight_frames_max,
            inflight_bytes_max,
            inflight_frame_bytes_max,
            ..
        } = *self;
        FlowLimits {
            inflight_frames_max,
            inflight_bytes_max,
            frame_bytes_max: inflight_frame_bytes_max,
        }
    }

    /// Returns the size in bytes of the largest entry: one command, or an atomic batch. Each
    /// command has a length prefix of 4 bytes.
    pub(crate) fn batch_bytes_max(&self) -> usize {
        self.entry_bytes_max.max(self.command_bytes_max + 4)
    }

    /// Checks the options, and that they fit a transport whose frames have at most
    /// `frame_bytes_max` bytes.
    pub(crate) fn check_with_transport(&self, frame_bytes_max: usize) -> Result<(), StartError> {
        self.check()?;
        Ok(self.check_frame(frame_bytes_max)?)
    }

    /// Checks the constraints between the options.
    fn check_consistency(&self) -> Result<(), OptionError> {
        let invalid = |option, problem| Err(OptionError::new(option, problem));
        let min = self.election_timeout_min;
        let max = self.election_timeout_max;
        if min / 2 < self.heartbeat {
            let heartbeat = self.heartbeat;
            let problem = format!(
                "is {min:?}; it must be at least twice the heartbeat of {heartbeat:?}, ten times is usual"
            );
            return invalid("election_timeout_min", problem);
        }
        if max < min {
            let problem = format!(
                "is {max:?}; it must not be below election_timeout_min, {min:?}: twice is usual"
            );
            return invalid("election_timeout_max", problem);
        }
        if self.request_timeout < max {
            let deadline = self.request_timeout;
            let problem = format!(
                "is {deadline:?}; it must not be below election_timeout_max, {max:?}: twice is usual"
            );
            return invalid("request_timeout", problem);
        }
        let command = self.command_bytes_max;
        if command > self.request_bytes_max {
            let requests = self.request_bytes_max;
            let problem = format!("is {command}; it must not exceed request_bytes_max, {requests}");
            return invalid("command_bytes_max", problem);
        }
        // In an entry, a `RequestHeader` precedes the command.
        if command + RequestHeader::BYTES_MAX + 4 > record::BODY_BYTES_MAX {
            return invalid(
                "command_bytes_max",
                format!(
                    "is {command}; it must stay {} bytes below 64 MiB",
                    RequestHeader::BYTES_MAX + 4
                ),
            );
        }
        if self.entry_bytes_max + 4 > record::BODY_BYTES_MAX {
            let problem = format!(
                "is {}; it must stay 4 bytes below 64 MiB",
                self.entry_bytes_max
            );
            return invalid("entry_bytes_max", problem);
        }
        let count = self.labels.len();
        let bytes = self
            .labels
            .iter()
            .map(|(key, value)| key.len() + value.len())
            .sum::<usize>();
        if count > LABELS_MAX || bytes > LABEL_BYTES_MAX {
            let problem = format!(
                "has {count} labels of {bytes} bytes; use at most {LABELS_MAX} labels of {LABEL_BYTES_MAX} bytes in total"
            );
            return invalid("labels", problem);
        }
        Ok(())
    }

    /// Checks that commands and entries fit into the transport's largest frame.
    pub(crate) fn check_frame(&self, frame_bytes_max: usize) -> Result<(), OptionError> {
        if frame_bytes_max < FRAME_BYTES_MIN {
            let problem = format!(
                "carries frames of {frame_bytes_max} bytes only; let it carry 64 KiB or more"
            );
            return Err(OptionError::new("transport", problem));
        }
        let sizes = [
            ("command_bytes_max", self.command_bytes_max),
            ("entry_bytes_max", self.entry_bytes_max),
            ("inflight_frame_bytes_max", self.inflight_frame_bytes_max),
        ];
        match sizes
            .into_iter()
            .find(|(_, bytes)| bytes + FRAME_OVERHEAD_BYTES > frame_bytes_max)
        {
            Some((option, bytes)) => {
                let capacity = frame_bytes_max - FRAME_OVERHEAD_BYTES;
                let problem = format!(
                    "is {bytes}; it must fit into a frame of the transport, whose capacity is {capacity}: choose less, or larger frames"
                );
                Err(OptionError::new(option, problem))
            }
            None => Ok(()),
        }
    }
}
