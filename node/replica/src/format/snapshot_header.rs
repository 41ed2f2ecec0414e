//! [`SnapshotHeader`]: the first part of a snapshot. The idempotency keys, the client sessions
//! and the state machine's data follow it.
//!
//! ```text
//!  0  u64  format
//!  8  u64  log time
//! 16  u32  length, then the agreed version and the cluster's origin, if any; only in formats 3 and 4
//!          after an origin: the state of timers and labels, the skipped commands, the position after the last command,
//!          the late entries, the agreed schema, the record of comparisons, and the restore point, as far as the writer knew them
//! ```

use std::io::{self, Read, Write};

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{ClusterId, Failure, Index, LogTime, Wire};

use crate::cluster_version::ClusterVersion;
use crate::origin::Origin;

/// The node's metadata at the start of a snapshot.
#[derive(Clone, Debug)]
pub struct SnapshotHeader {
    /// The log time of the state.
    pub time: LogTime,
    /// The version that the members had agreed on.
    pub version: ClusterVersion,
    /// The cluster ID and the digest of the cluster's initial state, if the writer stored them.
    pub(crate) origin: Option<Origin>,
    /// The encoded state of timers and labels, and the skipped commands. Written only together with
    /// an origin.
    pub(crate) extension: Bytes,
    /// Whether the state machine's data refers to a database, which only a state on disk can
    /// restore.
    pub(crate) is_on_disk: bool,
}

/// The format of a state on disk. Its layout equals [`WITH_AGREEMENT`]. The number keeps releases
/// without states on disk from passing a database to `StateMachine::restore`.
const ON_DISK: u64 = 4;
/// The format with an agreed version and with sessions.
const WITH_AGREEMENT: u64 = 3;
/// The format with sessions and without an agreed version. Its fixture is `60d44a7`.
const WITH_SESSIONS: u64 = 2;

/// Size in bytes of the format and the log time, with which every header begins.
const FIXED_BYTES: usize = 16;

impl SnapshotHeader {
    pub(crate) const fn new(time: LogTime, version: ClusterVersion) -> Self {
        Self {
            time,
            version,
            origin: None,
            extension: Bytes::new(),
            is_on_disk: false,
        }
    }

    /// Returns the ID of the cluster, if the writer stored it.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.origin.map(|origin| origin.id)
    }

    /// Returns whether the snapshot of entry `index` was written for the cluster whose log begins
    /// there, and not copied from an earlier cluster.
    pub(crate) fn is_first_of_cluster(&self, index: Index) -> bool {
        let initial = self.origin.and_then(|origin| origin.initial);
        initial.is_some_and(|state| state.index == index)
    }

    /// Writes the header in the oldest format that can hold it.
    pub(crate) fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        let format = if self.is_on_disk {
            ON_DISK
        } else if self.version == ClusterVersion::default() {
            WITH_SESSIONS
        } else {
            WITH_AGREEMENT
        };
        out.write_all(&format.to_le_bytes())?;
        out.write_all(&self.time.0.to_le_bytes())?;
        if format != WITH_SESSIONS {
            let mut agreed = BytesMut::new();
            self.version.put(&mut agreed);
            if let Some(origin) = &self.origin {
                origin.put(&mut agreed);
                agreed.extend_from_slice(&self.extension);
            }
            out.write_all(&(agreed.len() as u32).to_le_bytes())?;
            out.write_all(&agreed)?;
        }
        Ok(())
    }

    /// Reads a header in any known format.
    pub fn read_from(from: &mut dyn Read) -> Result<Self, Failure> {
        let mut format = [0; 8];
        let mut time = [0; 8];
        from.read_exact(&mut format)?;
        from.read_exact(&mut time)?;
        let header = Self::new(LogTime(u64::from_le_bytes(time)), ClusterVersion::default());
        match u64::from_le_bytes(format) {
            ON_DISK => Self {
                is_on_disk: true,
                ..header
            }
            .read_agreement(from),
            WITH_AGREEMENT => header.read_agreement(from),
            WITH_SESSIONS => Ok(header),
            _ => Err(Failure(
                "the snapshot was written by a newer version".to_owned(),
            )),
        }
    }

    /// Returns the length of the header and the sessions in a snapshot that begins with `bytes`, if
    /// `bytes` are enough to know it.
    pub fn len_with_sessions(bytes: &[u8]) -> Option<u64> {
        let u64_at = |at: usize| {
            bytes
                .get(at..)?
                .first_chunk()
                .copied()
                .map(u64::from_le_bytes)
        };
        let header = match u64_at(0)? {
            ON_DISK | WITH_AGREEMENT => {
                let agreed_bytes = u32::from_le_bytes(*bytes.get(FIXED_BYTES..)?.first_chunk()?);
                FIXED_BYTES + size_of::<u32>() + agreed_bytes as usize
            }
            WITH_SESSIONS => FIXED_BYTES,
            _ => return Some(FIXED_BYTES as u64),
        };
        // The sessions, or the keys before them, begin with the length of both.
        let sessions_at = header + size_of::<u64>();
        Some(u64_at(header)?.saturating_add(sessions_at as u64))
    }

    /// Reads the agreed version, the origin and the extension.
    fn read_agreement(self, from: &mut dyn Read) -> Result<Self, Failure> {
        let mut len = [0; 4];
        from.read_exact(&mut len)?;
        let len = u32::from_le_bytes(len);
        let mut agreed = Vec::new();
        from.take(len.into()).read_to_end(&mut agreed)?;
        let cut_short = |_| Failure("the agreed version in the snapshot is cut short".to_owned());
        let mut agreed = Bytes::from(agreed);
        let version = ClusterVersion::take(&mut agreed).map_err(cut_short)?;
        if !version.has_cluster_ids() || agreed.is_empty() {
            return Ok(Self { version, ..self });
        }
        let origin = Origin::take(&mut agreed).map_err(cut_short)?;
        Ok(Self {
            version,
            origin: Some(origin),
            extension: agreed,
            ..self
        })
    }
}
