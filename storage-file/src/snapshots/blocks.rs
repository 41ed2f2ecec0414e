//! [`Blocks`]: frees the space of a large snapshot in steps.
//!
//! A file system that frees a file of some GB at once holds up the syncs of the log meanwhile, above all if it passes discards on to its
//! disk. This concerns only the time that real disks take, so it bypasses the file layer: a simulated disk has no file at such a path.

use std::fs::{self, File};
use std::io::{self, ErrorKind::NotADirectory, ErrorKind::NotFound};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::disk::frees_in_place;

/// So much is freed between two syncs.
const STEP_BYTES: u64 = 16 << 20;

/// A claim on the blocks of a file. Dropping the last one frees them, if the file has no name left. So neither a reader of the
/// snapshot nor an operator's hard link to it loses anything.
pub(super) struct Blocks(File);

impl Blocks {
    /// `None` if there is no such file, if one step frees it, or if its file system gains nothing by steps.
    pub(super) fn claim(path: &Path) -> io::Result<Option<Self>> {
        match fs::metadata(path) {
            Ok(found) if found.len() > STEP_BYTES && frees_in_place(path)? => {}
            Err(error) if !matches!(error.kind(), NotFound | NotADirectory) => return Err(error),
            _ => return Ok(None),
        }
        // A snapshot may be read-only, such as in a copy. Then the claim only protects it.
        let file = File::options().read(true).write(true).open(path).or_else(|_| File::open(path))?;
        file.try_lock_shared()?;
        Ok(Some(Self(file)))
    }

    fn free(&self) -> io::Result<()> {
        let found = self.0.metadata()?;
        if found.nlink() > 0 {
            return Ok(());
        }
        // Fails while there is another claim.
        self.0.try_lock()?;
        for step in (0..found.len().div_ceil(STEP_BYTES)).rev() {
            self.0.set_len(step * STEP_BYTES)?;
            // Otherwise a journal collects the steps, and frees them together.
            self.0.sync_data()?;
        }
        Ok(())
    }
}

impl Drop for Blocks {
    fn drop(&mut self) {
        // What is left is freed by the last claim, or by the system when the file is closed.
        let _ = self.free();
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use consensus_api::{Generation, Index, LogStorage, Membership, NodeId, SnapshotMark, SnapshotStorage};
    use futures::executor::block_on;

    use super::*;
    use crate::FileLog;

    /// Writes a snapshot that takes more than one step. Returns its file, by which the test sees its length even without a name.
    fn write(snapshots: &dyn SnapshotStorage, folder: &Path, index: u64) -> File {
        let membership = Membership::of_voters([NodeId(1)]).unwrap();
        let mark = SnapshotMark { index: Index(index), generation: Generation::ZERO, membership };
        let mut writer = block_on(snapshots.begin(&mark)).unwrap();
        while writer.len() <= STEP_BYTES {
            block_on(writer.append(Bytes::from(vec![7; 1 << 20]))).unwrap();
        }
        block_on(writer.finish()).unwrap();
        File::open(folder.join(format!("snapshots/{index:016x}.snap"))).unwrap()
    }

    #[test]
    fn a_replaced_snapshot_is_freed_once_it_has_neither_a_reader_nor_a_name() {
        let folder = tempfile::tempdir().unwrap();
        let (folder, log) = (folder.path(), FileLog::open(folder.path()).unwrap());
        if !frees_in_place(folder).unwrap() {
            return eprintln!("skipped: the file system of {} frees files by itself", folder.display());
        }
        let snapshots = log.snapshots();
        let len = |file: &File| file.metadata().unwrap().len();

        let (unread, read) = (write(&*snapshots, folder, 1), write(&*snapshots, folder, 2));
        assert_eq!(len(&unread), 0);

        let [first, second] = [(); 2].map(|()| block_on(snapshots.latest()).unwrap().unwrap());
        let linked = write(&*snapshots, folder, 3);
        drop(first);
        assert_eq!(block_on(second.read_at(STEP_BYTES, 1)).unwrap(), [7][..]);
        drop(second);

        fs::hard_link(folder.join("snapshots/0000000000000003.snap"), folder.join("kept")).unwrap();
        write(&*snapshots, folder, 4);
        assert_eq!(len(&read), 0);
        assert!(len(&linked) > STEP_BYTES);
    }
}
