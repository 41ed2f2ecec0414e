//! [`Workload`]: a state machine of yours on the simulated nodes, with its clients and checkers.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use consensus_api::{ApplyContext, Engine, Entry, EntryKind, NodeId, Payload, SnapshotMark, Time};
use node::ReadLevel;

use super::run::Checked;
use super::{Happening, Simulation, Violation, position};
use crate::cluster::{History, OpId, OperationKind as Kind, parts};

/// A state machine on each simulated node, with its clients and checkers. See [`Run::serving`](super::Run::serving).
///
/// The workload owns the state machines, and the simulator says what each node does to its own. Commands travel as the padding of the
/// [`Ledger`](super::Ledger)'s, and states in its snapshots, so the simulator's checkers check them too. Times are those of the
/// simulation, which no node knows.
pub trait Workload: fmt::Debug {
    /// The clients act. Returns the time until their next turn.
    fn turn(&mut self, turn: &mut Turn<'_>) -> Duration;

    /// A node starts with an empty state machine. Requests that it got before have no answer.
    fn start(&mut self, node: NodeId);

    /// A node applies the command of a request.
    fn apply(&mut self, now: Time, node: NodeId, at: ApplyContext, request: u64, command: Bytes);

    /// A node takes a snapshot of its state machine.
    fn snapshot(&mut self, node: NodeId) -> Vec<u8>;

    /// A node restores a snapshot, its own or that of another node.
    fn restore(&mut self, node: NodeId, snapshot: &[u8]);

    /// The node that got a request answers it: it has applied the command, or its state machine may be read now.
    fn answer(&mut self, now: Time, request: u64);

    /// The node that got a request ends it with an error. A command may be applied all the same.
    fn fail(&mut self, now: Time, request: u64);

    /// A property that did not hold. The simulator asks after each event.
    fn violation(&self) -> Option<Violation>;

    /// What has yet to happen once faults have stopped. The run continues for it, and fails with this if it takes a minute.
    fn outstanding(&self) -> Option<Violation>;

    /// What happened, by name and how often, for the [`Report`](super::Report).
    fn counts(&self) -> BTreeMap<&'static str, u64>;
}

/// A node that runs, as a program on it sees it.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct RunningNode {
    /// Its id.
    pub id: NodeId,
    /// Its monotonic clock, which drifts.
    pub clock: Time,
    /// The leader, as far as it knows.
    pub leader: Option<NodeId>,
}

/// A turn of a [`Workload`]'s clients.
#[derive(Debug)]
pub struct Turn<'a> {
    /// The time of the simulation.
    pub now: Time,
    /// The nodes that run and are not paused. Only these take requests.
    pub nodes: Vec<RunningNode>,
    /// The run is about to end: it does so once all requests are answered, and nothing is [outstanding](Workload::outstanding).
    pub is_closing: bool,
    history: &'a mut History,
    incarnations: Vec<u64>,
    requests: Vec<(NodeId, OpId, Request)>,
}

#[derive(Debug)]
enum Request {
    Propose(Vec<u8>),
    Read(ReadLevel),
}

impl Turn<'_> {
    /// Proposes a command on one of the [`nodes`](Self::nodes). Returns the number of the request.
    pub fn propose(&mut self, node: NodeId, command: Vec<u8>) -> u64 {
        self.ask(node, Kind::Write, Request::Propose(command))
    }

    /// Reads on one of the [`nodes`](Self::nodes). Returns the number of the request.
    pub fn read(&mut self, node: NodeId, level: ReadLevel) -> u64 {
        self.ask(node, Kind::Read { level, floor: 0 }, Request::Read(level))
    }

    fn ask(&mut self, node: NodeId, kind: Kind, request: Request) -> u64 {
        assert!(self.nodes.iter().any(|it| it.id == node), "node {node} takes no requests now");
        let op = self.history.begin((node, self.incarnations[position(node)]), self.now, kind);
        self.requests.push((node, op, request));
        op
    }
}

impl<E: Engine> Simulation<E> {
    /// The clients of this workload take the place of the simulator's own, except those with sessions.
    pub(super) fn serve(&mut self, workload: Box<dyn Workload>) {
        self.workload = Some(workload);
        self.queue.retain(|happening| !matches!(happening, Happening::Ask { .. }));
        self.at(Time::ZERO, Happening::Turn { is_closing: false });
    }

    pub(super) fn turn(&mut self, is_closing: bool) -> Checked {
        let now = self.queue.now();
        let Some(workload) = &mut self.workload else { return Ok(()) };
        let nodes = self.members.iter().filter(|member| now >= member.paused_until).filter_map(|member| {
            let leader = member.engine()?.standing().leader;
            Some(RunningNode { id: member.id, clock: member.local(now), leader })
        });
        let incarnations = self.members.iter().map(|member| member.incarnation).collect();
        let (nodes, history) = (nodes.collect(), &mut self.history);
        let mut turn = Turn { now, nodes, is_closing, history, incarnations, requests: Vec::new() };
        let wait = workload.turn(&mut turn);
        let requests = turn.requests;
        self.at(now + wait, Happening::Turn { is_closing });
        // A node may crash in its step, so each gets all of its requests first.
        let asked: BTreeSet<usize> = requests.iter().map(|(node, ..)| position(*node)).collect();
        for (node, op, request) in requests {
            self.journal.line(now, || format!("request {op} is asked of node {node}"));
            let member = &mut self.members[position(node)];
            let local = member.local(now);
            let Some(running) = &mut member.running else { continue };
            match request {
                Request::Read(level) => running.replica.read_at(local, level, op),
                Request::Propose(padding) => {
                    let mut command = BytesMut::new();
                    let encoded = (op, padding).encode(&mut command);
                    encoded.map_err(|error| Violation { property: "commands encode", what: error.0 })?;
                    running.replica.propose(local, command.freeze(), op);
                }
            }
        }
        asked.into_iter().try_for_each(|at| self.settle(at))
    }

    /// The next turns are the last ones.
    pub(super) fn close_workload(&mut self) {
        for happening in self.queue.events_mut() {
            if let Happening::Turn { is_closing } = happening {
                *is_closing = true;
            }
        }
    }

    /// A node has started, with the snapshot that its disk holds.
    pub(super) fn start_workload(&mut self, at: usize) {
        let Some(workload) = &mut self.workload else { return };
        workload.start(self.members[at].id);
        if let Some((_, bytes)) = self.members[at].disk.snapshot().cloned() {
            self.restore_workload(at, &bytes);
        }
    }

    /// A node has applied an entry.
    pub(super) fn apply_workload(&mut self, at: usize, entry: &Entry) {
        let member = &self.members[at];
        let (Some(workload), Some(running)) = (&mut self.workload, &member.running) else { return };
        if entry.kind != EntryKind::Commands {
            return;
        }
        let (index, time) = (entry.index, running.applier.log_time());
        let commands = entry.commands().filter_map(|bytes| <(OpId, Vec<u8>)>::decode(bytes.ok()?).ok());
        for (offset, (op, command)) in (0..).zip(commands) {
            workload.apply(
                self.queue.now(),
                member.id,
                ApplyContext { index, offset, time },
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

    /// A node's snapshot. That of a workload follows it, and then the length of the first.
    pub(super) fn snapshot(&mut self, at: usize) -> Result<(SnapshotMark, Bytes), Violation> {
        let running = self.members[at].running.as_ref().expect("only a node that runs takes a snapshot");
        let (mark, own) =
            running.snapshot().map_err(|what| Violation { property: "snapshots are taken", what })?;
        let Some(workload) = &mut self.workload else { return Ok((mark, own)) };
        let length = (own.len() as u64).to_le_bytes();
        Ok((mark, [&own[..], &workload.snapshot(self.members[at].id), &length].concat().into()))
    }

    pub(super) fn restore_workload(&mut self, at: usize, snapshot: &[u8]) {
        if let Some(workload) = &mut self.workload {
            workload.restore(self.members[at].id, parts(snapshot, true).1);
        }
    }

    pub(super) fn outstanding(&self) -> Option<Violation> {
        self.workload.as_ref()?.outstanding()
    }
}
