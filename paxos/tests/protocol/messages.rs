//! The message encodings of Multi-Paxos, leaderless Paxos and registers: comparison with golden
//! bytes, and decoding of corrupted input.

use std::num::NonZero;

use bytes::Bytes;
use quorate_consensus_api::{Generation, Index, LostTail, Message as _, NodeId, StoreId};
use quorate_engine::ReadRound;
use quorate_paxos::{self as multi, register, single};
use quorate_testkit::protocol::properties::messages::{
    assert_golden_bytes, assert_strict_decoding, encode,
};

const fn ballot(round: u64) -> Generation {
    Generation {
        round,
        node: NodeId(0x0102_0304_0506_0708),
    }
}

const TAIL: LostTail = LostTail {
    first: Index(0xaa),
    last: Index(0xbb),
    generation: ballot(5),
};

fn quorums() -> multi::Quorums {
    multi::Quorums {
        phase_1: NonZero::new(0x88),
        phase_2: NonZero::new(0x99),
    }
}

fn multi_paxos_messages() -> Vec<multi::Message> {
    use multi::{Body, LeaderInfo};

    let first = Index(0x11);
    let last = Index(0x22);
    let commit = Index(0x33);
    let round = ReadRound(0x44);
    let sizes = multi::QuorumConfig {
        window: 0x77,
        quorums: quorums(),
    };
    let info = LeaderInfo {
        commit,
        barrier: Index(0x55),
        round,
        sizes,
    };
    [
        Body::PreElect { commit, sizes },
        Body::PreElectAck {
            agreed: true,
            commit,
            promised: ballot(2),
        },
        Body::Prepare {
            from: first,
            after: ballot(4),
            sizes,
        },
        Body::Promise {
            from: first,
            upto: Index(0x66),
            accepted: ballot(2),
            commit,
            last,
        },
        Body::Nack {
            promised: ballot(3),
        },
        Body::Accept(info),
        Body::Accepted {
            first,
            last,
            commit,
            round,
        },
        Body::Heartbeat(info),
        Body::Heard {
            commit,
            round,
            remembered: last,
        },
        Body::Commit(info),
        Body::Ask { from: first },
        Body::Learn { commit },
        Body::TakeOver,
        Body::AcceptNoops {
            tidings: info,
            first,
            last,
        },
        Body::TornPromise {
            from: first,
            upto: Index(0x66),
            accepted: ballot(2),
            commit,
            last,
            tail: TAIL,
        },
    ]
    .map(|body| multi::Message {
        ballot: ballot(1),
        body,
    })
    .to_vec()
}

fn leaderless_messages() -> Vec<single::Message> {
    use single::{Body, PollRound, Won};

    let slot = Index(0x11);
    let last = Index(0x22);
    let commit = Index(0x33);
    let round = PollRound(0x44);
    let won = Won {
        first: Index(0x55),
        last,
    };
    [
        Body::Prepare { slot },
        Body::Promise {
            slot,
            accepted: ballot(2),
            last,
        },
        Body::Nack {
            promised: ballot(3),
        },
        Body::Fetch {
            slot,
            accepted: ballot(2),
        },
        Body::Value { slot },
        Body::Accept { won },
        Body::Accepted { slot },
        Body::Chosen { won },
        Body::Poll { round },
        Body::Polled {
            round,
            last,
            commit,
        },
        Body::Status { commit },
        Body::Ask { from: slot },
        Body::Learn { commit },
        Body::TornPromise {
            slot,
            accepted: ballot(2),
            last,
            tail: TAIL,
        },
        Body::TornPolled {
            round,
            last,
            commit,
            tail: TAIL,
        },
    ]
    .map(|body| single::Message {
        ballot: ballot(1),
        quorums: quorums(),
        body,
    })
    .to_vec()
}

fn register_messages() -> Vec<register::Message> {
    use register::{Accepted, Body, Cell, State};

    let mut state = State::default();
    state.version = 0x11;
    state.value = Some(Bytes::from_static(b"value"));
    let accepted = Some(Accepted {
        ballot: ballot(2),
        state: state.clone(),
    });
    let asked = StoreId(0x44);
    let known = StoreId(0x55);
    let cell = Cell {
        promised: ballot(3),
        accepted: None,
    };
    [
        Body::Prepare,
        Body::Promise(accepted),
        Body::Accept(state),
        Body::Accepted,
        Body::Nack(ballot(3)),
        Body::Look,
        Body::Seen(None),
        Body::Introduce,
        Body::New { asked },
        Body::KnownBy { asked, known },
        Body::Return,
        Body::Supply {
            asked,
            keepers: vec![(NodeId(0x66), known)],
            cells: vec![(Bytes::from_static(b"a"), cell)],
        },
    ]
    .map(|body| register::Message {
        key: Bytes::from_static(b"key"),
        ballot: ballot(1),
        body,
    })
    .to_vec()
}

const GOLDEN_OF_MULTI_PAXOS: [&str; 15] = [
    "01 0100000000000000 0807060504030201 3300000000000000 7700000000000000 88009900",
    "02 0100000000000000 0807060504030201 0133000000000000 0002000000000000 0008070605040302 01",
    "03 0100000000000000 0807060504030201 1100000000000000 0400000000000000 0807060504030201
     7700000000000000 88009900",
    "04 0100000000000000 0807060504030201 1100000000000000 6600000000000000 0200000000000000
     0807060504030201 3300000000000000 2200000000000000",
    "05 0100000000000000 0807060504030201 0300000000000000 0807060504030201",
    "06 0100000000000000 0807060504030201 3300000000000000 5500000000000000 4400000000000000
     7700000000000000 88009900",
    "07 0100000000000000 0807060504030201 1100000000000000 2200000000000000 3300000000000000
     4400000000000000",
    "08 0100000000000000 0807060504030201 3300000000000000 5500000000000000 4400000000000000
     7700000000000000 88009900",
    "09 0100000000000000 0807060504030201 3300000000000000 4400000000000000 2200000000000000",
    "0a 0100000000000000 0807060504030201 3300000000000000 5500000000000000 4400000000000000
     7700000000000000 88009900",
    "0b 0100000000000000 0807060504030201 1100000000000000",
    "0c 0100000000000000 0807060504030201 3300000000000000",
    "0d 0100000000000000 0807060504030201",
    "0e 0100000000000000 0807060504030201 3300000000000000 5500000000000000 4400000000000000
     7700000000000000 88009900 1100000000000000 2200000000000000",
    "0f 0100000000000000 0807060504030201 1100000000000000 6600000000000000 0200000000000000
     0807060504030201 3300000000000000 2200000000000000
     aa00000000000000 bb00000000000000 0500000000000000 0807060504030201",
];

#[test]
fn multi_paxos_messages_match_golden_bytes() {
    assert_golden_bytes(&multi_paxos_messages(), &GOLDEN_OF_MULTI_PAXOS);
    assert_strict_decoding(&multi_paxos_messages());
}

const GOLDEN_OF_PAXOS: [&str; 15] = [
    "01 0100000000000000 0807060504030201 88009900 1100000000000000",
    "02 0100000000000000 0807060504030201 88009900 1100000000000000 0200000000000000 0807060504030201
     2200000000000000",
    "03 0100000000000000 0807060504030201 88009900 0300000000000000 0807060504030201",
    "04 0100000000000000 0807060504030201 88009900 1100000000000000 0200000000000000 0807060504030201",
    "05 0100000000000000 0807060504030201 88009900 1100000000000000",
    "06 0100000000000000 0807060504030201 88009900 5500000000000000 2200000000000000",
    "07 0100000000000000 0807060504030201 88009900 1100000000000000",
    "08 0100000000000000 0807060504030201 88009900 5500000000000000 2200000000000000",
    "09 0100000000000000 0807060504030201 88009900 4400000000000000",
    "0a 0100000000000000 0807060504030201 88009900 4400000000000000 2200000000000000 3300000000000000",
    "0b 0100000000000000 0807060504030201 88009900 3300000000000000",
    "0c 0100000000000000 0807060504030201 88009900 1100000000000000",
    "0d 0100000000000000 0807060504030201 88009900 3300000000000000",
    "0e 0100000000000000 0807060504030201 88009900 1100000000000000 0200000000000000 0807060504030201
     2200000000000000 aa00000000000000 bb00000000000000 0500000000000000 0807060504030201",
    "0f 0100000000000000 0807060504030201 88009900 4400000000000000 2200000000000000 3300000000000000
     aa00000000000000 bb00000000000000 0500000000000000 0807060504030201",
];

#[test]
fn leaderless_messages_match_golden_bytes() {
    assert_golden_bytes(&leaderless_messages(), &GOLDEN_OF_PAXOS);
    assert_strict_decoding(&leaderless_messages());
}

const GOLDEN_OF_REGISTERS: [&str; 12] = [
    "01 030000006b657901 0000000000000008 07060504030201",
    "02 030000006b657901 0000000000000008 0706050403020101 0200000000000000 0807060504030201
     1100000000000000 010500000076616c 75650000",
    "03 030000006b657901 0000000000000008 0706050403020111 0000000000000001 0500000076616c75 650000",
    "04 030000006b657901 0000000000000008 07060504030201",
    "05 030000006b657901 0000000000000008 0706050403020103 0000000000000008 07060504030201",
    "06 030000006b657901 0000000000000008 07060504030201",
    "07 030000006b657901 0000000000000008 0706050403020100",
    "08 03000000 6b6579 0100000000000000 0807060504030201",
    "09 03000000 6b6579 0100000000000000 0807060504030201 44000000000000000000000000000000",
    "0a 03000000 6b6579 0100000000000000 0807060504030201 44000000000000000000000000000000
     55000000000000000000000000000000",
    "0b 03000000 6b6579 0100000000000000 0807060504030201",
    "0c 03000000 6b6579 0100000000000000 0807060504030201 44000000000000000000000000000000
     01000000 6600000000000000 55000000000000000000000000000000
     01000000 01000000 61 0300000000000000 0807060504030201 00",
];

/// An `Accept` whose state records one recent change: its id, the version that it produced, and the
/// member that proposed it.
const GOLDEN_WITH_RECENT_CHANGE: &str = "03 03000000 6b6579 0100000000000000 0807060504030201
     0100000000000000 01 05000000 76616c7565
     0100 0f0e0d0c0b0a09080706050403020100 0100000000000000 0200000000000000";

#[test]
fn register_messages_match_golden_bytes() {
    assert_golden_bytes(&register_messages(), &GOLDEN_OF_REGISTERS);
    assert_strict_decoding(&register_messages());
    let bytes: String = GOLDEN_WITH_RECENT_CHANGE.split_whitespace().collect();
    let bytes: Bytes = (0..bytes.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(&bytes[at..at + 2], 16))
        .collect::<Result<_, _>>()
        .expect("the bytes of a message");
    let message = register::Message::decode(bytes.clone()).expect("the bytes of a message");
    assert_eq!(encode(&message), bytes);
    assert_strict_decoding(&[message]);
}
