//! [`Options`]: the options of a node in the form of release 0.1.0. The runtime converts them to a [`NodeConfig`].

#![allow(deprecated, reason = "this module defines the deprecated items")]

use std::ops::RangeInclusive;
use std::time::Duration;

use consensus_api::{FlowLimits, OptionError, StartError, Timing};

use crate::options::{ApplyOn, NodeConfig, SnapshotSource};

/// When the node takes a snapshot, and how much log it keeps behind it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[doc(hidden)]
#[deprecated(note = "use `NodeConfig`")]
pub struct CompactionPolicy {
    /// A snapshot is taken once this many bytes of log were applied since the last one. 64 MiB by default; 0 means never.
    pub snapshot_every_bytes: u64,
    /// A snapshot is also taken once this many entries (batches) were applied since the last one. 100,000 by default; 0 switches that off.
    pub snapshot_every_entries: u64,
    /// Bytes of log kept behind a snapshot, give or take a sixteenth, so that a briefly absent follower needs none. 16 MiB by default.
    pub keep_bytes: u64,
    /// The most bytes of log that are kept while a member needs them: one that is being sent a snapshot, or the log after it. Choose more
    /// than is written while a snapshot crosses the slowest link. Otherwise the member there is sent one after the other, and never catches
    /// up. Absent members cost nothing, and a full disk keeps only `keep_bytes`. 1 GiB by default; below `keep_bytes` it is ignored.
    pub keep_bytes_max: u64,
}

impl Default for CompactionPolicy {
    fn default() -> Self {
        Options::default().compaction
    }
}

/// Options of a node, for programs that write them out field by field. So no field can be added: [`NodeConfig`] has all, and setters. A
/// value outside of its range is refused at the start; where no range is stated, any value is valid.
#[derive(Clone, PartialEq, Eq, Debug)]
#[doc(hidden)]
#[deprecated(note = "use `NodeConfig`")]
pub struct Options {
    /// Heartbeats and elections. `heartbeat`: 1 ms or more, 100 ms by default. `election_timeout_min`: at least twice that, 1 s by default.
    /// `election_timeout_max`: from there to 1,000,000 days, 2 s by default.
    pub timing: Timing,
    /// Limits for entries on their way to a peer. `inflight_frames_max`: 1 or more, 4 by default. `inflight_bytes_max`: 1 or more, 8 MiB by
    /// default. `frame_bytes_max`: up to 64 MiB, and within the transport's frame; 1 MiB by default.
    pub flow: FlowLimits,
    /// Timeout of a request, waiting for a leader included: from `election_timeout_max` to 1,000,000 days, 5 s by default. After it, a
    /// proposal that is under way ends as [`OutcomeUnknown`](consensus_api::Error::OutcomeUnknown); any other request as
    /// [`NoLeader`](consensus_api::Error::NoLeader).
    #[doc(alias = "timeout")]
    pub request_deadline: Duration,
    /// Timeout of a change of membership, including the time that new members need to catch up. After it, the change ends as
    /// [`OutcomeUnknown`](consensus_api::Error::OutcomeUnknown), and so it does if the node knows no leader for `request_deadline`. 100 ms
    /// or more; 15 min by default, which is longer than the engine's own limit.
    #[doc(alias = "timeout")]
    pub change_deadline: Duration,
    /// Bytes of requests under way on this node; further ones wait. At least `command_bytes_max`; 64 MiB by default.
    pub request_bytes_max: usize,
    /// Bytes of one command: from 1 to just below 64 MiB, within the transport's frame and `request_bytes_max`; 8 MiB by default.
    pub command_bytes_max: usize,
    /// Bytes of commands that go into one entry, unless a single one is larger: below 64 MiB, and within the transport's frame; 1 MiB by
    /// default.
    pub entry_bytes_max: usize,
    /// Bytes of recent entries kept in memory. 32 MiB by default.
    pub cache_bytes_max: usize,
    /// Bytes of entries handed to the state machine and not yet applied: 1 or more, 16 MiB by default.
    pub apply_bytes_max: usize,
    /// Bytes of committed entries that the state machine is given before they are durable on this node's own disk. 0 by default: it is
    /// given nothing that its node could lose. With more, a leader with a slower disk than the others keeps answering: a quorum has the
    /// entries, and sends them again after a restart. No snapshot holds what the log lacks, and a state machine that persists its state
    /// itself ([`StateMachine::applied`](consensus_api::StateMachine::applied)) never runs ahead of the log.
    pub apply_ahead_bytes_max: usize,
    /// How far this node's wall clock may be off those of the others before it reports that and hands over leadership: 1 ms or more, 10 s
    /// by default.
    #[doc(alias = "clock skew")]
    pub clock_ahead_max: Duration,
    /// Snapshots, and how much log is kept.
    pub compaction: CompactionPolicy,
    /// Which node sends snapshots while this one leads.
    pub snapshot_source: SnapshotSource,
    /// Where the state machine runs. `Thread`, the default, counts as not set: a quick state machine that never waits runs on the node's
    /// task. To insist on a thread, use [`NodeConfig::apply_on`].
    pub apply_on: ApplyOn,
    /// Every so many entries the replicas compare digests of their states ([`StateMachine::digest`](consensus_api::StateMachine::digest)).
    /// One that differs from a majority stops, and names the entry. 0, the default, means never. The same on all members, or there is
    /// little to compare.
    #[doc(alias("checksum", "consistency check"))]
    pub compare_every_entries: u64,
    /// The source of randomness for election timeouts. Drawn at random by default.
    pub seed: Option<u64>,
}

impl Default for Options {
    fn default() -> Self {
        NodeConfig::default().into()
    }
}

impl Options {
    /// As [`NodeConfig::choose`].
    #[doc(hidden)]
    #[must_use]
    pub fn choose(self, choose: &mut dyn FnMut(&'static str, RangeInclusive<u128>) -> Option<u128>) -> Self {
        NodeConfig::from(self).choose(choose).into()
    }

    /// Checks the options on their own and against the transport's largest frame.
    ///
    /// # Errors
    /// [`StartError::Options`] names the field, its value, and what it may be.
    pub fn check(&self, frame_bytes_max: usize) -> Result<(), StartError> {
        let config = NodeConfig::from(self.clone());
        let checked = config.check().and_then(|()| config.check_frame(frame_bytes_max));
        Ok(checked.map_err(|error| OptionError::new(released_name(error.option), error.problem))?)
    }
}

impl From<NodeConfig> for Options {
    fn from(config: NodeConfig) -> Self {
        let NodeConfig { heartbeat, election_timeout_min, election_timeout_max, .. } = config;
        let NodeConfig { inflight_frames_max, inflight_bytes_max, inflight_frame_bytes_max, .. } = config;
        let NodeConfig { snapshot_every_bytes, snapshot_every_entries, keep_bytes, keep_bytes_max, .. } =
            config;
        Self {
            timing: Timing { heartbeat, election_timeout_min, election_timeout_max },
            flow: FlowLimits {
                inflight_frames_max,
                inflight_bytes_max,
                frame_bytes_max: inflight_frame_bytes_max,
            },
            request_deadline: config.request_deadline,
            change_deadline: config.change_deadline,
            request_bytes_max: config.request_bytes_max,
            command_bytes_max: config.command_bytes_max,
            entry_bytes_max: config.entry_bytes_max,
            cache_bytes_max: config.cache_bytes_max,
            apply_bytes_max: config.apply_bytes_max,
            apply_ahead_bytes_max: config.apply_ahead_bytes_max,
            clock_ahead_max: config.clock_ahead_max,
            compaction: CompactionPolicy {
                snapshot_every_bytes,
                snapshot_every_entries,
                keep_bytes,
                keep_bytes_max,
            },
            snapshot_source: config.snapshot_source,
            apply_on: config.apply_on.unwrap_or_default(),
            compare_every_entries: config.compare_every_entries,
            seed: config.seed,
        }
    }
}

/// The name of an option in [`Options`], if it is another than in [`NodeConfig`].
fn released_name(option: &'static str) -> &'static str {
    match option {
        "inflight_frames_max" => "flow.inflight_frames_max",
        "inflight_bytes_max" => "flow.inflight_bytes_max",
        "inflight_frame_bytes_max" => "flow.frame_bytes_max",
        option => option,
    }
}

impl From<Options> for NodeConfig {
    fn from(options: Options) -> Self {
        let Options { timing, flow, request_deadline, change_deadline, request_bytes_max, .. } = options;
        let Options { command_bytes_max, entry_bytes_max, cache_bytes_max, apply_bytes_max, .. } = options;
        let Options { apply_ahead_bytes_max, clock_ahead_max, compaction, snapshot_source, .. } = options;
        let Options { apply_on, compare_every_entries, seed, .. } = options;
        let Timing { heartbeat, election_timeout_min, election_timeout_max } = timing;
        let FlowLimits { inflight_frames_max, inflight_bytes_max, frame_bytes_max } = flow;
        let CompactionPolicy { snapshot_every_bytes, snapshot_every_entries, keep_bytes, keep_bytes_max } =
            compaction;
        Self {
            heartbeat,
            election_timeout_min,
            election_timeout_max,
            request_deadline,
            change_deadline,
            request_bytes_max,
            command_bytes_max,
            entry_bytes_max,
            cache_bytes_max,
            inflight_frames_max,
            inflight_bytes_max,
            inflight_frame_bytes_max: frame_bytes_max,
            apply_bytes_max,
            apply_ahead_bytes_max,
            // The default of the first release. It counts as not set.
            apply_on: Some(apply_on).filter(|on| *on != ApplyOn::Thread),
            clock_ahead_max,
            snapshot_every_bytes,
            snapshot_every_entries,
            keep_bytes,
            keep_bytes_max,
            snapshot_source,
            compare_every_entries,
            seed,
            ..Self::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use consensus_api::{Commands, SessionId, SessionOp, record};

    use super::*;

    /// Otherwise it would wait in the queue for ever, and the node with it.
    #[test]
    fn the_largest_command_has_room_in_an_entry_when_it_comes_in_a_session() {
        let check =
            |command_bytes_max| Options { command_bytes_max, ..Options::default() }.check(usize::MAX).is_ok();
        let op = SessionOp::Command { session: SessionId::default(), sequence: 1, acknowledged: 1 };
        let fits = |bytes| Commands::push_in_session(&mut BytesMut::new(), &op, &vec![0; bytes]).is_ok();
        let most = record::BODY_BYTES_MAX - 4 - SessionOp::BYTES_MAX;
        assert_eq!((check(most), fits(most)), (true, true));
        assert_eq!((check(most + 1), fits(most + 1)), (false, false));
    }

    #[test]
    fn the_released_options_have_the_same_defaults() {
        assert_eq!(NodeConfig::from(Options::default()), NodeConfig::default());
    }

    fn refusal(change: impl FnOnce(&mut Options)) -> String {
        let mut options = Options::default();
        change(&mut options);
        options.check(16 << 20).map_or_else(|error| error.to_string(), |()| "none".to_owned())
    }

    #[test]
    fn what_breaks_a_node_is_refused_by_name_value_and_range() {
        let apply = refusal(|options| options.apply_bytes_max = 0);
        assert_eq!(apply, "the option apply_bytes_max is 0; it may be 1 or more (16 MiB by default)");
        let heartbeat = refusal(|options| options.timing.heartbeat = Duration::from_nanos(1));
        assert!(heartbeat.starts_with("the option heartbeat is 1ns; it may be 1 ms to "), "{heartbeat}");
        let frame = refusal(|options| options.flow.frame_bytes_max = usize::MAX);
        assert!(frame.starts_with("the option flow.frame_bytes_max is 18446744073709551615; "), "{frame}");
        let unfit = refusal(|options| options.flow.frame_bytes_max = 20 << 20);
        assert!(
            unfit.contains("must fit into a frame of the transport, which has room for 16776192"),
            "{unfit}"
        );
        for broken in [
            refusal(|options| options.entry_bytes_max = usize::MAX),
            refusal(|options| options.command_bytes_max = usize::MAX),
            refusal(|options| options.request_deadline = Duration::MAX),
            refusal(|options| options.timing.election_timeout_min = Duration::MAX),
            refusal(|options| options.timing.election_timeout_max = Duration::MAX),
            refusal(|options| options.change_deadline = Duration::ZERO),
        ] {
            assert!(broken.contains("; it may be "), "{broken}");
        }
    }
}
