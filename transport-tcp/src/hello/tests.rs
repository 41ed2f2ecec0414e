//! Golden bytes of hello and refusal, as in `FORMAT.md`, and tests of the negotiation. If
//! these bytes change, old and new builds are incompatible in every protocol version: fields may
//! only be appended.

use bytes::Bytes;
use proptest::prelude::*;
use quorate_consensus_api::EngineName;

use super::*;
use crate::frame::{FrameEncoder, Kind};
use crate::refusal::decode_refusal;
use quorate_net::{Secret, Side};

fn identity() -> Identity {
    Identity {
        cluster: ClusterName::new("orchard").unwrap(),
        node: NodeId(1),
        engine: EngineName("raft"),
        store: StoreId(0x0123_4567_89ab_cdef_0011_2233_4455_6677),
        incarnation: Incarnation(0xfeed_face),
    }
}

fn hello() -> Hello {
    Hello::new(&identity(), NodeId(2), Purpose::Consensus, 16 << 20)
}

fn hex(bytes: &[u8]) -> String {
    format!("{:x}", Bytes::copy_from_slice(bytes))
}

#[test]
fn hello_matches_golden_bytes() {
    let expected = "
        71460001 01000000 65000000 00000000 00000000 00000000 3f345702 758ba0a7
        01010000 00000001
        0100000000000000 0200000000000000
        7766554433221100efcdab8967452301 cefaedfe00000000
        07 6f726368617264 04 72616674
        05000000 00000000
        0000000000000000 0000000000000000 0000000000000000 0000000000000000";
    let bytes = FrameEncoder::new().encode_frame(Kind::Hello, hello().encode().into());
    assert_eq!(hex(&bytes), expected.split_whitespace().collect::<String>());
}

#[test]
fn hello_with_secret_and_proof_match_golden_bytes() {
    let mut hello = hello().with_secret([0xab; NONCE_BYTES], false);
    assert_eq!(
        hex(&hello.encode()[61..]),
        format!("0f00000002000000{}", "ab".repeat(32))
    );
    // The hello and the proof of release 0.1.3.
    hello.offers &= !feature::NOISE;
    let hello = hello.encode();
    let secret = Secret::new("sixteen bytes ok").unwrap();
    let proof = secret
        .proving_key()
        .proof(Side::Caller, &hello, b"the answer");
    let bytes = FrameEncoder::new().encode_frame(Kind::Proof, Bytes::copy_from_slice(&proof));
    let expected = "
        71460006 01000000 20000000 00000000 00000000 00000000 25e11967 ccbb6292
        7d46aae613b47ec9efdd148b63dfccd5 c5ade48ced28729a875d497a18447130";
    assert_eq!(hex(&bytes), expected.split_whitespace().collect::<String>());
}

#[test]
fn missing_required_feature_is_refused_on_both_sides() {
    let local_hello = hello();
    let peer_hello = Hello {
        from: NodeId(2),
        to: NodeId(1),
        store: StoreId(2),
        ..hello()
    };
    let with_secret = peer_hello.clone().with_secret([1; NONCE_BYTES], false);
    let refusal = Refusal::NoSecret {
        demands: NodeId(2),
        lacks: NodeId(1),
    };
    assert_eq!(with_secret.agree(&local_hello), Err(refusal.clone()));
    assert_eq!(local_hello.agree(&with_secret), Err(refusal));
    let newer = Hello {
        offers: u32::MAX,
        demands: 1 << 20,
        ..peer_hello
    };
    let refusal = Refusal::Feature {
        demands: NodeId(2),
        lacks: NodeId(1),
        features: 1 << 20,
    };
    assert_eq!(newer.agree(&local_hello), Err(refusal.clone()));
    assert_eq!(local_hello.agree(&newer), Err(refusal));
    let newer = Hello {
        demands: 0,
        ..newer
    };
    assert_eq!(
        newer.agree(&local_hello).unwrap().secret_use,
        SecretUse::None,
        "a feature that only one side offers is not used"
    );
    let local_hello = local_hello.with_secret([2; NONCE_BYTES], true);
    let agreement = with_secret.agree(&local_hello).unwrap();
    assert_eq!(agreement.secret_use, SecretUse::Noise);
}

#[test]
fn refusal_matches_golden_bytes() {
    let refusal = Refusal::SameNode { node: NodeId(1) }.encode();
    assert_eq!(
        refusal,
        b"\x06two processes call themselves node 1; stop one, or give it a number of its own; restart the other if it stays refused"
    );
    let bytes = FrameEncoder::new().encode_frame(Kind::Refusal, refusal.into());
    assert_eq!(
        hex(&bytes[..32]),
        "714600020100000076000000000000000000000000000000ba23e4d61652849d"
    );
}

#[test]
fn hello_round_trips_and_skips_appended_fields() {
    assert_eq!(Hello::decode(&hello().encode()), Ok(hello()));
    let with_port = Hello {
        port: 7000,
        ..hello()
    };
    let mut bytes = with_port.encode();
    assert_eq!(bytes, [&hello().encode()[..], &[0x58, 0x1b]].concat());
    bytes.extend_from_slice(b"later");
    assert_eq!(Hello::decode(&bytes), Ok(with_port));
    let bytes = hello().encode();
    for len in 0..bytes.len() {
        assert_eq!(
            Hello::decode(&bytes[..len]),
            Err(FrameError::Malformed { what: "hello" })
        );
    }
}

#[test]
fn longest_hello_and_refusal_fit_handshake_limit() {
    let name = "\u{1}".repeat(ClusterName::BYTES_MAX); // six bytes each once escaped
    let cluster = ClusterName::new(&name).unwrap();
    let engine = "e".repeat(ENGINE_BYTES_MAX);
    let longest = Hello {
        cluster: cluster.clone(),
        engine,
        ..hello()
    };
    assert!(longest.encode().len() <= HANDSHAKE_BYTES_MAX);
    let me = NodeId(u64::MAX);
    let peer = NodeId(u64::MAX);
    let refusal = Refusal::Cluster {
        me,
        ours: cluster.clone(),
        peer,
        theirs: cluster,
    };
    assert!(
        refusal.encode().len() <= HANDSHAKE_BYTES_MAX,
        "{}",
        refusal.encode().len()
    );
}

#[test]
fn negotiation_is_symmetric() {
    let local_hello = Hello {
        versions: 1..=4,
        frame_bytes_max: 100,
        ..hello()
    };
    let peer_hello = Hello {
        versions: 2..=9,
        frame_bytes_max: 60,
        from: NodeId(2),
        to: NodeId(1),
        ..hello()
    };
    let peer_hello = Hello {
        store: StoreId(2),
        ..peer_hello
    };
    let agreement = Agreement {
        version: 4,
        frame_bytes_max: 60,
        secret_use: SecretUse::None,
    };
    assert_eq!(peer_hello.agree(&local_hello), Ok(agreement));
    assert_eq!(local_hello.agree(&peer_hello), Ok(agreement));
}

#[test]
fn refusal_text_control_characters_are_escaped() {
    assert_eq!(
        decode_refusal(b"\x02no\r\n\x1b[31m\xff"),
        Ok((2, "no\\r\\n\\u001b[31m\u{fffd}".to_owned()))
    );
    assert_eq!(
        decode_refusal(b""),
        Err(FrameError::Malformed { what: "refusal" })
    );
}

proptest! {
    #[test]
    fn decode_arbitrary_bytes_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        let _ = Hello::decode(&bytes);
        let _ = decode_refusal(&bytes);
        // Make the first bytes valid, so that decoding gets past the fixed fields.
        let mut bytes = bytes;
        bytes.splice(..bytes.len().min(4), [1, 1, 0, 0]);
        if let Ok(hello) = Hello::decode(&bytes) {
            prop_assert_eq!(Hello::decode(&hello.encode()), Ok(hello));
        }
    }
}
