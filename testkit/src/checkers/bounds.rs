//! Bounded memory: caches and queues stay within their budgets under all faults.

use quorate_consensus_api::{Engine, EngineStatus, Index, LogSummary};

use super::{Checked, require};
use crate::cluster::Member;

pub(super) const NAME: &str = "bounds";

/// Bytes by which the cache may exceed its budget, for entries that a slow disk has not stored yet.
const IN_MEMORY_ONLY_BYTES_MAX: usize = 128 << 10;
/// Maximum number of warnings that a replica keeps for the operator.
const WARNINGS_MAX: usize = 64;

/// Checks a member's entry cache, apply queue and warnings after a step of its replica.
pub(super) fn stepped<E: Engine>(member: &Member<E>) -> Checked {
    let Some(running) = &member.running else {
        return Ok(());
    };
    let config = &member.config;
    let replica = &running.replica;
    let caches = |index| replica.caches(index);
    let is_catching_up = has_unwritten_entries(replica.standing(), member.disk.outline(), caches);
    let in_flight = if is_catching_up {
        config.inflight_bytes_max
    } else {
        0
    };
    let cached_max = 2 * config.cache_bytes_max + IN_MEMORY_ONLY_BYTES_MAX + in_flight;
    let id = member.id;
    let cached = replica.cached_bytes();
    let warnings = replica.warnings().len();
    require(
        cached <= cached_max,
        "memory stays within its budget",
        || format!("node {id}: {cached} bytes of entries in memory, at most {cached_max}"),
    )?;
    let queued = running.apply_bytes();
    require(
        queued < config.apply_bytes_max,
        "work for the state machine keeps to its budget",
        || format!("node {id}: {queued} bytes wait to be applied"),
    )?;
    require(
        warnings <= WARNINGS_MAX,
        "warnings stay within their limit",
        || format!("node {id}: {warnings} warnings"),
    )
}

/// Returns whether a node holds entries in memory that its disk lacks, at the end of its log or in
/// holes. Entries from a leader stay in memory until they are durable.
fn has_unwritten_entries(
    status: EngineStatus,
    summary: &LogSummary,
    caches: impl Fn(Index) -> bool,
) -> bool {
    let start = summary
        .snapshot
        .as_ref()
        .map_or(summary.compacted, |mark| mark.index.max(summary.compacted));
    let hole = summary.first_hole(start.next());
    status.last > summary.last() || hole <= status.commit || hole < summary.last() && caches(hole)
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::{Entry, Generation, Membership, NodeId, Op, Role, SnapshotMark};

    use super::*;

    const GENERATION: Generation = Generation {
        round: 1,
        node: NodeId(1),
    };

    /// Returns a log with these entries, after a snapshot up to `upto`.
    fn summary_of(upto: u64, entries: &[u64]) -> LogSummary {
        let mut summary = LogSummary::default();
        let index = Index(upto);
        let membership = Membership::default();
        summary.replay(&Op::SnapshotMark(SnapshotMark {
            index,
            generation: GENERATION,
            membership,
        }));
        summary.replay(&Op::Compact {
            upto: index,
            generation: GENERATION,
        });
        entries
            .iter()
            .for_each(|index| summary.put(&Entry::noop(GENERATION, Index(*index))));
        summary
    }

    fn status(commit: u64, last: u64) -> EngineStatus {
        let role = Role::Follower;
        let generation = GENERATION;
        let leader = None;
        EngineStatus {
            role,
            generation,
            leader,
            commit: Index(commit),
            last: Index(last),
        }
    }

    #[test]
    fn node_with_durable_log_is_not_catching_up() {
        let all = |_| true;
        assert!(!has_unwritten_entries(
            status(5, 5),
            &summary_of(0, &[1, 2, 3, 4, 5]),
            all
        ));
        assert!(
            !has_unwritten_entries(status(5, 5), &summary_of(3, &[4, 5]), all),
            "a snapshot holds the rest"
        );
        assert!(
            !has_unwritten_entries(status(3, 3), &summary_of(3, &[]), all),
            "a snapshot alone"
        );
        assert!(
            !has_unwritten_entries(status(2, 5), &summary_of(0, &[1, 2, 5]), |_| false),
            "the hole is in memory, too"
        );
    }

    #[test]
    fn node_with_entries_only_in_memory_is_catching_up() {
        let none = |_| false;
        assert!(
            has_unwritten_entries(status(3, 5), &summary_of(0, &[1, 2, 3]), none),
            "at the end"
        );
        assert!(
            has_unwritten_entries(status(5, 5), &summary_of(0, &[1, 2, 5]), none),
            "in a hole that is chosen"
        );
        assert!(
            has_unwritten_entries(status(2, 5), &summary_of(0, &[1, 2, 5]), |at| at
                == Index(3)),
            "in any hole"
        );
        assert!(
            has_unwritten_entries(status(5, 6), &summary_of(2, &[4, 5, 6]), none),
            "between a snapshot and the log"
        );
    }
}
