//! [`ArchiveHead`]: the file `HEAD`, which says how far an archive must reach.
//!
//! The other files cannot show that the newest of them are missing, or that a cluster was idle
//! after its last entry.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_consensus_api::internal::Text;
use quorate_consensus_api::{ClusterId, Index, LogTime, MessageError, Wire, wire};

use crate::recovery::archive::layout::cannot;
use crate::recovery::history::WallTimes;

pub(super) const FILE: &str = "HEAD";
const MAGIC: [u8; 8] = *b"QRMHEAD\n";
const VERSION: u32 = 2;
/// Maximum number of periods in [`ArchiveHead::clock_faults`].
const CLOCK_FAULTS_MAX: usize = 256;
/// Upper bound of the size of the file in bytes.
const FILE_BYTES_MAX: u64 = 64 << 10;

/// What the archiver knows about the end of its archive.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ArchiveHead {
    cluster: ClusterId,
    /// The last entry that the archiver has written.
    pub last: Index,
    /// The entries up to `last` have every write that was acknowledged before this wall time.
    pub complete_until: LogTime,
    /// The last entry before the newest gap, and the wall time at which the gap was found.
    pub gap: Option<(Index, LogTime)>,
    /// The periods in which log time differed from the wall clocks without a record in the log, as
    /// under a leader of 0.1.3. They are in ascending order, and cover both times of their entries.
    pub(super) clock_faults: Vec<(LogTime, LogTime)>,
    /// The last entry that a copy of the archive must have. The files with later entries are so
    /// new that a copy may have listed their directory before they appeared.
    pub settled: Index,
    /// The present engine of the cluster. Empty if it is unknown.
    pub engine: String,
    /// The wall times of at least the entries up to `last`.
    pub wall_times: WallTimes,
}

wire!(ArchiveHead {
    cluster,
    last,
    complete_until,
    gap,
    clock_faults,
    settled,
    engine as Text,
    wall_times
});

impl ArchiveHead {
    /// Returns the head of an archive of `cluster` about which nothing is known.
    pub fn new(cluster: ClusterId) -> Self {
        Self {
            cluster,
            last: Index::ZERO,
            complete_until: LogTime::ZERO,
            gap: None,
            clock_faults: Vec::new(),
            settled: Index::ZERO,
            engine: String::new(),
            wall_times: WallTimes::default(),
        }
    }

    /// Decodes the fields of format version 1.
    fn take_version_1(from: &mut Bytes) -> Result<Self, MessageError> {
        let mut head = Self::new(Wire::take(from)?);
        head.last = Wire::take(from)?;
        head.complete_until = Wire::take(from)?;
        head.gap = Wire::take(from)?;
        head.clock_faults = Wire::take(from)?;
        head.settled = head.last;
        Ok(head)
    }

    /// Records that an entry of the log time `log_time` was committed at the wall time `wall`.
    pub fn add_clock_fault(&mut self, log_time: LogTime, wall: LogTime) {
        let faults = &mut self.clock_faults;
        faults.push((log_time.min(wall), log_time.max(wall)));
        faults.sort_unstable();
        faults.dedup_by(|later, earlier| {
            let overlaps = later.0 <= earlier.1;
            if overlaps {
                earlier.1 = earlier.1.max(later.1);
            }
            overlaps
        });
        if faults.len() > CLOCK_FAULTS_MAX {
            faults[1].0 = faults[0].0;
            faults.remove(0);
        }
    }

    /// Describes the committed entries that an archive is known to lack after its entry `last`.
    pub(super) fn missing_after(&self, last: Index) -> Option<String> {
        if self.last > last {
            return Some(format!(
                "the archive lacks its newest files, with the entries {} to {}",
                last.next(),
                self.last
            ));
        }
        let (after, _) = self.gap.filter(|(after, _)| *after >= last)?;
        Some(format!(
            "the archive has a gap after entry {after}, and no base follows it yet"
        ))
    }

    pub(super) fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        (MAGIC, VERSION).put(&mut out);
        self.put(&mut out);
        out.put_u32_le(crc32c::crc32c(&out));
        out.freeze()
    }

    /// Decodes the file. The error continues a sentence whose subject is the file.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, String> {
        let damaged = || "is damaged or incomplete".to_owned();
        let (content, crc) = bytes.split_last_chunk().ok_or_else(damaged)?;
        if crc32c::crc32c(content) != u32::from_le_bytes(*crc) {
            return Err(damaged());
        }
        let mut from = Bytes::copy_from_slice(content);
        match <([u8; 8], u32)>::take(&mut from) {
            Ok((MAGIC, 1)) => Self::take_version_1(&mut from).map_err(|_| damaged()),
            Ok((MAGIC, VERSION)) => Self::take(&mut from).map_err(|_| damaged()),
            Ok((MAGIC, version)) => Err(format!(
                "has format version {version}, which needs a newer program"
            )),
            _ => Err(damaged()),
        }
    }

    /// Reads the head of the archive in `root`. Releases before 0.1.4 wrote none.
    pub(super) fn read(root: &Path) -> Result<Option<Self>, String> {
        let path = root.join(FILE);
        let mut bytes = Vec::new();
        match File::open(&path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.map_err(cannot("read", &path))?,
        };
        let head = Self::decode(&bytes).map_err(|fault| format!("{} {fault}", path.display()))?;
        Ok(Some(head))
    }

    /// Checks that this is the head of an archive of `cluster` in `root`.
    pub(super) fn of_cluster(self, cluster: ClusterId, root: &Path) -> Result<Self, String> {
        if self.cluster == cluster {
            return Ok(self);
        }
        Err(format!(
            "{} belongs to cluster ID {}, and the archive to cluster ID {cluster}",
            root.join(FILE).display(),
            self.cluster
        ))
    }
}
