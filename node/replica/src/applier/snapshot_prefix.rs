//! [`SnapshotPrefix`]: the node's part of a snapshot, for a reader without an applier.

use std::io::Read;

use quorate_consensus_api::{ClusterId, Failure, Index};

use crate::applier::keys::{KeyQueues, Keys};
use crate::applier::sessions::{Limits, Sessions};
use crate::applier::snapshot_extension::Extension;
use crate::cluster_version::ClusterVersion;
use crate::format::snapshot_header::SnapshotHeader;

/// The parts of a snapshot that precede the state machine's data, and that another group can use.
#[derive(Debug)]
pub struct SnapshotPrefix {
    /// The agreed version of the state machine.
    pub version: u32,
    /// Whether the data holds the files of a database.
    pub is_on_disk: bool,
    /// The cluster that wrote the snapshot.
    pub cluster: Option<ClusterId>,
    /// See [`AnyApplier::event_origins`](crate::applier::AnyApplier::event_origins).
    pub event_origins: Vec<(ClusterId, u64)>,
    /// The idempotency keys.
    pub keys: KeyQueues,
}

impl SnapshotPrefix {
    /// Reads the snapshot of entry `index` up to the state machine's data.
    pub fn read_from(index: Index, from: &mut dyn Read) -> Result<Self, Failure> {
        let header = SnapshotHeader::read_from(from)?;
        // The caller checks the version of the state machine.
        ClusterVersion::with_machine(header.version.machine)
            .check(header.version, "the snapshot")?;
        let restore_point = Extension::decode(&header, index)?.restore_point;
        let keys = Keys::default().read_from(header.version, from)?;
        Sessions::restore(&Limits::CURRENT, from)?;
        Ok(Self {
            version: header.version.machine,
            is_on_disk: header.is_on_disk,
            cluster: header.cluster_id(),
            event_origins: restore_point.map_or_default(|point| point.event_origins),
            keys: keys.snapshot(),
        })
    }
}
