//! [`Conditions`]: checks that a lasting condition is a health problem of the member that has its
//! cause, and of no other member. Also checks that the retries of a refused export back off, and
//! that a member with a full disk makes no other member retain its log.

use std::collections::BTreeMap;

use quorate_consensus_api::health::{Findings, ProblemKind};
use quorate_consensus_api::{DiskSpace, Engine, Index, Role, Time};
use quorate_node::Status;
use quorate_node::low_level::ApplyWork;

use super::Episode;
use crate::checkers::require;
use crate::cluster::{Member, MemberPosition, Running};
use crate::kernel::disk::DiskSize;
use crate::simulator::Simulation;
use crate::simulator::run::Checked;

/// Number of snapshot intervals by which the log grows before a stalled snapshot must be reported.
const STALLED_INTERVALS: u64 = 4;

/// Number of snapshot intervals that a log may hold behind its snapshot, besides `keep_bytes`.
const HISTORY_INTERVALS: u64 = 2;

/// The start of the work that has not ended, for each member that has such work.
#[derive(Default, Debug)]
pub(super) struct Conditions {
    restores: BTreeMap<usize, Start>,
    /// The members that receive or restore a snapshot.
    catch_ups: BTreeMap<usize, Start>,
    snapshots: BTreeMap<usize, Start>,
    /// The leaders that wait for the commit of their next entry.
    commits: BTreeMap<usize, Start>,
}

/// The time at which work began, and the member's commit index at that time.
#[derive(Clone, Copy, Debug)]
struct Start {
    time: Time,
    commit: Index,
}

impl Conditions {
    pub(super) fn restoring_since(&self, at: MemberPosition) -> Option<Time> {
        self.catch_ups.get(&at).map(|start| start.time)
    }

    fn observe<E: Engine>(&mut self, now: Time, at: MemberPosition, member: &Member<E>) {
        let Some(running) = &member.running else {
            return;
        };
        let status = running.status;
        let is_restoring = matches!(running.apply.front(), Some(ApplyWork::Restore(_)));
        let mut incoming = running.receiving.values();
        let is_receiving = incoming.any(|(mark, _)| mark.index > status.commit);
        let is_waiting = status.role == Role::Leader && status.last > status.commit;
        self.commits
            .retain(|leader, start| *leader != at || start.commit == status.commit);
        for (starts, is_in_progress) in [
            (&mut self.restores, is_restoring),
            (&mut self.catch_ups, is_receiving || is_restoring),
            (&mut self.snapshots, member.limits.has_slow_snapshot),
            (&mut self.commits, is_waiting),
        ] {
            if is_in_progress {
                starts.entry(at).or_insert(Start {
                    time: now,
                    commit: status.commit,
                });
            } else {
                starts.remove(&at);
            }
        }
    }
}

/// A kind of problem, and whether a member has had its cause for long enough to report it.
struct Expectation {
    kind: ProblemKind,
    mark: &'static str,
    is_due: bool,
}

impl<E: Engine> Simulation<E> {
    pub(super) fn check_conditions(&mut self, episode: &mut Episode) -> Checked {
        let now = self.queue.now();
        for (at, member) in self.members.iter().enumerate() {
            episode.conditions.observe(now, at, member);
            check_backoff(member)?;
        }
        self.check_retention(episode)?;
        let at = episode.random.below(self.members.len() as u64) as usize;
        let may_report =
            episode.victims.contains(&at) || !episode.has_healthy_majority(self.members.len());
        let expectations = self.expectations(episode, at);
        let member = &mut self.members[at];
        let local = member.local(now);
        let wall = member.wall(now);
        let Some(running) = &mut member.running else {
            return Ok(());
        };
        let status = status_of(running);
        let report = running
            .replica
            .health_report(local, wall, &status, Findings::default());
        for Expectation { kind, mark, is_due } in expectations {
            let is_reported = report.problem(kind).is_some();
            let describe = || format!("{:?}: {kind:?} on node {}", episode.case, status.node);
            require(
                is_reported || !is_due,
                "a lasting condition is a health problem",
                describe,
            )?;
            require(
                !is_reported || may_report,
                "a healthy member reports no problem",
                describe,
            )?;
            if is_due {
                self.count(mark);
            }
        }
        Ok(())
    }

    /// Checks that the healthy members retain no more than usual, once the victims have no room at all.
    fn check_retention(&mut self, episode: &Episode) -> Checked {
        let is_full = |at: &usize| self.members[*at].limits.disk_size == Some(DiskSize(0));
        let is_due = self.queue.now().since(episode.degraded_at) > episode.bound.adaptation;
        if !is_due || episode.victims.is_empty() || !episode.victims.iter().all(is_full) {
            return Ok(());
        }
        let healthy = self.members.iter().enumerate();
        for (_, member) in healthy.filter(|(at, _)| !episode.victims.contains(at)) {
            let snapshot = member.disk.outline().snapshot_index();
            let entries = member.disk.image().entries().range(..=snapshot).rev();
            // The history of changes reaches back to an older snapshot.
            let usual = HISTORY_INTERVALS * member.config.snapshot_every_entries;
            let beyond = entries.skip(usual as usize);
            let bytes: usize = beyond.map(|(_, entry)| entry.record_len()).sum();
            require(
                bytes as u64 <= 2 * member.config.keep_bytes,
                "no log is retained for a full member",
                || format!("node {} retains another {bytes} bytes", member.id),
            )?;
        }
        self.count("logs compacted beside a full member");
        Ok(())
    }

    fn expectations(&self, episode: &Episode, at: MemberPosition) -> [Expectation; 5] {
        let now = self.queue.now();
        let member = &self.members[at];
        let config = &member.config;
        let limits = &member.limits;
        let conditions = &episode.conditions;
        let is_recent = |time: Time| now.since(time) < config.election_timeout_min;
        let commit = member
            .engine()
            .map_or(Index::ZERO, |it| it.standing().commit);
        let is_stalled = |start: &Start| {
            now.since(start.time) > episode.bound.adaptation
                && commit.since(start.commit) >= STALLED_INTERVALS * config.snapshot_every_entries
        };
        let exports = &limits.refused_exports;
        let first_and_last = exports.first().zip(exports.last());
        let commit_timeout = config.request_timeout + config.election_timeout_min;
        [
            Expectation {
                kind: ProblemKind::DiskFull,
                mark: "full disks reported",
                is_due: member.disk_space() != DiskSpace::Enough,
            },
            Expectation {
                kind: ProblemKind::SnapshotFailed,
                mark: "stalled snapshots reported",
                is_due: [&conditions.snapshots, &conditions.restores]
                    .iter()
                    .any(|starts| starts.get(&at).is_some_and(is_stalled)),
            },
            Expectation {
                kind: ProblemKind::SnapshotUnavailable,
                mark: "unavailable snapshots reported",
                is_due: first_and_last.is_some_and(|((_, first), (_, last))| {
                    last.since(*first) >= 2 * config.election_timeout_min && is_recent(*last)
                }),
            },
            Expectation {
                kind: ProblemKind::EntryTooLarge,
                mark: "unsendable entries reported",
                is_due: limits.refused_frame_at.is_some_and(is_recent),
            },
            Expectation {
                kind: ProblemKind::CommitStalled,
                mark: "stalled commits reported",
                is_due: conditions
                    .commits
                    .get(&at)
                    .is_some_and(|start| now.since(start.time) > commit_timeout),
            },
        ]
    }
}

/// Checks that the wait after the nth refused export for a peer is at least n halves of the minimum
/// election timeout.
fn check_backoff<E: Engine>(member: &Member<E>) -> Checked {
    let Some(((to, last), earlier)) = member.limits.refused_exports.split_last() else {
        return Ok(());
    };
    let earlier: Vec<_> = earlier.iter().filter(|(peer, _)| peer == to).collect();
    let Some((_, previous)) = earlier.last() else {
        return Ok(());
    };
    let wait = last.since(*previous);
    let count = earlier.len() as u32;
    require(
        wait >= member.config.election_timeout_min / 2 * count,
        "a refused copy is retried with a backoff",
        || format!("node {} waited {wait:?} after {count} refusals", member.id),
    )
}

/// Returns the status of a replica, without the details that a driver adds.
fn status_of<E: Engine>(Running { replica, .. }: &Running<E>) -> Status {
    let standing = replica.standing();
    Status {
        node: replica.identity().node,
        engine: E::NAME,
        role: standing.role,
        generation: standing.generation,
        leader: standing.leader,
        last: standing.last,
        commit: standing.commit,
        applied: replica.applied_index(),
        snapshot: replica.snapshot_index(),
        membership: replica.engine().membership().clone(),
        peers: Vec::new(),
        connections: Vec::new(),
        refused_stores: Vec::new(),
        removed: None,
        warnings: Vec::new(),
        snapshot_failure: None,
        stopped: None,
    }
}
