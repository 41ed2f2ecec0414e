//! [`Unwritten`]: the entries that an archiver has read, and writes in the background while it
//! reads further entries.

use std::collections::VecDeque;
use std::sync::Arc;

use quorate_consensus_api::{ClusterId, Entry, GroupId};
use quorate_node::internal::{ArchiveTail, ArchiveWriter, EntryFile};
use tokio::task::JoinSet;

use crate::archive::directory::Directory;

/// Number of files of about 4 MiB at which the archiver stops reading.
const FILES_MAX: usize = 8;

/// The result of a write.
#[derive(Default, Debug)]
pub(super) struct Written {
    /// The end of the last file that is durable now.
    pub(super) tail: Option<ArchiveTail>,
    /// The number of durable files, and their weight.
    files: usize,
    pub(super) weight: u64,
    /// The reason why the next file is not written. It stays queued.
    pub(super) fault: Option<String>,
}

/// A queue of consecutive files. One write at a time takes files from its front, so no file is
/// durable before its predecessor.
#[derive(Debug)]
pub(super) struct Unwritten {
    cluster: ClusterId,
    group: GroupId,
    files: VecDeque<Arc<EntryFile>>,
    /// The number of files that `write` has. They take no further entry.
    in_flight: usize,
    write: JoinSet<Result<Written, String>>,
}

impl Unwritten {
    pub(super) fn new(cluster: ClusterId, group: GroupId) -> Self {
        Self {
            cluster,
            group,
            files: VecDeque::new(),
            in_flight: 0,
            write: JoinSet::new(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    pub(super) fn has_room(&self) -> bool {
        self.files.len() < FILES_MAX
    }

    pub(super) const fn is_writing(&self) -> bool {
        self.in_flight > 0
    }

    /// Appends the `entries` that continue `tail`, and returns the new tail.
    pub(super) fn extend(&mut self, mut tail: ArchiveTail, entries: Vec<Entry>) -> ArchiveTail {
        for entry in entries {
            if entry.index != tail.index.next() {
                break;
            }
            let is_open = self.files.len() > self.in_flight;
            let open = self.files.pop_back_if(|file| is_open && !file.is_full());
            let new = || Arc::new(EntryFile::after(self.cluster, self.group, tail));
            let mut file = open.unwrap_or_else(new);
            Arc::make_mut(&mut file).push(entry);
            tail = file.tail();
            self.files.push_back(file);
        }
        tail
    }

    /// Begins to write the full files, or with `takes_all` every file, unless a write is in flight.
    /// The files leave room for a base of `base_bytes`. Returns whether a write has begun.
    pub(super) fn begin_write(
        &mut self,
        directory: &Directory,
        takes_all: bool,
        is_staged: bool,
        base_bytes: u64,
    ) -> bool {
        if self.is_writing() {
            return false;
        }
        let is_open = self.files.back().is_some_and(|file| !file.is_full());
        self.in_flight = self.files.len() - usize::from(is_open && !takes_all);
        if !self.is_writing() {
            return false;
        }
        let files: Vec<_> = self.files.range(..self.in_flight).cloned().collect();
        let cluster = self.cluster;
        let write = move |writer: &ArchiveWriter| {
            let mut written = Written::default();
            let result = files.iter().try_for_each(|file| {
                writer.check_room_for_base(file, base_bytes)?;
                written.weight += writer.write_entries(cluster, file, is_staged)?;
                written.files += 1;
                written.tail = Some(file.tail());
                Ok(())
            });
            written.fault = result.err();
            Ok(written)
        };
        let directory = directory.clone();
        self.write.spawn(async move { directory.run(write).await });
        true
    }

    /// Waits for the write in flight, if there is one. The future may be dropped.
    pub(super) async fn finish_write(&mut self) -> Option<Written> {
        let joined = self.write.join_next().await?;
        let result = joined.unwrap_or_else(|error| Err(error.to_string()));
        let written = result.unwrap_or_else(|fault| Written {
            fault: Some(fault),
            ..Written::default()
        });
        self.files.drain(..written.files);
        self.in_flight = 0;
        Some(written)
    }

    /// Drops the files that no write has.
    pub(super) fn clear(&mut self) {
        self.files.truncate(self.in_flight);
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_consensus_api::{EntryKind, Index, LogTime, ProposalId};

    use super::*;

    /// The runtime has one thread, so the write does not run before `finish_write`.
    #[tokio::test]
    async fn queue_takes_bounded_entries_while_it_writes() {
        let root = tempfile::tempdir().unwrap();
        let directory = Directory::open(root.path().to_owned()).await.unwrap();
        let mut queue = Unwritten::new(ClusterId([1; 16]), GroupId::ZERO);
        let new = |body| {
            Entry::new(
                EntryKind::Digest,
                0,
                ProposalId::default(),
                LogTime(1),
                body,
            )
        };
        let [small, large] = [1, 2 << 20].map(|len| new(Bytes::from(vec![0; len])));
        let mut tail = ArchiveTail {
            index: Index(1),
            checksum: None,
            time: LogTime(1),
        };
        let mut push = |queue: &mut Unwritten, entry: &Entry| {
            let mut entry = entry.clone();
            entry.index = tail.index.next();
            tail = queue.extend(tail, vec![entry]);
            tail.index
        };
        let first = push(&mut queue, &small);
        assert!(!queue.begin_write(&directory, false, false, 0));
        assert!(queue.begin_write(&directory, true, false, 0));
        let mut last = first;
        while queue.has_room() {
            last = push(&mut queue, &large);
        }
        assert_eq!(last.0 - first.0, 13, "six full files, and an open file");
        let written = queue.finish_write().await.unwrap();
        assert_eq!(written.tail.map(|tail| tail.index), Some(first));
        assert!(queue.has_room() && written.fault.is_none());
    }
}
