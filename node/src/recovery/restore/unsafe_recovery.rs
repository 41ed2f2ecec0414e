//! [`UnsafeRecovery`]: bootstraps a new cluster from a surviving member of a cluster that has
//! permanently lost its quorum.
//!
//! **This can lose data.** A majority of stores holds every acknowledged write. A minority may lack
//! some writes, and it is impossible to know which. So nothing here is automatic: the operator
//! first reads the `Display` output of [`UnsafeRecovery`], and accepts the loss by naming the
//! survivor's store.
//!
//! The survivor's log is not changed. Its content becomes a snapshot, from which a *new* cluster
//! with its own name, stores and members starts, as after an engine change. So no promise or later
//! message of the lost members counts. Transports reject nodes of another cluster, and members
//! reject a known node ID with an unknown store.

use std::cmp::Ordering;
use std::fmt;
use std::marker::PhantomData;

use bytes::Bytes;
use quorate_consensus_api::internal::{ROLLBACK_PREFIX, has_conflict};
use quorate_consensus_api::{
    ClusterName, Engine, Generation, Index, LogStorage, LogSummary, Membership, NodeId,
    SnapshotMark, SnapshotReader, StartError, StateMachine, StopRecord, StoreId,
};
use quorate_replica::internal::{StoredOrigin, without_stores};
use quorate_text::printable;

use crate::recovery::history::{History, HistoryError, HistoryInfo};
use crate::recovery::restore::deferred_replay;
use crate::recovery::restore::engine_kind::EngineKind;
use crate::recovery::restore::log_history::LogHistory;
use crate::recovery::restore::merged_history::MemberLog;
use crate::recovery::restore::new_log::{NewCluster, NewLog, cluster_name, identity};
use crate::recovery::restore::restore_history::Restore;
use crate::start_checks::{is_checkpoint, refuse};
use crate::worker::block_on::{block_on, run_on_thread};
use crate::worker::fallback_runtime::FallbackRuntime;

/// The log of a stopped node (the *survivor*), opened for inspection and for comparison with
/// other survivors. Its `Display` output describes the log, and what may be lost if a cluster is
/// bootstrapped from this log alone.
///
/// This type works with any log storage. For a data directory, use `quorate::offline::Survivor`.
#[derive(Debug)]
pub struct UnsafeRecovery<E, L> {
    log: L,
    cluster: ClusterName,
    kind: EngineKind,
    /// The hard state, which holds the ID of the old cluster.
    hard_state: Bytes,
    /// Whether the snapshot only refers to a database, and so does not hold the state.
    needs_database: bool,
    node: NodeId,
    store: StoreId,
    stop_record: Option<StopRecord>,
    committed: Index,
    /// The index of the oldest entry that belongs to the history.
    first: Index,
    /// The index of the last entry before the first gap.
    last: Index,
    /// The generation of the entry `last`.
    generation: Generation,
    membership: Membership,
    /// The membership before the first entry that a replay applies.
    first_membership: Membership,
    /// The summary of the log, without the hard state.
    summary: LogSummary,
    /// The mark of the newest snapshot.
    snapshot: Option<SnapshotMark>,
    engine: PhantomData<fn() -> E>,
}

impl<E: Engine, L: LogStorage> UnsafeRecovery<E, L> {
    /// Opens and inspects the log of `node`, which must be stopped. The log is only read.
    ///
    /// # Errors
    /// [`StartError`] if the log belongs to another node or is damaged, or if its snapshot is
    /// missing.
    pub async fn open(cluster: &str, node: impl Into<NodeId>, log: L) -> Result<Self, StartError> {
        Self::open_for(EngineKind::of::<E>(), cluster, node.into(), log).await
    }
}

impl<L: LogStorage> UnsafeRecovery<EngineKind, L> {
    /// Opens a log like [`open`](UnsafeRecovery::open), with an engine that is selected at run time.
    ///
    /// # Errors
    /// As for [`open`](UnsafeRecovery::open).
    pub(crate) async fn open_with_engine(
        engine: EngineKind,
        cluster: &str,
        node: NodeId,
        log: L,
    ) -> Result<Self, StartError> {
        Self::open_for(engine, cluster, node, log).await
    }
}

impl<E: 'static, L: LogStorage> UnsafeRecovery<E, L> {
    async fn open_for(
        kind: EngineKind,
        cluster: &str,
        node: NodeId,
        log: L,
    ) -> Result<Self, StartError> {
        let name = cluster_name(cluster)?;
        run_on_thread(move || Self::read(kind, name, node, log))
            .await
            .map_err(|failure| refuse(node, failure.0))?
    }

    /// Attaches the log, and determines its last index, its commit index and its membership.
    /// Blocks.
    fn read(
        kind: EngineKind,
        name: ClusterName,
        node: NodeId,
        mut log: L,
    ) -> Result<Self, StartError> {
        let mut recovered = log.attach(&identity(&name, node, kind.name))?;
        let hard_state = recovered.outline.hard_state.clone().unwrap_or_default();
        StoredOrigin::recover(&mut recovered.outline, node)?;
        let newest = block_on(log.snapshots().latest())?;
        let needs_database = match newest.as_deref() {
            Some(newest) => check_snapshot(node, newest)?,
            None => false,
        };
        let snapshot = newest.map(|newest| newest.mark().clone());
        let summary = &recovered.outline;
        let covered = snapshot.as_ref().map_or(Index::ZERO, |mark| mark.index);
        let marked = summary
            .snapshot
            .as_ref()
            .map_or(Index::ZERO, |mark| mark.index);
        if covered < marked.max(summary.compacted) {
            let continues = marked.max(summary.compacted);
            let problem = format!(
                "it continues a snapshot of entry {continues}, but the newest there is of {covered}; restore the snapshot \
                 file, or take another survivor"
            );
            return Err(refuse(node, problem));
        }
        let (last, generation) = last_contiguous(kind, summary, snapshot.as_ref());
        let newest_change = summary
            .memberships()
            .iter()
            .rev()
            .find(|entry| entry.index <= last);
        let first_mark = snapshot.as_ref().or(summary.snapshot.as_ref());
        let first_membership = first_mark.map_or_default(|mark| mark.membership.clone());
        let membership = match newest_change {
            Some(entry) if entry.index > covered => {
                Membership::decode(&entry.body).map_err(|error| refuse(node, error.to_string()))?
            }
            _ => first_membership.clone(),
        };
        let stop_record = log.stop_record().filter(|it| !it.is_outdated(summary));
        let recorded = stop_record.as_ref().map_or(Index::ZERO, |it| it.committed);
        let committed = summary.watermark.max(recorded).min(last).max(covered);
        // Until the log has recorded a received snapshot, its older entries may be uncommitted.
        let before_first = if covered == marked || summary.watermark >= covered {
            summary.compacted
        } else {
            covered
        };
        let store = recovered.store;
        let engine = PhantomData;
        Ok(Self {
            log,
            cluster: name,
            kind,
            hard_state,
            needs_database,
            node,
            store,
            stop_record,
            committed,
            first: before_first.next(),
            last,
            generation,
            membership,
            first_membership,
            summary: recovered.outline,
            snapshot,
            engine,
        })
    }

    /// Returns the survivor's store ID, which [`unsafe_bootstrap`](Self::unsafe_bootstrap) requires
    /// as confirmation.
    pub const fn store(&self) -> StoreId {
        self.store
    }

    /// Returns the index of the oldest entry that the [history](Self::history) can read. It may
    /// precede the snapshot.
    pub(crate) const fn first(&self) -> Index {
        self.first
    }

    /// Returns the index of the survivor's last entry before the first gap.
    pub const fn last(&self) -> Index {
        self.last
    }

    /// Returns the highest index that the survivor knows to be committed. Acknowledged writes may
    /// have higher indexes.
    pub const fn committed(&self) -> Index {
        self.committed
    }

    /// Returns the old cluster's membership according to this log.
    pub const fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Returns whether the log continues the database of a [state on disk](crate::OnDisk), and so
    /// does not hold the whole state.
    pub const fn needs_database(&self) -> bool {
        self.needs_database
    }

    /// Returns the storage of the log.
    pub const fn storage(&self) -> &L {
        &self.log
    }

    /// Returns the position at which the node has stopped and the cause, if its state machine has
    /// failed there.
    pub const fn stop_record(&self) -> Option<&StopRecord> {
        self.stop_record.as_ref()
    }

    /// Returns the log as a history: its snapshots, and its entries up to
    /// [`last`](Self::last). `quorate::offline::Survivor` is the history of a data directory.
    pub fn history(&self) -> impl History + use<E, L> {
        let mut info = HistoryInfo::new(self.cluster.clone(), self.kind.name.0, self.last);
        info.committed = self.committed;
        let snapshots = self.log.snapshots();
        let mut bases = snapshots.bases();
        bases.retain(|base| {
            let first = base.next();
            !self.needs_database
                && first >= self.first
                && self.summary.first_hole(first) > self.last
        });
        LogHistory {
            bases,
            info,
            hard_state: self.hard_state.clone(),
            first_membership: self.first_membership.clone(),
            needs_database: self.needs_database,
            snapshots,
            reader: self.log.reader(),
        }
    }

    /// Returns the log as an input of a merge.
    pub(super) fn member_log(&self) -> MemberLog<L::Reader> {
        let mut summary = self.summary.clone();
        summary.hard_state = Some(self.hard_state.clone());
        // Only the log has the store IDs as of a cluster's first snapshot.
        let marks = [&self.snapshot, &self.summary.snapshot]
            .into_iter()
            .flatten();
        let snapshot = marks.max_by_key(|mark| mark.index);
        MemberLog {
            node: self.node,
            store: self.store,
            summary,
            snapshot: snapshot.cloned().unwrap_or_default(),
            first: self.first,
            committed: self.committed,
            last: self.last,
            generation: self.generation,
            has_holes: self.kind.capabilities.holes,
            reader: self.log.reader(),
        }
    }

    /// Compares two survivors. Returns `Greater` if this survivor is more up to date, and so is the
    /// better choice.
    ///
    /// With a single leader, the log whose last entry has the higher generation (term) wins, and
    /// then the longer log, as in an election (Ongaro and Ousterhout 2014, section 5.4.1). If each
    /// slot is decided independently, the longer log wins.
    pub fn compare(&self, other: &Self) -> Ordering {
        let rank = |survivor: &Self| {
            (
                if self.kind.capabilities.holes {
                    Generation::ZERO
                } else {
                    survivor.generation
                },
                survivor.last,
            )
        };
        rank(self).cmp(&rank(other))
    }

    /// Recovers from a lost quorum into any log storage.
    ///
    /// Initializes the log of `node`, an initial member of a new cluster, with all entries of this
    /// survivor. **This can lose data**: the survivor's `Display` output says what may be lost.
    /// Call it once for each initial member, with the same survivor. `machine` must be in its
    /// initial state, and is returned with the survivor's state. For an [`OnDisk`](crate::OnDisk),
    /// open a **copy** of the survivor's directory, because the log alone does not hold that state.
    ///
    /// `loss_accepted_of` must be [the survivor's store ID](Self::store). It confirms that the
    /// operator has inspected this log, and prevents a script from recovering another log by
    /// accident.
    ///
    /// # Errors
    /// [`StartError`] if the store ID differs, if the new cluster has the old name or invalid
    /// members, if the new log is not empty, or if reading, applying or writing fails. The
    /// survivor's log is unchanged, so you can retry with another directory.
    pub async fn unsafe_bootstrap<S: StateMachine>(
        &self,
        new_cluster: &NewCluster,
        (node, log): (NodeId, impl LogStorage),
        loss_accepted_of: StoreId,
        machine: S,
    ) -> Result<S, StartError> {
        let new = self.new_log(new_cluster, node, loss_accepted_of)?;
        let history = self.history();
        on_thread(node, move || {
            Restore::of_survivor(history, new)?.replay(log, machine)
        })
        .await
    }

    /// Initializes the log of `node` like [`unsafe_bootstrap`](Self::unsafe_bootstrap), but without
    /// the state machine. The new log holds the survivor's snapshot and entries, and the node
    /// applies them at its first start. Start a state on disk with a **copy** of the survivor's
    /// directory.
    ///
    /// The new storage must replace a snapshot by a later snapshot of the same index with another
    /// mark, as `FileLog` does.
    ///
    /// # Errors
    /// As for [`unsafe_bootstrap`](Self::unsafe_bootstrap).
    pub(crate) async fn unsafe_bootstrap_deferred(
        &self,
        new_cluster: &NewCluster,
        (node, log): (NodeId, impl LogStorage),
        loss_accepted_of: StoreId,
    ) -> Result<(), StartError> {
        let new = self.new_log(new_cluster, node, loss_accepted_of)?;
        let history = self.history();
        on_thread(node, move || Restore::of_survivor(history, new)?.defer(log)).await
    }

    /// Checks the arguments of a bootstrap, and describes the new log.
    fn new_log(
        &self,
        new_cluster: &NewCluster,
        node: NodeId,
        loss_accepted_of: StoreId,
    ) -> Result<NewLog, StartError> {
        self.check_acceptance(loss_accepted_of)?;
        if self.last == Index::ZERO {
            let problem = "it holds no entry; bootstrap a cluster without it";
            return Err(refuse(self.node, problem.to_owned()));
        }
        let mut new =
            NewLog::new(new_cluster, node, self.kind.name)?.succeeding(self.cluster.as_str())?;
        // The new members keep the old addresses, but have new stores.
        let addresses = without_stores(&self.membership);
        new.membership = new.membership.with_member_info_of(&addresses);
        Ok(new)
    }

    /// Checks the operator's confirmation, which must be the survivor's store ID.
    ///
    /// # Errors
    /// [`StartError`] with the survivor's store ID.
    pub(crate) fn check_acceptance(&self, loss_accepted_of: StoreId) -> Result<(), StartError> {
        if loss_accepted_of == self.store {
            return Ok(());
        }
        let store = self.store;
        let problem =
            format!("what may be lost was not accepted for its disk, which is store {store}");
        Err(refuse(self.node, problem))
    }
}

/// Runs the blocking part of a bootstrap of `node` on another thread.
async fn on_thread<T: Send + 'static>(
    node: NodeId,
    work: impl FnOnce() -> Result<T, HistoryError> + Send + 'static,
) -> Result<T, StartError> {
    let done = run_on_thread(work).await;
    done.map_err(|failure| refuse(node, failure.0))?
        .map_err(|error| error.into_start_error(node))
}

/// Checks that a cluster can begin with a survivor's snapshot. Returns whether the snapshot only
/// refers to a database. Blocks.
fn check_snapshot(node: NodeId, snapshot: &dyn SnapshotReader) -> Result<bool, StartError> {
    if deferred_replay::is_deferred(snapshot, &FallbackRuntime::not_needed()) {
        let problem = "it was recovered, and has not run since; start it, or recover from the same survivor again";
        return Err(refuse(node, problem.to_owned()));
    }
    is_checkpoint(snapshot, node, &FallbackRuntime::not_needed())
}

/// Returns the index and the generation of the last entry after the snapshot and before the first
/// gap.
fn last_contiguous(
    engine: EngineKind,
    summary: &LogSummary,
    snapshot: Option<&SnapshotMark>,
) -> (Index, Generation) {
    let mark = snapshot.cloned().unwrap_or_default();
    // If the node stopped before its log was adapted to a newer snapshot, entries of a divergent
    // history may follow. Ignore them.
    let continues = engine.capabilities.holes
        || mark.index == Index::ZERO
        || summary.generation_at(mark.index) == Some(mark.generation);
    let last = if continues {
        summary.first_hole(mark.index.next()).prev()
    } else {
        mark.index
    };
    (last, summary.generation_at(last).unwrap_or(mark.generation))
}

impl<E, L> UnsafeRecovery<E, L> {
    /// Writes the lines that describe the log, without the possible loss.
    ///
    /// # Errors
    /// The error of `f`.
    pub(crate) fn describe(&self, f: &mut dyn fmt::Write) -> fmt::Result {
        let Self {
            cluster,
            node,
            store,
            committed,
            last,
            generation,
            ..
        } = self;
        let voters = self
            .membership
            .voters()
            .iter()
            .map(NodeId::to_string)
            .collect::<Vec<_>>()
            .join(", ");
        let cluster = printable(cluster.as_str());
        writeln!(
            f,
            "node {node} of cluster {cluster} (engine {}, store {store})",
            self.kind.name
        )?;
        writeln!(
            f,
            "holds every entry up to {last}, the last of generation {generation}"
        )?;
        writeln!(
            f,
            "knows to be committed: every entry up to {committed}; voters: {voters}"
        )?;
        if has_conflict(&self.hard_state) {
            writeln!(
                f,
                "has a conflict mark: another member has committed other entries, which a recovery from this one drops"
            )?;
        } else if self.hard_state.starts_with(ROLLBACK_PREFIX) {
            writeln!(
                f,
                "has a rollback mark: its disk was rolled back, and another member has seen a later state; prefer that member"
            )?;
        }
        match &self.stop_record {
            Some(stop) => writeln!(
                f,
                "has stopped at position {}: {}",
                stop.position,
                printable(&stop.cause)
            ),
            None => Ok(()),
        }
    }
}

impl<E, L> fmt::Display for UnsafeRecovery<E, L> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            cluster,
            committed,
            last,
            ..
        } = self;
        let cluster = printable(cluster.as_str());
        self.describe(f)?;
        writeln!(f, "If a cluster is bootstrapped from it alone:")?;
        writeln!(
            f,
            "* every write that was answered and is not among these entries is lost, and it is unknown"
        )?;
        writeln!(
            f,
            "  how many there are; a client that repeats one in its session has it applied again;"
        )?;
        if committed < last {
            writeln!(
                f,
                "* entries {} to {last} take effect, though some may never have been",
                committed.next()
            )?;
            writeln!(
                f,
                "  answered, or were replaced by others on the disks that are lost;"
            )?;
        }
        writeln!(
            f,
            "* the other members of {cluster} must never run again: the new cluster refuses them, but"
        )?;
        write!(
            f,
            "  a majority of them would continue to serve clients, beside the new cluster."
        )
    }
}
