//! Shared tests of partial connectivity, with three and with five members: two of the three
//! scenarios in Ng, Haridi, Carbone 2023 ("Omni-Paxos", section 2). The third scenario depends on
//! the engine. A table in each engine crate's documentation lists the assertions.

use quorate_consensus_api::{Engine, Role};

use super::{Members, Subject};
use crate::protocol::{Links, one_timeout, timing, two_timeouts};

/// Checks the quorum-loss scenario, in which all members reach only one hub. With three members,
/// the leader and the hub are a quorum. With five, only the hub reaches a quorum, and it is elected
/// once the old leader has stepped down.
pub fn star_topology_has_stable_leader<S: Subject>() {
    for count in [3, 5] {
        for mut cluster in Members::<S>::many(count) {
            cluster.elect(2);
            let star = Links::star(1, 2..=count);
            let (leader, took) = cluster.until_committed(&star).expect("there is a leader");
            println!(
                "engine {}, quorum loss, {count}: {leader} leads after {took:?}",
                S::Engine::NAME
            );
            assert_eq!(
                leader,
                if count == 3 { 2 } else { 1 },
                "of five, only the hub reaches three"
            );
            let soon = took <= timing().heartbeat;
            assert!(
                if count == 3 {
                    soon
                } else {
                    two_timeouts().contains(&took)
                },
                "{took:?}"
            );
            assert!(
                leader == 2 || cluster.role(2) != Role::Leader,
                "a leader without a quorum steps down"
            );
            cluster.assert_stays(&star, leader);
        }
    }
}

/// Checks the chained scenario, in which each member reaches only its neighbours, and the leader is
/// at one end. With three members, the leader and its neighbour are a quorum. With five, node 4 is
/// elected: it is the only member with a quorum whose neighbours have no leader.
pub fn chain_topology_has_stable_leader<S: Subject>() {
    for count in [3, 5] {
        for mut cluster in Members::<S>::many(count) {
            cluster.elect(1);
            let chain = Links::chain(count);
            let (leader, took) = cluster.until_committed(&chain).expect("there is a leader");
            println!(
                "engine {}, chained, {count}: {leader} leads after {took:?}",
                S::Engine::NAME
            );
            assert_eq!(leader, if count == 3 { 1 } else { 4 });
            let soon = took <= timing().heartbeat;
            assert!(
                if count == 3 {
                    soon
                } else {
                    one_timeout().contains(&took)
                },
                "{took:?}"
            );
            cluster.assert_stays(&chain, leader);
            // Without holes, only the leader sends entries, so a member that does not reach the
            // leader lags.
            let far = cluster
                .ids()
                .into_iter()
                .filter(|id| leader.abs_diff(*id) > 1);
            let lags = |id| cluster.commit(id) < cluster.commit(leader);
            assert!(S::Engine::CAPABILITIES.holes || far.into_iter().all(lags));
        }
    }
}
