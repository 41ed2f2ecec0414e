//! Clusters whose snapshot lists the initial members without their stores, as after a restore, a
//! recovery or a change of engine.

use std::time::Duration;

use quorate::engine::{Engine, Generation, SnapshotMark};
use quorate::machine::Index;
use quorate::runtime::StoreId;
use quorate::{NodeConfig, NodeId};
use quorate_node::AdminRequest;
use quorate_testkit::protocol::voters;

use crate::replica::stepped::Store;
use crate::replica::trio::{STEP, Trio};

const SECOND: Duration = Duration::from_secs(1);

/// The commands in the restored snapshot.
const BACKUP: [u8; 4] = [101, 102, 103, 104];

/// Starts nodes 1, 2 and 3 on directories that were restored from one backup.
fn restored<E: Engine>() -> Trio<E> {
    let mut trio = Trio::new(0);
    let mark = SnapshotMark {
        index: Index(9),
        generation: Generation::ZERO,
        membership: voters(1..=3),
    };
    for id in 1..=3 {
        let mut disk = Store::empty(StoreId(100 + u128::from(id)), false);
        disk.snapshot = Some((mark.clone(), BACKUP.to_vec()));
        trio.start(id, disk);
    }
    trio
}

fn add(node: u64) -> AdminRequest {
    AdminRequest::AddLearner {
        node: NodeId(node),
        address: String::new(),
    }
}

/// Lets node 3 add node `id` on a new disk. The new node restarts after it has stored the snapshot,
/// and before it has stored an entry.
fn add_with_snapshot_only<E: Engine>(trio: &mut Trio<E>, id: u64) {
    trio.start_on_new_disk(id);
    trio.connect(&[id, 3]);
    trio.slow_down_snapshots(SECOND / 2);
    trio.ask(3, add(id));
    trio.advance_until(|trio| trio.replica(id).cluster_id().is_some());
    trio.advance(SECOND);
    trio.stall(id);
    trio.advance_until(|trio| trio.disk(id).snapshot.is_some());
    trio.start(id, trio.disk(id).clone());
    trio.resume_disks();
}

/// Nodes 1 and 2 are a majority of the restored voters, but node 3 is the only voter by now.
pub(crate) fn new_disks_with_initial_ids_commit_nothing_after_restore<E: Engine>() {
    let mut trio = restored::<E>();
    trio.decide(3, 1);
    for node in [1, 2].map(NodeId) {
        trio.execute(3, AdminRequest::Remove { node });
    }
    for id in [1, 2] {
        add_with_snapshot_only(&mut trio, id);
    }
    trio.connect(&[1, 2]);
    for _ in 0..4 {
        trio.propose(1, 2);
        trio.advance(3 * SECOND);
    }
    assert!(
        !trio.is_answered(2),
        "{}: two new disks that lack command 1 have committed: {:?}",
        E::NAME,
        trio.applied(1)
    );

    trio.connect(&[1, 2, 3]);
    for node in [1, 2].map(NodeId) {
        trio.execute(3, AdminRequest::Promote { node });
    }
    trio.connect(&[1, 2]);
    trio.decide(1, 3);
    assert!(trio.applied(1).starts_with(&[101, 102, 103, 104, 1]));
}

/// A restored member of 0.1.1 that has restarted writes its later snapshots without stores too.
pub(crate) fn later_snapshot_without_stores_is_replaced_before_it_is_sent<E: Engine>() {
    let mut trio = Trio::<E>::with_config(0, NodeConfig::default().keep_bytes(0));
    trio.decide(1, 1);
    for command in 2..100 {
        trio.write(command);
        (1..=3).for_each(|id| trio.replica_mut(id).take_snapshot(1));
        trio.advance(STEP);
    }
    trio.advance(SECOND);
    for member in &mut trio.members {
        member.store.snapshot.as_mut().unwrap().0.membership = voters(1..=3);
    }
    trio.start_fourth(false);
    trio.execute(1, add(4));
    assert_eq!(trio.applied(4), trio.applied(1));
    let (mark, _) = trio.disk(4).snapshot.as_ref().unwrap();
    assert_eq!(mark.membership.store(NodeId(1)), Some(StoreId(1)));
}
