//! Members are killed. Acknowledged writes survive, and the other members continue.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::thread::scope;

use quorate_tests::wait::eventually_blocking;

use crate::processes::{KvCluster, MEMBERS, command};

#[test]
fn leader_killed_and_restarted_converges() {
    let mut cluster = KvCluster::start();
    for id in MEMBERS {
        cluster.set(id, &format!("before-{id}"), "v");
    }
    let leader = cluster.leader();
    let survivors = MEMBERS.map(|id| id).into_iter().filter(|id| *id != leader);
    cluster.kill(leader);

    cluster.leader();
    for id in survivors {
        cluster.set(id, &format!("after-{id}"), "v");
    }

    cluster.start_member(leader);
    cluster.assert_converged();
    let before = ["MGET", "before-1", "before-2", "before-3"];
    assert_eq!(
        cluster.query(leader, &before),
        Ok(["v"; 3].map(str::to_owned).to_vec())
    );
    assert_eq!(cluster.query(leader, &["DBSIZE"]), Ok(5));
}

#[test]
fn leader_killed_only_in_flight_request_has_unknown_outcome() {
    let mut cluster = KvCluster::start();
    let leader = cluster.leader();
    let follower = leader % 3 + 1;
    let stop = AtomicBool::new(false);
    let acknowledged = AtomicI64::new(0);
    let unknown = scope(|threads| {
        let mut connection = cluster.connect(follower).expect("a follower serves");
        let stop = &stop;
        let acknowledged = &acknowledged;
        let writer = threads.spawn(move || {
            let mut unknown = 0_i64;
            while !stop.load(Ordering::Relaxed) {
                match command(&["INCR", "n"]).query::<i64>(&mut connection) {
                    Ok(_) => _ = acknowledged.fetch_add(1, Ordering::Relaxed),
                    Err(error) if error.code() == Some("CLUSTERDOWN") => {}
                    Err(error) if error.code() == Some("TIMEOUT") => unknown += 1,
                    Err(error) => panic!("{error}"),
                }
            }
            unknown
        });
        let wait_for_writes = || {
            let enough = acknowledged.load(Ordering::Relaxed) + 50;
            eventually_blocking("more writes", || {
                acknowledged.load(Ordering::Relaxed) >= enough
            });
        };
        wait_for_writes();
        cluster.kill(leader);
        wait_for_writes();
        stop.store(true, Ordering::Relaxed);
        writer.join().expect("the writer does not panic")
    });
    let acknowledged = acknowledged.into_inner();
    // A connection without pipelining has at most one request in flight.
    assert!(unknown <= 1, "{unknown} requests ended unknown");
    let counted: i64 = cluster
        .query(follower, &["GET", "n"])
        .expect("the I/O succeeds");
    assert!(
        (acknowledged..=acknowledged + unknown).contains(&counted),
        "{acknowledged} + {unknown} unknown: {counted}"
    );
}

#[test]
fn leader_terminated_exits_cleanly_and_cluster_continues() {
    let mut cluster = KvCluster::start();
    let leader = cluster.leader();
    cluster.terminate(leader);
    cluster.leader();
    cluster.set(leader % 3 + 1, "k", "v");
    cluster.start_member(leader);
    cluster.assert_converged();
}
