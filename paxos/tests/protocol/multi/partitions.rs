//! Partial connectivity: the constrained election of Ng, Haridi, Carbone 2023 ("Omni-Paxos",
//! section 2), with three and five members. The tests that all leader-based engines share cover the
//! other two scenarios.

use quorate_testkit::protocol::{Links, one_timeout, two_timeouts};

use super::Cluster;

/// Every member reaches only one hub, which lacks the newest entries. Either the old leader is
/// down, or the hub still follows it until the old leader loses its quorum check.
#[test]
#[ignore = "takes long"]
fn lagging_hub_becomes_leader_and_catches_up() {
    for (count, is_gone) in [(3, true), (5, true), (5, false)] {
        for mut cluster in Cluster::many(count) {
            cluster.elect(2);
            cluster.write_without(2, 30, &[1]);
            assert_eq!((cluster.commit(2), cluster.last(1)), (31, 1));
            let star = Links::star(1, if is_gone { 3 } else { 2 }..=count);
            let (leader, took) = cluster.until_committed(&star).expect("someone leads");
            println!(
                "engine multi-paxos, constrained, {count} members: node {leader} leads after {took:?}"
            );
            let reaches_a_quorum = leader == 1 || (count, leader) == (3, 3);
            assert!(
                reaches_a_quorum,
                "of five, only the hub reaches three: {leader}"
            );
            let waits = if is_gone {
                one_timeout()
            } else {
                two_timeouts()
            };
            assert!(waits.contains(&took), "{took:?}");
            assert!(
                cluster.commit(leader) >= 32,
                "the leader has learnt the missing entries"
            );
            assert_eq!(cluster.shape(leader)[..31], cluster.shape(2)[..31]);
            cluster.assert_stays(&star, leader);
        }
    }
}
