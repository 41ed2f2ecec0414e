//! Proposals that a follower forwards to its leader, when the request or the response is lost or
//! duplicated.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::admin::Membership;
use quorate::engine::Engine;
use quorate::machine::SessionId;
use quorate::runtime::Role;
use quorate::storage::SessionOp;
use quorate::{ApplyContext, Error, NodeConfig, NodeId, StateMachine, snapshot_with_serde};
use quorate_node::low_level::{Applier, Reply};
use quorate_node::{AdminRequest, SessionAnswer};
use serde::{Deserialize, Serialize};

use crate::replica::trio::{HANDSHAKE, STEP, Trio};

// Frame kinds; see `transport-tcp/FORMAT.md`.
const FORWARD: u8 = 2;
const FORWARD_REFUSED: u8 = 3;
/// A duration longer than the request timeout.
const LONG: Duration = Duration::from_secs(8);

/// A state machine that counts how often each command was applied.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Occurrences(BTreeMap<u8, usize>);

impl StateMachine for Occurrences {
    type Command = u8;
    type Response = usize;

    fn apply(&mut self, _: ApplyContext, command: u8) -> usize {
        let count = self.0.entry(command).or_default();
        *count += 1;
        *count
    }

    snapshot_with_serde!();
}

/// Replays each node's log. Returns how often each node applied `command`, and the last opened
/// session.
fn replay_logs<E: Engine>(trio: &Trio<E>, command: u8) -> ([usize; 3], Option<SessionId>) {
    let mut session = None;
    let counts = [1, 2, 3].map(|id| {
        let mut applier = Applier::new(Occurrences::default(), Membership::default());
        for entry in trio.disk(id).entries(trio.replica(id).applied_index()) {
            let opened = |reply| {
                if let Reply::Session(Ok(SessionAnswer::Opened(id))) = reply {
                    session = Some(id);
                }
            };
            applier.apply(entry, opened).unwrap();
        }
        applier
            .machine()
            .0
            .get(&command)
            .copied()
            .unwrap_or_default()
    });
    (counts, session)
}

/// Starts a cluster with an open session. Also returns the IDs of the leader, a follower and the
/// session.
fn with_leader<E: Engine>() -> (Trio<E>, u64, u64, SessionId) {
    let (mut trio, leader) = Trio::<E>::with_leader();
    let leads = trio.replica(leader).standing().role == Role::Leader;
    assert_eq!(leads, E::CAPABILITIES.leader);
    trio.propose_in_session(
        leader,
        SessionOp::Open {
            idle_max_ms: 3_600_000,
        },
        0,
        2,
    );
    trio.advance(Duration::from_secs(1));
    let session = replay_logs(&trio, 1).1.expect("a session is open");
    (trio, leader, leader % 3 + 1, session)
}

pub(crate) fn duplicated_forward_is_applied_once<E: Engine>() {
    let (mut trio, _, follower, _) = with_leader::<E>();
    let repeated = trio.with_copies(FORWARD, 2, |trio| {
        trio.propose(follower, 7);
        trio.advance(LONG);
    });
    assert!(
        repeated > 0 && trio.is_answered(7),
        "{}: {:?}",
        E::NAME,
        trio.failure(7)
    );
    assert_eq!(replay_logs(&trio, 7).0, [1; 3], "{}", E::NAME);
}

/// Asserts that command 7 ended with an unknown outcome, and that retries with the same sequence
/// number on two nodes apply it once.
fn assert_retry_applies_once<E: Engine>(
    mut trio: Trio<E>,
    follower: u64,
    op: SessionOp,
    before: usize,
) {
    let ended = trio.failure(7);
    assert!(
        matches!(ended, Some(Error::OutcomeUnknown { .. })),
        "{}: {ended:?}",
        E::NAME
    );
    trio.connect(&[1, 2, 3]);
    trio.advance(LONG);
    assert_eq!(
        replay_logs(&trio, 7).0,
        [before; 3],
        "{}: the node does not retry on its own",
        E::NAME
    );
    for (id, ticket) in [(follower, 8), (follower % 3 + 1, 9)] {
        trio.propose_in_session(id, op, 7, ticket);
        trio.advance(LONG);
        assert!(
            trio.is_answered(ticket),
            "{}: {:?}",
            E::NAME,
            trio.failure(ticket)
        );
    }
    assert_eq!(replay_logs(&trio, 7).0, [1; 3], "{}", E::NAME);
}

pub(crate) fn lost_forward_after_retry_is_applied_once<E: Engine>() {
    let (mut trio, _, follower, session) = with_leader::<E>();
    let op = SessionOp::Command {
        session,
        sequence: 1,
        acknowledged: 1,
    };
    let lost = trio.with_copies(FORWARD, 0, |trio| {
        trio.propose_in_session(follower, op, 7, 7);
        trio.advance(LONG);
    });
    assert_eq!(lost, 1, "{}", E::NAME);
    assert_retry_applies_once(trio, follower, op, 0);
}

/// The other members commit the command, and the follower receives no messages.
pub(crate) fn forward_with_lost_response_is_applied_once<E: Engine>() {
    let (mut trio, _, follower, session) = with_leader::<E>();
    let op = SessionOp::Command {
        session,
        sequence: 1,
        acknowledged: 1,
    };
    trio.drop_incoming(follower);
    trio.propose_in_session(follower, op, 7, 7);
    trio.advance(LONG);
    assert_retry_applies_once(trio, follower, op, 1);
}

/// A leader that has stepped down refuses a forwarded proposal. The refusal is duplicated or lost.
pub(crate) fn refused_forward_is_applied_at_most_once<E: Engine>() {
    for copies in [0, 2] {
        let (mut trio, leader, follower, _) = with_leader::<E>();
        trio.drop_incoming(leader);
        while trio.replica(leader).standing().role == Role::Leader {
            trio.advance(Duration::from_millis(20));
        }
        trio.connect(&[1, 2, 3]);
        assert_eq!(
            trio.replica(follower).standing().leader,
            Some(NodeId(leader)),
            "the follower does not know that the leader stepped down"
        );
        let refusals = trio.with_copies(FORWARD_REFUSED, copies, |trio| {
            trio.propose(follower, 7);
            trio.advance(LONG);
        });
        assert!(refusals > 0, "{}: nothing was refused", E::NAME);
        let count = usize::from(trio.is_answered(7));
        assert_eq!(
            replay_logs(&trio, 7).0,
            [count; 3],
            "{}: {:?}",
            E::NAME,
            trio.failure(7)
        );
        assert!(
            count == 1 || trio.failure(7).is_some(),
            "{}: the client got no answer",
            E::NAME
        );
    }
}

/// The transport reports that the connection to the leader is lost: a proposal that was never sent
/// waits for the next leader.
pub(crate) fn unsent_proposal_waits_for_next_leader<E: Engine>() {
    let (mut trio, leader, follower, _) = with_leader::<E>();
    trio.connect(&[follower, follower % 3 + 1]);
    trio.report_unreachable(follower, leader);
    trio.propose(follower, 7);
    trio.advance(LONG);
    assert!(trio.is_answered(7), "{}: {:?}", E::NAME, trio.failure(7));
}

/// A proposal that was never sent is reported as not executed if no leader is elected.
pub(crate) fn unsent_proposal_without_leader_fails_without_effect<E: Engine>() {
    let (mut trio, leader, follower, _) = with_leader::<E>();
    trio.connect(&[]);
    trio.report_unreachable(follower, leader);
    trio.propose(follower, 7);
    trio.advance(LONG);
    assert!(
        matches!(trio.failure(7), Some(Error::NoLeader { .. })),
        "{}: {:?}",
        E::NAME,
        trio.failure(7)
    );
}

/// Not every transport reports that a connection is back.
pub(crate) fn forwarding_resumes_on_message_from_leader<E: Engine>() {
    let (mut trio, leader, follower, _) = with_leader::<E>();
    trio.report_unreachable(follower, leader);
    trio.propose(follower, 7);
    trio.advance(Duration::from_secs(1));
    assert!(trio.is_answered(7), "{}: {:?}", E::NAME, trio.failure(7));
}

/// Clients keep writing on a member during its removal. Each write ends promptly with a known
/// outcome.
pub(crate) fn writes_during_removal_end_with_known_outcome<E: Engine>() {
    for leads in [false, true] {
        let (mut trio, leader, follower, _) = with_leader::<E>();
        let removed = if leads { leader } else { follower };
        let commands = 10..150;
        for command in commands.clone() {
            if command == 30 {
                trio.ask(
                    leader,
                    AdminRequest::Remove {
                        node: NodeId(removed),
                    },
                );
            }
            trio.propose(removed, command);
            trio.round();
            if command % 6 == 0 {
                trio.advance(STEP);
            }
        }
        trio.advance(Duration::from_secs(1));
        let ended = |command: u8| match trio.failure(command) {
            None => trio.is_answered(command),
            Some(error) => matches!(
                error,
                Error::NoLeader {
                    removed: Some(_),
                    ..
                }
            ),
        };
        let others: Vec<_> = commands
            .filter(|it| !ended(*it))
            .map(|it| (it, trio.failure(it)))
            .collect();
        assert!(others.is_empty(), "{}, leads: {leads}: {others:?}", E::NAME);
        assert_eq!(trio.last_administered(), Some(&Ok(())));
    }
}

/// Bounds in virtual time how long the removal of the leader interrupts writes.
pub(crate) fn write_after_leader_removal_completes_within_two_election_timeouts<E: Engine>() {
    let (mut trio, leader, follower, _) = with_leader::<E>();
    let deadline = trio.now + 2 * NodeConfig::default().election_timeout_max;
    trio.ask(
        leader,
        AdminRequest::Remove {
            node: NodeId(leader),
        },
    );
    trio.advance_until(|trio| trio.last_administered().is_some());
    assert_eq!(trio.last_administered(), Some(&Ok(())), "{}", E::NAME);
    trio.propose(follower, 7);
    trio.advance_until(|trio| trio.is_answered(7));
    assert!(
        trio.now < deadline,
        "{}: acknowledged at {:?}, after {deadline:?}",
        E::NAME,
        trio.now
    );
}

/// The member has not learned of its removal, and still forwards to the leader.
pub(crate) fn forward_from_removed_member_is_refused<E: Engine>() {
    let (mut trio, leader, follower, _) = with_leader::<E>();
    trio.drop_incoming(follower);
    trio.ask(
        leader,
        AdminRequest::Remove {
            node: NodeId(follower),
        },
    );
    while trio
        .replica(leader)
        .engine()
        .membership()
        .contains(NodeId(follower))
    {
        trio.advance(STEP);
    }
    assert_eq!(
        trio.leader_of(follower),
        leader,
        "{}: the follower does not know of its removal",
        E::NAME
    );
    let refused = trio.with_copies(FORWARD_REFUSED, 1, |trio| {
        trio.propose(follower, 7);
        trio.advance(Duration::from_secs(1));
    });
    assert!(refused > 0, "{}: {:?}", E::NAME, trio.failure(7));
    assert_eq!(replay_logs(&trio, 7).0, [0; 3], "{}", E::NAME);
}

/// The leader drops the other messages of a store that has not passed the handshake.
pub(crate) fn proposal_that_overtakes_the_handshake_is_retried<E: Engine>() {
    let (mut trio, leader) = Trio::<E>::with_leader();
    trio.start_fourth(false);
    trio.ask(
        leader,
        AdminRequest::AddLearner {
            node: NodeId(4),
            address: "there:4".to_owned(),
        },
    );
    for _ in 0..1000 {
        if trio.replica(4).cluster_id().is_some() {
            break;
        }
        trio.now = trio.now + Duration::from_millis(1);
        trio.round();
    }
    let lost = trio.with_copies(HANDSHAKE, 0, |trio| {
        trio.advance_until(|trio| trio.leader_of(4) == leader);
        trio.propose(4, 7);
        trio.advance(5 * STEP);
    });
    assert!(lost > 0 && !trio.is_answered(7));
    trio.advance(LONG);
    assert!(trio.is_answered(7), "{}: {:?}", E::NAME, trio.failure(7));
    assert_eq!(replay_logs(&trio, 7).0, [1; 3], "{}", E::NAME);
}
