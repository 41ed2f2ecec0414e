//! Attaches a log: recovers and validates the whole directory first, and only then changes files and starts the writer.

mod set_aside;
pub(crate) mod validation;

use consensus_api::{Identity, Recovered, StorageError};

use self::validation::Validated;
use crate::config::FileLogConfig;
use crate::disk::Folder;
use crate::recovery::{LastSegment, RecoveredLog};
use crate::snapshots;
use crate::write::spare;
use crate::write::writer::{Found, Resources, Writer};

/// Recovers or creates the log and prepares it for writing. The returned [`Recovered`] describes group 0. A directory with several groups
/// is rejected unless `allows_groups` is set.
pub(crate) fn attach(
    resources: Resources,
    config: FileLogConfig,
    identity: &Identity,
    allows_groups: bool,
) -> Result<(Writer, Recovered), StorageError> {
    let folder = resources.folder.clone();
    let Validated { store, is_substitute, recovery } = validation::validate(&*folder, identity, config)?;
    let RecoveredLog { logs, segments, spares, last, warnings } = recovery;
    if logs.is_shared() && !allows_groups {
        let (found, expected) = ("with several groups".to_owned(), "a single node".to_owned());
        let remedy = "open it with SharedFileLog, and start a Host on it";
        return Err(StorageError::Foreign {
            path: folder.path().to_owned(),
            field: "a host",
            found,
            expected,
            remedy,
        });
    }
    resync_tail(&*folder, &last)?;
    let ready = spares.first().map(|seq| spare::adopt(&*folder, *seq, resources.segment_bytes));
    let ready = ready.transpose()?.flatten();
    validation::remove_leftovers(&*folder, &spares[usize::from(ready.is_some())..])?;
    snapshots::remove_leftovers(&*folder)?;
    snapshots::copy_identity(&*folder, identity, store, is_substitute)?;
    let recovered = Recovered { store, outline: logs.first.summary.clone(), is_substitute, notes: warnings };
    *resources.shared.logs() = logs;
    let writer = Writer::start(resources, Found { store, segments, last, spare: ready })?;
    Ok((writer, recovered))
}

/// Rewrites and syncs the unconfirmed end of the last segment before the node acts on it.
///
/// A killed process leaves bytes that are readable but not durable. A sync alone is not enough: after a failed sync the kernel may
/// consider the pages clean.
fn resync_tail(folder: &dyn Folder, last: &LastSegment) -> Result<(), StorageError> {
    let LastSegment { segment, unconfirmed, end, .. } = last;
    let resync_tail = || {
        let file = segment.file(folder)?;
        file.write_at(unconfirmed, end - unconfirmed.len() as u64)?;
        file.sync()?;
        folder.sync()
    };
    resync_tail().map_err(StorageError::io("cannot sync", &segment.path))
}
