//! [`Metrics`] with the feature `metrics`.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::time::Duration;

use consensus_api::{Error, GroupId, Identity, Lane, Role, Time, WriteSeq};
use metrics::{
    Counter, Gauge, Histogram, Label, Unit, counter, describe_counter, describe_gauge, describe_histogram,
    gauge, histogram,
};
use replica::Health;

use crate::metrics::Gauges;

/// The metrics of a node. Every handle is registered once, so that counting is an atomic addition.
pub(crate) struct Metrics {
    proposals: Counter,
    proposal_bytes: Counter,
    reads: Counter,
    refused: Counter,
    unknown: Counter,
    writes: Counter,
    write_seconds: Histogram,
    frames_sent: [Counter; 3],
    bytes_sent: [Counter; 3],
    frames_dropped: Counter,
    batch_delays: Counter,
    frames_received: Counter,
    bytes_received: Counter,
    snapshots_taken: Counter,
    snapshots_received: Counter,
    elections: Counter,
    leader_changes: Counter,
    is_leader: Gauge,
    /// The term, under its current name and its former name.
    term: [Gauge; 2],
    last: Gauge,
    commit: Gauge,
    applied: Gauge,
    snapshot: Gauge,
    cached_bytes: Gauge,
    /// The sequence number and the submission time of each write in flight, oldest first.
    in_flight: VecDeque<(WriteSeq, Time)>,
    last_gauges: Option<Gauges>,
    touch_at: Time,
    /// The labels of all metrics of this node.
    labels: Vec<Label>,
}

/// Interval at which every metric is touched. An exporter may drop an idle metric, and its handle would then stay disconnected.
const TOUCH_INTERVAL: Duration = Duration::from_secs(10);

/// The name, the unit and the description of each counter.
const COUNTERS: [(&str, Unit, &str); 15] = [
    ("quorate_proposals_total", Unit::Count, "Commands proposed on this node."),
    ("quorate_proposal_bytes_total", Unit::Bytes, "Bytes of commands proposed on this node."),
    ("quorate_reads_total", Unit::Count, "Linearizable reads requested on this node."),
    ("quorate_failed_total", Unit::Count, "Commands and reads that ended with an error."),
    ("quorate_writes_total", Unit::Count, "Batches submitted to the log."),
    ("quorate_frames_sent_total", Unit::Count, "Frames that the transport took."),
    ("quorate_bytes_sent_total", Unit::Bytes, "Bytes of frames that the transport took."),
    ("quorate_batch_delays_total", Unit::Count, "Times that the node delayed proposals to batch them."),
    ("quorate_frames_dropped_total", Unit::Count, "Frames that the transport did not take."),
    ("quorate_frames_received_total", Unit::Count, "Frames received."),
    ("quorate_bytes_received_total", Unit::Bytes, "Bytes of frames received."),
    ("quorate_snapshots_taken_total", Unit::Count, "Snapshots of this node's own state."),
    ("quorate_snapshots_received_total", Unit::Count, "Snapshots received from a peer."),
    ("quorate_elections_total", Unit::Count, "Elections that this node started."),
    ("quorate_leader_changes_total", Unit::Count, "Times this node learned of another leader."),
];

/// The name, the unit and the description of each gauge.
const GAUGES: [(&str, Unit, &str); 8] = [
    ("quorate_is_leader", Unit::Count, "1 while this node leads, else 0."),
    ("quorate_term", Unit::Count, "Highest term known; the round of the ballot with Paxos."),
    ("quorate_round", Unit::Count, "The same as quorate_term, under its former name."),
    ("quorate_last_index", Unit::Count, "Last entry of this node's log."),
    ("quorate_commit_index", Unit::Count, "Everything up to this entry is committed."),
    ("quorate_applied_index", Unit::Count, "Everything up to this entry is applied."),
    ("quorate_snapshot_index", Unit::Count, "Last entry covered by the newest snapshot."),
    ("quorate_cached_bytes", Unit::Bytes, "Recent entries held in memory."),
];

const WRITE_SECONDS: &str = "quorate_write_seconds";

fn describe() {
    for (name, unit, description) in COUNTERS {
        describe_counter!(name, unit, description);
    }
    for (name, unit, description) in GAUGES {
        describe_gauge!(name, unit, description);
    }
    describe_histogram!(
        WRITE_SECONDS,
        Unit::Seconds,
        "Time from submitting a batch to the log until it is durable."
    );
}

impl Metrics {
    /// Registers the metrics of a node, labelled with its cluster and its ID. On a host they are also labelled with the group.
    pub(crate) fn new(identity: &Identity, group: Option<GroupId>) -> Self {
        describe();
        let mut labels = vec![
            Label::new("cluster", identity.cluster.to_string()),
            Label::new("node", identity.node.to_string()),
        ];
        labels.extend(group.map(|group| Label::new("group", group.to_string())));
        let labels_with = |name: &'static str, value: &'static str| {
            labels.iter().cloned().chain([Label::new(name, value)]).collect::<Vec<_>>()
        };
        let new_counter = |name: &'static str| counter!(name, labels.clone());
        let new_gauge = |name: &'static str| gauge!(name, labels.clone());
        let failed = |kind: &'static str| counter!("quorate_failed_total", labels_with("kind", kind));
        let by_lane = |name: &'static str| {
            ["control", "data", "bulk"].map(|lane| counter!(name, labels_with("lane", lane)))
        };
        Self {
            proposals: new_counter("quorate_proposals_total"),
            proposal_bytes: new_counter("quorate_proposal_bytes_total"),
            reads: new_counter("quorate_reads_total"),
            refused: failed("refused"),
            unknown: failed("unknown"),
            writes: new_counter("quorate_writes_total"),
            write_seconds: histogram!(WRITE_SECONDS, labels.clone()),
            frames_sent: by_lane("quorate_frames_sent_total"),
            bytes_sent: by_lane("quorate_bytes_sent_total"),
            batch_delays: new_counter("quorate_batch_delays_total"),
            frames_dropped: new_counter("quorate_frames_dropped_total"),
            frames_received: new_counter("quorate_frames_received_total"),
            bytes_received: new_counter("quorate_bytes_received_total"),
            snapshots_taken: new_counter("quorate_snapshots_taken_total"),
            snapshots_received: new_counter("quorate_snapshots_received_total"),
            elections: new_counter("quorate_elections_total"),
            leader_changes: new_counter("quorate_leader_changes_total"),
            is_leader: new_gauge("quorate_is_leader"),
            term: ["quorate_term", "quorate_round"].map(new_gauge),
            last: new_gauge("quorate_last_index"),
            commit: new_gauge("quorate_commit_index"),
            applied: new_gauge("quorate_applied_index"),
            snapshot: new_gauge("quorate_snapshot_index"),
            cached_bytes: new_gauge("quorate_cached_bytes"),
            in_flight: VecDeque::new(),
            last_gauges: None,
            touch_at: Time::ZERO,
            labels,
        }
    }

    /// Touches every metric without changing it, once per [`TOUCH_INTERVAL`].
    pub(crate) fn touch(&mut self, now: Time) {
        if now < self.touch_at {
            return;
        }
        self.touch_at = now + TOUCH_INTERVAL;
        let counters = [
            &self.proposals,
            &self.proposal_bytes,
            &self.reads,
            &self.refused,
            &self.unknown,
            &self.writes,
            &self.frames_dropped,
            &self.batch_delays,
            &self.frames_received,
            &self.bytes_received,
            &self.snapshots_taken,
            &self.snapshots_received,
            &self.elections,
            &self.leader_changes,
        ];
        let by_lane = self.frames_sent.iter().chain(&self.bytes_sent);
        counters.into_iter().chain(by_lane).for_each(|counter| counter.increment(0));
        if let Some(last_gauges) = self.last_gauges {
            self.set_gauges(&last_gauges);
        }
        // A histogram cannot be touched without recording a value, so register it again.
        self.write_seconds = histogram!(WRITE_SECONDS, self.labels.clone());
    }

    pub(crate) fn proposed(&self, commands: u32, bytes: usize) {
        self.proposals.increment(u64::from(commands));
        self.proposal_bytes.increment(bytes as u64);
    }

    pub(crate) fn read(&self) {
        self.reads.increment(1);
    }

    /// Counts a command or a read that failed with `error`.
    pub(crate) fn failed(&self, error: &Error) {
        let kind = if matches!(error, Error::OutcomeUnknown { .. }) { &self.unknown } else { &self.refused };
        kind.increment(1);
    }

    pub(crate) fn write_began(&mut self, seq: WriteSeq, now: Time) {
        self.writes.increment(1);
        self.in_flight.push_back((seq, now));
    }

    /// Records the latency of all writes up to `upto`, which are now durable.
    pub(crate) fn writes_ended(&mut self, upto: WriteSeq, now: Time) {
        let ended = self.in_flight.partition_point(|(seq, _)| *seq <= upto);
        for (_, begin) in self.in_flight.drain(..ended) {
            self.write_seconds.record(now.since(begin).as_secs_f64());
        }
    }

    /// Counts a frame that the transport accepted.
    pub(crate) fn sent(&self, lane: Lane, bytes: usize) {
        self.frames_sent[lane as usize].increment(1);
        self.bytes_sent[lane as usize].increment(bytes as u64);
    }

    /// Counts a frame that the transport rejected.
    pub(crate) fn dropped(&self) {
        self.frames_dropped.increment(1);
    }

    /// Counts a poll in which the batcher left proposals in their channel.
    pub(crate) fn batch_delayed(&self) {
        self.batch_delays.increment(1);
    }

    pub(crate) fn received(&self, bytes: usize) {
        self.frames_received.increment(1);
        self.bytes_received.increment(bytes as u64);
    }

    /// Counts a durable snapshot of this node's own state.
    pub(crate) fn snapshot_taken(&self) {
        self.snapshots_taken.increment(1);
    }

    /// Counts a durable snapshot from a peer.
    pub(crate) fn snapshot_received(&self) {
        self.snapshots_received.increment(1);
    }

    /// Sets the gauges of the health model.
    #[allow(clippy::cast_precision_loss, reason = "gauges are floats")]
    pub(crate) fn set_health(&self, health: &Health) {
        for family in health.gauges() {
            describe_gauge!(family.name, family.help);
            for (labels, value) in family.samples {
                let labels = labels.into_iter().map(|(name, value)| Label::new(name, value));
                gauge!(family.name, self.labels.iter().cloned().chain(labels).collect::<Vec<_>>())
                    .set(value as f64);
            }
        }
    }

    /// Sets the gauges, and counts elections and leader changes.
    #[allow(clippy::cast_precision_loss, reason = "gauges are floats; a log never holds 2^52 entries")]
    pub(crate) fn set_gauges(&mut self, gauges: &Gauges) {
        let engine_status = gauges.engine_status;
        let before = self.last_gauges.replace(*gauges).map(|last_gauges| last_gauges.engine_status);
        if engine_status.role == Role::Candidate && before.is_none_or(|before| before.role != Role::Candidate)
        {
            self.elections.increment(1);
        }
        if engine_status.leader.is_some() && before.is_none_or(|before| before.leader != engine_status.leader)
        {
            self.leader_changes.increment(1);
        }
        self.is_leader.set(f64::from(u8::from(engine_status.role == Role::Leader)));
        self.term.iter().for_each(|term| term.set(engine_status.generation.round as f64));
        self.last.set(engine_status.last.0 as f64);
        self.commit.set(engine_status.commit.0 as f64);
        self.applied.set(gauges.applied.0 as f64);
        self.snapshot.set(gauges.snapshot.0 as f64);
        self.cached_bytes.set(gauges.cached_bytes as f64);
    }
}

impl Drop for Metrics {
    /// Resets the leader gauge, because a stopped node does not lead.
    fn drop(&mut self) {
        self.is_leader.set(0.0);
    }
}
