//! [`HostDisk`]: the disk space of a host's partitions on disk.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use quorate_consensus_api::GroupId;
use quorate_consensus_api::health::Findings;
use quorate_durable::internal::{Claim, Purpose, allocated_bytes};
use quorate_node::internal::{StateFiles, UsageMonitor};

/// The prefix of the name of a replica's directory.
pub(crate) const GROUP: &str = "group-";
/// The name of the directory for exports in progress.
pub(crate) const SCRATCH: &str = "tmp";

/// The directory with a host's databases.
#[derive(Clone)]
pub(crate) struct HostDisk {
    pub(crate) root: PathBuf,
    /// The user's [`export_bytes`](quorate_node::DiskStateMachine::export_bytes).
    pub(crate) export_bytes: fn(u64) -> Option<u64>,
}

impl HostDisk {
    /// Returns the state directory of `group`.
    pub(crate) fn path_of(&self, group: GroupId) -> PathBuf {
        self.root.join(format!("{GROUP}{}", group.0))
    }

    /// Claims space for the keys of the state directory `state`, in any encoding. Blocks.
    pub(crate) fn claim_copy_of(&self, state: &Path) -> io::Result<Claim> {
        self.claim(StateFiles::of([state]).database_bytes)
    }

    /// Claims `bytes` beside the databases. Blocks.
    pub(crate) fn claim(&self, bytes: u64) -> io::Result<Claim> {
        Claim::new(&self.root, bytes, Purpose::Copy)
            .map_err(|error| io::Error::other(format!("{}: {error}", self.root.display())))
    }

    /// Returns the health check that reports the space of all databases.
    pub(crate) fn health_check(&self) -> impl Fn(&mut Findings) + Send + Sync + use<> {
        let monitor = UsageMonitor::new(self.root.clone(), list);
        let disk = self.clone();
        move |findings| monitor.check_health(findings, |files| disk.backup_bytes(files))
    }

    /// Returns the space that a backup needs: for an export, and for the pages of that export.
    fn backup_bytes(&self, files: StateFiles) -> u64 {
        let export_bytes = (self.export_bytes)(files.database_bytes).unwrap_or(files.export_bytes);
        export_bytes.saturating_add(files.database_bytes)
    }
}

/// Sums up the files of all replicas in `root`.
fn list(root: &Path) -> StateFiles {
    let entries = fs::read_dir(root).into_iter().flatten().flatten();
    let groups = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(GROUP));
    let mut files = StateFiles::of(groups.map(|entry| entry.path()));
    files.temporary_bytes += allocated_bytes(&root.join(SCRATCH));
    files
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backup_needs_space_for_export_and_pages() {
        let files = StateFiles {
            database_bytes: 100,
            export_bytes: 70,
            ..StateFiles::default()
        };
        let backup_bytes = |export_bytes: fn(u64) -> Option<u64>| {
            let root = PathBuf::new();
            HostDisk { root, export_bytes }.backup_bytes(files)
        };
        assert_eq!(backup_bytes(|_| None), 170);
        assert_eq!(backup_bytes(|bytes| Some(bytes / 10)), 110);
    }
}
