//! Checks for the guarantees of [`Engine`], one function each. They drive a [`Workbench`] with
//! random choices: lost, late and duplicated packets, crashes that lose unsynced writes, and
//! elections.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use quorate_consensus_api::{
    Effects, Engine, Event, Index, LogSummary, Membership, NodeId, Outcome, ProposalId, Refusal,
    Role, Setup, Time, Timing,
};

use super::{Broken, require};
use crate::Random;
use crate::workbench::{Bounds, Choice, Workbench};

const DURABLE_BEFORE_SEND: &str = "Engine promise 1 (Persist before sending)";
const PURE: &str = "Engine promise 2 (Pure)";
const SAFE_ON_A_BAD_NETWORK: &str = "Engine promise 3 (Safe on a bad network)";
const EVERY_REQUEST_IS_ANSWERED: &str = "Engine promise 4 (Every request is answered)";
const COMPLETE: &str = "Engine promise 5 (Complete)";
const CHECKED: &str = "Engine promise 6 (Checked)";

/// Number of seeds per guarantee. Each seed makes `CHOICES` choices.
const SEEDS: u64 = 12;
const CHOICES: usize = 600;
/// An upper bound on the packets that a cluster needs to settle.
const PACKETS_MAX: usize = 50_000;

/// Checks all guarantees.
///
/// # Errors
/// The first violated guarantee.
pub fn all<E: Engine>(options: &E::Options) -> Result<(), Broken> {
    durable_before_send::<E>(options)?;
    pure::<E>(options)?;
    safe_on_a_bad_network::<E>(options)?;
    every_request_is_answered::<E>(options)?;
    complete::<E>(options)?;
    checked::<E>(options)
}

fn bounds(crashes_max: u64) -> Bounds {
    Bounds {
        timeouts: (1..=3).map(NodeId).collect(),
        rounds_max: u64::MAX,
        proposals_max: u64::MAX,
        reads_max: u64::MAX,
        crashes_max,
        repeats: true,
        packets_max: 64,
    }
}

/// Makes random choices, and calls `check` after each choice. A panic counts as a violation of
/// `promise`.
fn check_random_runs<E: Engine>(
    promise: &'static str,
    options: &E::Options,
    crashes_max: u64,
    mut check: impl FnMut(&Workbench<E>) -> Result<(), Broken>,
) -> Result<(), Broken> {
    for seed in 0..SEEDS {
        let mut bench = Workbench::<E>::new(3, options.clone(), seed);
        let mut random = Random::new(seed);
        for _ in 0..CHOICES {
            let Some(choice) = bench.chance(&mut random, &bounds(crashes_max)) else {
                break;
            };
            let chosen = catch_unwind(AssertUnwindSafe(|| bench.choose(&choice)));
            let message = |panic: Box<dyn std::any::Any + Send>| {
                let text = panic.downcast_ref::<String>().cloned();
                text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()))
                    .unwrap_or_default()
            };
            chosen.map_err(|panic| {
                Broken::new(promise, format!("seed {seed}: {}", message(panic)))
            })?;
            if bench.packets().len() > bounds(0).packets_max {
                bench.choose(&Choice::Lose(0));
            }
            check(&bench)?;
        }
    }
    Ok(())
}

/// Checks that committed entries and the leader's round are on the disks of a majority. If all
/// nodes lost power, no sent message would turn out to be false.
///
/// # Errors
/// The entry or the vote that is not durable.
pub fn durable_before_send<E: Engine>(options: &E::Options) -> Result<(), Broken> {
    check_random_runs::<E>(DURABLE_BEFORE_SEND, options, u64::MAX, |bench| {
        let majority = bench.nodes().len() / 2 + 1;
        let newest = bench.committed().last_key_value();
        if let Some((index, entry)) = newest {
            let holds = |node: &NodeId| {
                let on_disk = bench.member(*node).disk.durable().entries().get(index);
                on_disk.is_some_and(|stored| {
                    stored.proposal == entry.proposal && stored.checksum == entry.checksum
                })
            };
            let disk_count = bench.nodes().iter().filter(|node| holds(node)).count();
            require(disk_count >= majority, DURABLE_BEFORE_SEND, || {
                format!("entry {index} is committed, and on {disk_count} disks")
            })?;
        }
        let Some(leader) = bench.leader() else {
            return Ok(());
        };
        let round = round_of(bench, leader);
        let has_round = |node: &NodeId| {
            recover::<E>(*node, bench.member(*node).disk.durable().outline(), options)
                .is_ok_and(|engine| engine.standing().generation.round >= round)
        };
        let disks_with_round = bench.nodes().iter().filter(|node| has_round(node)).count();
        require(disks_with_round >= majority, DURABLE_BEFORE_SEND, || {
            format!("node {leader} leads round {round}, which {disks_with_round} disks know")
        })
    })
}

fn round_of<E: Engine>(bench: &Workbench<E>, node: NodeId) -> u64 {
    bench
        .member(node)
        .engine
        .as_ref()
        .map_or(0, |engine| engine.standing().generation.round)
}

fn recover<E: Engine>(
    node: NodeId,
    summary: &LogSummary,
    options: &E::Options,
) -> Result<E, quorate_consensus_api::StartError> {
    let setup = Setup {
        node,
        founders: Membership::of_voters((1..=3).map(NodeId)).expect("a few members"),
        now: Time(1_000_000_000),
        seed: node.0,
        timing: Timing::default(),
        flow: quorate_consensus_api::FlowLimits::default(),
        options: options.clone(),
    };
    E::recover(setup, summary)
}

/// Checks that the same choices lead to the same state, and that a clone behaves like the original.
///
/// # Errors
/// The choice after which the states differ.
pub fn pure<E: Engine>(options: &E::Options) -> Result<(), Broken> {
    for seed in 0..SEEDS {
        let mut benches = [0, 1].map(|_| Workbench::<E>::new(3, options.clone(), seed));
        let mut random = Random::new(seed);
        for step in 0..CHOICES {
            let Some(choice) = benches[0].chance(&mut random, &bounds(3)) else {
                break;
            };
            let mut clone = benches[0].clone();
            for bench in benches.iter_mut().chain([&mut clone]) {
                bench.choose(&choice);
            }
            let same = benches[0].fingerprint() == benches[1].fingerprint()
                && clone.fingerprint() == benches[0].fingerprint()
                && format!("{:?}", benches[0].packets()) == format!("{:?}", clone.packets());
            require(same, PURE, || {
                format!("seed {seed}: after {step} choices, {choice:?} leads to two states")
            })?;
        }
    }
    Ok(())
}

/// Checks that committed entries never change on any member, under all network faults.
///
/// # Errors
/// The violated invariant.
pub fn safe_on_a_bad_network<E: Engine>(options: &E::Options) -> Result<(), Broken> {
    let mut committed = 0;
    check_random_runs::<E>(SAFE_ON_A_BAD_NETWORK, options, 0, |bench| {
        committed = committed.max(bench.committed().len());
        Ok(())
    })?;
    require(committed > 0, SAFE_ON_A_BAD_NETWORK, || {
        "no entry was ever committed, so the check is vacuous".to_owned()
    })
}

/// Checks that a proposal is accepted or refused in the step that receives it, that an accepted
/// proposal is committed on a healthy network, and that every read gets a response.
///
/// # Errors
/// The request without a response.
pub fn every_request_is_answered<E: Engine>(options: &E::Options) -> Result<(), Broken> {
    for seed in 0..SEEDS {
        let mut bench = Workbench::<E>::new(3, options.clone(), seed);
        for node in bench.nodes() {
            let before_request = bench.member(node).proposals.len();
            bench.propose(node, b"early");
            require(
                bench.member(node).proposals.len() == before_request + 1,
                EVERY_REQUEST_IS_ANSWERED,
                || format!("node {node} reports no outcome for a proposal"),
            )?;
        }
        let proposer = await_proposer(&mut bench)?;
        bench.propose(proposer, b"late");
        check_read_index(&mut bench, proposer, seed)?;
        let accepted = bench
            .member(proposer)
            .proposals
            .last()
            .map(|(proposal, outcome)| (*proposal, *outcome));
        let is_committed = |proposal: ProposalId| {
            bench
                .committed()
                .values()
                .any(|entry| entry.proposal == proposal)
        };
        let answered = match accepted {
            Some((proposal, Outcome::Accepted(_))) => is_committed(proposal),
            _ => false,
        };
        require(answered, EVERY_REQUEST_IS_ANSWERED, || {
            format!("seed {seed}: a proposal to node {proposer}: {accepted:?}")
        })?;
        check_read_index(&mut bench, proposer, seed)?;
    }
    Ok(())
}

/// Reads on `node`, and checks that the read index covers all entries that were committed when the
/// read began.
fn check_read_index<E: Engine>(
    bench: &mut Workbench<E>,
    node: NodeId,
    seed: u64,
) -> Result<(), Broken> {
    let committed = bench
        .committed()
        .keys()
        .last()
        .copied()
        .unwrap_or(Index::ZERO);
    let before = bench.member(node).reads.len();
    bench.choose(&Choice::Read(node));
    for _ in 0..40 {
        bench.settle_without(|_, _| false, PACKETS_MAX);
        bench.pass(Duration::from_millis(100));
    }
    let responses = &bench.member(node).reads[before..];
    let seen = matches!(responses, [(_, Ok(index))] if *index >= committed);
    require(seen, EVERY_REQUEST_IS_ANSWERED, || {
        format!(
            "seed {seed}: a read at node {node}, with entry {committed} committed: {responses:?}"
        )
    })
}

/// Runs a healthy cluster until a member accepts proposals. Returns that member.
fn await_proposer<E: Engine>(bench: &mut Workbench<E>) -> Result<NodeId, Broken> {
    for _ in 0..200 {
        bench.pass(Duration::from_millis(100));
        bench.settle_without(|_, _| false, PACKETS_MAX);
        if !E::CAPABILITIES.leader {
            return Ok(NodeId(1));
        }
        if let Some(leader) = bench.leader() {
            return Ok(leader);
        }
    }
    Err(Broken::new(
        EVERY_REQUEST_IS_ANSWERED,
        "a healthy cluster has no leader after 20 s",
    ))
}

/// Checks that the engine refuses exactly the operations that its capabilities exclude as
/// unsupported.
///
/// # Errors
/// The operation with the wrong outcome.
pub fn complete<E: Engine>(options: &E::Options) -> Result<(), Broken> {
    let initial_members = Membership::of_voters((1..=3).map(NodeId)).expect("a few members");
    let node = NodeId(1);
    let mut engine = recover::<E>(node, &LogSummary::default(), options).map_err(|error| {
        Broken::new(
            COMPLETE,
            format!("the engine cannot start on an empty log: {error}"),
        )
    })?;
    let proposal = |sequence| ProposalId {
        node,
        incarnation: quorate_consensus_api::Incarnation(1),
        sequence,
    };
    let transfer = Event::TransferLeadership {
        proposal: proposal(1),
        to: Some(NodeId(2)),
    };
    let change = Event::ChangeMembership {
        proposal: proposal(2),
        membership: initial_members,
    };
    let is_supported = [
        E::CAPABILITIES.leadership_transfer,
        E::CAPABILITIES.membership_change,
    ];
    for (event, is_supported) in [transfer, change].into_iter().zip(is_supported) {
        let event_text = format!("{event:?}");
        let mut effects = Effects::new();
        engine.step(Time(2_000_000_000), event, &mut effects);
        let unsupported =
            |outcome: &Outcome| matches!(outcome, Outcome::Refused(Refusal::Unsupported(_)));
        let reported = effects.proposals.last().map(|(_, outcome)| *outcome);
        let answered = if is_supported {
            !reported.is_some_and(|it| unsupported(&it))
        } else {
            reported.is_some_and(|it| unsupported(&it))
        };
        require(answered, COMPLETE, || {
            format!("{event_text} with {:?}: {reported:?}", E::CAPABILITIES)
        })?;
    }
    Ok(())
}

/// Checks that `check`, `check_step` and `check_cluster` each evaluate at least one invariant.
///
/// # Errors
/// The function that evaluates no invariant.
pub fn checked<E: Engine>(options: &E::Options) -> Result<(), Broken> {
    let mut bench = Workbench::<E>::new(3, options.clone(), 7);
    await_proposer(&mut bench)?;
    let engines: Vec<E> = bench
        .nodes()
        .iter()
        .filter_map(|node| bench.member(*node).engine.clone())
        .collect();
    let engine = &engines[0];
    let cluster: Vec<&E> = engines.iter().collect();
    for (function, count) in [
        ("check", engine.check()),
        ("check_step", E::check_step(engine, engine)),
        ("check_cluster", E::check_cluster(&cluster)),
    ] {
        require(count > 0, CHECKED, || {
            format!("`{function}` checks nothing")
        })?;
    }
    let roles = engines
        .iter()
        .filter(|engine| matches!(engine.standing().role, Role::Leader | Role::Peer))
        .count();
    require(roles > 0, CHECKED, || {
        "a healthy cluster has no leader".to_owned()
    })
}
