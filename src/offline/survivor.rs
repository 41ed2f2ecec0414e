//! [`Survivor`]: the data directory of a stopped node, from which a new cluster is bootstrapped
//! after the loss of a majority.

use std::fmt;
use std::path::{Path, PathBuf};

use quorate_consensus_api::{ChangePosition, Entry, GroupId, Index, NodeId, StateMachine, StoreId};
use quorate_node::internal::{
    Base, History, HistoryError, HistoryInfo, Loss, OpenRecoveryInternals, RecoveryInternals, Until,
};
use quorate_node::{EngineKind, UnsafeRecovery};
use quorate_storage_file::StoppedLog;
use quorate_text::printable_path;

use crate::offline::database::DatabaseCopy;
use crate::offline::destination::Destination;
use crate::offline::error::OfflineError;
use crate::offline::files::names_in;
use crate::offline::new_member::NewMember;

/// The log of a stopped node. No file of it is changed, so it may be a copy, or on a read-only
/// disk. Its `Display` output says what the log holds, and what may be lost. [`UnsafeRecovery`]
/// explains the risk. It is also a [`History`], from which a past state can be restored.
#[derive(Debug)]
pub struct Survivor {
    log: UnsafeRecovery<EngineKind, StoppedLog>,
    directory: PathBuf,
    info: HistoryInfo,
    group: Option<GroupId>,
    node: NodeId,
    engine: EngineKind,
    is_copy: bool,
}

impl Survivor {
    /// Opens and inspects the log in `directory`, or in its subdirectory `log`.
    ///
    /// # Errors
    /// [`OfflineError`] if there is no log, if a node uses it, if it is damaged, or if this build
    /// lacks its engine.
    pub async fn open(directory: impl AsRef<Path>) -> Result<Self, OfflineError> {
        Self::open_log(directory.as_ref(), None).await
    }

    /// Opens one group of the stopped host in `directory`, like [`open`](Self::open).
    ///
    /// # Errors
    /// As for [`open`](Self::open), or if the host lacks the group.
    pub async fn open_group(
        directory: impl AsRef<Path>,
        group: GroupId,
    ) -> Result<Self, OfflineError> {
        Self::open_log(directory.as_ref(), Some(group)).await
    }

    async fn open_log(directory: &Path, group: Option<GroupId>) -> Result<Self, OfflineError> {
        names_in(directory)?;
        let Some(directory) = StoppedLog::locate(directory) else {
            return Err(OfflineError::directory(
                directory,
                "holds no log; name the data directory of a stopped node",
            ));
        };
        let mut log = StoppedLog::open(&directory)?;
        if let Some(group) = group {
            log = log.in_group(group);
        }
        let Some(engine) = crate::offline::engine_named(log.engine_name()) else {
            let problem = format!(
                "holds a log of the engine {}, which this program was built without",
                log.engine_name()
            );
            return Err(OfflineError::directory(&directory, problem));
        };
        let cluster = log.cluster().to_owned();
        let node = log.node();
        let is_copy = log.is_copy();
        let log = UnsafeRecovery::open_with_engine(engine, &cluster, node, log).await?;
        let mut info = log.history().info().clone();
        info.group = Some(group.unwrap_or(GroupId::ZERO));
        Ok(Self {
            log,
            directory,
            info,
            group,
            node,
            engine,
            is_copy,
        })
    }

    /// Returns the inspected log, with its store ID, its last index and its membership.
    pub const fn log(&self) -> &UnsafeRecovery<EngineKind, StoppedLog> {
        &self.log
    }

    /// Returns the directory of the log.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Returns the name of the old cluster.
    pub fn cluster(&self) -> &str {
        self.info.cluster.as_str()
    }

    /// Returns the group that [`open_group`](Self::open_group) has selected.
    pub const fn group(&self) -> Option<GroupId> {
        self.group
    }

    /// Returns the survivor's node ID.
    pub const fn node(&self) -> NodeId {
        self.node
    }

    /// Returns the engine of the old cluster, which the new cluster runs too.
    pub const fn engine(&self) -> EngineKind {
        self.engine
    }

    /// Returns whether the directory is a copy of the member's directory.
    pub const fn is_copy(&self) -> bool {
        self.is_copy
    }

    /// Returns what a restore up to `until` leaves out, like [`Loss::of`]. Also refuses an end that
    /// the survivor's database may have passed. Blocks.
    ///
    /// # Errors
    /// [`HistoryError`] with the positions that can be reached.
    pub fn loss(&self, until: Until) -> Result<Loss, HistoryError> {
        let loss = Loss::of(&mut self.log.history(), until);
        if !self.log.needs_database() {
            return loss;
        }
        // A failed transaction is rolled back. Without a failure, the database may hold every
        // entry, because the stored commit index lags.
        let applied = self
            .log
            .stop_record()
            .map_or(self.log.last(), |stop| stop.position.index.prev());
        let earliest = ChangePosition::after_entry(applied);
        let cause = match loss {
            Ok(loss) if loss.from < earliest => {
                format!("the state on disk may have passed {until}, and cannot go back")
            }
            Err(HistoryError::Unreachable { cause, .. }) => cause,
            loss => return loss,
        };
        let end = ChangePosition::after_entry(self.log.last());
        // The end of the log undoes nothing, so it is no remedy.
        let range = (earliest < end).then_some((earliest, end));
        let remedy =
            "restore a backup or an archive, or try another member that has no checkpoint yet";
        Err(HistoryError::Unreachable {
            cause,
            ranges: range.into_iter().collect(),
            remedy: Some(remedy.to_owned()),
        })
    }

    /// Checks the operator's confirmation, which must be the survivor's store ID.
    ///
    /// # Errors
    /// [`OfflineError`] with the survivor's store ID.
    pub fn check_acceptance(&self, loss_accepted_of: &str) -> Result<(), OfflineError> {
        Ok(self.log.check_acceptance(parse_store(loss_accepted_of))?)
    }

    /// Recovers from a lost quorum, for a program that has the state machine.
    ///
    /// Creates the log of `member` with [`UnsafeRecovery::unsafe_bootstrap`]. **This can lose
    /// data.** `loss_accepted_of` is the operator's confirmation: the survivor's store ID, as the
    /// `Display` output shows it.
    ///
    /// # Errors
    /// [`OfflineError`] with the cause. The files of the log that were created are removed again.
    pub async fn unsafe_bootstrap<S: StateMachine>(
        &self,
        member: &NewMember,
        loss_accepted_of: &str,
        machine: S,
    ) -> Result<S, OfflineError> {
        let destination = Destination::begin(&member.directory, None)?;
        destination
            .recover_with(self, member, loss_accepted_of, machine)
            .await
    }

    /// Recovers from a lost quorum, for a tool that lacks the state machine.
    ///
    /// Creates the log of `member` like [`unsafe_bootstrap`](Self::unsafe_bootstrap), but the
    /// member applies the survivor's entries at its first start. A state on disk needs `database`.
    ///
    /// # Errors
    /// [`OfflineError`] with the cause. The files that were created are removed again.
    pub async fn unsafe_bootstrap_deferred(
        &self,
        member: &NewMember,
        loss_accepted_of: &str,
        database: Option<&DatabaseCopy>,
    ) -> Result<(), OfflineError> {
        if database.is_none() && self.log.needs_database() {
            let problem =
                "holds only the log of a state on disk; name the survivor's state directory, too";
            return Err(OfflineError::directory(&self.directory, problem));
        }
        let destination = Destination::begin(&member.directory, database)?;
        destination.recover(self, member, loss_accepted_of).await
    }
}

impl Destination {
    /// Creates the log of `member` with all entries of `survivor`, and returns `machine` with that
    /// state.
    ///
    /// # Errors
    /// [`OfflineError`] with the cause.
    pub async fn recover_with<S: StateMachine>(
        self,
        survivor: &Survivor,
        member: &NewMember,
        loss_accepted_of: &str,
        machine: S,
    ) -> Result<S, OfflineError> {
        let new = (member.node, self.mark.open_log()?);
        let accepted = parse_store(loss_accepted_of);
        let log = &survivor.log;
        let machine = log
            .unsafe_bootstrap(&member.cluster, new, accepted, machine)
            .await?;
        self.finish().map(|()| machine)
    }

    /// Creates the log of `member` with all entries of `survivor`, and without the state machine.
    ///
    /// # Errors
    /// [`OfflineError`] with the cause.
    pub async fn recover(
        self,
        survivor: &Survivor,
        member: &NewMember,
        loss_accepted_of: &str,
    ) -> Result<(), OfflineError> {
        let new = (member.node, self.mark.open_log()?);
        let accepted = parse_store(loss_accepted_of);
        let log = &survivor.log;
        log.unsafe_bootstrap_deferred(&member.cluster, new, accepted)
            .await?;
        self.finish()
    }
}

/// The log's snapshots, and its entries up to the first gap.
impl History for Survivor {
    fn info(&self) -> &HistoryInfo {
        &self.info
    }

    fn base(&mut self, until: Until) -> Result<Base, HistoryError> {
        self.log.history().base(until)
    }

    fn entries(&mut self, first: Index) -> Result<Vec<Entry>, HistoryError> {
        self.log.history().entries(first)
    }
}

/// Parses a store ID. Invalid text yields 0, which no store has.
fn parse_store(text: &str) -> StoreId {
    StoreId(u128::from_str_radix(text.trim(), 16).unwrap_or_default())
}

impl fmt::Display for Survivor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_copy {
            writeln!(
                f,
                "{} is a copy: the member may have written more after it was made. Recover from the original if there is one, and start \
                 no member on the copy.",
                printable_path(&self.directory)
            )?;
        }
        self.log.fmt(f)
    }
}
