//! Attaches a log: recovers and validates the whole directory first, and only then changes files
//! and starts the writer.

pub(crate) mod set_aside;
mod truncated_view;
pub(crate) mod validation;

use quorate_consensus_api::{Identity, Recovered, StorageError};

use self::validation::Validated;
use crate::config::FileLogConfig;
use crate::disk::Folder;
use crate::format::operation::LogId;
use crate::recovery::lost_tail::LostEntries;
use crate::recovery::{LastSegment, RecoveredLog};
use crate::snapshots;
use crate::write::spare;
use crate::write::writer::{RecoveredSegments, Resources, Writer};

/// Recovers or creates the log and prepares it for writing. The returned [`Recovered`] describes
/// group 0. A directory with several groups is rejected unless `allows_groups` is set.
pub(crate) fn attach(
    resources: Resources,
    config: FileLogConfig,
    identity: &Identity,
    allows_groups: bool,
) -> Result<(Writer, Recovered), StorageError> {
    let directory = resources.directory.clone();
    let Validated {
        store,
        is_substitute,
        recovery,
    } = validation::validate(&directory, identity, config)?;
    let RecoveredLog {
        logs,
        segments,
        spares,
        last,
        warnings,
    } = recovery;
    if logs.is_shared() && !allows_groups {
        return Err(StorageError::DirectoryOfHost {
            path: directory.path().to_owned(),
        });
    }
    resync_tail(&*directory, &last)?;
    // Keep the first spare (a preallocated, unused segment file) if it has the configured size.
    // Remove all other spares.
    let spare_file = match spares.first() {
        Some(seq) => spare::adopt(&*directory, *seq, resources.segment_bytes)?,
        None => None,
    };
    validation::remove_leftovers(&*directory, &spares[usize::from(spare_file.is_some())..])?;
    // The bases stay until the node says which of them it wants.
    let first_base = snapshots::bases::first_usable(&logs.first.summary);
    snapshots::remove_leftovers(&*directory, first_base, &resources.shared)?;
    snapshots::copy_identity(&*directory, identity, store, is_substitute)?;
    // With an unsafe truncation, the operator has accepted the loss.
    let is_accepted = config.confirmed.truncates(store);
    let lost = if is_accepted {
        &LostEntries::NONE
    } else {
        &last.lost
    };
    let notes = &resources.shared.notes;
    // This write follows the removals, which may free the space for it.
    notes.recover(&*directory, store, &logs, lost)?;
    let mut outline = logs.first.summary.clone();
    notes.complete(LogId::FIRST, &mut outline);
    let recovered = Recovered {
        store,
        outline,
        is_substitute,
        warnings,
    };
    *resources.shared.logs() = logs;
    let writer = Writer::start(
        resources,
        RecoveredSegments {
            store,
            segments,
            last,
            spare: spare_file,
        },
    )?;
    Ok((writer, recovered))
}

/// Rewrites and syncs the unconfirmed end of the last segment before the node acts on it.
///
/// A killed process leaves bytes that are readable but not durable. A sync alone is not enough:
/// after a failed sync the kernel may consider the pages clean.
fn resync_tail(directory: &dyn Folder, last: &LastSegment) -> Result<(), StorageError> {
    let LastSegment {
        segment,
        unconfirmed,
        end,
        ..
    } = last;
    let resync_tail = || {
        let file = segment.file(directory)?;
        file.write_at(unconfirmed, end - unconfirmed.len() as u64)?;
        file.sync()?;
        directory.sync()
    };
    resync_tail().map_err(StorageError::io("cannot sync", &segment.path))
}
