//! Startup: validates the recovered log and creates the engine from it.

use quorate_consensus_api::{LogSummary, NodeId, Setup, StartError};
use quorate_engine::{ElectionTimers, LeadershipTransfer, MembershipChange, TrackedLog};
use quorate_mutation::mutated;

use crate::config::RaftConfig;
use crate::hard_state::HardState;
use crate::raft::{Raft, State};
use crate::{Term, membership};

/// Creates an engine from its recovered log, as a follower without a leader.
///
/// The commit index starts at a safe lower bound: the snapshot, or the watermark, which is written
/// only for entries that are already in the log. The next leader supplies the actual commit index.
pub(crate) fn recover(setup: Setup<RaftConfig>, summary: &LogSummary) -> Result<Raft, StartError> {
    let Setup {
        node,
        founders: initial_members,
        now,
        seed,
        timing,
        flow,
        options,
    } = setup;
    timing.check()?;
    options.check()?;
    flow.check()?;
    let hard_state = check_log(node, summary)?;
    let snapshot = summary.snapshot_index();
    let commit = summary
        .watermark
        .min(summary.last())
        .max(snapshot)
        .max(summary.compacted);
    let log = TrackedLog::recover(summary.clone(), commit);
    let membership =
        membership::active(&log, &initial_members).map_err(|problem| refuse(node, problem))?;
    let aborted_below = log.generation_at(commit).unwrap_or_default();
    let mut raft = Raft {
        node,
        limits: flow,
        options,
        term: hard_state.term,
        vote: hard_state.vote,
        leader: None,
        membership_at: membership::recorded_at(&log),
        membership,
        commit,
        applied: snapshot,
        aborted_below,
        state: State::Follower { following: false },
        change: MembershipChange::default(),
        transfer: LeadershipTransfer::default(),
        timers: ElectionTimers::new(timing, now, seed, node),
        scratch: Vec::new(),
        initial_members,
        log,
    };
    let mut has_leases = raft.options.lease_drift_ppm_max.is_some();
    has_leases &= !mutated("raft/lease-forgotten-in-a-crash");
    raft.timers.resume(has_leases, raft.is_only_voter());
    raft.schedule_early_election();
    Ok(raft)
}

/// Returns the hard state. Rejects a log that Raft cannot have written: with holes, decreasing
/// terms, or terms beyond the current term.
fn check_log(node: NodeId, summary: &LogSummary) -> Result<HardState, StartError> {
    let hard_state = match &summary.hard_state {
        None => HardState::default(),
        Some(bytes) => HardState::decode(bytes)
            .ok_or_else(|| refuse(node, "its term and vote cannot be read".to_owned()))?,
    };
    let mut next = summary.compacted.next();
    let mut generation = summary.compacted_generation;
    for run in summary.runs() {
        if run.first != next {
            return Err(refuse(
                node,
                format!("entry {next} is missing, and Raft's log has no holes"),
            ));
        }
        // Adjacent runs have different generations, so only the first run may continue the
        // generation of the compacted prefix.
        let continues = run.generation == generation && run.first == summary.compacted.next();
        if run.generation.round <= generation.round && !continues {
            return Err(refuse(node, format!("the term falls at entry {next}")));
        }
        next = run.last.next();
        generation = run.generation;
    }
    if Term(generation.round) > hard_state.term {
        return Err(refuse(
            node,
            format!(
                "its last entry is of a later term than {:?}",
                hard_state.term
            ),
        ));
    }
    let snapshot = summary.snapshot_index();
    if snapshot >= next {
        return Err(refuse(
            node,
            format!("the log ends before its snapshot, which covers entry {snapshot}"),
        ));
    }
    if summary.compacted > snapshot {
        return Err(refuse(
            node,
            format!("entries after the snapshot at {snapshot} are compacted"),
        ));
    }
    Ok(hard_state)
}

/// Returns the error for a log that the engine of `node` cannot start from.
fn refuse(node: NodeId, problem: String) -> StartError {
    StartError::Log { node, problem }
}
