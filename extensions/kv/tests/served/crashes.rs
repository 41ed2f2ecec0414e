//! Members are killed. Acknowledged writes survive, and the other members continue.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::thread::scope;
use std::time::Instant;

use crate::processes::{Cluster, MEMBERS, TWO_ELECTION_TIMEOUTS, command, wait_for};

#[test]
fn the_leader_dies_and_comes_back() {
    let mut cluster = Cluster::start();
    for id in MEMBERS {
        cluster.set(id, &format!("before-{id}"), "v");
    }
    let leader = cluster.leader();
    let survivors = MEMBERS.map(|id| id).into_iter().filter(|id| *id != leader);
    cluster.kill(leader);

    cluster.leader();
    let since = Instant::now();
    for id in survivors {
        cluster.set(id, &format!("after-{id}"), "v");
    }
    assert!(since.elapsed() < TWO_ELECTION_TIMEOUTS, "writing took up again after {:?}", since.elapsed());

    cluster.start_member(leader);
    cluster.assert_converged();
    let before = ["MGET", "before-1", "before-2", "before-3"];
    assert_eq!(cluster.ask(leader, &before), Ok(["v"; 3].map(str::to_owned).to_vec()));
    assert_eq!(cluster.ask(leader, &["DBSIZE"]), Ok(5));
}

#[test]
fn only_requests_under_way_end_unknown_when_the_leader_dies() {
    let mut cluster = Cluster::start();
    let leader = cluster.leader();
    let follower = leader % 3 + 1;
    let (stop, answered) = (AtomicBool::new(false), AtomicI64::new(0));
    let unknown = scope(|threads| {
        let mut connection = cluster.connect(follower).expect("a follower serves");
        let (stop, answered) = (&stop, &answered);
        let writer = threads.spawn(move || {
            let mut unknown = 0_i64;
            while !stop.load(Ordering::Relaxed) {
                match command(&["INCR", "n"]).query::<i64>(&mut connection) {
                    Ok(_) => _ = answered.fetch_add(1, Ordering::Relaxed),
                    Err(error) if error.code() == Some("CLUSTERDOWN") => {}
                    Err(error) if error.code() == Some("TIMEOUT") => unknown += 1,
                    Err(error) => panic!("{error}"),
                }
            }
            unknown
        });
        let wait_for_writes = || {
            let enough = answered.load(Ordering::Relaxed) + 50;
            wait_for("more writes", || (answered.load(Ordering::Relaxed) >= enough).then_some(()));
        };
        wait_for_writes();
        cluster.kill(leader);
        wait_for_writes();
        stop.store(true, Ordering::Relaxed);
        writer.join().expect("the writer does not panic")
    });
    let answered = answered.into_inner();
    // One connection without a pipeline has one request under way.
    assert!(unknown <= 1, "{unknown} requests ended unknown");
    let counted: i64 = cluster.ask(follower, &["GET", "n"]).expect("it reads");
    assert!((answered..=answered + unknown).contains(&counted), "{answered} + {unknown} unknown: {counted}");
}

#[test]
fn a_member_that_is_asked_to_stop_ends_well_and_is_not_missed() {
    let mut cluster = Cluster::start();
    let leader = cluster.leader();
    cluster.terminate(leader);
    cluster.leader();
    cluster.set(leader % 3 + 1, "k", "v");
    cluster.start_member(leader);
    cluster.assert_converged();
}
