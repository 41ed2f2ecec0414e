//! Tests on a real btrfs image that is mounted for the test. Needs root and `btrfs-progs`.

use std::fs::{create_dir, rename};
use std::path::Path;
use std::process::Command;

use quorate_consensus_api::StorageError;
use quorate_storage_file::RecoveryMode;
use tempfile::TempDir;

use crate::validation::open_and_append;

/// A mounted btrfs image, unmounted on drop.
struct Btrfs(TempDir);

impl Btrfs {
    /// Creates and mounts an image. Returns `None` if either step fails.
    fn mount() -> Option<Self> {
        let dir = tempfile::tempdir().unwrap();
        let image = dir.path().join("image");
        std::fs::File::create(&image)
            .unwrap()
            .set_len(256 << 20)
            .unwrap();
        let volume = Self(dir);
        create_dir(volume.path()).unwrap();
        let is_made = run("mkfs.btrfs", &["--quiet", &text(&image)])
            && run(
                "mount",
                &["-o", "loop", &text(&image), &text(&volume.path())],
            );
        is_made.then_some(volume)
    }

    fn path(&self) -> std::path::PathBuf {
        self.0.path().join("volume")
    }
}

impl Drop for Btrfs {
    fn drop(&mut self) {
        run("umount", &[&text(&self.path())]);
    }
}

fn text(path: &Path) -> String {
    path.to_str().unwrap().to_owned()
}

fn run(program: &str, arguments: &[&str]) -> bool {
    Command::new(program)
        .args(arguments)
        .output()
        .is_ok_and(|output| output.status.success())
}

#[test]
fn btrfs_rollback_is_rejected() {
    let Some(btrfs) = Btrfs::mount() else {
        eprintln!("skipped: no btrfs can be mounted here");
        return;
    };
    let [live, snapshot, replaced] =
        ["live", "snapshot", "replaced"].map(|name| btrfs.path().join(name));
    assert!(run("btrfs", &["subvolume", "create", &text(&live)]));
    let log = live.join("log");
    open_and_append(&log, RecoveryMode::Strict).unwrap();
    assert!(run(
        "btrfs",
        &["subvolume", "snapshot", &text(&live), &text(&snapshot)]
    ));
    open_and_append(&log, RecoveryMode::Strict).unwrap();

    // Roll back: replace the subvolume with its snapshot, which lacks the second entry.
    rename(&live, replaced).unwrap();
    rename(snapshot, live).unwrap();
    let refused = open_and_append(&log, RecoveryMode::Strict).unwrap_err();
    assert!(
        matches!(
            refused,
            StorageError::Moved {
                property: "volume",
                ..
            }
        ),
        "{refused}"
    );
}
