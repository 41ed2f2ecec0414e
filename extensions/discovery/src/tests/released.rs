//! Compatibility with the datagrams and the state file of version 0.1.1, whose types are frozen
//! here.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde::{Deserialize, Serialize};

use crate::appended::Appended;
use crate::bootstrap::{InitialMembers, Vote};
use crate::datagram::Datagram;
use crate::gossip::GossipMessage;
use crate::machine::MachineId;
use crate::profile::{Origin, Profile, ProfileMessage};
use crate::state_file::State;
use crate::version_vector::Version;

#[derive(PartialEq, Debug, Serialize, Deserialize)]
enum ReleasedDatagram {
    Gossip(ReleasedGossip),
}

#[derive(PartialEq, Debug, Serialize, Deserialize)]
enum ReleasedGossip {
    Swim(Vec<u8>),
    Digest(u32),
}

/// The fields `machine`, `start`, `vote`, `initial`, `node`, `last_node` and `peers`.
type ReleasedState = (
    MachineId,
    u64,
    Vote,
    Option<InitialMembers>,
    Option<u64>,
    u64,
    Vec<(u64, String)>,
);

fn recode<T: for<'a> Deserialize<'a>>(value: &impl Serialize) -> T {
    postcard::from_bytes(&postcard::to_stdvec(value).unwrap()).unwrap()
}

#[test]
fn digest_with_profile_is_plain_digest_for_released_version() {
    let mut rng = StdRng::seed_from_u64(1);
    for _ in 0..200 {
        let digest = rng.random();
        let zone = Some("ü".repeat(rng.random_range(0..200)));
        let profile = Profile {
            zone,
            ..Profile::new(rng.random_range(1..1000), rng.random_range(1..15))
        };
        let version = Version {
            start: rng.random(),
            change: rng.random(),
        };
        let message = ProfileMessage {
            machine: MachineId(rng.random()),
            version,
            is_request: true,
            profile,
        };
        let new = Datagram::Gossip(GossipMessage::Digest(digest, Appended(Some(message))));
        let released = ReleasedDatagram::Gossip(ReleasedGossip::Digest(digest));
        assert_eq!(recode::<Datagram>(&new), new);
        assert_eq!(recode::<ReleasedDatagram>(&new), released);
        assert_eq!(
            recode::<Datagram>(&released),
            Datagram::Gossip(GossipMessage::Digest(digest, Appended(None)))
        );
    }
}

#[test]
fn state_is_readable_by_both_versions() {
    let peers = vec![(1, "a:1".to_owned())];
    let released: ReleasedState = (
        MachineId(7),
        2,
        Vote::default(),
        None,
        Some(4),
        5,
        peers.clone(),
    );
    let state = State {
        machine: MachineId(7),
        start: 2,
        node: Some(4),
        last_node: 5,
        peers,
        ..State::default()
    };
    assert_eq!(recode::<State>(&released), state);
    let state = State {
        origin: Appended(Some(Origin {
            id: None,
            began_at: Some(9),
        })),
        ..state
    };
    assert_eq!(recode::<State>(&state), state);
    assert_eq!(recode::<ReleasedState>(&state), released);
}
