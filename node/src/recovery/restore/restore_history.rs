//! [`Restore`]: initializes the log of a new cluster's member with a past state from a backup, an
//! archive or a stopped node's directory.

use std::io::{self, Write};

use quorate_consensus_api::{
    ChangePosition, ClusterName, EngineName, Generation, Index, LogStorage, Membership, NodeId,
    SnapshotMark, StateMachine,
};
use quorate_replica::Applier;
use quorate_replica::internal::ClusterContinuation;
use tokio::sync::watch;

use crate::recovery::backup::signature::ServiceSignature;
use crate::recovery::history::{Base, History, HistoryError, Until, entries_until};
use crate::recovery::restore::change_engine::{attach_empty, begin_after_snapshot, begin_with};
use crate::recovery::restore::deferred_replay;
use crate::recovery::restore::deferred_replay::Header;
use crate::recovery::restore::replay::{End, Replay};
use crate::recovery::restore::unsafe_recovery::{NewCluster, cluster_name};
use crate::start_checks::{check_members, refuse};
use crate::worker::block_on::{WriteSnapshot, block_on};

/// The identity of a new log: its cluster, its node, its engine and its first membership.
#[derive(Debug)]
pub struct NewLog {
    pub(super) cluster: ClusterName,
    pub(super) node: NodeId,
    pub(super) engine: EngineName,
    pub(super) membership: Membership,
    /// The cluster that the log continues, in a change of engine.
    pub(super) continuation: Option<ClusterContinuation>,
}

impl NewLog {
    /// Describes the log of `node`, an initial member of `cluster`.
    ///
    /// # Errors
    /// [`HistoryError::Log`] if the name or the members are invalid.
    pub fn new(
        cluster: &NewCluster,
        node: NodeId,
        engine: EngineName,
    ) -> Result<Self, HistoryError> {
        Ok(Self {
            membership: check_members(node, &cluster.members)?,
            cluster: cluster_name(&cluster.name)?,
            node,
            engine,
            continuation: None,
        })
    }

    fn attach(&self, log: &mut impl LogStorage) -> Result<(), HistoryError> {
        let attached = attach_empty(&self.cluster, self.node, self.engine, log);
        Ok(block_on(attached)?)
    }

    fn first_mark(self, index: Index) -> SnapshotMark {
        // Generation zero is below every generation of the new cluster.
        SnapshotMark {
            index,
            generation: Generation::ZERO,
            membership: self.membership,
        }
    }
}

/// A restore that is ready to run. All methods block.
#[derive(Debug)]
pub struct Restore<H> {
    /// The source of the state and of the entries.
    history: H,
    /// The snapshot or the initial state at which the replay of entries begins.
    base: Base,
    /// The position at which the replay ends.
    end: End,
    new: NewLog,
}

impl<H: History> Restore<H> {
    /// Prepares the restore of exactly the state at `until`. It reads the entries once, so that a
    /// history that does not reach `until` is refused before anything is written.
    ///
    /// # Errors
    /// [`HistoryError`] if the history does not reach `until`, or has no entry before it.
    pub fn new(mut history: H, until: Until, new: NewLog) -> Result<Self, HistoryError> {
        let base = history.base(until)?;
        let end = End::Before(entries_until(&mut history, base.index(), until).find_end()?);
        if end.last() == Index::ZERO {
            let problem = format!("no entry precedes {until}; bootstrap an empty cluster instead");
            return Err(HistoryError::Source(problem));
        }
        Ok(Self {
            history,
            base,
            end,
            new,
        })
    }

    /// Prepares the recovery of everything that a node holds whose cluster has lost its quorum.
    pub(super) fn of_survivor(mut history: H, new: NewLog) -> Result<Self, HistoryError> {
        Ok(Self {
            base: history.base(Until::End)?,
            end: End::OfLog(history.info().last),
            history,
            new,
        })
    }

    /// Returns whether the history only refers to a database, and so does not hold the state.
    pub const fn needs_database(&self) -> bool {
        self.base.needs_database()
    }

    /// Applies the history to `machine`, and initializes the empty `log` with that state.
    ///
    /// # Errors
    /// [`HistoryError`] if the base is of another service, if `log` is not empty, or if reading,
    /// applying or writing fails.
    pub fn replay<S: StateMachine>(
        self,
        mut log: impl LogStorage,
        machine: S,
    ) -> Result<S, HistoryError> {
        self.base.check_service(&ServiceSignature::of::<S>())?;
        let until = self.until();
        self.new.attach(&mut log)?;
        let mut applier = Applier::open(machine, self.base.membership().clone())?;
        let mut replay = Replay::new(applier.erased_mut(), self.base, self.end, self.new.node)?;
        replay.apply(entries_until(self.history, replay.applied(), until))?;
        let mark = replay.save(&*log.snapshots(), &self.new.first_mark(self.end.last()))?;
        block_on(begin_after_snapshot(&mut log, mark))?;
        Ok(applier.into_machine())
    }

    /// Initializes the empty `log` with the base and the entries, which the node applies at its
    /// first start.
    ///
    /// # Errors
    /// [`HistoryError`] if `log` is not empty, or if reading or writing fails.
    pub fn defer(mut self, mut log: impl LogStorage) -> Result<(), HistoryError> {
        let last = self.end.last();
        self.new.attach(&mut log)?;
        let (_owner, owned) = watch::channel(());
        let deferred = block_on(log.snapshots().begin(&deferred_replay::mark_of(last)))?;
        let mut copy = WriteSnapshot::new(deferred, owned);
        self.copy_to(&mut copy)?;
        // The log comes first: a node refuses a log without its snapshot, but would start from a
        // snapshot without a log.
        let hard_state = self.new.continuation.map(|it| it.hard_state());
        block_on(begin_with(&mut log, self.new.first_mark(last), hard_state))?;
        Ok(copy.finish()?)
    }

    /// Writes the base and the entries for the node to replay at its first start.
    fn copy_to(&mut self, out: &mut dyn Write) -> Result<(), HistoryError> {
        let node = self.new.node;
        let not_copied = |error: io::Error| refuse(node, format!("it cannot be copied: {error}"));
        let until = self.until();
        Header::of(&self.base, self.end)
            .write_to(out)
            .map_err(not_copied)?;
        if let Some(snapshot) = &mut self.base.snapshot {
            io::copy(&mut snapshot.bytes, out).map_err(not_copied)?;
        }
        for entries in entries_until(&mut self.history, self.base.index(), until) {
            deferred_replay::write_entries(&entries?, out).map_err(not_copied)?;
        }
        Ok(())
    }

    const fn until(&self) -> Until {
        Until::Position(match self.end {
            End::OfLog(last) => ChangePosition::after_entry(last),
            End::Before(position) => position,
        })
    }
}
