//! Simulated clients. They send single or pipelined requests to random nodes, retry some failed
//! requests, and abandon some requests. A new kind of operation is added here and to `History`.
//! Clients with sessions are in `sessions`.

use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{Engine, Error, Index, Payload};
use quorate_node::ReadLevel;

use super::run::Checked;
use super::{KEYS, SimEvent, Simulation, Violation};
use crate::Random;
use crate::cluster::{
    History, MemberPosition, OpId, OperationKind as Operation, OperationResult as Outcome,
};
use crate::kernel::delay::Resolution;
use crate::recording::{Event, Kind};

/// Time between two requests of a client.
const REQUEST_INTERVAL: RangeInclusive<Duration> =
    Duration::from_micros(100)..=Duration::from_millis(200);

/// Number of requests in a pipeline.
const PIPELINE: u64 = 6;

impl<E: Engine> Simulation<E> {
    /// Sends a client's next request or pipeline, and schedules the request after it.
    pub(super) fn send_request(&mut self, client: u64) -> Checked {
        if self.is_recovering() && self.history.open() > 0 {
            let soon = self.queue.now() + Duration::from_millis(50);
            self.schedule_at(soon, SimEvent::ClientRequest { client });
            return Ok(());
        }
        let wait = Resolution::Micros.uniform(&mut self.rngs.client, &REQUEST_INTERVAL);
        self.queue
            .schedule_in(wait, SimEvent::ClientRequest { client });
        let write = !self.rngs.client.one_in(3);
        let count = if self.rngs.client.one_in(4) {
            PIPELINE
        } else {
            1
        };
        self.request(write, count)
    }

    /// Sends `count` reads or writes to a random node.
    pub(super) fn request(&mut self, write: bool, count: u64) -> Checked {
        let now = self.queue.now();
        let at = self.rngs.client.below(self.members.len() as u64) as usize;
        let padding_bytes = self.rngs.client.below(300) as usize;
        let timeout_us = self
            .rngs
            .client
            .one_in(10)
            .then(|| self.rngs.client.between(1_000, 500_000));
        if !self.takes_requests(at) {
            return Ok(());
        }
        let mut given_up = None;
        for _ in 0..count {
            let kind = if write {
                Operation::Write
            } else {
                draw_level(
                    &mut self.rngs.level,
                    self.faults.read_level_one_in,
                    &self.history,
                )
            };
            let op = self.submit(at, kind, padding_bytes)?;
            given_up = timeout_us.map(|wait| (op, wait));
        }
        let what = if write { "writes" } else { "reads" };
        self.journal.line(now, || {
            format!("{count} {what} are asked of node {}", self.members[at].id)
        });
        if let Some((op, wait)) = given_up {
            self.schedule_at(now + Duration::from_micros(wait), SimEvent::GiveUp { op });
        }
        self.advance_replica(at)
    }

    /// Returns whether a node is running, and not paused.
    pub(super) fn takes_requests(&self, at: MemberPosition) -> bool {
        let member = &self.members[at];
        member.running.is_some() && self.queue.now() >= member.paused_until
    }

    /// Passes a request to a replica, without advancing the replica. Only a write is padded.
    pub(super) fn submit(
        &mut self,
        at: MemberPosition,
        kind: Operation,
        padding_bytes: usize,
    ) -> Result<OpId, Violation> {
        let now = self.queue.now();
        let member = &mut self.members[at];
        let local = member.local(now);
        let receiver = (member.id, member.incarnation);
        let op = self.history.begin(receiver, now, kind);
        self.journal.record(|| {
            Event::when(now, Kind::Request)
                .on(receiver.0)
                .numbered(op)
                .with_text(describe_request(op, kind))
        });
        if let Some(running) = &mut member.running {
            match kind {
                Operation::Read { level, .. } => running.replica.read_at(local, level, op),
                Operation::Write => running
                    .replica
                    .propose(local, command(op, padding_bytes)?, op),
            }
        }
        Ok(op)
    }

    /// Abandons an open request. Its outcome is unknown.
    pub(super) fn give_up(&mut self, op: OpId) {
        if self.history.is_open(op) {
            self.history.end(op, self.queue.now(), Outcome::Unknown);
            self.count("requests abandoned by their client");
        }
    }

    /// Records that a request ended with an error, and sometimes schedules a retry.
    pub(super) fn failed(&mut self, op: OpId, error: &Error, write: bool) {
        self.history.fail(op, self.queue.now(), error);
        self.count(if error.may_have_happened() {
            "outcomes unknown"
        } else {
            "requests refused"
        });
        let now = self.queue.now();
        self.journal
            .line(now, || format!("request {op} ends: {error}"));
        let receiver = self.history.receiver_of(op).unwrap_or_default();
        self.journal
            .response(now, receiver, op, || error.to_string());
        if let Some(workload) = &mut self.workload {
            workload.fail(now, op);
        } else if !self.is_recovering() && self.rngs.client.one_in(3) {
            self.count("requests retried");
            self.schedule_at(now + Duration::from_millis(5), SimEvent::Retry { write });
        }
    }
}

/// Returns the encoded command `op`, followed by padding.
pub(super) fn command(op: OpId, padding_bytes: usize) -> Result<Bytes, Violation> {
    let mut command = BytesMut::new();
    let encoded = (op, vec![7_u8; padding_bytes]).encode(&mut command);
    encoded.map_err(|error| Violation {
        property: "commands encode",
        what: error.0,
    })?;
    Ok(command.freeze())
}

/// Describes a request for the recording.
fn describe_request(op: OpId, kind: Operation) -> String {
    let key = op % KEYS;
    match kind {
        Operation::Write => format!("write {op} to key {key}"),
        Operation::Read { level, .. } => format!("read key {key}, {level:?}"),
    }
}

/// Draws the level of a read. One in `one_in` reads is not at level `Linearizable`.
fn draw_level(rng: &mut Random, one_in: u64, history: &History) -> Operation {
    if !rng.one_in(one_in) {
        return Operation::READ;
    }
    match (rng.below(3), history.last_answered()) {
        (0, _) => Operation::Read {
            level: ReadLevel::Lease,
            floor: 0,
        },
        (1, Some((index, _, before))) => Operation::Read {
            level: ReadLevel::AtLeast(Index(index)),
            floor: before + 1,
        },
        _ => {
            let max_lag = Duration::from_millis(rng.between(10, 3_000));
            Operation::Read {
                level: ReadLevel::Stale { max_lag },
                floor: 0,
            }
        }
    }
}
