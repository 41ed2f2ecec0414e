//! [`BlockGuard`]: frees the disk blocks of a large snapshot incrementally.
//!
//! A file system that frees a file of several GB at once stalls the log's syncs, especially if it
//! issues discards. Only the latency of real disks is affected, so this module bypasses the
//! `Folder` abstraction: a simulated disk has no real file at the given path.

use std::fs::{self, File};
use std::io::{self, ErrorKind::NotADirectory, ErrorKind::NotFound};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use quorate_durable::internal::LockedFile;

use crate::disk::freeing_stalls_syncs;

/// Number of bytes freed between two syncs.
const STEP_BYTES: u64 = 16 << 20;

/// A shared lock on a snapshot file. Dropping the last guard truncates the file in steps, if the
/// file has no links left. Readers of the snapshot and an operator's hard links are therefore
/// unaffected.
pub(super) struct BlockGuard(LockedFile);

impl BlockGuard {
    /// Locks the file `path`. Returns `None` if the file is missing, is at most one step long, or
    /// is on a file system that gains nothing from steps.
    pub(super) fn acquire(path: &Path) -> io::Result<Option<Self>> {
        match fs::metadata(path) {
            Ok(found) if found.len() > STEP_BYTES && freeing_stalls_syncs(path)? => {}
            Err(error) if !matches!(error.kind(), NotFound | NotADirectory) => return Err(error),
            _ => return Ok(None),
        }
        // The file may be read-only, for example in a copy. The guard then only keeps other guards
        // from truncating the file.
        let file = File::options()
            .read(true)
            .write(true)
            .open(path)
            .or_else(|_| File::open(path))?;
        Ok(Some(Self(LockedFile::shared(file)?)))
    }

    /// Truncates the file in steps, if it has no links left and no other guard exists.
    fn free(&self) -> io::Result<()> {
        let file = self.0.file();
        let found = file.metadata()?;
        if found.nlink() > 0 {
            return Ok(());
        }
        // Fails while another guard exists.
        file.try_lock()?;
        for step in (0..found.len().div_ceil(STEP_BYTES)).rev() {
            file.set_len(step * STEP_BYTES)?;
            // Without a sync, the journal would collect the steps and free them together.
            file.sync_data()?;
        }
        Ok(())
    }
}

impl Drop for BlockGuard {
    fn drop(&mut self) {
        // On failure, the last guard frees the rest, or the kernel does when the file is closed.
        let _ = self.free();
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures::executor::block_on;
    use quorate_consensus_api::{
        Generation, Index, LogStorage, Membership, NodeId, SnapshotMark, SnapshotStorage,
    };

    use super::*;
    use crate::FileLog;

    /// Writes a snapshot larger than one step. Returns its open file, whose length the test can
    /// query after the file is unlinked.
    fn write(snapshots: &dyn SnapshotStorage, directory: &Path, index: u64) -> File {
        let membership = Membership::of_voters([NodeId(1)]).unwrap();
        let mark = SnapshotMark {
            index: Index(index),
            generation: Generation::ZERO,
            membership,
        };
        let mut writer = block_on(snapshots.begin(&mark)).unwrap();
        while writer.len() <= STEP_BYTES {
            block_on(writer.append(Bytes::from(vec![7; 1 << 20]))).unwrap();
        }
        block_on(writer.finish()).unwrap();
        File::open(directory.join(format!("snapshots/{index:016x}.snap"))).unwrap()
    }

    #[test]
    fn replaced_snapshot_without_readers_or_links_is_freed() {
        let directory = tempfile::tempdir().unwrap();
        let (directory, log) = (directory.path(), FileLog::open(directory.path()).unwrap());
        if !freeing_stalls_syncs(directory).unwrap() {
            return eprintln!(
                "skipped: the file system of {} frees files in the background",
                directory.display()
            );
        }
        let snapshots = log.snapshots();
        let len = |file: &File| file.metadata().unwrap().len();

        let unread = write(&*snapshots, directory, 1);
        let read = write(&*snapshots, directory, 2);
        assert_eq!(len(&unread), 0);

        let [first, second] = [(); 2].map(|()| block_on(snapshots.latest()).unwrap().unwrap());
        let linked = write(&*snapshots, directory, 3);
        drop(first);
        assert_eq!(block_on(second.read_at(STEP_BYTES, 1)).unwrap(), [7][..]);
        drop(second);

        fs::hard_link(
            directory.join("snapshots/0000000000000003.snap"),
            directory.join("kept"),
        )
        .unwrap();
        write(&*snapshots, directory, 4);
        assert_eq!(len(&read), 0);
        assert!(len(&linked) > STEP_BYTES);
    }
}
