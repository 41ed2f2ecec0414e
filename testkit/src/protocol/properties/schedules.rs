//! Randomized tests of an engine, with loss, duplication, reordering, partitions, crashes, slow
//! disks, slow reads, snapshots, membership changes and leadership transfers. All invariants are
//! checked after every step. At the end the faults stop, and the logs must converge.
//!
//! A *schedule* is the random sequence of actions of one seed.

mod moves;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use quorate_consensus_api::{
    Engine, EntryKind, FlowLimits, Generation, Index, Membership, NodeId, Outcome, ProposalId,
};

use crate::protocol::{Cluster, timing};
use crate::{Random, requested_seeds};

const SEEDS: Range<u64> = 0..160;
/// Number of random actions in a schedule.
const MOVES: u32 = 4000;
/// The time within which a cluster must make progress once the faults have stopped.
const RECOVERY_SECONDS_MAX: u32 = 25;

/// The probabilities of faults, in percent.
#[derive(Clone, Copy, Debug)]
pub struct Odds {
    /// Probability that a chosen member crashes.
    pub crash: u64,
    /// Probability that a crashed member does not restart immediately.
    pub stay_down: u64,
    /// Probability that a change of the network partitions it into two sides.
    pub split: u64,
    /// Probability that a change of the network that is no partition cuts random one-way links.
    pub cut: u64,
}

/// The parameters of a schedule.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// The seed of the schedule.
    pub seed: u64,
    /// Number of voters, or `None` if further nodes wait to be added.
    pub voters: Option<u64>,
    /// Whether reads are lease reads. All clocks then run at the same rate.
    pub leases: bool,
    /// The probabilities of faults.
    pub odds: Odds,
}

/// One random schedule.
struct Schedule<E: Engine> {
    cluster: Cluster<E>,
    plan: Plan,
    random: Random,
    /// The cut links, as sender and receiver.
    cut: BTreeSet<(u64, u64)>,
    /// Packet loss, in parts per thousand.
    loss: u64,
    reads: u64,
    /// For each open read, by member and read id: the highest commit index in the cluster when the
    /// read began.
    read_index_bounds: BTreeMap<(u64, u64), Index>,
    /// The accepted proposals, each with the generation that accepted it.
    accepted: BTreeMap<ProposalId, Generation>,
    refused: BTreeSet<ProposalId>,
    /// Proposals of a leaderless engine whose member has since crashed or installed a snapshot.
    /// Their outcome is unknown.
    forgotten: BTreeSet<ProposalId>,
    /// The membership changes and leadership transfers, and whether each has ended.
    admin_requests: BTreeMap<ProposalId, bool>,
    stats: Stats,
}

/// Counters of the events in one schedule or in all schedules.
#[derive(Default, Debug)]
struct Stats {
    invariants: u64,
    crashes: u64,
    cuts: u64,
    rounds: u64,
    committed: usize,
    reads: u64,
    reads_from_leases: u64,
    snapshots_restored: u64,
    admin_requests_done: u64,
    voter_changes: usize,
}

impl<E: Engine> Schedule<E> {
    fn new(seed: u64, odds: Odds, draw_options: impl Fn(Plan) -> E::Options) -> Self {
        let voters = [1, 2, 3, 3, 4, 5, 5][seed as usize % 7];
        let last = voters + seed / 7 % 2;
        let initial_members = Membership::new(
            (1..=voters).map(NodeId),
            [],
            (voters + 1..=last).map(NodeId),
        );
        // In two of three schedules, further nodes wait to be added.
        let joining = if E::CAPABILITIES.membership_change {
            seed % 3
        } else {
            0
        };
        let leases = E::CAPABILITIES.leader && seed % 4 == 1;
        let plan = Plan {
            seed,
            voters: (joining == 0).then_some(voters),
            leases,
            odds,
        };
        let mut cluster = Cluster::with_options(
            initial_members.expect("a few members"),
            draw_options(plan),
            seed,
        );
        cluster.limits = FlowLimits {
            inflight_frames_max: 1 + seed as usize % 4,
            inflight_bytes_max: 300 + 100 * (seed as usize % 5),
            frame_bytes_max: 100 + 100 * (seed as usize % 3),
        };
        cluster.ids().into_iter().for_each(|id| cluster.restart(id));
        (last + 1..=last + joining).for_each(|id| cluster.join(id));
        Self {
            cluster,
            plan,
            random: Random::new(seed),
            cut: BTreeSet::new(),
            loss: [0, 20, 100, 300][seed as usize / 3 % 4],
            reads: 0,
            read_index_bounds: BTreeMap::new(),
            accepted: BTreeMap::new(),
            refused: BTreeSet::new(),
            forgotten: BTreeSet::new(),
            admin_requests: BTreeMap::new(),
            stats: Stats::default(),
        }
    }

    /// Collects the members' outcomes for `check_outcomes`, and checks the responses to reads.
    fn collect_outcomes(&mut self) {
        let seed = self.plan.seed;
        for (id, member) in &mut self.cluster.members {
            assert_eq!(member.fatal, None, "seed {seed}: node {id}");
            for (proposal, outcome) in member.proposals.drain(..) {
                match (self.admin_requests.get_mut(&proposal), outcome) {
                    (Some(_), Outcome::Accepted(_)) => {}
                    (Some(has_ended), _) => {
                        assert!(
                            !std::mem::replace(has_ended, true),
                            "seed {seed}: {proposal:?} ends once"
                        );
                        self.stats.admin_requests_done += u64::from(outcome == Outcome::Completed);
                    }
                    (None, Outcome::Accepted(at)) => drop(self.accepted.insert(proposal, at)),
                    (None, _) => drop(self.refused.insert(proposal)),
                }
            }
            for (read, response) in member.reads.drain(..) {
                let floor = self
                    .read_index_bounds
                    .remove(&(*id, read.0))
                    .expect("a read is answered once");
                if let Ok(index) = response {
                    self.stats.reads += 1;
                    assert!(
                        index >= floor,
                        "seed {seed}: node {id} reads at {index}, below {floor}"
                    );
                }
            }
        }
    }

    /// Stops the faults, and checks that a leader is elected and all logs converge.
    fn heal(&mut self) {
        self.cut.clear();
        for id in self.cluster.ids() {
            if !self.cluster.is_up(id) {
                self.cluster.restart(id);
            }
            self.cluster.slow_readers.remove(&id);
            self.cluster.load(id);
        }
        for _ in 0..RECOVERY_SECONDS_MAX {
            self.run_one_second();
            if self.has_converged() {
                break;
            }
        }
        let leader = self
            .leader()
            .unwrap_or_else(|| panic!("seed {}: no leader", self.plan.seed));
        self.cluster.propose(leader);
        self.read_index_bounds
            .insert((leader, u64::MAX), self.highest_commit());
        self.cluster.read(leader, u64::MAX);
        self.cluster.run(timing().heartbeat * 5);
        self.collect_outcomes();
        // Without a leader, a proposal or a membership may wait for a backoff of several election
        // timeouts.
        for _ in 0..RECOVERY_SECONDS_MAX {
            if E::CAPABILITIES.leader || (self.pending_proposal().is_none() && self.has_converged())
            {
                break;
            }
            self.run_one_second();
        }
        let statuses = self
            .cluster
            .ids()
            .into_iter()
            .map(|id| self.cluster.engine(id).standing());
        let statuses: Vec<_> = statuses.collect();
        assert!(
            self.has_converged(),
            "seed {}: the logs do not converge: {statuses:?}",
            self.plan.seed
        );
    }

    /// Runs for 1 s without faults, and delivers the requested snapshots.
    fn run_one_second(&mut self) {
        self.cluster.run(Duration::from_secs(1));
        for from in self.cluster.ids() {
            for to in std::mem::take(&mut self.cluster.member_mut(from).snapshots_needed) {
                self.deliver_snapshot(from, to);
            }
        }
        self.collect_outcomes();
    }

    /// Returns the leader, or the most advanced member of a leaderless engine.
    fn leader(&self) -> Option<u64> {
        if E::CAPABILITIES.leader {
            return self.cluster.leader();
        }
        let ids = self.cluster.ids().into_iter().rev();
        ids.filter(|id| self.cluster.engine(*id).standing().leader.is_some())
            .max_by_key(|id| self.cluster.commit(*id))
    }

    fn has_converged(&self) -> bool {
        let Some(leader) = self.leader() else {
            return false;
        };
        let (leading, membership) = {
            let engine = self.cluster.engine(leader);
            (engine.standing(), engine.membership())
        };
        let mut statuses = membership
            .members()
            .map(|node| self.cluster.engine(node.0).standing());
        !membership.is_joint()
            && statuses.all(|status| {
                let follows = !E::CAPABILITIES.leader || status.leader == leading.leader;
                // With holes, values that no member reported may remain above the last slot.
                let ends_alike = E::CAPABILITIES.holes || status.last == leading.last;
                let agrees =
                    (status.commit, status.generation) == (leading.last, leading.generation);
                follows && ends_alike && agrees
            })
    }

    /// Returns an accepted proposal that has no outcome yet.
    fn pending_proposal(&self) -> Option<ProposalId> {
        let members = || self.cluster.members.values();
        let settled = members()
            .flat_map(|member| &member.aborted_below)
            .map(|(generation, _)| *generation);
        let newest = settled
            .chain(members().map(|member| member.forgotten_below))
            .max()
            .unwrap_or_default();
        let commands = self
            .cluster
            .committed
            .values()
            .filter(|entry| entry.kind == EntryKind::Commands);
        let committed: BTreeSet<_> = commands.map(|entry| entry.proposal).collect();
        let open = self
            .accepted
            .iter()
            .filter(|(_, generation)| **generation >= newest);
        open.map(|(proposal, _)| *proposal)
            .filter(|proposal| !self.refused.contains(proposal))
            .find(|it| !committed.contains(it) && !self.forgotten.contains(it))
    }

    /// Checks that every request has ended, with exactly one outcome.
    fn check_outcomes(&self) {
        let seed = self.plan.seed;
        let committed = &self.cluster.committed;
        let commands = committed
            .values()
            .filter(|entry| entry.kind == EntryKind::Commands);
        let mut committed_proposals = BTreeSet::new();
        for entry in commands {
            assert!(
                committed_proposals.insert(entry.proposal),
                "seed {seed}: {:?} is committed twice",
                entry.proposal
            );
        }
        if let Some(proposal) = self.pending_proposal() {
            panic!("seed {seed}: {proposal:?} is left hanging");
        }
        let refused = self.refused.intersection(&committed_proposals).next();
        assert_eq!(
            refused, None,
            "seed {seed}: a refused proposal is committed"
        );
        for (generation, commit) in self
            .cluster
            .members
            .values()
            .flat_map(|member| &member.aborted_below)
        {
            let mut later = committed.range(commit.next()..);
            let keeps = later.all(|(_, entry)| entry.generation >= *generation);
            assert!(keeps, "seed {seed}: {generation} was settled at {commit}");
        }
        assert!(
            self.read_index_bounds.is_empty(),
            "seed {seed}: reads are left hanging"
        );
    }
}

/// Returns the number of committed memberships whose voters differ from the voters before them.
fn count_voter_changes<E: Engine>(cluster: &Cluster<E>) -> usize {
    let entries = cluster.committed.values();
    let committed = entries
        .filter(|entry| entry.kind == EntryKind::Membership)
        .filter_map(|entry| Membership::decode(&entry.body).ok());
    let mut memberships = vec![cluster.initial_members.clone()];
    memberships.extend(committed);
    memberships.dedup_by(|next, previous| next.voters() == previous.voters());
    memberships.len() - 1
}

/// Runs all random schedules, and panics if a check fails. `draw_options` returns the engine
/// options for each schedule.
pub fn check_all_properties<E: Engine>(odds: Odds, draw_options: impl Fn(Plan) -> E::Options) {
    let mut total = Stats::default();
    let seeds = requested_seeds().unwrap_or(SEEDS);
    for seed in seeds.clone() {
        let mut schedule = Schedule::<E>::new(seed, odds, &draw_options);
        for _ in 0..MOVES {
            schedule.advance();
        }
        schedule.heal();
        schedule.check_outcomes();
        let Schedule { cluster, stats, .. } = schedule;
        total.invariants += cluster.invariants_checked;
        total.crashes += stats.crashes;
        total.cuts += stats.cuts;
        let rounds = cluster
            .proposed
            .keys()
            .map(|(_, generation)| generation.round);
        total.rounds += rounds.max().unwrap_or_default();
        total.committed += cluster.committed.len();
        total.reads += stats.reads;
        total.reads_from_leases += stats.reads_from_leases;
        total.snapshots_restored += stats.snapshots_restored;
        total.admin_requests_done += stats.admin_requests_done;
        total.voter_changes += count_voter_changes(&cluster);
    }
    println!("engine {}, seeds {seeds:?}: {total:?}", E::NAME);
    let capabilities = E::CAPABILITIES;
    assert!(
        total.crashes > 0 && total.cuts > 0 && total.rounds > 0,
        "{total:?}"
    );
    assert!(
        total.committed > 0 && total.reads > 0 && total.snapshots_restored > 0,
        "{total:?}"
    );
    assert!(
        !capabilities.leader || total.reads_from_leases > 0,
        "{total:?}"
    );
    assert!(
        !capabilities.leadership_transfer || total.admin_requests_done > 0,
        "{total:?}"
    );
    assert!(
        !capabilities.membership_change || total.voter_changes > 0,
        "{total:?}"
    );
}
