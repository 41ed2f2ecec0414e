//! Simulation of the store: real replicas on each engine under all faults, with watchers, lease
//! holders and other clients.
//!
//! These are unit tests, because only under `cfg(test)` are watch queues short enough to overflow
//! and seeded bugs available. `QUORATE_SEEDS=100..2000` runs a longer campaign, and
//! `QUORATE_SEEDS=7..8` repeats a single seed.

mod bugs;
mod holders;
pub(crate) mod model;
mod order;
mod properties;
mod requests;
mod service;
mod watchers;

use std::any::Any;
use std::collections::BTreeMap;

use quorate::Raft;
use quorate_consensus_api::Engine;
use quorate_paxos::{MultiPaxos, MultiPaxosConfig, Paxos};
use quorate_testkit::requested_seeds;
use quorate_testkit::simulator::{Faults, Plan, Report, Run};
use quorate_tests::simulation::node_files::Files;

use self::service::Service;

/// Number of simulator events before faults stop.
const STEPS: u64 = 5_000;
/// Minimum number of seeds per engine. Up to `SEEDS_MAX` seeds run while a required event has not
/// occurred.
const SEEDS_MIN: u64 = 8;
const SEEDS_MAX: u64 = 100;

/// A seed for leaderless Paxos in which members start with skewed wall clocks, so that log time
/// jumps repeatedly during a lease.
const LOG_TIME_JUMPS: u64 = 103;

/// Coverage events that must occur on each engine. A missing event means that a property was not
/// exercised.
#[rustfmt::skip] // by subject
const EVENTS: &[&str] = &[
    "crashes", "crashes in a step", "blackouts", "partitions", "pauses", "connections broken", "wall clocks jumped", "outcomes unknown",
    "disk errors", "full disks", "disks damaged", "disks wiped", "snapshots received", "snapshots restored",
    "transactions that changed keys", "conditions that failed", "commands refused by the store", "compactions",
    "reads of the present", "reads of the past", "reads of compacted revisions", "reads of the future",
    "watches from now on", "watches from the past", "watches from the future", "watches refused as compacted",
    "watches resumed on another member", "watches resumed on a member that lags", "watches too slow for their queue",
    "watches fed from a snapshot", "progress withheld", "progress beyond the last change",
    "several revisions shown at once", "revisions of several changes shown", "deletes of leased keys shown",
    "leases renewed", "renewals too late", "leases revoked", "leases expired", "leases restored",
    "leases lost by living holders", "ticks",
];
/// Additional coverage events for engines with a leader and membership changes.
const EVENTS_WITH_LEADERS: &[&str] = &[
    "leaders deposed",
    "leadership transferred",
    "learners added",
    "voters promoted",
    "members removed",
    "ticks of followers",
];

/// Returns the fault plan of `seed`. Three of four seeds raise the rate of faults that are
/// otherwise rare in short runs.
fn plan(seed: u64) -> Plan {
    let plan = Plan {
        seed,
        steps: STEPS,
        nodes: None,
        faults: None,
    };
    let drawn = Faults {
        session_clients: 0,
        ..plan.faults()
    };
    let faults = match seed % 4 {
        0 => drawn,
        1 => Faults {
            disk_damage_every_ms: 4_000,
            disk_wipe_every_ms: 4_000,
            change_every_ms: 0,
            ..drawn
        },
        // Running members fall behind, so that snapshots are installed under open watches.
        2 => Faults {
            partition_every_ms: 4_000,
            snapshot_every_entries: 5,
            keep_bytes_max: 0,
            crash_every_ms: 0,
            change_every_ms: 0,
            ..drawn
        },
        // Log time is least accurate while members restart with skewed clocks.
        _ => Faults {
            wall_skew_max_ms: 5_000,
            wall_jump_every_ms: 1_000,
            drift_max_permille: 50,
            crash_every_ms: 2_000,
            down_max_ms: 500,
            ..drawn
        },
    };
    Plan {
        faults: Some(faults),
        nodes: (seed % 4 == 2).then_some(3),
        ..plan
    }
}

/// Returns the run of `seed`. Odd seeds use the real file log, on disks that can fail.
fn run_of(seed: u64) -> Run {
    let run = Run::of(plan(seed));
    if seed % 2 == 1 {
        run.on(|_, seed| Files::new(seed))
    } else {
        run
    }
}

fn options<E: Engine>() -> E::Options {
    let mut options = E::Options::default();
    // A Multi-Paxos membership change takes effect only after a full window of entries.
    if let Some(options) = (&mut options as &mut dyn Any).downcast_mut::<MultiPaxosConfig>() {
        options.window_entries_max = 32;
    }
    options
}

fn simulate<E: Engine>(seed: u64) -> Report {
    let mut run = run_of(seed).serving(Service::new(seed, None)).logging();
    run.go_with::<E>(|_| options::<E>()).unwrap_or_else(|failed| {
        let trace = run.journal.join("\n");
        let engine = E::NAME;
        let again = seed..seed + 1;
        panic!(
            "{trace}\nseed {seed} on {engine} violates: {}: {}\nagain: QUORATE_SEEDS={again:?} cargo test -p quorate-coordination --lib under_all_faults -- --include-ignored",
            failed.0.property, failed.0.what
        )
    })
}

fn run_until_covered<E: Engine>() {
    if let Some(seeds) = requested_seeds() {
        return seeds.for_each(|seed| drop(simulate::<E>(seed)));
    }
    let mut counts = BTreeMap::<_, u64>::new();
    let mut absent: Vec<_> = EVENTS
        .iter()
        .chain(
            EVENTS_WITH_LEADERS
                .iter()
                .filter(|_| E::CAPABILITIES.leader),
        )
        .collect();
    for seed in 0..SEEDS_MAX {
        for (what, count) in simulate::<E>(seed).counts {
            *counts.entry(what).or_default() += count;
        }
        absent.retain(|event| counts.get(*event).is_none_or(|count| *count == 0));
        if absent.is_empty() && seed + 1 >= SEEDS_MIN {
            return println!("engine {}: {} seeds, {counts:?}", E::NAME, seed + 1);
        }
    }
    panic!("required coverage events never occurred: {absent:?}");
}

#[test]
fn raft_under_all_faults_keeps_properties() {
    run_until_covered::<Raft>();
}

#[test]
#[ignore = "takes long"]
fn multi_paxos_under_all_faults_keeps_properties() {
    run_until_covered::<MultiPaxos>();
}

#[test]
#[ignore = "takes long"]
fn leaderless_paxos_under_all_faults_keeps_properties() {
    run_until_covered::<Paxos>();
}

#[test]
fn lease_under_log_time_jumps_never_expires_early() {
    simulate::<Paxos>(LOG_TIME_JUMPS);
}

#[test]
fn simulation_with_same_seed_is_deterministic() {
    let one = simulate::<Raft>(2);
    let other = simulate::<Raft>(2);
    assert_eq!((one.trace, one.counts), (other.trace, other.counts));
}
