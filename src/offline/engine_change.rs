//! [`change_member_engine`]: changes the engine in the data directory of a stopped node.
//!
//! `node/src/recovery/restore/conversion.rs` explains why no acknowledged write is lost.

use std::path::{Path, PathBuf};

use quorate_consensus_api::{Index, Membership, NodeId, StartError};
use quorate_node::EngineKind;
use quorate_node::internal::{ClusterContinuation, Conversion, unused_conversion};
use quorate_storage_file::internal::LogReplacement;
use quorate_storage_file::{FileLog, StoppedLog};
use quorate_text::program_name;

use crate::offline::error::OfflineError;
use crate::offline::files::names_in;
use crate::offline::survivor::Survivor;

/// The result of [`change_member_engine`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct EngineChange {
    /// The name of the cluster.
    pub cluster: String,
    /// The ID of this member.
    pub node: NodeId,
    /// The members of the cluster.
    pub members: Membership,
    /// The index of the last entry of the old engine.
    pub last: Index,
    /// A digest of the voters' logs. The cluster serves only if all voters have the same digest.
    pub fingerprint: u128,
    /// The directory with the member's old log, which can be deleted once the cluster serves.
    pub old_log: PathBuf,
}

/// Changes the engine of the member in `directory`, which holds its log or has it in the
/// subdirectory `log`. Stop all members first, and call this function on each member.
///
/// `copies` are copies of the other voters' directories, which are only read. The cluster keeps its
/// name, its ID, its members and every acknowledged write. A state on disk stays in its directory.
/// The new engine serves once all voters have started with it.
///
/// Until then, the call can be repeated: after an interruption, with newer copies, or with another
/// engine, including the old engine. A learner that has already started with an outdated copy needs
/// an empty directory instead.
///
/// # Errors
/// [`OfflineError`] with the cause and the remedy. The member keeps its log, or else refuses to
/// start until the call is repeated.
pub async fn change_member_engine(
    directory: &Path,
    copies: &[PathBuf],
    engine: EngineKind,
) -> Result<EngineChange, OfflineError> {
    let directory = locate(directory)?;
    let replacement = LogReplacement::begin(&directory)?;
    let current = StoppedLog::open(&directory)?;
    if current.is_copy() {
        let problem = format!(
            "is a copy; name the member's own directory first. If you have moved that directory, run `{} log accept-moved` on it",
            program_name()
        );
        return Err(OfflineError::directory(&directory, problem));
    }
    let has_engine = current.engine_name() == engine.name.0;
    drop(current);
    let old_log = LogReplacement::old_log(&directory);
    let earlier = earlier_change(&directory)?;
    let own = match earlier {
        Some(_) => open(&old_log).await?,
        None if has_engine && !copies.iter().any(|copy| is_changing(copy)) => {
            let problem = format!(
                "already has the engine {}; start the member. To undo the change of another member, name a new copy of its directory",
                engine.name
            );
            return Err(OfflineError::directory(&directory, problem));
        }
        None => open(&directory).await?,
    };
    let mut others = Vec::new();
    for copy in copies {
        others.push(open_copy(copy, &own).await?);
    }
    let logs: Vec<_> = others.iter().map(Survivor::log).collect();
    let mut conversion = Conversion::new(own.log(), &logs)?;
    let continuation = *conversion.continuation();
    let change = EngineChange {
        cluster: own.cluster().to_owned(),
        node: own.node(),
        members: conversion.membership().clone(),
        last: continuation.last,
        fingerprint: u128::from_be_bytes(continuation.fingerprint),
        old_log,
    };
    match earlier {
        // The other voters may have recorded the store of the current log.
        Some(earlier) if earlier == continuation && has_engine => return Ok(change),
        Some(earlier) => {
            check_not_bootstrapped(copies, &own, &change.members)?;
            conversion.check_extends(&earlier)?;
        }
        None => replacement.remove_old_log()?,
    }
    conversion.write(engine, FileLog::open(replacement.new_log())?)?;
    replacement.commit()?;
    Ok(change)
}

fn locate(directory: &Path) -> Result<PathBuf, OfflineError> {
    names_in(directory)?;
    let problem = "holds no log; name the data directory of a member";
    StoppedLog::locate(directory).ok_or_else(|| OfflineError::directory(directory, problem))
}

/// Returns the change that has created the log in `directory`, if that change can be repeated.
fn earlier_change(directory: &Path) -> Result<Option<ClusterContinuation>, OfflineError> {
    if !LogReplacement::old_log(directory).exists() {
        return Ok(None);
    }
    let log = StoppedLog::open(directory)?;
    let Some(engine) = crate::offline::engine_named(log.engine_name()) else {
        return Ok(None);
    };
    let cluster = log.cluster().to_owned();
    let node = log.node();
    Ok(unused_conversion(log, &cluster, node, engine)?)
}

/// Returns whether the member in `directory` is in the middle of a change of engine.
fn is_changing(directory: &Path) -> bool {
    let earlier = locate(directory).and_then(|log| earlier_change(&log));
    earlier.is_ok_and(|earlier| earlier.is_some())
}

/// Fails if another voter has ended the bootstrap of the new engine. That voter has recorded the
/// store of this voter's current log, which therefore must not be replaced.
fn check_not_bootstrapped(
    copies: &[PathBuf],
    own: &Survivor,
    members: &Membership,
) -> Result<(), OfflineError> {
    for copy in copies {
        let log = StoppedLog::open(locate(copy)?)?;
        let are_voters = members.is_voter(own.node()) && members.is_voter(log.node());
        if are_voters && log.engine_name() != own.engine().name.0 && !is_changing(copy) {
            let problem = format!(
                "has already started with the engine {}; start all members with that engine, and then change the engine again",
                log.engine_name()
            );
            return Err(OfflineError::directory(copy, problem));
        }
    }
    Ok(())
}

/// Opens the copy of another member's log. If that member had already changed its engine when the
/// copy was made, opens its old log.
async fn open_copy(copy: &Path, own: &Survivor) -> Result<Survivor, OfflineError> {
    let directory = locate(copy)?;
    let old_log = LogReplacement::old_log(&directory);
    let engine = StoppedLog::open(&directory)?.engine_name().to_owned();
    let has_other_engine = engine != own.engine().name.0;
    let has_changed = old_log.exists() && (has_other_engine || is_changing(&directory));
    let other = open(if has_changed { &old_log } else { &directory }).await?;
    if (other.cluster(), other.engine()) == (own.cluster(), own.engine()) {
        return Ok(other);
    }
    let problem = format!(
        "belongs to cluster {} on {engine}, not to {} on {}; name copies of this cluster's logs. A new member needs only an empty directory and the cluster's engine",
        other.cluster(),
        own.cluster(),
        own.engine().name
    );
    Err(OfflineError::directory(copy, problem))
}

async fn open(directory: &Path) -> Result<Survivor, OfflineError> {
    Survivor::open(directory).await.map_err(|error| match &error {
        OfflineError::Log(StartError::Storage(quorate_consensus_api::StorageError::DirectoryOfHost { .. })) =>
        {
            let problem = "belongs to a host with several groups, whose engine cannot be changed in place; restore a backup on the new engine, for partitions with the command `partitions restore`";
            OfflineError::directory(directory, problem)
        }
        _ => error,
    })
}
