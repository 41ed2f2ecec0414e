//! [`read_backup_state`]: passes the state in a backup to a reader that is no node, such as the
//! partition that adopts it.

use std::io::Read;

use quorate_consensus_api::Failure;
use quorate_replica::internal::SnapshotPrefix;

use crate::recovery::backup::BackupError;
use crate::recovery::backup::format::BackupReader;
use crate::recovery::backup::signature::ServiceSignature;
use crate::recovery::history::backup::{Blocking, Source, StateReader};
use crate::worker::block_on::block_on;

/// Checks that `service` can read `backup`, and calls `read` with the state machine's data. Blocks.
///
/// # Errors
/// [`BackupError::State`] with the error of `read`, or the fault of the backup.
pub fn read_backup_state<T>(
    service: &ServiceSignature,
    backup: Box<dyn Read + Send>,
    read: impl FnOnce(SnapshotPrefix, &mut dyn Read) -> Result<T, Failure>,
) -> Result<T, BackupError> {
    let source: Source = Box::new(Blocking(backup));
    let backup = block_on(BackupReader::open(source))?;
    service.check_reads(&backup.service)?;
    let mut state = StateReader::new(backup, None);
    SnapshotPrefix::read_from(state.backup.info.index, &mut state)
        .and_then(|prefix| read(prefix, &mut state))
        .map_err(|Failure(cause)| BackupError::State {
            found: state.backup.info.service,
            expected: service.name.clone(),
            cause,
        })
}
