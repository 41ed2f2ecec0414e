//! [`SnapshotHeader`]: the first part of a snapshot. The client sessions and the state machine's data follow it.
//!
//! ```text
//!  0  u64  format
//!  8  u64  log time
//! 16  u32  length, then the agreed version and the cluster's origin, if any; only in format 3
//! ```

use std::io::{self, Read, Write};

use bytes::Bytes;
use consensus_api::{Failure, LogTime};

use crate::cluster_version::ClusterVersion;
use crate::origin::Origin;

/// The node's metadata at the start of a snapshot.
#[derive(Clone, Copy, Debug)]
pub struct SnapshotHeader {
    /// The log time of the state.
    pub time: LogTime,
    /// The version that the members had agreed on.
    pub version: ClusterVersion,
    pub(crate) origin: Option<Origin>,
    /// Whether the sessions follow. True for every snapshot that this release writes.
    pub(crate) has_sessions: bool,
}

/// The format with an agreed version and with sessions.
const WITH_AGREEMENT: u64 = 3;
/// The format with sessions and without an agreed version. Release 0.1.0 can read it.
const WITH_SESSIONS: u64 = 2;
const WITHOUT_SESSIONS: u64 = 1;

impl SnapshotHeader {
    pub(crate) const fn new(time: LogTime, version: ClusterVersion) -> Self {
        Self { time, version, origin: None, has_sessions: true }
    }

    /// Writes the header in the oldest format that can hold it.
    pub(crate) fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        let has_agreed = self.version != ClusterVersion::default();
        let format = if has_agreed { WITH_AGREEMENT } else { WITH_SESSIONS };
        out.write_all(&format.to_le_bytes())?;
        out.write_all(&self.time.0.to_le_bytes())?;
        if has_agreed {
            let mut agreed = Vec::new();
            self.version.encode(&mut agreed);
            self.origin.iter().for_each(|origin| origin.encode(&mut agreed));
            out.write_all(&(agreed.len() as u32).to_le_bytes())?;
            out.write_all(&agreed)?;
        }
        Ok(())
    }

    /// Reads a header in any known format.
    pub fn read_from(from: &mut dyn Read) -> Result<Self, Failure> {
        let (mut format, mut time) = ([0; 8], [0; 8]);
        from.read_exact(&mut format)?;
        from.read_exact(&mut time)?;
        let ((version, origin), has_sessions) = match u64::from_le_bytes(format) {
            WITH_AGREEMENT => (read_agreement(from)?, true),
            WITH_SESSIONS => ((ClusterVersion::default(), None), true),
            WITHOUT_SESSIONS => ((ClusterVersion::default(), None), false),
            _ => return Err(Failure("the snapshot was written by a newer version".to_owned())),
        };
        Ok(Self { time: LogTime(u64::from_le_bytes(time)), version, origin, has_sessions })
    }
}

/// Reads the agreed version and the origin. Ignores the bytes that a later release may append.
fn read_agreement(from: &mut dyn Read) -> Result<(ClusterVersion, Option<Origin>), Failure> {
    let mut len = [0; 4];
    from.read_exact(&mut len)?;
    let (len, mut agreed) = (u32::from_le_bytes(len), Vec::new());
    from.take(len.into()).read_to_end(&mut agreed)?;
    let cut_short = |_| Failure("the agreed version in the snapshot is cut short".to_owned());
    let agreed = &mut Bytes::from(agreed);
    let version = ClusterVersion::decode(agreed).map_err(cut_short)?;
    let has_origin = version.has_cluster_ids() && !agreed.is_empty();
    Ok((version, has_origin.then(|| Origin::decode(agreed)).transpose().map_err(cut_short)?))
}
