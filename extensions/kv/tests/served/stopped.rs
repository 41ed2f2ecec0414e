//! A member is paused with SIGSTOP. Its kernel accepts data until the socket buffers are full, and
//! the member never responds. The queues of the other members must stay bounded.

use crate::processes::{KvCluster, MEMBERS, command};

/// Size of each value. All writes go to the same key, so a member's memory consists of queues and
/// caches.
const VALUE_BYTES: usize = 512 << 10;
/// Number of writes that fill the cache of recent entries (64 MiB).
const WARM_UP: usize = 160;
/// Number of writes while a member is paused. Far more than its queue may hold.
const WRITES: usize = 600;
/// The limit of a peer's queue of entries (64 MiB), plus 64 MiB for memory that the allocator
/// retains.
const GROWTH_KIB_MAX: u64 = 128 << 10;

fn write(cluster: &KvCluster, at: u64, count: usize) {
    let mut connection = cluster.connect(at).expect("the member accepts connections");
    let value = "v".repeat(VALUE_BYTES);
    for _ in 0..count {
        let reply: redis::RedisResult<String> =
            command(&["SET", "k", &value]).query(&mut connection);
        assert_eq!(reply.as_deref(), Ok("OK"), "two of three are a majority");
    }
}

#[test]
fn paused_member_keeps_peer_memory_bounded() {
    let cluster = KvCluster::start();
    if cluster.process(1).status_field("VmRSS:").is_none() {
        println!("skipped: this system does not report the memory of a process");
        return;
    }
    let leader = cluster.leader();
    let stopped = leader % 3 + 1;
    write(&cluster, leader, WARM_UP);
    let others: Vec<u64> = MEMBERS.into_iter().filter(|id| *id != stopped).collect();
    let resident = |id: &u64| {
        cluster
            .process(*id)
            .status_field("VmRSS:")
            .expect("/proc is readable")
    };
    let before: Vec<u64> = others.iter().map(resident).collect();
    cluster.process(stopped).signal("-STOP");
    let mut peak = before.clone();
    for _ in 0..10 {
        write(&cluster, leader, WRITES / 10);
        for (peak, id) in peak.iter_mut().zip(&others) {
            *peak = resident(id).max(*peak);
        }
    }
    for ((id, before), peak) in others.iter().zip(&before).zip(&peak) {
        println!(
            "member {id}: {} MiB before, {} MiB at most while it was stopped",
            before >> 10,
            peak >> 10
        );
        assert!(
            peak.saturating_sub(*before) < GROWTH_KIB_MAX,
            "member {id} grows without a bound"
        );
    }
    cluster.process(stopped).signal("-CONT");
    cluster.assert_converged();
}
