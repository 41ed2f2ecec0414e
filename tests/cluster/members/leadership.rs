//! Leadership transfer, on request and at shutdown.

use quorate::NodeId;
use quorate::engine::Engine;
use quorate::runtime::Role;

use crate::harness::ledger::{led_by_node_1, number};

/// Nodes 2 and 3 start an election only after an hour without a leader. So node 1 leads first, and
/// every later leader got its leadership by a transfer.
pub(crate) async fn leadership_transfers_on_request_and_before_shutdown<E: Engine>() {
    let [one, two, _three] = led_by_node_1::<E>().await;
    one.propose(number(1)).await.unwrap();
    two.transfer_leadership(Some(NodeId(2))).await.unwrap();
    let led = two
        .watch()
        .wait_for(|status| status.role == Role::Leader)
        .await
        .unwrap()
        .generation;
    let writes: Vec<_> = (10..110).map(|count| one.propose(number(count))).collect();
    two.shutdown().await;
    for write in writes {
        write.await.unwrap();
    }
    one.propose(number(200)).await.unwrap();
    let now = one.status();
    assert!(
        now.generation > led && now.leader != Some(NodeId(2)),
        "{now}"
    );
}
