//! Validation of the member addresses in admin requests, over TCP.

use quorate::NodeId;
use quorate::admin::Membership;
use quorate::engine::Engine;

use crate::harness::ledger::{Ledger, ledgers, number, refusal};

pub(crate) async fn admin_request_with_invalid_address_is_refused<E: Engine>() {
    let node = ledgers::<E>([1]).on_tcp().start_node(1, Ledger::default());
    node.propose(number(1)).await.unwrap();
    let membership_with = |address: &str| {
        let members = Membership::new([NodeId(1)], [], [NodeId(2)]).unwrap();
        members.with_address(NodeId(2), address).unwrap()
    };
    for invalid in ["localhost", "localhost:70000", "[::1]"] {
        let responses = [
            node.add_learner(2, invalid).await,
            node.set_address(1, invalid).await,
            node.change_membership(membership_with(invalid)).await,
            node.force_membership(membership_with(invalid)).await,
        ];
        for response in responses {
            assert!(refusal(response).contains("write"), "{invalid}");
        }
    }
}
