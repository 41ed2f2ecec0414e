//! [`Service`]: the simulator workload, with a store and a `Ticker` on each node, and the clients.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{ApplyContext, NodeId, Payload, Snapshot, StateMachine, Time};
use quorate_node::ReadLevel;
use quorate_testkit::Random;
use quorate_testkit::simulator::{Turn, Violation, Workload};

use super::holders::Holders;
use super::order::{Order, Replica};
use super::properties::{ENDS, Findings, Property, REAL_TIME};
use super::requests;
use super::watchers::Watcher;
use crate::coordination::LOCAL_READ;
use crate::{Answer, Command, Done, OperationAnswer, RangeQuery, Revision, Store, Ticker};

const WATCHERS: usize = 5;

/// A client request.
#[derive(Debug)]
struct Call {
    node: NodeId,
    sent_at: Time,
    /// The latest revision that any client knew when the request was sent.
    known_revision: Revision,
    kind: Kind,
}

#[derive(Debug)]
enum Kind {
    /// A command, with its response once the contacted node has applied it.
    Command(Command, Option<Answer>),
    Read(RangeQuery, ReadLevel),
}

/// The per-node state of [`keep_time`](crate::keep_time).
#[derive(Default, Debug)]
struct Timekeeping {
    ticker: Ticker,
    /// Time of the next poll, on the node's clock.
    sleeps_until: Time,
    /// The ID of the `Command::Elapsed` request in flight.
    tick: Option<u64>,
}

/// The workload that runs a store on each simulated node and checks all properties.
#[derive(Debug)]
pub(super) struct Service {
    rng: Random,
    replicas: BTreeMap<NodeId, Replica>,
    timekeeping: BTreeMap<NodeId, Timekeeping>,
    calls: BTreeMap<u64, Call>,
    /// The latest revision that any client has seen in a response or a watch.
    known_revision: Revision,
    /// True once a client has received a response to `Command::MEASURE`.
    is_measured: bool,
    /// Inverse probability that a command is a compaction. Rare compactions let watches survive a
    /// snapshot.
    compact_one_in: u64,
    /// End of an idle period, in which only lease holders send requests.
    idle_until: Time,
    order: Order,
    holders: Holders,
    watchers: Vec<Watcher>,
    findings: Findings,
}

impl Service {
    /// Creates a workload that checks all properties, or the property `only`.
    pub(super) fn new(seed: u64, only: Option<Property>) -> Self {
        Self {
            rng: Random::new(seed).stream("coordination", 0),
            replicas: BTreeMap::new(),
            timekeeping: BTreeMap::new(),
            calls: BTreeMap::new(),
            known_revision: Revision::FIRST,
            is_measured: false,
            compact_one_in: if seed % 4 == 2 { 150 } else { 15 },
            idle_until: Time::ZERO,
            order: Order::default(),
            holders: Holders::default(),
            watchers: Vec::new(),
            findings: Findings {
                only,
                ..Findings::default()
            },
        }
    }

    fn send(&mut self, turn: &mut Turn<'_>, node: NodeId, kind: Kind) -> u64 {
        let request = match &kind {
            Kind::Command(command, _) => {
                let mut bytes = BytesMut::new();
                command.encode(&mut bytes).unwrap();
                turn.propose(node, bytes.into())
            }
            Kind::Read(_, level) => turn.read(node, *level),
        };
        self.calls.insert(
            request,
            Call {
                node,
                sent_at: turn.now,
                known_revision: self.known_revision,
                kind,
            },
        );
        request
    }

    /// Sends random requests to random nodes, including partitioned and removed nodes.
    fn send_random_requests(&mut self, turn: &mut Turn<'_>) {
        let rng = &mut self.rng;
        let commands = self.holders.poll(turn.now, rng, &mut self.findings);
        let mut kinds: Vec<_> = commands
            .into_iter()
            .map(|command| Kind::Command(command, None))
            .collect();
        if rng.one_in(150) {
            self.idle_until = turn.now + Duration::from_millis(rng.below(4_000));
        }
        for _ in 0..if turn.now < self.idle_until {
            0
        } else {
            rng.below(3)
        } {
            kinds.push(match rng.below(8) {
                0 | 1 => Kind::Read(
                    requests::query(rng, self.known_revision),
                    ReadLevel::Linearizable,
                ),
                2 => Kind::Read(requests::query(rng, self.known_revision), LOCAL_READ),
                _ if rng.one_in(self.compact_one_in) => Kind::Command(
                    Command::Compact(requests::revision(rng, self.known_revision)),
                    None,
                ),
                _ => Kind::Command(
                    requests::command(rng, self.known_revision, &self.holders.leases()),
                    None,
                ),
            });
        }
        for kind in kinds {
            if let Some(node) = self.rng.pick(&turn.nodes).map(|node| node.id) {
                // Like `Coordination::lease`, send `MEASURE` before the first grant.
                let is_first_grant =
                    matches!(kind, Kind::Command(Command::Grant { .. }, _)) && !self.is_measured;
                self.send(
                    turn,
                    node,
                    if is_first_grant {
                        Kind::Command(Command::MEASURE, None)
                    } else {
                        kind
                    },
                );
            }
        }
    }

    fn keep_time(&mut self, turn: &mut Turn<'_>) {
        for node in turn.nodes.clone() {
            let state = self.timekeeping.entry(node.id).or_default();
            if state.tick.is_some() || node.clock < state.sleeps_until {
                continue;
            }
            let clock = self.replicas[&node.id].store.lease_clock();
            let leads = node.leader == Some(node.id);
            match state
                .ticker
                .look(clock, node.clock.since(Time::ZERO), leads)
            {
                Some(elapsed) => {
                    self.findings.count_if(!leads, "ticks of followers");
                    let tick = self.send(turn, node.id, Kind::Command(elapsed, None));
                    self.timekeeping.get_mut(&node.id).unwrap().tick = Some(tick);
                }
                None => state.sleeps_until = node.clock + Ticker::EVERY,
            }
        }
    }

    /// Handles the completion of `request`. If the request was a tick, its node resumes polling the
    /// `Ticker`.
    fn complete_request(&mut self, request: u64) {
        if let Some(state) = self.timekeeping.get_mut(&self.calls[&request].node) {
            state.tick.take_if(|tick| *tick == request);
        }
    }

    /// Adds a watcher if there are too few, and polls all watchers. At random, a watcher moves to
    /// another node, stalls or ends.
    fn poll_watchers(&mut self, turn: &Turn<'_>) {
        let Self {
            rng,
            replicas,
            order,
            watchers,
            findings,
            known_revision,
            ..
        } = self;
        let Some(other) = rng.pick(&turn.nodes).map(|node| &replicas[&node.id]) else {
            return;
        };
        if watchers.len() < WATCHERS {
            watchers.push(Watcher::new(other, order, rng, findings));
        }
        watchers.retain_mut(|watcher| {
            let is_served =
                watcher.is_open() && turn.nodes.iter().any(|node| node.id == watcher.node);
            if rng.one_in(if is_served { 100 } else { 20 }) {
                watcher.resume(other, findings);
            } else if !is_served {
                return true;
            }
            if rng.one_in(60) {
                watcher.sleep(turn.now, rng);
            }
            let continues = watcher.poll(turn.now, &replicas[&watcher.node], order, findings);
            *known_revision = watcher.known().max(*known_revision);
            continues && !rng.one_in(200)
        });
    }
}

impl Workload for Service {
    fn turn(&mut self, turn: &mut Turn<'_>) -> Duration {
        if !turn.is_closing {
            self.send_random_requests(turn);
        }
        // A removed node keeps its leases forever, and its ticks would prevent the run from ending.
        if !turn.is_closing || !self.order.model.leases.is_empty() {
            self.keep_time(turn);
        }
        self.poll_watchers(turn);
        Duration::from_micros(self.rng.between(100, 100_000))
    }

    fn start(&mut self, node: NodeId) {
        self.replicas.insert(
            node,
            Replica {
                node,
                store: Store::default(),
                applied: 0,
            },
        );
        self.timekeeping.remove(&node);
        self.watchers
            .iter_mut()
            .filter(|watcher| watcher.node == node)
            .for_each(Watcher::close);
    }

    fn apply(&mut self, now: Time, node: NodeId, at: ApplyContext, request: u64, command: Bytes) {
        let Self {
            order,
            holders,
            findings,
            ..
        } = self;
        let replica = self.replicas.get_mut(&node).unwrap();
        let call = self.calls.get_mut(&request).unwrap();
        let Kind::Command(sent, response) = &mut call.kind else {
            panic!("{call:?} is in the log")
        };
        let answer = replica.store.apply(at, Command::decode(command).unwrap());
        replica.applied += 1;
        if order.is_new(replica) {
            for lease in order.extend(sent, &answer, &replica.store) {
                holders.check_expiry(lease, now, findings);
            }
            holders.record_applied(call.sent_at, sent, &answer, findings);
            findings.count(outcome(sent, &answer));
        }
        order.check_response(replica, &answer, findings);
        order.check_state(replica, findings);
        if node == call.node {
            *response = Some(answer);
        }
    }

    fn snapshot(&mut self, node: NodeId) -> Vec<u8> {
        let replica = &self.replicas[&node];
        let mut bytes = (replica.applied as u64).to_le_bytes().to_vec();
        replica.store.snapshot().write_to(&mut bytes).unwrap();
        bytes
    }

    fn restore(&mut self, node: NodeId, snapshot: &[u8]) {
        let replica = self.replicas.get_mut(&node).unwrap();
        let (applied, mut state) = snapshot.split_first_chunk().unwrap();
        replica.applied = u64::from_le_bytes(*applied) as usize;
        replica.store.restore(&mut state).unwrap();
        self.findings
            .count_if(replica.store.leases().next().is_some(), "leases restored");
        self.order.check_state(replica, &mut self.findings);
        self.watchers
            .iter_mut()
            .filter(|watcher| watcher.node == node)
            .for_each(Watcher::record_restore);
    }

    fn answer(&mut self, now: Time, request: u64) {
        self.complete_request(request);
        let call = &self.calls[&request];
        let (revision, revision_min) = match &call.kind {
            Kind::Read(query, level) => {
                let replica = &self.replicas[&call.node];
                self.order.check_read(replica, query, &mut self.findings);
                let revision_min = if *level == LOCAL_READ {
                    Revision::ZERO
                } else {
                    call.known_revision
                };
                (replica.store.contents().revision(), revision_min)
            }
            Kind::Command(command, answer) => {
                let answer = answer
                    .as_ref()
                    .expect("a node applies a command before it responds");
                self.holders
                    .on_response(call.sent_at, now, command, answer, &mut self.rng);
                self.is_measured |= *command == Command::MEASURE;
                let Ok(done) = answer else { return };
                (
                    revision_of(done),
                    if has_changed(done) {
                        call.known_revision.next()
                    } else {
                        call.known_revision
                    },
                )
            }
        };
        self.findings
            .require(REAL_TIME, revision >= revision_min, || {
                format!("{call:?} is at {revision}")
            });
        self.known_revision = self.known_revision.max(revision);
    }

    fn fail(&mut self, _: Time, request: u64) {
        self.complete_request(request);
    }

    fn violation(&self) -> Option<Violation> {
        self.findings.violation.clone()
    }

    fn outstanding(&self) -> Option<Violation> {
        let lease = self
            .order
            .model
            .leases
            .keys()
            .next()
            .filter(|_| self.findings.checks(ENDS))?;
        Some(Violation {
            property: ENDS,
            what: format!("lease {lease} has not expired"),
        })
    }

    fn counts(&self) -> BTreeMap<&'static str, u64> {
        self.findings.counts.clone()
    }
}

const fn revision_of(done: &Done) -> Revision {
    match done {
        Done::Transaction(answer) => answer.revision,
        Done::Revision(revision)
        | Done::Granted { revision, .. }
        | Done::Renewed { revision, .. } => *revision,
    }
}

/// Returns true if `done` reports a transaction that changed keys.
fn has_changed(done: &Done) -> bool {
    let changes = |answer: &_| {
        matches!(
            answer,
            OperationAnswer::Put(_) | OperationAnswer::Delete { count: 1.., .. }
        )
    };
    matches!(done, Done::Transaction(answer) if answer.answers.iter().any(changes))
}

/// Returns the name of the coverage counter for a command and its response.
fn outcome(command: &Command, answer: &Answer) -> &'static str {
    match (command, answer) {
        (_, Err(_)) => "commands refused by the store",
        (_, Ok(Done::Transaction(answer))) if !answer.succeeded => "conditions that failed",
        (_, Ok(done)) if has_changed(done) => "transactions that changed keys",
        (Command::Compact(_), _) => "compactions",
        (Command::Elapsed { .. }, _) => "ticks",
        _ => "other commands",
    }
}
