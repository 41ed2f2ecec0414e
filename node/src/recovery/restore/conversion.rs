//! [`Conversion`]: the recovery with which a member of a stopped cluster changes its engine.
//!
//! The member recovers its own snapshot and the [merged entries](super::merged_history) of all
//! voters. Unlike other recoveries, it keeps the cluster's name, ID and members. That is safe:
//!
//! * **No acknowledged write is lost.** The merge keeps every committed entry, provided that its
//!   inputs are the final logs of all voters.
//! * **The inputs are final, and all members get the same state.** A member reads its own log, and
//!   copies of the other logs. The fingerprint is a digest of these inputs. The new logs need a
//!   bootstrap, which ends only once every voter has reported the same fingerprint. So each voter
//!   has confirmed the copy of its own log. A learner with another fingerprint is refused.
//! * **Only one cluster serves.** The caller replaces the old log by the new log. So after the
//!   bootstrap, no voter of the old engine is left. During a change of voters, other nodes could
//!   form a quorum, so the conversion refuses that case.
//! * **A conversion can be repeated** until the bootstrap ends. A database may have applied the
//!   first history by then, so the second history must extend the first.
//!
//! The new logs have new store IDs, which the bootstrap records.

use std::collections::BTreeMap;
use std::fmt;
use std::io::Write;

use quorate_consensus_api::{
    ChangePosition, ClusterId, Failure, Index, LogReader, LogStorage, Membership, NodeId,
};
use quorate_replica::internal::{
    ClusterContinuation, Digesting, StoredOrigin, is_rolled_back, without_stores,
};
use quorate_text::program_name;

use crate::recovery::history::{History, HistoryError, Until, entries_until};
use crate::recovery::restore::engine_kind::EngineKind;
use crate::recovery::restore::merged_history::{MemberLog, MergedHistory};
use crate::recovery::restore::new_log::{NewLog, cluster_name, identity};
use crate::recovery::restore::restore_history::Restore;
use crate::recovery::restore::unsafe_recovery::UnsafeRecovery;

const COPY_AGAIN: &str = "stop all members, and copy their logs again";
const START_OLD: &str = "start the cluster on its old engine";

/// A member's change of engine, whose inputs are checked. All methods block.
pub struct Conversion<R> {
    history: MergedHistory<R>,
    membership: Membership,
    continuation: ClusterContinuation,
}

impl<R: LogReader> Conversion<R> {
    /// Merges the member's `own` log with `copies`, which must include the logs of all other voters.
    ///
    /// # Errors
    /// [`HistoryError`] with the remedy, if the logs do not prove that no write is lost.
    pub fn new<L: LogStorage<Reader = R>>(
        own: &UnsafeRecovery<EngineKind, L>,
        copies: &[&UnsafeRecovery<EngineKind, L>],
    ) -> Result<Self, HistoryError> {
        let id = check_log(own, own)?;
        let mut logs = BTreeMap::from([(own.member_log().node, own.member_log())]);
        for copy in copies {
            check_log(copy, own)?;
            let log = copy.member_log();
            let node = log.node;
            let digest = fingerprint([&log])?;
            if fingerprint([&*logs.entry(node).or_insert(log)])? != digest {
                let cause = format!("two logs of node {node} differ, so a copy is outdated");
                return Err(refusal(cause, COPY_AGAIN));
            }
        }
        let logs = logs.into_values().collect();
        let mut history = MergedHistory::new(own.member_log(), Box::new(own.history()), logs);
        // The result must not depend on the further logs that one machine was given.
        let members = settled_members(&history)?;
        check_voters(&history, &members)?;
        history.retain(|node| members.is_voter(node));
        let members = settled_members(&history)?;
        check_voters(&history, &members)?;
        check_reach(&history, &members)?;
        let last = history.info().last;
        let MemberLog {
            mut summary, node, ..
        } = own.member_log();
        let age = StoredOrigin::recover(&mut summary, node)?.age();
        let continuation = ClusterContinuation {
            id,
            last,
            fingerprint: fingerprint(history.logs())?,
            tail_digest: tail_digest(&mut history, last)?,
            age: age.unwrap_or_default(),
        };
        Ok(Self {
            history,
            membership: without_stores(&members),
            continuation,
        })
    }

    /// Returns the members of the cluster.
    pub const fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Returns the last index and the fingerprint.
    pub const fn continuation(&self) -> &ClusterContinuation {
        &self.continuation
    }

    /// Checks that this conversion may replace an `earlier` conversion of the same old log.
    ///
    /// # Errors
    /// [`HistoryError`] if the earlier history has an entry that this history lacks.
    pub fn check_extends(&mut self, earlier: &ClusterContinuation) -> Result<(), HistoryError> {
        if earlier.last <= self.continuation.last
            && tail_digest(&mut self.history, earlier.last)? == earlier.tail_digest
        {
            return Ok(());
        }
        let cause = "an earlier run had other copies, with entries that these copies lack, and the state may have applied those entries";
        let remedy = format!(
            "if these copies are outdated, copy the logs again. Otherwise replace this node in the old cluster, or run `{} recover` on the old log of another member",
            program_name()
        );
        Err(refusal(cause, remedy))
    }

    /// Initializes the empty `log` for `engine`. The member applies the entries at its first start.
    ///
    /// # Errors
    /// [`HistoryError`] if `log` is not empty, or if reading or writing fails.
    pub fn write(self, engine: EngineKind, log: impl LogStorage) -> Result<(), HistoryError> {
        let new = NewLog {
            cluster: self.history.info().cluster.clone(),
            node: self.history.own.node,
            engine: engine.name,
            membership: self.membership,
            continuation: Some(self.continuation),
        };
        Restore::of_survivor(self.history, new)?.defer(log)
    }
}

impl<R> fmt::Debug for Conversion<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Conversion")
            .field(&self.continuation)
            .finish()
    }
}

/// Returns the conversion that has created the log of `node`, unless that log has been used since.
///
/// # Errors
/// [`HistoryError`] if the log cannot be read.
pub fn unused_conversion(
    mut log: impl LogStorage,
    cluster: &str,
    node: NodeId,
    engine: EngineKind,
) -> Result<Option<ClusterContinuation>, HistoryError> {
    let recovered = log.attach(&identity(&cluster_name(cluster)?, node, engine.name))?;
    Ok(ClusterContinuation::in_log(&recovered.outline))
}

fn refusal(cause: impl Into<String>, remedy: impl Into<String>) -> HistoryError {
    HistoryError::Unreachable {
        cause: cause.into(),
        ranges: Vec::new(),
        remedy: Some(remedy.into()),
    }
}

/// Checks that `log` is a usable log of the cluster of `own`. Returns the ID of that cluster.
fn check_log<L: LogStorage>(
    log: &UnsafeRecovery<EngineKind, L>,
    own: &UnsafeRecovery<EngineKind, L>,
) -> Result<ClusterId, HistoryError> {
    let origin_of = |mut log: MemberLog<L::Reader>| {
        StoredOrigin::recover(&mut log.summary, log.node).map(|it| it.shared.get().copied())
    };
    let member = log.member_log();
    let node = member.node;
    if is_rolled_back(&member.summary) {
        let cause = format!(
            "the disk of node {node} was rolled back, or its entries conflict with those of a peer"
        );
        return Err(refusal(cause, format!("{START_OLD}, and remove that node")));
    }
    if let Some(stop) = log.stop_record() {
        let cause = format!("node {node} cannot apply the command at {}", stop.position);
        return Err(refusal(
            cause,
            format!("{START_OLD} with a corrected program"),
        ));
    }
    let (Some(origin), Some(own_origin)) = (origin_of(member)?, origin_of(own.member_log())?)
    else {
        let cause = format!("the log of node {node} has no cluster ID");
        let remedy = format!("{START_OLD} with this version, and wait until it has no problems");
        return Err(refusal(cause, remedy));
    };
    if !origin.is_same(&own_origin) {
        let cause = format!(
            "the log of node {node} belongs to another cluster, or to an earlier engine of this cluster"
        );
        return Err(refusal(cause, COPY_AGAIN));
    }
    Ok(origin.id)
}

/// Returns the last membership of `history`. Fails if other voters may still decide entries.
fn settled_members<R: LogReader>(history: &MergedHistory<R>) -> Result<Membership, HistoryError> {
    let memberships = history.memberships()?;
    let last = memberships.last().cloned().unwrap_or_default();
    let committed = history.info().committed;
    let is_settled = |members: &Membership| {
        let has_ended = members.effective_from().is_some_and(|it| it <= committed);
        members.voters() == last.voters() && (!members.is_joint() || has_ended)
    };
    // In Raft, the entry that ends a change exists only once the joint membership is committed.
    let decisive = if history.own.has_holes {
        &memberships[..]
    } else {
        std::slice::from_ref(&last)
    };
    if decisive.iter().all(is_settled) {
        return Ok(last.without_outgoing());
    }
    let remedy = format!("give the logs of all voters, or {START_OLD} and let the change end");
    Err(refusal("a membership change is in progress", remedy))
}

/// Checks that `history` has the log of each voter, on the store that has voted.
fn check_voters<R>(history: &MergedHistory<R>, members: &Membership) -> Result<(), HistoryError> {
    let own = history.own.node;
    if !members.contains(own) {
        let remedy = "run the command on the members, and add this node with an empty directory";
        return Err(refusal(format!("node {own} is not a member"), remedy));
    }
    let mut missing = Vec::new();
    for voter in members.voters() {
        match history.logs().iter().find(|log| log.node == *voter) {
            None => missing.push(*voter),
            Some(log) if members.store(*voter).is_some_and(|it| it != log.store) => {
                let cause = format!("the log of node {voter} is not from the disk that has voted");
                let remedy = format!("copy its current log, or {START_OLD} and replace that node");
                return Err(refusal(cause, remedy));
            }
            Some(_) => {}
        }
    }
    if missing.is_empty() {
        return Ok(());
    }
    let cause = format!(
        "acknowledged writes may be only in the log of {}",
        names(&missing)
    );
    let remedy = format!(
        "name a copy of each voter's log. If a disk is lost, {START_OLD} and remove its node"
    );
    Err(refusal(cause, remedy))
}

/// Checks that this member and all voters can continue their own snapshots. So the first machine
/// refuses a change that another machine could not complete.
fn check_reach<R: LogReader>(
    history: &MergedHistory<R>,
    members: &Membership,
) -> Result<(), HistoryError> {
    let last = history.info().last;
    if last == Index::ZERO {
        let remedy = "start the new engine on empty directories";
        return Err(refusal("the cluster has no entry", remedy));
    }
    let own = &history.own;
    if own.committed > last {
        let cause = format!(
            "the copies lack entry {}, which is committed",
            own.committed
        );
        return Err(refusal(cause, COPY_AGAIN));
    }
    let learner = Some(own).filter(|own| !members.is_voter(own.node));
    let logs = history.logs().iter().chain(learner);
    let lagging = logs.filter(|log| !history.reaches(log)).map(|log| log.node);
    let lagging: Vec<_> = lagging.collect();
    if lagging.is_empty() {
        return Ok(());
    }
    let cause = format!(
        "entries after the snapshot of {} are compacted",
        names(&lagging)
    );
    let remedy = if lagging.iter().any(|node| members.is_voter(*node)) {
        format!("{START_OLD}, let it catch up, and take a snapshot there")
    } else {
        "start this learner on the new engine with an empty directory".to_owned()
    };
    Err(refusal(cause, remedy))
}

/// Returns a digest of everything in `logs` that the merge depends on. An index and a generation
/// identify an entry.
fn fingerprint<'a, R: 'a>(
    logs: impl IntoIterator<Item = &'a MemberLog<R>>,
) -> Result<[u8; 16], Failure> {
    let mut digest = Digesting::new(());
    for log in logs {
        let mut bytes = log.store.0.to_le_bytes().to_vec();
        let runs = log.summary.runs();
        for number in [log.committed.0, log.last.0, runs.len() as u64] {
            bytes.extend(number.to_le_bytes());
        }
        for run in runs {
            bytes.extend(run.first.0.to_le_bytes());
            bytes.extend(run.last.0.to_le_bytes());
            run.generation.encode(&mut bytes);
        }
        digest.write_all(&bytes)?;
    }
    Ok(digest.finish())
}

/// Returns a digest of the entries up to `last` that the member does not know to be committed.
fn tail_digest<R: LogReader>(
    history: &mut MergedHistory<R>,
    last: Index,
) -> Result<[u8; 16], HistoryError> {
    let committed = history.own.committed;
    let until = Until::Position(ChangePosition::after_entry(last));
    let mut digest = Digesting::new(());
    for entries in entries_until(history, committed, until) {
        for entry in entries? {
            let written = digest.write_all(&entry.checksum.to_le_bytes());
            written.map_err(Failure::from)?;
        }
    }
    Ok(digest.finish())
}

fn names(nodes: &[NodeId]) -> String {
    let names: Vec<_> = nodes.iter().map(|node| format!("node {node}")).collect();
    names.join(" or ")
}
