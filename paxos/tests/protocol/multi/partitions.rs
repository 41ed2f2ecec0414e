//! Partial connectivity: the third case of Ng, Haridi, Carbone 2023 ("Omni-Paxos", section 2), on three members and five. The
//! other two are laws of all leaders.

use testkit::protocol::{Links, one_timeout, two_timeouts};

use super::Cluster;

/// Constrained: all reach one hub only, and it lacks what the others hold. The old leader is gone; or the hub still hears it, and
/// waits until that one notices that it has no quorum.
#[test]
#[ignore = "takes long"]
fn a_hub_that_lacks_the_newest_entries_comes_to_lead() {
    for (count, is_gone) in [(3, true), (5, true), (5, false)] {
        for mut cluster in Cluster::many(count) {
            cluster.elect(2);
            cluster.write_without(2, 30, &[1]);
            assert_eq!((cluster.commit(2), cluster.last(1)), (31, 1));
            let star = Links::star(1, if is_gone { 3 } else { 2 }..=count);
            let (leader, took) = cluster.until_committed(&star).expect("someone leads");
            println!("engine multi-paxos, constrained, {count} members: node {leader} leads after {took:?}");
            let reaches_a_quorum = leader == 1 || (count, leader) == (3, 3);
            assert!(reaches_a_quorum, "of five, only the hub reaches three: {leader}");
            let waits = if is_gone { one_timeout() } else { two_timeouts() };
            assert!(waits.contains(&took), "{took:?}");
            assert!(cluster.commit(leader) >= 32, "it has learnt what it lacked");
            assert_eq!(cluster.shape(leader)[..31], cluster.shape(2)[..31]);
            cluster.assert_stays(&star, leader);
        }
    }
}
