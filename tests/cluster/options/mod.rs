//! Every configuration that passes validation works: the cluster serves clients, and does little
//! work when idle.

mod awaited;
#[cfg(feature = "client")]
mod io_counter;
mod members;
#[cfg(feature = "client")]
mod served;
mod values;

use members::{
    cluster_with_options_at_range_bounds_works, cluster_with_random_valid_options_works,
};

quorate_tests::on_every_engine! { quorate_tests::each:
    #[ignore = "takes long"] cluster_with_options_at_range_bounds_works,
    #[ignore = "takes long"] cluster_with_random_valid_options_works,
}

/// Outside their ranges, these options would abort every membership change or exhaust the memory.
#[cfg(all(feature = "raft", feature = "multi-paxos"))]
#[tokio::test]
async fn option_out_of_range_prevents_start() {
    use std::time::Duration;

    use quorate::config::{MultiPaxosConfig, RaftConfig};
    use quorate::{MultiPaxos, NodeConfig, Raft};

    use self::members::refusal;

    let too_short = Duration::from_nanos(1);
    let of_raft = |config| refusal::<Raft>(NodeConfig::default(), config);
    let of_paxos = |config| refusal::<MultiPaxos>(NodeConfig::default(), config);
    let never = NodeConfig::default().membership_timeout(Duration::ZERO);
    for (option, refused) in [
        (
            "catch_up_timeout",
            of_raft(RaftConfig::default().catch_up_timeout(too_short)),
        ),
        (
            "catch_up_timeout",
            of_paxos(MultiPaxosConfig::default().catch_up_timeout(too_short)),
        ),
        (
            "window_entries_max",
            of_paxos(MultiPaxosConfig::default().window_entries_max(u64::MAX)),
        ),
        (
            "membership_timeout",
            refusal::<Raft>(never.clone(), RaftConfig::default()),
        ),
        (
            "membership_timeout",
            refusal::<MultiPaxos>(never, MultiPaxosConfig::default()),
        ),
    ] {
        assert!(
            refused.contains(&format!("{option} is ")) && refused.contains("; it may be "),
            "{refused}"
        );
    }
}
