//! Tests the permission bits of the directories and files that a log creates.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use bytes::Bytes;
use futures::executor::block_on;
use quorate_consensus_api::{Generation, Index, LogStorage, Membership, NodeId, SnapshotMark};
use quorate_storage_file::{FileLog, FileLogConfig};

use crate::harness::identity;

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

/// Returns `(is_directory, mode)` for everything below `directory`.
fn modes(directory: &Path) -> BTreeSet<(bool, u32)> {
    let mut found = BTreeSet::new();
    for path in fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path())
    {
        found.insert((path.is_dir(), mode(&path)));
        if path.is_dir() {
            found.extend(modes(&path));
        }
    }
    found
}

/// Creates a log with a snapshot.
fn fill(path: &Path, config: FileLogConfig) {
    let mut log =
        FileLog::open_with_config(path, config.segment_bytes(8 << 10).inline(true)).unwrap();
    log.attach(&identity()).unwrap();
    let membership = Membership::of_voters([NodeId(1)]).unwrap();
    let mark = SnapshotMark {
        index: Index(1),
        generation: Generation::ZERO,
        membership,
    };
    let mut writer = block_on(log.snapshots().begin(&mark)).unwrap();
    block_on(writer.append(Bytes::from_static(b"state"))).unwrap();
    block_on(writer.finish()).unwrap();
}

#[test]
fn new_log_by_default_is_private_and_its_existing_parent_is_unchanged() {
    let root = tempfile::tempdir().unwrap();
    fs::set_permissions(root.path(), fs::Permissions::from_mode(0o755)).unwrap();
    fill(&root.path().join("node/log"), FileLogConfig::default());
    assert_eq!(modes(root.path()), [(true, 0o700), (false, 0o600)].into());
    fill(root.path(), FileLogConfig::default());
    assert_eq!(mode(root.path()), 0o755);
}

#[test]
fn new_log_without_owner_only_follows_the_umask() {
    let root = tempfile::tempdir().unwrap();
    let plain = tempfile::tempdir().unwrap();
    fs::create_dir(plain.path().join("directory")).unwrap();
    fs::write(plain.path().join("file"), "").unwrap();
    fill(
        &root.path().join("node/log"),
        FileLogConfig::default().owner_only(false),
    );
    assert_eq!(modes(root.path()), modes(plain.path()));
}
