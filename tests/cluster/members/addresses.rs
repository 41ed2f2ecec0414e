//! Validation of the member addresses in admin requests, over TCP.

use quorate::admin::Membership;
use quorate::engine::Engine;
use quorate::local::MemoryLog;
use quorate::{NodeConfig, NodeId, Tcp};

use crate::harness::ledger::{node_of, number, refusal};

pub(crate) async fn admin_request_with_invalid_address_is_refused<E: Engine>() {
    let nobody: [(u64, String); 0] = [];
    let listener = Tcp::listen("127.0.0.1:0").await.unwrap();
    let node =
        node_of::<E>(&[1], 1, MemoryLog::new(), listener.with_peers(1, nobody), &NodeConfig::default());
    node.propose(number(1)).await.unwrap();
    let at = |address: &str| {
        let members = Membership::new([NodeId(1)], [], [NodeId(2)]).unwrap();
        members.with_address(NodeId(2), address).unwrap()
    };
    for none in ["localhost", "localhost:70000", "[::1]"] {
        let answers = [
            node.add_learner(2, none).await,
            node.set_address(1, none).await,
            node.change_membership(at(none)).await,
            node.force_membership(at(none)).await,
        ];
        for answer in answers {
            assert!(refusal(answer).contains("write"), "{none}");
        }
    }
}
