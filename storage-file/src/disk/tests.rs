//! Tests of [`RealFolder`] on real file systems.

use std::os::unix::fs::PermissionsExt;

use super::*;

/// Example: a disk mounted below a read-only root image. The image cannot be synced, and does not
/// need to be.
#[cfg(target_os = "linux")]
#[test]
fn open_parent_without_sync_support_succeeds() {
    let parent = fs::File::open("/proc").unwrap();
    assert_eq!(
        parent.sync_all().unwrap_err().raw_os_error(),
        Some(rustix::io::Errno::INVAL.raw_os_error())
    );
    RealFolder::open(Path::new("/proc/self")).unwrap();
}

/// Root can read every directory, so this test is only meaningful for other users.
#[test]
fn open_parent_writable_but_unreadable_succeeds() {
    let dir = tempfile::tempdir().unwrap();
    let parent = dir.path().join("parent");
    fs::create_dir(&parent).unwrap();
    let allow = |mode| fs::set_permissions(&parent, fs::Permissions::from_mode(mode)).unwrap();
    allow(0o300);
    let opened = RealFolder::open(&parent.join("log"));
    allow(0o700);
    opened.unwrap();
}

#[test]
fn lock_inherited_by_child_is_released_on_drop() {
    let dir = tempfile::tempdir().unwrap();
    let file = fs::File::create(dir.path().join("LOCK")).unwrap();
    let locked = LockedFile::exclusive(file).unwrap();
    let directory = RealFolder::open(dir.path()).unwrap();
    assert!(directory.lock("LOCK").unwrap().is_none());
    let inherited = locked.file().try_clone().unwrap();
    drop(locked);
    assert!(directory.lock("LOCK").unwrap().is_some());
    drop(inherited);
}
