//! Recovery of the engine from storage, and reloading of the membership from the log.

use quorate_consensus_api::{
    Effects, Generation, Index, LogSummary, Membership, NodeId, Setup, StartError,
};
use quorate_engine::{ElectionTimers, LeadershipTransfer, MembershipChange, TrackedLog};
use quorate_mutation::mutated;

use super::configurations::Configurations;
use super::following::Following;
use super::watermark::Watermark;
use super::{Message, MultiPaxos, MultiPaxosConfig, State};
use crate::chosen::{Learner, PendingSends};
use crate::quorum::Quorums;
use crate::quorum_config::{Mismatched, QuorumConfig};
use crate::start::{recover_acceptor, recover_commit, refuse};

/// Restores the engine as a follower without a leader, with its old promise.
///
/// The commit index starts from the snapshot and the watermark, which only ever covers slots that
/// were written too. Higher slots are learnt from other members, or decided by the next leader.
pub(super) fn recover(
    setup: Setup<MultiPaxosConfig>,
    summary: &LogSummary,
) -> Result<MultiPaxos, StartError> {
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
    let window = options.window_entries_max;
    // The first release accepted any window, and a cluster keeps the window that it was
    // bootstrapped with.
    let is_bootstrapped = summary.hard_state.is_some();
    let checked = if is_bootstrapped {
        MultiPaxosConfig::default().window_entries_max
    } else {
        window
    };
    options.clone().window_entries_max(checked).check()?;
    let quorums = Quorums::of(options.phase_1_quorum, options.phase_2_quorum)?;
    let acceptor = recover_acceptor(node, summary, QuorumConfig { window, quorums })?;
    let commit = recover_commit(summary);
    let log = TrackedLog::recover(summary.clone(), commit);
    let configurations = load_configurations(node, &log, commit, &initial_members)
        .map_err(|problem| refuse(node, problem))?;
    for membership in configurations
        .in_use()
        .filter(|membership| !membership.voters().is_empty())
    {
        quorums.check(membership)?; // a node that waits to be added knows no voters
    }
    let mut engine = MultiPaxos {
        node,
        configurations,
        quorums,
        limits: flow,
        window,
        lease: timing.lease(options.lease_drift_ppm_max),
        catch_up_timeout: options.catch_up_timeout,
        acceptor,
        mismatched: Mismatched::default(),
        commit,
        applied: log.snapshot_index(),
        learner: Learner::default(),
        forgotten_below: Generation::ZERO,
        watermark: Watermark::new(commit),
        state: State::Following(Following::default()),
        change: MembershipChange::default(),
        transfer: LeadershipTransfer::default(),
        pending_sends: PendingSends::default(),
        timers: ElectionTimers::new(timing, now, seed, node),
        lease_granted_until: now,
        scratch: Vec::with_capacity(initial_members.members().count()),
        initial_members,
        log,
    };
    let mut has_leases = engine.lease.is_some();
    has_leases &= !mutated("paxos/lease-forgotten-in-a-crash");
    engine.timers.resume(has_leases, engine.is_only_member());
    engine.schedule_early_campaign();
    Ok(engine)
}

/// Derives the voters of the open slots from the newest membership up to `commit`.
fn load_configurations(
    node: NodeId,
    log: &TrackedLog,
    commit: Index,
    initial_members: &Membership,
) -> Result<Configurations, String> {
    let chosen = log.membership_as_of(commit, initial_members)?;
    Configurations::new(node, chosen, commit).map_err(|error| error.to_string())
}

impl MultiPaxos {
    /// Reloads the membership after a membership entry was committed or a snapshot was installed.
    pub(super) fn refresh_membership(&mut self, effects: &mut Effects<Message>) {
        let loaded = load_configurations(self.node, &self.log, self.commit, &self.initial_members);
        let validated = loaded.and_then(|configurations| {
            self.quorums
                .check(configurations.newest())
                .map_err(|error| error.to_string())?;
            Ok(configurations)
        });
        match validated {
            Ok(configurations) => self.configurations = configurations,
            Err(problem) => effects.fatal = Some(problem),
        }
        self.refresh_peers();
    }
}
