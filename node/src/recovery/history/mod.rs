//! [`History`]: a past state of a cluster, and the entries that followed it.
//!
//! A stopped directory, a backup and an archive are histories. A recovery, a restore and a replay
//! all read a history in the same way: they restore its [`Base`], and apply [`entries_until`] the
//! requested end.

mod adoption;
mod backup;
pub(crate) mod base;
mod commands;
mod entries;
mod error;
mod loss;
mod open_backup;
pub(crate) mod reach;
mod until;
mod wall_times;

use quorate_consensus_api::{ClusterName, Entry, GroupId, Index, LogTime};

pub use self::adoption::read_backup_state;
pub use self::backup::BackupHistory;
pub use self::base::Base;
pub use self::commands::{CommandFinder, LoggedCommand};
pub use self::entries::{EntriesUntil, entries_until};
pub use self::error::HistoryError;
pub use self::loss::Loss;
pub(crate) use self::loss::last_before;
pub use self::open_backup::OpenBackup;
pub use self::until::{ParseUntilError, Until};
pub use self::wall_times::WallTimes;

/// A source of past states of a cluster, and of the entries that followed them. All methods block,
/// and change no file.
pub trait History: Send {
    /// Returns the description of the source.
    fn info(&self) -> &HistoryInfo;

    /// Opens the newest state that `until` [includes](Until::includes).
    ///
    /// # Errors
    /// [`HistoryError::Unreachable`] if all states are too new, or if the source knows that it
    /// lacks entries before `until`.
    fn base(&mut self, until: Until) -> Result<Base, HistoryError>;

    /// Returns consecutive entries from `first` on: about 1 MiB, and at least one entry. Returns no
    /// entry at the end of the history. `first` follows the last base, and usually follows the
    /// entries of the last call.
    ///
    /// # Errors
    /// [`HistoryError::Unreachable`] if the history continues only after a gap or after damage.
    fn entries(&mut self, first: Index) -> Result<Vec<Entry>, HistoryError>;

    /// Returns the faults that the last call of [`base`](Self::base) has worked around.
    fn warnings(&self) -> Vec<String> {
        Vec::new()
    }
}

/// The description of a [`History`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct HistoryInfo {
    /// The name of the cluster.
    pub cluster: ClusterName,
    /// The name of the cluster's engine.
    pub engine: String,
    /// The index of the last entry, or of the last state if no entry follows it.
    pub last: Index,
    /// The highest index that is known to be committed. It is below `last` only in the log of a
    /// member, whose further entries the cluster may have applied or replaced.
    pub committed: Index,
    /// The group on its host, which is 0 for a single node. `None` if the source does not name it.
    pub group: Option<GroupId>,
    /// Whether the source is a backup that was taken without a majority.
    pub is_local: bool,
    /// The history has every write that was acknowledged before this time.
    pub(crate) complete_until: LogTime,
    /// The periods in which log time differed from the wall clocks, although the log has no record
    /// of that.
    pub(crate) clock_faults: Vec<(LogTime, LogTime)>,
    /// The wall times of the entries. `None` if only the entries themselves show them.
    pub(crate) wall_times: Option<WallTimes>,
}

impl HistoryInfo {
    /// Describes a history whose entries up to `last` are all committed.
    pub fn new(cluster: ClusterName, engine: impl Into<String>, last: Index) -> Self {
        Self {
            cluster,
            engine: engine.into(),
            last,
            committed: last,
            group: None,
            is_local: false,
            complete_until: LogTime::ZERO,
            clock_faults: Vec::new(),
            wall_times: None,
        }
    }
}

impl<H: History + ?Sized> History for &mut H {
    fn info(&self) -> &HistoryInfo {
        (**self).info()
    }

    fn base(&mut self, until: Until) -> Result<Base, HistoryError> {
        (**self).base(until)
    }

    fn entries(&mut self, first: Index) -> Result<Vec<Entry>, HistoryError> {
        (**self).entries(first)
    }

    fn warnings(&self) -> Vec<String> {
        (**self).warnings()
    }
}

impl<H: History + ?Sized> History for Box<H> {
    fn info(&self) -> &HistoryInfo {
        (**self).info()
    }

    fn base(&mut self, until: Until) -> Result<Base, HistoryError> {
        (**self).base(until)
    }

    fn entries(&mut self, first: Index) -> Result<Vec<Entry>, HistoryError> {
        (**self).entries(first)
    }

    fn warnings(&self) -> Vec<String> {
        (**self).warnings()
    }
}
