//! [`restore_until`]: bootstraps a new cluster with the state that a history had at a position or a
//! time.

use std::path::Path;

use quorate_consensus_api::{
    ClusterName, GroupId, Identity, Incarnation, NodeId, StartError, StateMachine, StoreId,
};
use quorate_node::internal::{History, HistoryError, NewLog, Restore, Until, run_on_thread};
use quorate_node::{EngineKind, NewCluster};
use quorate_storage_file::{SharedFileLog, StoppedLog};

use crate::offline::database::DatabaseCopy;
use crate::offline::destination::Destination;
use crate::offline::error::OfflineError;
use crate::offline::new_member::NewMember;
use crate::offline::replaced_log::ReplacedLog;

/// Restores a past state into a data directory, for a program that has the state machine.
///
/// Creates the log of `member` with the state that `history` had at `until`, and returns `machine`
/// with that state. [`Loss`](super::Loss) says what is left out. `machine` must be in its initial
/// state. If the history [needs a database](super::Base::needs_database), open `machine` on a
/// **copy** of that database.
///
/// # Errors
/// [`OfflineError`] with the cause. The files of the log that were created are removed again.
pub async fn restore_until<S: StateMachine>(
    history: impl History + 'static,
    until: Until,
    engine: EngineKind,
    member: &NewMember,
    machine: S,
) -> Result<S, OfflineError> {
    let new = new_log(&history, member, engine)?;
    let member = member.clone();
    on_thread(move || {
        let restore = Restore::new(history, until, new)?;
        let (destination, log) = Destination::open(&member, engine)?;
        let machine = restore.replay(log, machine)?;
        destination.keep();
        Ok(machine)
    })
    .await
}

/// Restores a past state into a data directory, for a tool that lacks the state machine.
///
/// Creates the log of `member` like [`restore_until`], but the member applies the entries at its
/// first start. Pass `database` if the history [needs it](super::Base::needs_database).
///
/// # Errors
/// [`OfflineError`] with the cause. The files that were created are removed again.
pub async fn restore_until_deferred(
    history: impl History + 'static,
    until: Until,
    engine: EngineKind,
    member: &NewMember,
    database: Option<&DatabaseCopy>,
) -> Result<(), OfflineError> {
    let new = new_log(&history, member, engine)?;
    let member = member.clone();
    let database = database.cloned();
    on_thread(move || {
        let restore = Restore::new(history, until, new)?;
        check_database(&restore, database.as_ref())?;
        let (destination, log) = Destination::open(&member, engine)?;
        restore.defer(log)?;
        database
            .as_ref()
            .map_or(Ok(()), DatabaseCopy::run_or_undo)?;
        destination.keep();
        Ok(())
    })
    .await
}

/// Restores a past state into one group of a stopped host, and leaves its other groups unchanged.
///
/// **Removes the log of `group`** from the data directory `host`, and bootstraps the group anew,
/// like [`restore_until_deferred`]. Call it for the host of each of the initial `members`, with the
/// same history. The group gets a new cluster ID, and refuses its old replicas. To restore from the
/// host's own log, open a copy of its directory as the history.
///
/// Never restore a group of partitions: their logs have no common position.
///
/// # Errors
/// [`OfflineError`] with the cause. The old log is removed only after the entries of the history
/// have been read. After a later failure, repeat the call before you start the host.
pub async fn restore_group_until(
    history: impl History + 'static,
    until: Until,
    (host, group): (&Path, GroupId),
    members: &[NodeId],
    database: Option<&DatabaseCopy>,
) -> Result<(), OfflineError> {
    if group == GroupId::ZERO {
        let problem = "keeps its group 0, whose log identifies the host; restore that group into a new cluster";
        return Err(OfflineError::directory(host, problem));
    }
    let host = StoppedLog::locate(host).unwrap_or_else(|| host.to_owned());
    let identity = identity_of(&host)?;
    let cluster = NewCluster {
        name: identity.cluster.to_string(),
        members: members.to_vec(),
    };
    let new = NewLog::new(&cluster, identity.node, identity.engine)?;
    let database = database.cloned();
    on_thread(move || {
        let restore = Restore::new(history, until, new)?;
        check_database(&restore, database.as_ref())?;
        restore.defer(ReplacedLog::new(
            SharedFileLog::open(host)?,
            &identity,
            group,
        )?)?;
        Ok(database
            .as_ref()
            .map_or(Ok(()), DatabaseCopy::run_or_undo)?)
    })
    .await
}

/// Returns the identity of the stopped host in `directory`.
fn identity_of(directory: &Path) -> Result<Identity, OfflineError> {
    let log = StoppedLog::open(directory)?;
    let engine = crate::offline::engine_named(log.engine_name());
    let (Some(cluster), Some(engine)) = (ClusterName::new(log.cluster()), engine) else {
        let problem = "holds a log of an engine that this program was built without";
        return Err(OfflineError::directory(directory, problem));
    };
    Ok(Identity {
        cluster,
        node: log.node(),
        engine: engine.name,
        store: StoreId::default(),
        incarnation: Incarnation::default(),
    })
}

/// Checks the name and the members of the new cluster, and describes the log of `member`.
fn new_log(
    history: &dyn History,
    member: &NewMember,
    engine: EngineKind,
) -> Result<NewLog, OfflineError> {
    if history.info().cluster.as_str() == member.cluster.name {
        return Err(OfflineError::Log(StartError::Log {
            node: member.node,
            problem: "the new cluster needs another name than the old one: its members use the name to reject the old members".to_owned(),
        }));
    }
    Ok(NewLog::new(&member.cluster, member.node, engine.name)?)
}

/// Checks that there is a usable database, if `restore` needs a database.
fn check_database(
    restore: &Restore<impl History>,
    database: Option<&DatabaseCopy>,
) -> Result<(), OfflineError> {
    if database.is_none() && restore.needs_database() {
        let problem =
            "the source holds only the log of a state on disk; name its state directory, too";
        return Err(HistoryError::Source(problem.to_owned()).into());
    }
    database.map_or(Ok(()), DatabaseCopy::check)
}

/// Runs `work` on another thread, because a state machine may block.
async fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, OfflineError> + Send + 'static,
) -> Result<T, OfflineError> {
    run_on_thread(work).await.map_err(HistoryError::State)?
}
