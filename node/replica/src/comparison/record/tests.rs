//! Tests of the rules that judge a round.

use proptest::prelude::*;

use super::*;
use crate::comparison::step::StateDigest;
use crate::fixtures::{hex, voters};

/// The record of node 1 in a cluster of three voters.
struct Log {
    record: Record,
    members: Membership,
    index: u64,
}

const ME: Participant = Some((NodeId(1), StoreId(1)));

fn answer(node: u64, state: u128) -> Answer {
    Answer {
        store: StoreId(node.into()),
        program: 0,
        micros: 0,
        digest: Some(StateDigest::decisive(state)),
    }
}

impl Log {
    fn inherited() -> Self {
        Self {
            record: Record::default(),
            members: voters(&[1, 2, 3]),
            index: 0,
        }
    }

    fn new() -> Self {
        let mut log = Self::inherited();
        log.record.begin_equal();
        log
    }

    fn apply(&mut self, from: u64, step: Step) {
        self.index += 1;
        let at = ApplyContext {
            index: Index(self.index),
            offset: 0,
            time: LogTime(self.index),
        };
        self.record
            .apply((at, NodeId(from)), step, &self.members, ME);
    }

    fn round_of(&mut self, answers: impl IntoIterator<Item = (u64, Answer)>) -> Outcome {
        self.apply(2, Step::BEGIN_NOW);
        let round = self.record.round;
        for (node, answer) in answers {
            self.apply(node, Step::Answer { round, answer });
        }
        self.outcome()
    }

    /// Runs a round in which node `n` has `states[n - 1]`. The state 0 stands for no answer.
    fn round(&mut self, states: [u128; 3]) -> Outcome {
        let given = (1..).zip(states).filter(|(_, state)| *state != 0);
        self.round_of(given.map(|(node, state)| (node, answer(node, state))))
    }

    fn outcome(&self) -> Outcome {
        (self.record.verdict(), self.record.standing)
    }
}

type Outcome = (Option<Verdict>, Standing);

const EQUAL: Outcome = (None, Standing::Sound);
const DISPUTED: Outcome = (Some(Verdict::Disputed), Standing::Suspect);

const fn sound(verdict: Verdict) -> Outcome {
    (Some(verdict), Standing::Sound)
}

#[test]
fn replica_is_suspect_from_its_difference_until_it_agrees_again() {
    let mut log = Log::new();
    let suspect = (Some(Verdict::Minority), Standing::Suspect);
    assert_eq!(log.round([5, 5, 5]), EQUAL);
    assert_eq!(log.round([6, 7, 7]), suspect);
    assert_eq!(log.round([0, 8, 8]), suspect);
    assert_eq!(log.round([9, 9, 0]), suspect);
    assert_eq!(log.round([9, 9, 9]), EQUAL);
    assert_eq!(log.round([7, 6, 7]), sound(Verdict::Minority));
    assert_eq!(log.record.wrong, [NodeId(2)]);
    log.record.retain_members(&voters(&[1, 3]));
    assert_eq!((log.outcome(), log.record.wrong.len()), (EQUAL, 0));
}

#[test]
fn wrong_replica_and_its_copy_do_not_outvote_right_replica() {
    let mut log = Log::new();
    log.round([5, 5, 6]);
    assert_eq!(log.round([5, 6, 6]), sound(Verdict::NoMajority));
    assert_eq!(log.round([5, 6, 6]), DISPUTED);
    let is_outvoted = |node| log.record.is_outvoted(NodeId(node), &log.members);
    assert_eq!([1, 3].map(is_outvoted), [false, true]);
}

#[test]
fn late_answer_counts_only_with_its_duration() {
    let mut log = Log::new();
    log.round([5, 5, 0]);
    let round = log.record.round;
    log.round([5, 5, 0]);
    let answer = Answer {
        micros: 60,
        ..answer(3, 6)
    };
    log.apply(3, Step::Answer { round, answer });
    assert_eq!((log.outcome(), log.record.late_micros), (EQUAL, 60));
}

#[test]
fn answer_of_replaced_store_does_not_concern_its_successor() {
    let mut log = Log::new();
    let answers = [(1, answer(9, 6)), (2, answer(2, 7)), (3, answer(3, 7))];
    assert_eq!(log.round_of(answers), sound(Verdict::Minority));
}

#[test]
fn missing_answer_decides_nothing() {
    let mut log = Log::new();
    for _ in 0..3 {
        assert_eq!(log.round([5, 6, 0]), sound(Verdict::Undecided));
    }
}

#[test]
fn second_round_without_majority_begins_dispute_that_only_unanimity_ends() {
    let mut log = Log::new();
    assert_eq!(log.round([5, 6, 7]), sound(Verdict::NoMajority));
    assert_eq!(log.round([5, 6, 0]), sound(Verdict::NoMajority));
    assert_eq!(log.round([5, 6, 7]), DISPUTED);
    assert_eq!(log.round([5, 5, 7]), DISPUTED);
    assert_eq!(log.round([5, 5, 5]), EQUAL);
}

#[test]
fn wrong_voter_that_has_stopped_does_not_prevent_dispute() {
    let mut log = Log::new();
    log.round([5, 5, 6]);
    assert_eq!(log.round([7, 8, 0]), sound(Verdict::NoMajority));
    assert_eq!(log.round([7, 8, 0]), DISPUTED);
}

#[test]
fn trust_supersedes_other_states_and_drops_late_answers() {
    for (trusted, standing) in [(1, Standing::Sound), (2, Standing::Superseded)] {
        let mut log = Log::new();
        log.round([5, 6, 7]);
        log.round([5, 6, 7]);
        let round = log.record.round;
        log.apply(trusted, Step::Trust);
        for node in 1..=3 {
            let answer = answer(node, node.into());
            log.apply(node, Step::Answer { round, answer });
        }
        assert_eq!(log.outcome(), (None, standing));
    }
}

#[test]
fn trust_of_wrong_replica_or_without_difference_changes_nothing() {
    let mut log = Log::new();
    log.apply(2, Step::Trust);
    assert_eq!(log.outcome(), EQUAL);
    log.round([5, 5, 6]);
    log.apply(3, Step::Trust);
    assert_eq!(log.outcome(), sound(Verdict::Minority));
    log.apply(2, Step::Trust);
    assert_eq!(log.outcome(), EQUAL);
}

#[test]
fn inherited_data_stops_nothing_until_it_has_been_equal() {
    let mut log = Log::inherited();
    log.round([5, 5, 0]);
    for states in [[6, 7, 7], [5, 6, 7], [5, 6, 7]] {
        assert_eq!(log.round(states), sound(Verdict::Inherited));
    }
    log.round([6, 7, 7]);
    assert!(log.record.is_outvoted(NodeId(1), &log.members));
    assert_eq!(log.round([5, 5, 5]), EQUAL);
    assert_eq!(log.round([6, 7, 7]).1, Standing::Suspect);
}

#[test]
fn different_bytes_or_orders_stop_nothing() {
    for content in [None, Some(4)] {
        let mut log = Log::new();
        for states in [[6, 7, 7], [5, 6, 7], [5, 6, 7]] {
            let answers = (1..).zip(states).map(|(node, exact)| {
                let digest = Some(StateDigest {
                    exact,
                    format: 0,
                    content,
                });
                let answer = answer(node, 0);
                (node, Answer { digest, ..answer })
            });
            assert_eq!(log.round_of(answers), sound(Verdict::Encoding));
        }
    }
}

#[test]
fn digests_of_different_programs_are_no_difference() {
    let upgraded = Answer {
        program: 1,
        ..answer(1, 6)
    };
    let answers = [(1, upgraded), (2, answer(2, 7)), (3, answer(3, 7))];
    assert_eq!(Log::new().round_of(answers), EQUAL);
}

#[test]
fn repeated_begin_keeps_answers() {
    let mut log = Log::new();
    log.round([5, 5, 5]);
    let repeated = Step::Begin {
        after: Index::ZERO,
        is_urgent: false,
    };
    log.apply(2, repeated);
    assert_eq!(log.record.answers.len(), 3);
}

#[test]
fn record_matches_golden_bytes() {
    let mut log = Log::new();
    log.round([0, 5, 0]);
    log.record.wrong = vec![NodeId(1)];
    log.record.standing = Standing::Suspect;
    log.record.difference = Some(Difference {
        round: Index(1),
        classes: vec![vec![NodeId(2)]],
        verdict: Verdict::Minority,
    });
    let mut expected = hex(
        "ff636f6d706172ff 86000000 0100000000000000 0100000000000000 \
         01000000 0200000000000000 02000000000000000000000000000000 00000000 0000000000000000 \
         01 05000000000000000000000000000000 00000000 01 0500000000000000 0000000000000000 \
         01 01000000 0100000000000000 01 0100000000000000 01000000 01000000 0200000000000000 03 01",
    );
    let mut out = BytesMut::new();
    log.record.encode(&mut out);
    assert_eq!(out, expected);
    assert_eq!(Record::decode(&mut expected), log.record);
}

proptest! {
    /// Each program has its own digest of the common state, and any answer may be missing.
    #[test]
    fn equal_states_are_never_reported(
        rounds in prop::collection::vec(prop::array::uniform3(0..5_u32), 1..20),
    ) {
        let mut log = Log::new();
        for (state, programs) in (0_u128..).zip(rounds) {
            let answers = (1..).zip(programs).filter(|(_, program)| *program > 0);
            let answers = answers.map(|(node, program)| {
                let answer = answer(node, state * 8 + u128::from(program));
                let digest = answer.digest.filter(|_| program < 4);
                (node, Answer { program, digest, ..answer })
            });
            prop_assert_eq!(log.round_of(answers), EQUAL);
        }
    }

    #[test]
    fn arbitrary_bytes_decode_without_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        let _ = Record::take(&mut bytes.clone().into());
        let _ = Step::decode(bytes.into());
    }
}
