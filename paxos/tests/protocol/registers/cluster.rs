//! [`RegisterCluster`]: register members on a simulated network, with a history of requests for the
//! linearizability check. Parameters of type `usize` index the members from 0, and parameters of
//! type `u64` are node ids, which count from 1.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::{
    Batch, Generation, LogSummary, Message as _, NodeId, Op, StoreId, WriteSeq,
};
use quorate_paxos::register::{
    self, Answer, Body, Change, ChangeId, Message, RequestId, RequestOutcome, Timeouts,
};

use super::member::Member;

/// A request in the history, with the logical time of its invocation (`at`), and the time and
/// outcome of its completion (`ended`).
#[derive(Clone, Debug)]
pub(crate) struct Operation {
    pub(crate) key: Bytes,
    pub(crate) change_id: ChangeId,
    pub(crate) change: Change,
    pub(crate) node: usize,
    pub(crate) incarnation: u64,
    pub(crate) at: u64,
    pub(crate) ended: Option<(u64, RequestOutcome)>,
}

/// A message in flight.
#[derive(Clone)]
pub(crate) struct Packet {
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    pub(crate) message: Message,
    /// The sender's disk.
    pub(crate) store: StoreId,
}

pub(crate) struct RegisterCluster {
    pub(crate) members: Vec<Member>,
    /// Number of starts of each member.
    incarnations: Vec<u64>,
    /// The packets in flight.
    pub(crate) packets: Vec<Packet>,
    pub(crate) history: Vec<Operation>,
    /// The logical clock of the history.
    pub(crate) clock: u64,
    pub(crate) rng_state: u64,
}

/// Returns a random seed that differs between members and between incarnations.
fn seed_of(node: usize, incarnation: u64) -> u64 {
    incarnation << 8 | node as u64
}

impl RegisterCluster {
    /// Returns a bootstrapped cluster of `count` members.
    pub(crate) fn new(count: usize, seed: u64) -> Self {
        let mut cluster = Self::not_bootstrapped(count, seed);
        cluster.run_until(Self::can_all_vote);
        cluster
    }

    pub(crate) fn not_bootstrapped(count: usize, seed: u64) -> Self {
        let member = |id| {
            Member::new(
                id,
                count,
                StoreId(id as u128 + 1),
                Timeouts::default(),
                seed_of(id, 1),
            )
        };
        let members = (0..count).map(member).collect();
        let incarnations = vec![1; count];
        Self {
            members,
            incarnations,
            packets: Vec::new(),
            history: Vec::new(),
            clock: 0,
            rng_state: seed,
        }
    }

    /// Returns a pseudo-random number in `0..below`.
    pub(crate) fn roll(&mut self, below: u64) -> u64 {
        self.rng_state = self
            .rng_state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.rng_state >> 33) % below
    }

    /// Submits a request to a member, and returns its index in the history.
    pub(crate) fn submit(
        &mut self,
        node: usize,
        key: &'static str,
        change_id: u128,
        change: Change,
    ) -> usize {
        let request = self.history.len();
        let key = Bytes::from_static(key.as_bytes());
        let change_id = ChangeId(change_id);
        let incarnation = self.incarnations[node];
        self.clock += 1;
        let at = self.clock;
        let again = self
            .history
            .iter()
            .any(|operation| operation.change_id == change_id);
        self.history.push(Operation {
            key: key.clone(),
            change_id,
            change: change.clone(),
            node,
            incarnation,
            at,
            ended: None,
        });
        let member = &mut self.members[node];
        let id = RequestId(request as u64);
        let submitted = register::Request {
            request: id,
            id: change_id,
            again,
            change,
        };
        member
            .core
            .request(member.now, key, submitted, &mut member.effects);
        self.execute_effects(node);
        request
    }

    /// Puts a member's messages on the network, and records the outcomes of its requests.
    fn execute_effects(&mut self, node: usize) {
        self.clock += 1;
        let member = &mut self.members[node];
        for outgoing in member.execute_effects() {
            let from = NodeId(node as u64 + 1);
            self.packets.push(Packet {
                from,
                to: outgoing.to,
                message: outgoing.message,
                store: member.store,
            });
        }
        for (RequestId(request), outcome) in member.core.take_outcomes() {
            let operation = &mut self.history[request as usize];
            assert!(
                operation.ended.is_none()
                    && operation.node == node
                    && operation.incarnation == self.incarnations[node]
            );
            operation.ended = Some((self.clock, outcome));
        }
    }

    /// Makes the oldest pending write of a member durable, if there is any.
    pub(crate) fn complete_write(&mut self, node: usize) {
        if self.members[node].complete_write() {
            self.execute_effects(node);
        }
    }

    /// Crashes a member and restarts it from its disk.
    pub(crate) fn crash(&mut self, node: usize) {
        self.incarnations[node] += 1;
        self.members[node].restart(seed_of(node, self.incarnations[node]));
    }

    /// Returns true if a packet in flight matches the predicate.
    pub(crate) fn is_in_flight(&self, matches: impl Fn(&Body) -> bool) -> bool {
        self.packets
            .iter()
            .any(|packet| matches(&packet.message.body))
    }

    /// Returns true if every member can vote, and still could after a crash.
    pub(crate) fn can_all_vote(&self) -> bool {
        let is_written = |(_, batch): &(WriteSeq, Batch)| {
            !batch.ops().iter().any(|op| matches!(op, Op::HardState(_)))
        };
        self.members.iter().all(|member| {
            member.core.non_voting_reason().is_none() && member.pending.iter().all(is_written)
        })
    }

    /// Restarts a member under the same node id with a new, empty disk.
    pub(crate) fn wipe(&mut self, node: usize) {
        let member = &mut self.members[node];
        (member.disk, member.summary) = (BTreeMap::new(), LogSummary::default());
        member.store = StoreId(member.store.0 + 100);
        self.crash(node);
    }

    pub(crate) fn deliver(
        &mut self,
        Packet {
            from,
            to,
            message,
            store,
        }: &Packet,
    ) {
        let mut bytes = bytes::BytesMut::new();
        message.encode(&mut bytes);
        let message = Message::decode(bytes.freeze()).expect("an encoded message decodes");
        let node = to.0 as usize - 1;
        let member = &mut self.members[node];
        member
            .core
            .message(member.now, (*from, *store), message, &mut member.effects);
        self.execute_effects(node);
    }

    /// Delivers a handcrafted message from the current disk of node `from` to node 1.
    pub(crate) fn inject(&mut self, from: u64, key: &str, ballot: Generation, body: Body) {
        let key = Bytes::copy_from_slice(key.as_bytes());
        self.deliver(&Packet {
            from: NodeId(from),
            to: NodeId(1),
            message: Message { key, ballot, body },
            store: self.members[from as usize - 1].store,
        });
    }

    /// Makes all pending writes of node 1 durable, and removes and returns the messages in flight.
    pub(crate) fn flush(&mut self) -> Vec<Message> {
        while !self.members[0].pending.is_empty() {
            self.complete_write(0);
        }
        self.packets.drain(..).map(|it| it.message).collect()
    }

    /// Advances a member's clock, and fires its timer if that is due.
    pub(crate) fn pass(&mut self, node: usize, time: Duration) {
        let member = &mut self.members[node];
        member.now = member.now + time;
        if member.core.deadline() <= member.now {
            member.core.tick(member.now, &mut member.effects);
            self.execute_effects(node);
        }
    }

    /// Runs the cluster until every request of a current incarnation has finished.
    pub(crate) fn run(&mut self) {
        self.run_until(|cluster| {
            let is_open = |operation: &Operation| {
                operation.ended.is_none()
                    && operation.incarnation == cluster.incarnations[operation.node]
            };
            !cluster.history.iter().any(is_open)
        });
    }

    pub(crate) fn run_until(&mut self, is_over: impl Fn(&Self) -> bool) {
        self.run_where(|_, _, _| true, is_over);
    }

    /// Runs the cluster until `is_over`. Delivers only the packets that `gets_through` allows,
    /// given sender, receiver and body.
    pub(crate) fn run_where(
        &mut self,
        gets_through: impl Fn(u64, u64, &Body) -> bool,
        is_over: impl Fn(&Self) -> bool,
    ) {
        while !is_over(self) {
            self.run_round(&gets_through, |_| Duration::from_millis(1));
        }
    }

    /// Delivers the allowed packets and drops the rest. Then completes one write on each member,
    /// and advances the member's clock.
    pub(crate) fn run_round(
        &mut self,
        gets_through: impl Fn(u64, u64, &Body) -> bool,
        time: impl Fn(u64) -> Duration,
    ) {
        for packet in std::mem::take(&mut self.packets) {
            if gets_through(packet.from.0, packet.to.0, &packet.message.body) {
                self.deliver(&packet);
            }
        }
        for node in 0..self.members.len() {
            self.complete_write(node);
            self.pass(node, time(node as u64 + 1));
        }
    }

    /// Runs 400 rounds in which node `gone` is partitioned and its clock is stopped.
    pub(crate) fn run_without(&mut self, gone: u64) {
        (0..400).for_each(|_| self.run_round_without(gone));
    }

    pub(crate) fn run_round_without(&mut self, gone: u64) {
        let time = |id| Duration::from_millis(u64::from(id != gone));
        self.run_round(|from, to, _| from != gone && to != gone, time);
    }

    /// Submits a request, runs the cluster until all requests have finished, and returns the
    /// response.
    pub(crate) fn execute(
        &mut self,
        node: usize,
        key: &'static str,
        change_id: u128,
        change: Change,
    ) -> Answer {
        let request = self.submit(node, key, change_id, change);
        self.run();
        self.response(request).clone()
    }

    pub(crate) fn response(&self, request: usize) -> &Answer {
        match &self.history[request].ended {
            Some((_, RequestOutcome::Done(response))) => response,
            other => panic!("{other:?}"),
        }
    }

    /// Asserts that the responses are linearizable. The version numbers give the order of the
    /// changes.
    pub(crate) fn check(&self) {
        let mut completed: BTreeMap<&Bytes, Vec<(&Operation, u64, &Answer)>> = BTreeMap::new();
        for operation in &self.history {
            if let Some((ended, RequestOutcome::Done(response))) = &operation.ended {
                completed
                    .entry(&operation.key)
                    .or_default()
                    .push((operation, *ended, response));
            }
        }
        for completed in completed.values() {
            let mut change_by_version = BTreeMap::new();
            let mut values = BTreeMap::new();
            for (operation, ended, response) in completed {
                if response.changed {
                    let change_id_of_version = change_by_version
                        .entry(response.version)
                        .or_insert(operation.change_id);
                    assert_eq!(
                        *change_id_of_version, operation.change_id,
                        "two changes made version {}",
                        response.version
                    );
                    let repeated = |(other, ..): &&(&Operation, u64, &Answer)| {
                        other.change_id == operation.change_id
                    };
                    for (_, _, again) in completed.iter().filter(repeated) {
                        assert!(
                            !again.changed || again.version == response.version,
                            "a change took effect twice"
                        );
                    }
                } else {
                    let value = values.entry(response.version).or_insert(&response.value);
                    assert_eq!(
                        *value, &response.value,
                        "version {} is two values",
                        response.version
                    );
                }
                for (later, _, later_response) in
                    completed.iter().filter(|(later, ..)| later.at > *ended)
                {
                    // The response to a retry has the version of the earlier attempt.
                    let earlier = |operation: &Operation| {
                        operation.change_id == later.change_id && operation.at < later.at
                    };
                    let repeats = self.history.iter().any(earlier);
                    assert!(
                        repeats
                            || later_response.version
                                >= response.version + u64::from(later_response.changed),
                        "{later:?} returned {later_response:?} after {operation:?} returned {response:?}"
                    );
                }
            }
        }
    }
}
