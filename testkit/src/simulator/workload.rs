//! [`Workload`]: your own state machine on the simulated nodes, with its clients and checkers.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{
    ApplyContext, Engine, Entry, EntryKind, NodeId, Payload, SnapshotMark, Time,
};
use quorate_node::ReadLevel;

use super::run::Checked;
use super::{SimEvent, Simulation, Violation, position};
use crate::cluster::{History, MemberPosition, OpId, OperationKind as Kind, split_snapshot};

/// A state machine on each simulated node, with its clients and checkers. See
/// [`Run::serving`](super::Run::serving).
///
/// The workload owns the state machines, and the simulator calls it for each operation of a node on
/// its state machine. Commands are carried in the padding of [`Ledger`](super::Ledger) commands,
/// and states in the ledger's snapshots, so the simulator's checkers cover them too. All times are
/// true simulated time, which no node can read.
pub trait Workload: fmt::Debug {
    /// Polls the clients, which may send requests through `turn`. Returns the time until the next
    /// poll.
    fn turn(&mut self, turn: &mut Turn<'_>) -> Duration;

    /// Called when a node starts with an empty state machine. The node's earlier requests get no
    /// response.
    fn start(&mut self, node: NodeId);

    /// Called when a node applies the command of `request`.
    fn apply(&mut self, now: Time, node: NodeId, at: ApplyContext, request: u64, command: Bytes);

    /// Returns a snapshot of a node's state machine.
    fn snapshot(&mut self, node: NodeId) -> Vec<u8>;

    /// Called when a node restores a snapshot, which any node may have taken.
    fn restore(&mut self, node: NodeId, snapshot: &[u8]);

    /// Called when `request` succeeds on the node that received it: the node has applied the
    /// command, or its state machine may be read now.
    fn answer(&mut self, now: Time, request: u64);

    /// Called when `request` ends with an error. A command may be applied nevertheless.
    fn fail(&mut self, now: Time, request: u64);

    /// Returns the first violated property, if there is any. Called after each event.
    fn violation(&self) -> Option<Violation>;

    /// Returns a liveness property that does not hold yet. The recovery phase continues until there
    /// is none, and fails with it after 1 minute.
    fn outstanding(&self) -> Option<Violation>;

    /// Returns the workload's coverage marks, for the [`Report`](super::Report).
    fn counts(&self) -> BTreeMap<&'static str, u64>;
}

/// The view that a program on a running node has of that node.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct RunningNode {
    /// The node's id.
    pub id: NodeId,
    /// The reading of the node's monotonic clock, which drifts.
    pub clock: Time,
    /// The leader that the node knows.
    pub leader: Option<NodeId>,
}

/// One poll of a [`Workload`]'s clients, through which they send requests.
#[derive(Debug)]
pub struct Turn<'a> {
    /// The current simulated time.
    pub now: Time,
    /// The nodes that are running and not paused. Only these nodes accept requests.
    pub nodes: Vec<RunningNode>,
    /// Whether the run is ending. It ends once all requests have responses, and nothing is
    /// [outstanding](Workload::outstanding).
    pub is_closing: bool,
    history: &'a mut History,
    incarnations: Vec<u64>,
    requests: Vec<(NodeId, OpId, Request)>,
}

/// A request that a workload's client sends to a node.
#[derive(Debug)]
enum Request {
    Propose(Vec<u8>),
    Read(ReadLevel),
}

impl Turn<'_> {
    /// Proposes a command on one of the [`nodes`](Self::nodes). Returns the number of the request.
    pub fn propose(&mut self, node: NodeId, command: Vec<u8>) -> u64 {
        self.send_request(node, Kind::Write, Request::Propose(command))
    }

    /// Starts a read on one of the [`nodes`](Self::nodes). Returns the number of the request.
    pub fn read(&mut self, node: NodeId, level: ReadLevel) -> u64 {
        self.send_request(node, Kind::Read { level, floor: 0 }, Request::Read(level))
    }

    fn send_request(&mut self, node: NodeId, kind: Kind, request: Request) -> u64 {
        assert!(
            self.nodes.iter().any(|it| it.id == node),
            "node {node} takes no requests now"
        );
        let op = self
            .history
            .begin((node, self.incarnations[position(node)]), self.now, kind);
        self.requests.push((node, op, request));
        op
    }
}

impl<E: Engine> Simulation<E> {
    /// Installs a workload. Its clients replace the simulator's clients, except those with
    /// sessions.
    pub(super) fn serve(&mut self, workload: Box<dyn Workload>) {
        self.workload = Some(workload);
        self.queue
            .retain(|event| !matches!(event, SimEvent::ClientRequest { .. }));
        self.schedule_at(Time::ZERO, SimEvent::Turn { is_closing: false });
    }

    pub(super) fn turn(&mut self, is_closing: bool) -> Checked {
        let now = self.queue.now();
        let Some(workload) = &mut self.workload else {
            return Ok(());
        };
        let nodes = self
            .members
            .iter()
            .filter(|member| now >= member.paused_until)
            .filter_map(|member| {
                let leader = member.engine()?.standing().leader;
                Some(RunningNode {
                    id: member.id,
                    clock: member.local(now),
                    leader,
                })
            });
        let incarnations = self
            .members
            .iter()
            .map(|member| member.incarnation)
            .collect();
        let nodes = nodes.collect();
        let history = &mut self.history;
        let mut turn = Turn {
            now,
            nodes,
            is_closing,
            history,
            incarnations,
            requests: Vec::new(),
        };
        let wait = workload.turn(&mut turn);
        let requests = turn.requests;
        self.schedule_at(now + wait, SimEvent::Turn { is_closing });
        // A node may crash in its step, so each node gets all of its requests before any step.
        let receivers: BTreeSet<usize> =
            requests.iter().map(|(node, ..)| position(*node)).collect();
        for (node, op, request) in requests {
            self.journal
                .line(now, || format!("request {op} is asked of node {node}"));
            let member = &mut self.members[position(node)];
            let local = member.local(now);
            let Some(running) = &mut member.running else {
                continue;
            };
            match request {
                Request::Read(level) => running.replica.read_at(local, level, op),
                Request::Propose(padding) => {
                    let mut command = BytesMut::new();
                    let encoded = (op, padding).encode(&mut command);
                    encoded.map_err(|error| Violation {
                        property: "commands encode",
                        what: error.0,
                    })?;
                    running.replica.propose(local, command.freeze(), op);
                }
            }
        }
        receivers
            .into_iter()
            .try_for_each(|at| self.advance_replica(at))
    }

    /// Sets [`Turn::is_closing`] for all further polls.
    pub(super) fn close_workload(&mut self) {
        for event in self.queue.events_mut() {
            if let SimEvent::Turn { is_closing } = event {
                *is_closing = true;
            }
        }
    }

    /// Notifies the workload that a node has started, and restores the snapshot on the node's disk.
    pub(super) fn start_workload(&mut self, at: MemberPosition) {
        let Some(workload) = &mut self.workload else {
            return;
        };
        workload.start(self.members[at].id);
        if let Some((_, bytes)) = self.members[at].disk.snapshot().cloned() {
            self.restore_workload(at, &bytes);
        }
    }

    /// Passes the commands of an applied entry to the workload.
    pub(super) fn apply_workload(&mut self, at: MemberPosition, entry: &Entry) {
        let member = &self.members[at];
        let (Some(workload), Some(running)) = (&mut self.workload, &member.running) else {
            return;
        };
        if entry.kind != EntryKind::Commands {
            return;
        }
        let index = entry.index;
        let time = running.applier.log_time();
        let commands = entry
            .commands()
            .filter_map(|bytes| <(OpId, Vec<u8>)>::decode(bytes.ok()?).ok());
        for (offset, (op, command)) in (0..).zip(commands) {
            workload.apply(
                self.queue.now(),
                member.id,
                ApplyContext {
                    index,
                    offset,
                    time,
                },
                op,
                command.into(),
            );
        }
    }

    pub(super) fn answer_workload(&mut self, op: OpId) {
        if let Some(workload) = &mut self.workload {
            workload.answer(self.queue.now(), op);
        }
    }

    /// Takes a node's snapshot. With a workload, the layout is: the node's part, the workload's
    /// part, the length of the node's part.
    pub(super) fn snapshot(
        &mut self,
        at: MemberPosition,
    ) -> Result<(SnapshotMark, Bytes), Violation> {
        let running = self.members[at]
            .running
            .as_ref()
            .expect("only a node that runs takes a snapshot");
        let (mark, node_part) = running.snapshot().map_err(|what| Violation {
            property: "snapshots are taken",
            what,
        })?;
        let Some(workload) = &mut self.workload else {
            return Ok((mark, node_part));
        };
        let length = (node_part.len() as u64).to_le_bytes();
        Ok((
            mark,
            [
                &node_part[..],
                &workload.snapshot(self.members[at].id),
                &length,
            ]
            .concat()
            .into(),
        ))
    }

    pub(super) fn restore_workload(&mut self, at: MemberPosition, snapshot: &[u8]) {
        if let Some(workload) = &mut self.workload {
            workload.restore(self.members[at].id, split_snapshot(snapshot, true).1);
        }
    }

    pub(super) fn outstanding(&self) -> Option<Violation> {
        self.workload.as_ref()?.outstanding()
    }
}
