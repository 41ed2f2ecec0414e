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
//!
//! A *store* is a node's disk, identified by a random ID. A snapshot's *mark* names its last entry,
//! and the membership as of that entry. A *generation* is a term or a ballot.

use std::cmp::Ordering;
use std::marker::PhantomData;
use std::{fmt, io};

use bytes::Bytes;
use consensus_api::{
    ClusterName, Engine, Entry, Generation, Index, LogReader, LogStorage, LogSummary, Membership,
    NodeId, SnapshotMark, SnapshotReader, SnapshotStorage, StartError, StateMachine, StoreId,
};
use replica::Applier;
use replica::internal::{SharedOrigin, StoredOrigin, without_stores};
use tokio::sync::watch;

use crate::start::builder::check_members;
use crate::start::change_engine::{attach_empty, begin_after_snapshot, identity, refuse};
use crate::start::deferred_replay::{self, Header};
use crate::start::engine_kind::EngineKind;
use crate::start::reconcile::is_checkpoint;
use crate::start::replay::{Replay, entry_gone};
use crate::worker::block_on::{ReadSnapshot, WriteSnapshot, block_on, run_on_thread};
use crate::worker::fallback_runtime::FallbackRuntime;
use crate::worker::restore;

/// The log of a stopped member (the *survivor*), opened for inspection and for comparison with
/// other survivors. Its `Display` output describes the log, and what may be lost if a cluster is
/// bootstrapped from this log alone.
///
/// This type works with any log storage. For a data directory, use `quorate::offline::Survivor`.
#[derive(Debug)]
pub struct UnsafeRecovery<E, L> {
    log: L,
    cluster: ClusterName,
    kind: EngineKind,
    /// The ID of the old cluster, and the digest of its initial state.
    origin: SharedOrigin,
    hard_state: Bytes,
    /// Whether the snapshot only refers to a database, and so does not hold the state.
    needs_database: bool,
    node: NodeId,
    store: StoreId,
    snapshot: Option<SnapshotMark>,
    committed: Index,
    /// The index of the last entry before the first gap.
    last: Index,
    /// The generation of the entry `last`.
    generation: Generation,
    membership: Membership,
    /// The membership before the first entry that a replay applies.
    first_membership: Membership,
    engine: PhantomData<fn() -> E>,
}

/// The name and the initial members of a new cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewCluster {
    /// The cluster's name. It must differ from the old name, so that returning members of the old
    /// cluster are rejected.
    pub name: String,
    /// The initial members, which all start from the same state. Usually there is one, and the
    /// others are added later. With an engine that cannot change its membership, list all members.
    pub members: Vec<NodeId>,
}

/// Bytes per read from the survivor's log.
const READ_BYTES: usize = 1 << 20;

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
    /// Use [`open`](UnsafeRecovery::open), or `quorate::offline::Survivor::open`, which this method
    /// serves. It takes an engine that is selected at run time.
    ///
    /// # Errors
    /// As for [`open`](UnsafeRecovery::open).
    #[doc(hidden)]
    pub async fn open_with_engine(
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
        let origin = StoredOrigin::recover(&mut recovered.outline, node)?.shared;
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
        let first_membership = first_mark
            .map(|mark| mark.membership.clone())
            .unwrap_or_default();
        let membership = match newest_change {
            Some(entry) if entry.index > covered => {
                Membership::decode(&entry.body).map_err(|error| refuse(node, error.to_string()))?
            }
            _ => first_membership.clone(),
        };
        let committed = summary.watermark.min(last).max(covered);
        let store = recovered.store;
        let engine = PhantomData;
        Ok(Self {
            log,
            cluster: name,
            kind,
            origin,
            hard_state,
            needs_database,
            node,
            store,
            snapshot,
            committed,
            last,
            generation,
            membership,
            first_membership,
            engine,
        })
    }

    /// Returns the survivor's store ID, which [`unsafe_bootstrap`](Self::unsafe_bootstrap) requires
    /// as confirmation.
    pub const fn store(&self) -> StoreId {
        self.store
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
        (node, mut new): (NodeId, impl LogStorage),
        loss_accepted_of: StoreId,
        machine: S,
    ) -> Result<S, StartError> {
        let (name, mark) = self.first_mark(new_cluster, node, loss_accepted_of)?;
        let engine = self.kind.name;
        let survivor_log = self.survivor_log();
        let bootstrap = move || {
            block_on(attach_empty(&name, node, engine, &mut new))?;
            let (machine, mark) = survivor_log.replay(machine, &*new.snapshots(), &mark)?;
            block_on(begin_after_snapshot(&mut new, mark))?;
            Ok(machine)
        };
        run_on_thread(bootstrap)
            .await
            .map_err(|failure| refuse(node, failure.0))?
    }

    /// Use `quorate::offline::Survivor::unsafe_bootstrap_deferred`, which this method serves.
    ///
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
    #[doc(hidden)]
    pub async fn unsafe_bootstrap_deferred(
        &self,
        new_cluster: &NewCluster,
        (node, mut new): (NodeId, impl LogStorage),
        loss_accepted_of: StoreId,
    ) -> Result<(), StartError> {
        let (name, mark) = self.first_mark(new_cluster, node, loss_accepted_of)?;
        let engine = self.kind.name;
        let survivor_log = self.survivor_log();
        let bootstrap = move || {
            block_on(attach_empty(&name, node, engine, &mut new))?;
            let (_owner, owned) = watch::channel(());
            let deferred = block_on(new.snapshots().begin(&deferred_replay::mark_of(mark.index)))?;
            let mut copy = WriteSnapshot::new(deferred, owned);
            survivor_log.copy_to(&mut copy)?;
            // The log comes first: a node refuses a log without its snapshot, but would start from
            // a snapshot without a log.
            block_on(begin_after_snapshot(&mut new, mark))?;
            Ok(copy.finish()?)
        };
        run_on_thread(bootstrap)
            .await
            .map_err(|failure| refuse(node, failure.0))?
    }

    /// Checks the arguments of a bootstrap. Returns the new cluster's name, and the mark of its
    /// first snapshot.
    fn first_mark(
        &self,
        new_cluster: &NewCluster,
        node: NodeId,
        loss_accepted_of: StoreId,
    ) -> Result<(ClusterName, SnapshotMark), StartError> {
        self.check(new_cluster, loss_accepted_of)?;
        let membership =
            check_members(node, &new_cluster.members)?.with_member_info_of(&self.addresses());
        // Generation zero is below every generation of the new cluster.
        let mark = SnapshotMark {
            index: self.last,
            generation: Generation::ZERO,
            membership,
        };
        Ok((cluster_name(&new_cluster.name)?, mark))
    }

    fn survivor_log(&self) -> SurvivorLog<L::Reader> {
        SurvivorLog {
            node: self.node,
            origin: self.origin.clone(),
            hard_state: self.hard_state.clone(),
            last: self.last,
            first_membership: self.first_membership.clone(),
            snapshot: self.snapshot.clone(),
            snapshots: self.log.snapshots(),
            reader: self.log.reader(),
        }
    }

    /// Checks the operator's confirmation and the new cluster's name, and that the survivor has
    /// entries.
    fn check(&self, new_cluster: &NewCluster, loss_accepted_of: StoreId) -> Result<(), StartError> {
        if loss_accepted_of != self.store {
            let store = self.store;
            let problem =
                format!("what may be lost was not accepted for its disk, which is store {store}");
            return Err(refuse(self.node, problem));
        }
        if new_cluster.name == self.cluster.as_str() {
            let problem = "the new cluster needs another name than the old one: its members use the name to reject the old members, should they come back";
            return Err(refuse(self.node, problem.to_owned()));
        }
        if self.last == Index::ZERO {
            return Err(refuse(
                self.node,
                "it holds no entry; bootstrap a cluster without it".to_owned(),
            ));
        }
        Ok(())
    }

    /// Returns the old members' addresses without their store IDs, because the new members have new
    /// stores.
    fn addresses(&self) -> Membership {
        without_stores(&self.membership)
    }
}

/// The content of a survivor's log, in a form that can move to another thread.
struct SurvivorLog<R> {
    node: NodeId,
    origin: SharedOrigin,
    hard_state: Bytes,
    last: Index,
    first_membership: Membership,
    snapshot: Option<SnapshotMark>,
    snapshots: Box<dyn SnapshotStorage>,
    reader: R,
}

impl<R: LogReader> SurvivorLog<R> {
    /// Restores the snapshot, replays the log up to the last entry, and saves the state as the
    /// first snapshot of the new cluster. Returns the state and the mark of that snapshot. Blocks.
    fn replay<S: StateMachine>(
        &self,
        machine: S,
        to: &dyn SnapshotStorage,
        first: &SnapshotMark,
    ) -> Result<(S, SnapshotMark), StartError> {
        let applier = Applier::open(machine, self.first_membership.clone());
        let mut applier = applier.map_err(|failure| refuse(self.node, failure.0))?;
        let mut replay = Replay::new(applier.erased_mut(), self.node, self.last, &self.origin)?;
        if let Some(mark) = &self.snapshot {
            restore(
                replay.applier,
                &*self.snapshots,
                mark,
                &FallbackRuntime::not_needed(),
            )
            .map_err(|failure| refuse(self.node, failure.0))?;
        }
        replay.apply(|next| self.entries_from(next))?;
        let saved = replay.save(to, first)?;
        Ok((applier.into_machine(), saved))
    }

    /// Writes the snapshot and the entries as a deferred replay. Blocks.
    fn copy_to(&self, out: &mut WriteSnapshot) -> Result<(), StartError> {
        let not_copied =
            |error: io::Error| refuse(self.node, format!("it cannot be copied: {error}"));
        let snapshot = block_on(self.snapshots.latest())?;
        let header = Header {
            hard_state: self.hard_state.clone(),
            membership: self.first_membership.clone(),
            snapshot: snapshot
                .as_ref()
                .map(|snapshot| (snapshot.mark().clone(), snapshot.len())),
        };
        header.write_to(out).map_err(not_copied)?;
        let mut copied = Index::ZERO;
        if let Some(snapshot) = snapshot {
            io::copy(
                &mut ReadSnapshot::new(&*snapshot, &FallbackRuntime::not_needed()),
                out,
            )
            .map_err(not_copied)?;
            copied = snapshot.mark().index;
        }
        while copied < self.last {
            let entries = self.entries_from(copied.next())?;
            copied = entries
                .last()
                .ok_or_else(|| entry_gone(self.node, copied.next()))?
                .index;
            deferred_replay::write_entries(&entries, out).map_err(not_copied)?;
        }
        Ok(())
    }

    fn entries_from(&self, first: Index) -> Result<Vec<Entry>, StartError> {
        Ok(block_on(
            self.reader.read(first..self.last.next(), READ_BYTES),
        )?)
    }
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

pub(crate) fn cluster_name(cluster: &str) -> Result<ClusterName, StartError> {
    ClusterName::new(cluster).ok_or_else(|| StartError::ClusterName {
        name: cluster.to_owned(),
    })
}

impl<E, L> fmt::Display for UnsafeRecovery<E, L> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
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
