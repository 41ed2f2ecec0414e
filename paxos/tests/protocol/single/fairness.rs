//! Fairness between members that all propose continuously.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Cluster, ClusterExt};

/// The one-way network latency.
const HOP: Duration = Duration::from_micros(100);

/// Returns the number of values that each member gets chosen in 1 s, if each proposes its next
/// value at once. A write takes `hops` times the network latency.
fn commits_within_a_second(members: u64, hops: u32) -> BTreeMap<u64, u32> {
    let mut cluster = Cluster::connected(members);
    let mut pending: BTreeMap<_, _> = cluster
        .ids()
        .into_iter()
        .map(|id| (id, cluster.propose(id)))
        .collect();
    let mut commits: BTreeMap<u64, u32> = pending.keys().map(|id| (*id, 0)).collect();
    for hop in 1..=10_000 {
        cluster.pass(HOP);
        cluster.deliver_only(|_| true);
        if hop % hops == 0 {
            cluster.complete_all_writes();
        }
        for (id, proposal) in &mut pending {
            let applied = cluster.committed.range(..=cluster.member(*id).applied);
            if applied
                .rev()
                .take(10)
                .any(|(_, entry)| entry.proposal == *proposal)
            {
                *commits.entry(*id).or_default() += 1;
                *proposal = cluster.propose(*id);
            }
        }
    }
    commits
}

/// A backoff that grows with each defeat would starve the loser: with two members and 5 ms writes,
/// one member would get nothing chosen in 1 s. The engine does not know the write latency in
/// advance.
#[test]
#[ignore = "takes long"]
fn competing_proposers_do_not_starve() {
    for (members, hops) in [(2, 3), (3, 3), (2, 50), (3, 50), (5, 50)] {
        let commits = commits_within_a_second(members, hops);
        let fair = commits.values().sum::<u32>() / commits.len() as u32;
        assert!(
            commits.values().all(|count| *count >= fair / 4),
            "writes of {hops} hops: {commits:?}"
        );
        assert!(
            fair * commits.len() as u32 >= 3000 / hops,
            "writes of {hops} hops: {commits:?}"
        );
    }
}
