//! The names, labels and descriptions of the metrics that a node counts.

/// The name and the description of a metric.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Description {
    pub(super) name: &'static str,
    pub(super) help: &'static str,
}

/// The name and the value of a label.
pub(super) type Label = (&'static str, &'static str);

/// Defines [`Series`] and [`COUNTERS`] from one list, so that they have the same order.
macro_rules! counters {
    ($($name:literal, $help:literal: $($series:ident $(($label:ident = $value:literal))?),+;)+) => {
        /// A counter with specific labels. Its discriminant is its position in [`COUNTERS`].
        #[derive(Clone, Copy, Debug)]
        pub(super) enum Series {
            $($($series,)+)+
        }

        /// Each series of each counter, with the labels that it has in addition to those of its
        /// node.
        pub(super) const COUNTERS: &[(Description, &[Label])] = &[
            $($((Description { name: $name, help: $help }, &[$((stringify!($label), $value))?]),)+)+
        ];
    };
}

/// Number of series at the start of [`COUNTERS`] that count the outbox, the timers and the sessions.
pub(super) const SERVICE_COUNTERS: usize = Series::Proposals as usize;

counters! {
    "quorate_outbox_deliveries_total", "Events that this node has delivered, including repetitions.": OutboxDeliveries;
    "quorate_outbox_failures_total", "Failed attempts to read, deliver or acknowledge events.": OutboxFailures;
    "quorate_timers_fired_total", "Commands of timers that this node has applied.": TimersFired;
    "quorate_sessions_removed_total", "Client sessions that were idle for too long, or did not fit into the table.":
        SessionsExpired(reason = "expired"), SessionsEvicted(reason = "evicted");
    "quorate_proposals_total", "Commands proposed on this node.": Proposals;
    "quorate_proposal_bytes_total", "Bytes of commands proposed on this node.": ProposalBytes;
    "quorate_reads_total", "Linearizable reads requested on this node.": Reads;
    "quorate_failed_total", "Commands and reads that failed without effect, or with an unknown outcome.":
        FailedRefused(kind = "refused"), FailedUnknown(kind = "unknown");
    "quorate_writes_total", "Batches submitted to the log; concurrent batches share a sync.": Writes;
    "quorate_frames_sent_total", "Frames that the transport took.":
        ControlFramesSent(lane = "control"), DataFramesSent(lane = "data"), BulkFramesSent(lane = "bulk");
    "quorate_bytes_sent_total", "Bytes of frames that the transport took.":
        ControlBytesSent(lane = "control"), DataBytesSent(lane = "data"), BulkBytesSent(lane = "bulk");
    "quorate_batch_delays_total", "Times that the node delayed proposals to batch them.": BatchDelays;
    "quorate_frames_dropped_total", "Frames that the transport did not take, for a full queue or an unreachable peer.": FramesDropped;
    "quorate_frames_received_total", "Frames received.": FramesReceived;
    "quorate_bytes_received_total", "Bytes of frames received.": BytesReceived;
    "quorate_snapshots_taken_total", "Snapshots of this node's own state.": SnapshotsTaken;
    "quorate_snapshots_received_total", "Snapshots received from a peer.": SnapshotsReceived;
    "quorate_elections_total", "Elections that this node started.": Elections;
    "quorate_leader_changes_total", "Times this node learned of another leader, itself included.": LeaderChanges;
}

pub(super) const WRITE_SECONDS: Description = Description {
    name: "quorate_write_seconds",
    help: "Time from submitting a batch to the log until it is durable.",
};

pub(super) const CACHED_BYTES: Description = Description {
    name: "quorate_cached_bytes",
    help: "Recent entries held in memory.",
};

/// A histogram of latencies. Its discriminant is its position in [`LATENCIES`].
#[derive(Clone, Copy, Debug)]
pub(super) enum Latency {
    Proposal,
    Read,
    Queue,
    Apply,
}

pub(super) const LATENCIES: [Description; 4] = [
    Description {
        name: "quorate_proposal_seconds",
        help: "Time from proposing a command on this node until its response or its error.",
    },
    Description {
        name: "quorate_read_seconds",
        help: "Time from requesting a read on this node until its result or its error.",
    },
    Description {
        name: "quorate_queue_seconds",
        help: "Time that a proposal or a read waits on this node until it is sent on.",
    },
    Description {
        name: "quorate_apply_seconds",
        help: "Time that the state machine takes for a batch of committed entries.",
    },
];
