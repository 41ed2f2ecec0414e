//! Recovery of the engine from storage.

use std::collections::BTreeMap;

use quorate_consensus_api::{Generation, Index, LogSummary, Setup, StartError};
use quorate_engine::TrackedLog;

use super::change::Change;
use super::membership::{self, Rights};
use super::reads::Reads;
use super::timers::Timers;
use super::{Paxos, PaxosConfig, Won};
use crate::chosen::{Learner, PendingSends};
use crate::quorum::Quorums;
use crate::quorum_config::{Mismatched, QuorumConfig};
use crate::start::{recover_acceptor, recover_commit, refuse};

/// Restores the engine from its log. The pending proposal of the previous incarnation is lost, but
/// its promise is kept.
pub(super) fn recover(
    setup: Setup<PaxosConfig>,
    summary: &LogSummary,
) -> Result<Paxos, StartError> {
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
    flow.check()?;
    options.check()?;
    let quorums = Quorums::of(options.phase_1_quorum, options.phase_2_quorum)?;
    let acceptor = recover_acceptor(node, summary, QuorumConfig { window: 0, quorums })?;
    let commit = recover_commit(summary);
    let log = TrackedLog::recover(summary.clone(), commit);
    let (membership, membership_slot) = membership::load(&log, commit, &initial_members)
        .map_err(|problem| refuse(node, problem))?;
    // A node that waits to be added knows no voters.
    if !membership.voters().is_empty() {
        quorums.check(&membership)?;
    }
    let mut timers = Timers::new(timing, now, seed, node);
    let reads = Reads::new(timers.roll());
    Ok(Paxos {
        node,
        store: None,
        rights: Rights::of(node, None, &membership),
        membership,
        membership_slot,
        unsynced_membership: None,
        quorums,
        limits: flow,
        acceptor,
        mismatched: Mismatched::default(),
        applied: log.snapshot_index(),
        log,
        commit,
        proposal_ids: BTreeMap::new(),
        learner: Learner::default(),
        own_proposal: None,
        change: Change::new(options.catch_up_timeout),
        attempt: None,
        held_ballot: None,
        won_ballot: Generation::ZERO,
        won: Won::default(),
        reads,
        pending_sends: PendingSends::default(),
        contacts: BTreeMap::new(),
        in_transit: Index::ZERO,
        timers,
    })
}
