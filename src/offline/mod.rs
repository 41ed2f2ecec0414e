//! Recovery on the data directories of stopped nodes: [`restore`] a backup, or bootstrap a new
//! cluster from a [`Survivor`]. [`replay()`] steps through the commands of the past.
//!
//! `quorate restore --into` and `quorate recover` are built on this module, and work for any
//! service. Use it to give a service its own commands, which can check the state with the state
//! machine. The engine is selected at run time. The functions block the thread for file operations,
//! so they are meant for a command-line program, and not for the runtime of a node.
//!
//! # Preparing the first log of a cluster
//!
//! Each function creates the log of an initial member from old data. Start the node afterwards.
//!
//! | need | function |
//! |---|---|
//! | restore a backup into a directory | [`restore`] |
//! | restore it into your own storage | [`restore_backup`](crate::backup::restore_backup) |
//! | restore an operator's upload into a directory | `restore_upload` |
//! | recover from a survivor's directory | [`Survivor::unsafe_bootstrap`] |
//! | recover from it without the state machine | [`Survivor::unsafe_bootstrap_deferred`] |
//! | recover from a survivor in your own storage | [`UnsafeRecovery`](crate::admin::UnsafeRecovery) |
//! | restore the state before a position or a time | [`restore_until`] |
//! | move a stopped cluster to another engine | [`change_member_engine`] |
//!
//! The functions that take the state machine detect an unreadable state, or the backup of another
//! service, before the first start. After a failure, a state machine with its own database may have
//! stored a part of the state, so empty its directory before the next attempt.
//!
//! A function that fills a directory marks it first, and removes the mark last. After an
//! interruption, no node starts in that directory, and the same call completes the work.
//!
//! # Examples
//!
//! ```no_run
//! use quorate::offline::{NewMember, OfflineError, Survivor};
//!
//! # async fn recover(accepted: &str) -> Result<(), OfflineError> {
//! let survivor = Survivor::open("/var/lib/orders").await?;
//! println!("{survivor}"); // the store ID, the last entry, and what may be lost
//! let member = NewMember::new("orders-2", survivor.node(), [], "/var/lib/orders-2");
//! survivor.unsafe_bootstrap_deferred(&member, accepted, None).await?;
//! # Ok(())
//! # }
//! ```

mod database;
pub(crate) mod destination;
mod engine_change;
mod error;
mod files;
pub(crate) mod front_end;
pub(crate) mod group_destination;
mod new_member;
mod replaced_log;
pub(crate) mod replay;
pub(crate) mod replay_commands;
pub(crate) mod source;
mod survivor;
mod until;
#[cfg(feature = "client")]
mod upload;

use quorate_node::internal::OpenBackupInternals;
pub use quorate_node::internal::{
    BackupHistory, Base, History, HistoryError, HistoryInfo, Loss, ParseUntilError, Until,
};
pub use quorate_node::internal::{
    Difference, FailedCommand, Rehearsal, RehearsalReport, Replay, ReplayError, Step,
};
use quorate_node::{EngineKind, OpenBackup};

pub use self::database::DatabaseCopy;
pub use self::engine_change::{EngineChange, change_member_engine};
pub use self::error::OfflineError;
pub use self::new_member::NewMember;
pub use self::replay::{ReplayBuilder, replay};
pub use self::survivor::Survivor;
pub use self::until::restore_until;
#[cfg(feature = "client")]
pub use self::upload::restore_upload;
use crate::StateMachine;

/// The engines of this build.
pub const ENGINES: &[EngineKind] = &[
    #[cfg(feature = "raft")]
    EngineKind::of::<crate::Raft>(),
    #[cfg(feature = "multi-paxos")]
    EngineKind::of::<crate::MultiPaxos>(),
    #[cfg(feature = "paxos")]
    EngineKind::of::<crate::Paxos>(),
];

/// Returns the engine of this build that has this name, in any case.
pub fn engine_named(name: &str) -> Option<EngineKind> {
    ENGINES
        .iter()
        .copied()
        .find(|engine| engine.name.0.eq_ignore_ascii_case(name))
}

/// Restores a backup into a data directory, for a program that has the state machine.
///
/// Creates the log of `member` from a backup, which `machine` must be able to restore. Returns
/// `machine` with the state of the backup.
///
/// # Errors
/// [`OfflineError`] with the fault of the backup or of the directory. The files that were created
/// are removed again. A backup that was [taken without a
/// majority](crate::backup::BackupInfo::is_local) is refused. To accept it, pass its position to
/// [`restore_until`].
pub async fn restore<S: StateMachine>(
    backup: OpenBackup,
    engine: EngineKind,
    member: &NewMember,
    machine: S,
) -> Result<S, OfflineError> {
    restore_until(backup.history(), Until::End, engine, member, machine).await
}
