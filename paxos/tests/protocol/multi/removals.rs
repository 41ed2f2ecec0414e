//! A leader keeps contact with a removed member until that member knows of its removal.

use crate::multi::{Cluster, is_heartbeat, timing, with_learners};

/// Returns true if the next heartbeats of node 1 include one for `member`. Drops those heartbeats.
fn gets_heartbeat(cluster: &mut Cluster, member: u64) -> bool {
    cluster.fire_timer(1);
    let heartbeats = cluster.take(is_heartbeat);
    heartbeats.iter().any(|packet| packet.to == member)
}

#[test]
fn removed_member_that_knows_of_removal_gets_no_heartbeats() {
    let mut cluster = with_learners(Cluster::new(3));
    cluster.change(1, &[1, 2, 3], &[5]);
    cluster.run(timing().heartbeat * 3);
    assert!(!gets_heartbeat(&mut cluster, 4));
    assert!(gets_heartbeat(&mut cluster, 5));
}

/// Later entries do not extend that time.
#[test]
fn removed_member_that_is_down_gets_heartbeats_for_one_timeout() {
    let mut cluster = with_learners(Cluster::new(3));
    cluster.crash(4);
    cluster.change(1, &[1, 2, 3], &[5]);
    cluster.run(timing().election_timeout_max / 2);
    assert!(gets_heartbeat(&mut cluster, 4));
    cluster.write(1);
    cluster.run(timing().election_timeout_max / 2);
    assert!(!gets_heartbeat(&mut cluster, 4));
}
