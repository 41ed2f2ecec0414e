//! Reads the bases of an archive. Each error is a message that names the file.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use quorate_consensus_api::internal::{Cancellation, Explain};
use quorate_consensus_api::{ClusterId, Index};
use quorate_replica::internal::SnapshotHeader;

use crate::recovery::archive::layout::{Layout, cannot};
use crate::recovery::backup::BackupInfo;
use crate::recovery::history::Base;

/// Opens the base `index`, and reads its description.
pub(super) fn open(layout: &Layout, index: Index) -> Result<(Base, BackupInfo), String> {
    open_at(&layout.base(index), index)
}

fn open_at(path: &Path, index: Index) -> Result<(Base, BackupInfo), String> {
    let name = path.display();
    let file = File::open(path).map_err(cannot("read", path))?;
    let (base, info) =
        Base::from_backup(file).map_err(|error| format!("{name}: {}", error.explain().cause))?;
    if info.index != index {
        return Err(format!("{name} has another state than its name states"));
    }
    Ok((base, info))
}

/// Returns the description of the base `index`. Its checksum is 0.
pub(super) fn describe(layout: &Layout, index: Index) -> Result<BackupInfo, String> {
    open(layout, index).map(|(_, info)| info)
}

/// Checks that the backup at `path` has a state of `cluster` after the entry `index`. Returns its
/// description, and a reader of the rest of its state.
pub(super) fn identify(
    path: &Path,
    index: Index,
    cluster: ClusterId,
) -> Result<(BackupInfo, Box<dyn Read + Send>), String> {
    let name = path.display();
    let (base, info) = open_at(path, index)?;
    let mut state = base.into_bytes();
    let header = SnapshotHeader::read_from(&mut state);
    let header = header.map_err(|failure| format!("{name}: {}", failure.0))?;
    if header.cluster_id() != Some(cluster) {
        return Err(format!("{name} is not a backup of cluster ID {cluster}"));
    }
    Ok((info, state))
}

/// Reads the whole base `index`, and returns its description.
pub(super) fn verify(
    layout: &Layout,
    index: Index,
    cancellation: &Cancellation,
) -> Result<BackupInfo, String> {
    let path = layout.base(index);
    let (info, mut state) = identify(&path, index, layout.cluster)?;
    let mut buffer = vec![0; 64 << 10];
    loop {
        cancellation.check().map_err(|failure| failure.0)?;
        match state.read(&mut buffer) {
            Ok(0) => return Ok(info),
            Ok(_) => {}
            Err(error) => return Err(format!("{}: {error}", path.display())),
        }
    }
}
