//! [`copy_snapshot`]: begins a new log with the unchanged bytes of a snapshot.
//!
//! Initial members that copy the same bytes match, even if their state machine writes equal states
//! differently.

use std::io::{self, Read, Write};

use quorate_consensus_api::{Failure, Index, LogStorage, StorageError};
use quorate_replica::internal::AnyApplier;
use tokio::sync::watch;

use crate::recovery::backup::BackupError;
use crate::recovery::history::HistoryError;
use crate::recovery::restore::new_log::{NewLog, SourceEnd};
use crate::worker::block_on::{WriteSnapshot, block_on};

/// Initializes the empty `log` with the snapshot `from`, which ends at `index`. Meanwhile restores
/// it into `applier`. The log stays incomplete unless all of that succeeds. Blocks.
pub(super) fn copy_snapshot(
    from: &mut dyn Read,
    (index, end): (Index, SourceEnd),
    new: &NewLog,
    mut log: impl LogStorage,
    applier: Option<&mut AnyApplier>,
) -> Result<(), HistoryError> {
    new.attach(&mut log)?;
    let mark = new.first_mark(index);
    let (_owner, owned) = watch::channel(());
    let mut copying = CopyingReader {
        from,
        to: WriteSnapshot::new(block_on(log.snapshots().begin(&mark))?, owned),
        failed: None,
    };
    let restored = applier.map_or(Ok(()), |applier| applier.restore(mark, &mut copying));
    // The state machine may stop reading before the last checksum.
    let drained =
        restored.and_then(|()| io::copy(&mut copying, &mut io::sink()).map_err(Failure::from));
    copying.failed.map_or(Ok(()), Err)?;
    drained?;
    copying.to.finish()?;
    Ok(new.begin(&mut log, index, end)?)
}

/// A reader that also writes its bytes to a snapshot.
struct CopyingReader<'a> {
    from: &'a mut dyn Read,
    to: WriteSnapshot,
    /// The first error, which the state machine sees only as an I/O error.
    failed: Option<HistoryError>,
}

impl Read for CopyingReader<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let read = self.from.read(out);
        let copied = read.and_then(|len| self.to.write_all(&out[..len]).map(|()| len));
        copied.map_err(|error| io::Error::other(self.failed.get_or_insert(cause(error)).clone()))
    }
}

/// Returns the typed error that a reader or a writer has wrapped in `error`.
pub(super) fn cause(error: io::Error) -> HistoryError {
    match error.downcast::<BackupError>() {
        Ok(error) => error.into(),
        Err(error) => match error.downcast::<StorageError>() {
            Ok(error) => error.into(),
            Err(error) => HistoryError::Source(error.to_string()),
        },
    }
}
