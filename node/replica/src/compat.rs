//! The names and paths of earlier releases. [`Options`] is converted to a [`NodeConfig`] before the
//! runtime reads it.

#![allow(deprecated, reason = "this module defines the deprecated items")]

use std::ops::RangeInclusive;
use std::time::Duration;

use consensus_api::{
    Engine, FlowLimits, Identity, Membership, OptionError, Recovered, SnapshotMark, StartError,
    Time, Timing,
};

use crate::config::{ApplyOn, NodeConfig, SnapshotSource};
use crate::replica::{Replica, ReplicaSetup};

// Released paths of the items in `internal`. A re-export cannot be deprecated.
#[doc(hidden)]
pub use crate::internal::{
    APPLY_BEHIND, Activity, Announcement, AppliedEntries, Digesting, FRAME_OVERHEAD_BYTES,
    NEEDS_DISK_STATE, NODE_STOPPED, NOOP_SESSION, PendingTimer, REPLACE_NODE, RUNTIME_GONE,
    SHUT_DOWN, SharedOrigin, Skipped, SnapshotHeader, StoredOrigin, TIMER_SESSION, UNIQUE_SESSION,
    Warnings, WritePipeline, approximate, byte_size, catch_panic, caught, initial_version,
    outline_of_engine, panic_message, sentence, without_stores, write_initial_snapshot,
};

/// The options for snapshots and log compaction in release 0.1.0. Each field is the option of the
/// same name in [`NodeConfig`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[doc(hidden)]
#[deprecated(note = "use `NodeConfig`")]
pub struct CompactionPolicy {
    /// See [`NodeConfig::snapshot_every_bytes`].
    pub snapshot_every_bytes: u64,
    /// See [`NodeConfig::snapshot_every_entries`].
    pub snapshot_every_entries: u64,
    /// See [`NodeConfig::keep_bytes`].
    pub keep_bytes: u64,
    /// See [`NodeConfig::keep_bytes_max`].
    pub keep_bytes_max: u64,
}

impl Default for CompactionPolicy {
    fn default() -> Self {
        Options::default().compaction
    }
}

/// The options of a node in release 0.1.0. Programs construct this struct field by field, so no
/// field can be added. The defaults and ranges are those of [`NodeConfig`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[doc(hidden)]
#[deprecated(note = "use `NodeConfig`")]
pub struct Options {
    /// See [`NodeConfig::timing`].
    pub timing: Timing,
    /// See [`NodeConfig::flow`].
    pub flow: FlowLimits,
    /// See [`NodeConfig::request_deadline`].
    #[doc(alias = "timeout")]
    pub request_deadline: Duration,
    /// See [`NodeConfig::change_deadline`].
    #[doc(alias = "timeout")]
    pub change_deadline: Duration,
    /// See [`NodeConfig::request_bytes_max`].
    pub request_bytes_max: usize,
    /// See [`NodeConfig::command_bytes_max`].
    pub command_bytes_max: usize,
    /// See [`NodeConfig::entry_bytes_max`].
    pub entry_bytes_max: usize,
    /// See [`NodeConfig::cache_bytes_max`].
    pub cache_bytes_max: usize,
    /// See [`NodeConfig::apply_bytes_max`].
    pub apply_bytes_max: usize,
    /// See [`NodeConfig::apply_ahead_bytes_max`].
    pub apply_ahead_bytes_max: usize,
    /// See [`NodeConfig::clock_ahead_max`].
    #[doc(alias = "clock skew")]
    pub clock_ahead_max: Duration,
    /// The options for snapshots and log compaction.
    pub compaction: CompactionPolicy,
    /// See [`NodeConfig::snapshot_source`].
    pub snapshot_source: SnapshotSource,
    /// The place where the state machine runs. `Thread`, the default, counts as not set, so a
    /// nonblocking state machine runs on the node's task. Use [`NodeConfig::apply_on`] to require a
    /// thread.
    pub apply_on: ApplyOn,
    /// See [`NodeConfig::compare_every_entries`].
    #[doc(alias("checksum", "consistency check"))]
    pub compare_every_entries: u64,
    /// See [`NodeConfig::seed`].
    pub seed: Option<u64>,
}

impl Default for Options {
    fn default() -> Self {
        NodeConfig::default().into()
    }
}

impl Options {
    /// Calls [`NodeConfig::choose`] on the converted options.
    #[doc(hidden)]
    #[must_use]
    pub fn choose(
        self,
        choose: &mut dyn FnMut(&'static str, RangeInclusive<u128>) -> Option<u128>,
    ) -> Self {
        NodeConfig::from(self).choose(choose).into()
    }

    /// Checks the options, and that they fit a transport whose frames have at most
    /// `frame_bytes_max` bytes.
    ///
    /// # Errors
    /// [`StartError::Options`] with the field, its value and its range.
    pub fn check(&self, frame_bytes_max: usize) -> Result<(), StartError> {
        let config = NodeConfig::from(self.clone());
        let checked = config
            .check()
            .and_then(|()| config.check_frame(frame_bytes_max));
        Ok(
            checked
                .map_err(|error| OptionError::new(released_name(error.option), error.problem))?,
        )
    }
}

impl From<NodeConfig> for Options {
    fn from(config: NodeConfig) -> Self {
        let NodeConfig {
            heartbeat,
            election_timeout_min,
            election_timeout_max,
            ..
        } = config;
        let NodeConfig {
            inflight_frames_max,
            inflight_bytes_max,
            inflight_frame_bytes_max,
            ..
        } = config;
        let NodeConfig {
            snapshot_every_bytes,
            snapshot_every_entries,
            keep_bytes,
            keep_bytes_max,
            ..
        } = config;
        Self {
            timing: Timing {
                heartbeat,
                election_timeout_min,
                election_timeout_max,
            },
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

/// Returns the name in [`Options`] of an option of [`NodeConfig`].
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
        let Options {
            timing,
            flow,
            request_deadline,
            change_deadline,
            request_bytes_max,
            command_bytes_max,
            entry_bytes_max,
            cache_bytes_max,
            apply_bytes_max,
            apply_ahead_bytes_max,
            clock_ahead_max,
            compaction,
            snapshot_source,
            apply_on,
            compare_every_entries,
            seed,
        } = options;
        let Timing {
            heartbeat,
            election_timeout_min,
            election_timeout_max,
        } = timing;
        let FlowLimits {
            inflight_frames_max,
            inflight_bytes_max,
            frame_bytes_max,
        } = flow;
        let CompactionPolicy {
            snapshot_every_bytes,
            snapshot_every_entries,
            keep_bytes,
            keep_bytes_max,
        } = compaction;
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
            // `Thread` is the default of release 0.1.0, so it counts as not set.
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

#[doc(hidden)]
#[deprecated(note = "use `ReplicaSetup`")]
#[derive(Debug)]
pub struct Start<O> {
    pub identity: Identity,
    pub founders: Membership,
    pub snapshot: Option<SnapshotMark>,
    pub now: Time,
    pub seed: u64,
    pub options: Options,
    pub engine: O,
}

impl<E: Engine, P, R> Replica<E, P, R> {
    #[doc(hidden)]
    #[deprecated(note = "use `new`")]
    pub fn recover(start: Start<E::Options>, recovered: Recovered) -> Result<Self, StartError> {
        let Start {
            identity,
            founders: initial_members,
            snapshot,
            now,
            seed,
            options,
            engine,
        } = start;
        let config = options.into();
        let is_hosted = false;
        Self::new(
            ReplicaSetup {
                identity,
                initial_members,
                snapshot,
                now,
                seed,
                config,
                engine,
                is_hosted,
            },
            recovered,
        )
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use consensus_api::{Commands, SessionId, SessionOp, record};

    use super::*;

    /// A command that does not fit would block the proposal queue forever.
    #[test]
    fn largest_command_in_session_fits_into_entry() {
        let check = |command_bytes_max| {
            Options {
                command_bytes_max,
                ..Options::default()
            }
            .check(usize::MAX)
            .is_ok()
        };
        let op = SessionOp::Command {
            session: SessionId::default(),
            sequence: 1,
            acknowledged: 1,
        };
        let fits =
            |bytes| Commands::push_in_session(&mut BytesMut::new(), &op, &vec![0; bytes]).is_ok();
        let bytes_max = record::BODY_BYTES_MAX - 4 - SessionOp::BYTES_MAX;
        assert_eq!((check(bytes_max), fits(bytes_max)), (true, true));
        assert_eq!((check(bytes_max + 1), fits(bytes_max + 1)), (false, false));
    }

    #[test]
    fn options_default_equals_node_config_default() {
        assert_eq!(NodeConfig::from(Options::default()), NodeConfig::default());
    }

    fn refusal(change: impl FnOnce(&mut Options)) -> String {
        let mut options = Options::default();
        change(&mut options);
        options
            .check(16 << 20)
            .map_or_else(|error| error.to_string(), |()| "none".to_owned())
    }

    #[test]
    fn check_out_of_range_names_option_value_and_range() {
        let apply = refusal(|options| options.apply_bytes_max = 0);
        assert_eq!(
            apply,
            "the option apply_bytes_max is 0; it may be 1 or more (16 MiB by default)"
        );
        let heartbeat = refusal(|options| options.timing.heartbeat = Duration::from_nanos(1));
        assert!(
            heartbeat.starts_with("the option heartbeat is 1ns; it may be 1 ms to "),
            "{heartbeat}"
        );
        let frame = refusal(|options| options.flow.frame_bytes_max = usize::MAX);
        assert!(
            frame.starts_with("the option flow.frame_bytes_max is 18446744073709551615; "),
            "{frame}"
        );
        let unfit = refusal(|options| options.flow.frame_bytes_max = 20 << 20);
        assert!(
            unfit.contains("must fit into a frame of the transport, whose capacity is 16776192"),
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
