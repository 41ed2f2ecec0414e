//! Golden tests of the encoding of Raft messages.

use quorate_consensus_api::{Generation, Index, LostTail, NodeId};
use quorate_engine::ReadRound;
use quorate_raft::{Body, Candidacy, Message, Term};
use quorate_testkit::protocol::properties::messages::{
    assert_golden_bytes, assert_strict_decoding,
};

fn one_of_each() -> Vec<Message> {
    let index = Index(1 << 40);
    let round = ReadRound(7);
    let commit_generation = Generation::new(3, NodeId(1 << 60));
    let prev_generation = commit_generation;
    [
        Body::RequestVote {
            candidacy: Candidacy::Handed,
            last: index,
            last_term: Term(9),
        },
        Body::Vote {
            pre: false,
            granted: true,
        },
        Body::Append {
            prev: index,
            prev_generation,
            commit: Index(5),
            round,
        },
        Body::Accepted {
            matched: index,
            round,
        },
        Body::Rejected {
            prev: index,
            hint: Index(4),
            hint_term: Term(2),
            round,
        },
        Body::Heartbeat {
            commit: index,
            commit_generation,
            round,
        },
        Body::Heard { round, priority: 3 },
        Body::Commit {
            commit: index,
            commit_generation,
        },
        Body::TimeoutNow,
        Body::TornVote {
            pre: true,
            tail: LostTail {
                first: Index(5),
                last: index,
                generation: commit_generation,
            },
        },
    ]
    .map(|body| Message {
        term: Term(u64::MAX - 1),
        body,
    })
    .to_vec()
}

/// The expected encodings in hexadecimal: the tag, the term, and the fields in order.
const GOLDEN: [&str; 10] = [
    "01 feffffffffffffff 0300000000000100 0009000000000000 00",
    "02 feffffffffffffff 0001",
    "03 feffffffffffffff 0000000000010000 0300000000000000 0000000000000010 0500000000000000
     0700000000000000",
    "04 feffffffffffffff 0000000000010000 0700000000000000",
    "05 feffffffffffffff 0000000000010000 0400000000000000 0200000000000000 0700000000000000",
    "06 feffffffffffffff 0000000000010000 0300000000000000 0000000000000010 0700000000000000",
    "07 feffffffffffffff 0700000000000000 03",
    "08 feffffffffffffff 0000000000010000 0300000000000000 0000000000000010",
    "09 feffffffffffffff",
    "0a feffffffffffffff 01 0500000000000000 0000000000010000 0300000000000000 0000000000000010",
];

#[test]
fn message_encoding_matches_golden_bytes() {
    assert_golden_bytes(&one_of_each(), &GOLDEN);
    assert_strict_decoding(&one_of_each());
}
