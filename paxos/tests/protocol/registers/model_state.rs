//! [`ModelState`]: a state of the search. It consists of the members of one register, every packet
//! ever sent, and the history that the safety check needs.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::{Generation, NodeId, StoreId, Time};
use quorate_paxos::register::{
    Accepted, Change, ChangeId, Message, Request, RequestId, RequestOutcome, Timeouts,
};

use crate::member::Member;

/// The limits of a search.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    pub(crate) acceptors: usize,
    /// Number of acceptors, counted from the first, that also propose. Each proposes a different
    /// value.
    pub(crate) proposers: usize,
    /// Maximum number of ballots, over all proposers.
    pub(crate) ballots: usize,
    pub(crate) crashes: usize,
}

/// An event at a member. Members are identified by index.
#[derive(Clone, Debug)]
pub(crate) enum Choice {
    /// A client asks a proposer to write the proposer's value. Happens once per incarnation.
    Request(usize),
    /// A packet arrives, possibly as a duplicate. Loss is modelled by never choosing a packet.
    Deliver(Rc<Packet>),
    /// The member's timer fires, which retransmits or starts the next attempt.
    Tick(usize),
    /// The member loses power and restarts from its disk.
    Crash(usize),
}

/// A state transition: an event, and the fate of the write that the event causes.
#[derive(Debug)]
pub(crate) struct Transition {
    choice: Choice,
    /// If true, the member sends the messages that need no durable write, and crashes before the
    /// write is durable. If false, the write becomes durable before the next event.
    crashes: bool,
}

/// A message with the indices of its sender and receiver.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Packet {
    from: usize,
    to: usize,
    message: Message,
}

/// An acceptor's promised ballot and last accepted state.
type AcceptorState = (Generation, Option<Accepted>);

/// A member, and what the search records about it.
#[derive(Clone)]
struct Node {
    member: Member,
    /// The acceptor state as of the last durable write.
    durable: AcceptorState,
    /// True once this incarnation has received its client request.
    requested: bool,
}

impl Node {
    fn acceptor_state(&self) -> AcceptorState {
        let cell = self.member.core.cell(&KEY);
        cell.map_or((Generation::ZERO, None), |(promised, accepted)| {
            (promised, accepted.cloned())
        })
    }
}

/// A state of the search.
#[derive(Clone)]
pub(crate) struct ModelState {
    nodes: Vec<Node>,
    /// Every packet ever sent, by fingerprint.
    packets: BTreeMap<u64, Rc<Packet>>,
    /// For each ballot, the proposed value and the acceptors that ever durably accepted it.
    acceptances: BTreeMap<Generation, (Bytes, BTreeSet<usize>)>,
    /// The values returned to clients.
    responses: BTreeSet<Bytes>,
    /// The ballots started so far.
    ballots: BTreeSet<Generation>,
    crashes: usize,
}

const KEY: Bytes = Bytes::from_static(b"k");
const SEED: u64 = 1;

fn value_of(proposer: usize) -> Bytes {
    Bytes::from(vec![b'a' + proposer as u8])
}

fn fingerprint(of: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    of.hash(&mut hasher);
    hasher.finish()
}

impl ModelState {
    pub(crate) fn new(bounds: &Bounds) -> Self {
        // The model covers neither request timeouts nor lost disks, so the timeout is huge and the
        // disks have no ids.
        let timeouts = Timeouts {
            deadline: Duration::from_secs(1 << 30),
            ..Timeouts::default()
        };
        let node = |at| Node {
            member: Member::new(at, bounds.acceptors, StoreId::default(), timeouts, SEED),
            durable: (Generation::ZERO, None),
            requested: false,
        };
        Self {
            nodes: (0..bounds.acceptors).map(node).collect(),
            packets: BTreeMap::new(),
            acceptances: BTreeMap::new(),
            responses: BTreeSet::new(),
            ballots: BTreeSet::new(),
            crashes: 0,
        }
    }

    /// Returns all transitions that are enabled in this state.
    pub(crate) fn transitions(&self, bounds: &Bounds) -> Vec<Transition> {
        let all = 0..self.nodes.len();
        let mut choices: Vec<Choice> = self
            .packets
            .values()
            .cloned()
            .map(Choice::Deliver)
            .collect();
        choices.extend(
            (0..bounds.proposers)
                .filter(|at| !self.nodes[*at].requested)
                .map(Choice::Request),
        );
        let due = |at: &usize| self.nodes[*at].member.core.deadline() < Time::MAX;
        choices.extend(all.clone().filter(due).map(Choice::Tick));
        let mut transitions: Vec<Transition> = choices
            .iter()
            .cloned()
            .map(|choice| Transition {
                choice,
                crashes: false,
            })
            .collect();
        if self.crashes < bounds.crashes {
            transitions.extend(choices.into_iter().map(|choice| Transition {
                choice,
                crashes: true,
            }));
            transitions.extend(all.map(|at| Transition {
                choice: Choice::Crash(at),
                crashes: false,
            }));
        }
        transitions
    }

    /// Applies a transition. Returns `false` if the resulting state is redundant or exceeds
    /// `bounds`.
    pub(crate) fn apply(&mut self, transition: &Transition, bounds: &Bounds) -> bool {
        let at = match &transition.choice {
            Choice::Request(at) => {
                let Node {
                    member: Member { core, effects, .. },
                    requested,
                    ..
                } = &mut self.nodes[*at];
                let request = RequestId(*at as u64);
                let id = ChangeId(*at as u128 + 1);
                let change = Change::Init(value_of(*at));
                core.request(
                    Time(0),
                    KEY,
                    Request {
                        request,
                        id,
                        again: false,
                        change,
                    },
                    effects,
                );
                *requested = true;
                *at
            }
            Choice::Deliver(packet) => {
                let Packet { from, to, message } = &**packet;
                let Member { core, effects, .. } = &mut self.nodes[*to].member;
                let sender = (NodeId(*from as u64 + 1), StoreId::default());
                core.message(Time(0), sender, message.clone(), effects);
                *to
            }
            Choice::Tick(at) => {
                let Member { core, effects, .. } = &mut self.nodes[*at].member;
                core.tick(core.deadline(), effects);
                *at
            }
            Choice::Crash(at) => {
                self.crash(*at);
                *at
            }
        };
        self.execute_effects(at);
        if transition.crashes {
            if self.nodes[at].member.pending.is_empty() {
                return false; // equivalent to the same event followed by `Choice::Crash`
            }
            self.crash(at);
        }
        while !self.nodes[at].member.pending.is_empty() {
            self.complete_write(at);
            self.execute_effects(at);
        }
        self.ballots.len() <= bounds.ballots
    }

    fn crash(&mut self, at: usize) {
        self.nodes[at].member.restart(SEED);
        self.nodes[at].requested = false;
        self.crashes += 1;
    }

    /// Makes a member's pending write durable, and records the acceptance in it.
    fn complete_write(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        assert_eq!(
            node.member.pending.len(),
            1,
            "the pending write holds the current acceptor state"
        );
        node.durable = node.acceptor_state();
        if let Some(Accepted { ballot, state }) = &node.durable.1 {
            let value = state.value.clone().expect("the model never deletes");
            let (accepted, by) = self
                .acceptances
                .entry(*ballot)
                .or_insert((value.clone(), BTreeSet::new()));
            assert_eq!(*accepted, value, "a ballot proposes one value");
            by.insert(at);
        }
        node.member.complete_write();
    }

    /// Records the ballot that a member has started, the packets that it sends, and its responses
    /// to clients.
    fn execute_effects(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        let (promised, _) = node.acceptor_state();
        if promised.node == NodeId(at as u64 + 1) {
            self.ballots.insert(promised);
        }
        for outgoing in node.member.execute_effects() {
            let packet = Packet {
                from: at,
                to: outgoing.to.0 as usize - 1,
                message: outgoing.message,
            };
            self.packets.insert(fingerprint(&packet), Rc::new(packet));
        }
        for (_, outcome) in node.member.core.take_outcomes() {
            let RequestOutcome::Done(response) = outcome else {
                panic!("requests never time out: {outcome:?}")
            };
            self.responses.extend(response.value);
        }
    }

    /// Returns the values that a quorum has accepted at the same ballot.
    pub(crate) fn chosen(&self) -> impl Iterator<Item = &[u8]> {
        let quorum = self.nodes.len() / 2 + 1;
        let chosen = self
            .acceptances
            .values()
            .filter(move |(_, by)| by.len() >= quorum);
        chosen.map(|(value, _)| &**value)
    }

    pub(crate) fn has_response(&self) -> bool {
        !self.responses.is_empty()
    }

    /// Asserts that at most one value is chosen, that the value was proposed, and that every
    /// response contains it.
    pub(crate) fn check(&self) {
        let chosen: BTreeSet<&[u8]> = self.chosen().collect();
        assert!(
            chosen.len() <= 1,
            "two values are chosen: {chosen:?} by {:?}",
            self.acceptances
        );
        let proposed = |value: &&&[u8]| (0..self.nodes.len()).any(|at| value_of(at) == **value);
        assert!(
            chosen.iter().all(|value| proposed(&value)),
            "no member proposed {chosen:?}"
        );
        let wrong = self
            .responses
            .iter()
            .find(|response| !chosen.contains(&***response));
        assert_eq!(
            wrong, None,
            "a client got this response, but {chosen:?} is chosen"
        );
    }

    /// Returns a hash of everything that determines the successor states.
    pub(crate) fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        for Node {
            member,
            durable,
            requested,
        } in &self.nodes
        {
            (&member.core, durable, requested).hash(&mut hasher);
        }
        self.packets
            .keys()
            .for_each(|packet| packet.hash(&mut hasher));
        (
            &self.acceptances,
            &self.responses,
            &self.ballots,
            self.crashes,
        )
            .hash(&mut hasher);
        hasher.finish()
    }
}
