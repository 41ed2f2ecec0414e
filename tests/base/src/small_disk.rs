//! [`SmallDisk`]: a real file system of a few MiB, which a test can fill.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A mounted tmpfs. Mounting needs privileges.
pub struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Mounts a file system of `bytes` at `path`, which is created if it is missing. Returns `None`
    /// if this process may not mount, and the test is then skipped.
    pub fn mount(path: &Path, bytes: u64) -> Option<Self> {
        fs::create_dir_all(path).expect("the mount point can be created");
        let mut mount = Command::new("mount");
        mount
            .args([
                "-t",
                "tmpfs",
                "-o",
                &format!("size={bytes}"),
                "quorate-test",
            ])
            .arg(path);
        match mount.output() {
            Ok(output) if output.status.success() => Some(Self(path.to_owned())),
            refused => {
                println!("skipped: a small file system cannot be mounted here: {refused:?}");
                None
            }
        }
    }

    /// Returns the path of the file that takes the space which the test withholds.
    pub fn ballast(&self) -> PathBuf {
        self.0.join(".ballast")
    }

    /// Resizes the ballast, so that `bytes` are free. The disk is full for a moment.
    pub fn leave_free(&self, bytes: u64) {
        let mut ballast = File::create(self.ballast()).expect("the ballast can be created");
        while ballast.write_all(&[1; 4096]).is_ok() {}
        let len = ballast.metadata().expect("the ballast exists").len();
        let len = len.checked_sub(bytes).expect("the disk has enough space");
        ballast.set_len(len).expect("the ballast can shrink");
    }

    /// Removes the ballast.
    pub fn clear(&self) {
        fs::remove_file(self.ballast()).expect("the ballast exists");
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        drop(Command::new("umount").arg("--lazy").arg(&self.0).output());
    }
}
