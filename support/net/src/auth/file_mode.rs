//! Refuses a file with a secret or a private key that all users of the machine can read.

use std::path::Path;

use quorate_text::shell_word;

/// Returns the problem and its remedy if all users can read the file at `path`.
pub(crate) fn require_private(path: &Path) -> Result<(), String> {
    if is_public(path) {
        return Err(format!(
            "all users of this machine can read it; run `chmod o= {}`",
            shell_word(&path.to_string_lossy())
        ));
    }
    Ok(())
}

#[cfg(unix)]
fn is_public(path: &Path) -> bool {
    use std::os::unix::fs::MetadataExt;

    use rustix::fs::{StatVfsMountFlags, statvfs};

    const OTHERS_READ: u32 = 0o004;
    const OTHERS_SEARCH: u32 = 0o001;

    let allows = |path: &Path, bit| path.metadata().is_ok_and(|it| it.mode() & bit != 0);
    let device = |path: &Path| path.metadata().map(|it| it.dev()).ok();
    // Kubernetes and Docker mount secrets read-only with the modes 0644 and 0444. The root file
    // system does not count, because systemd makes it read-only for a hardened service.
    let is_mounted_secret = |file: &Path| {
        device(file) != device(Path::new("/"))
            && statvfs(file).is_ok_and(|it| it.f_flag.contains(StatVfsMountFlags::RDONLY))
    };
    path.canonicalize().is_ok_and(|file| {
        let mut directories = file.ancestors().skip(1);
        file.is_file()
            && allows(&file, OTHERS_READ)
            && directories.all(|directory| allows(directory, OTHERS_SEARCH))
            && !is_mounted_secret(&file)
    })
}

#[cfg(not(unix))]
fn is_public(_: &Path) -> bool {
    false
}

#[cfg(all(test, unix))]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::{PermissionsExt, symlink};

    use crate::Secret;

    #[test]
    fn secret_is_refused_only_if_all_users_can_read_it() {
        // Other users may be unable to enter the directory of `TMPDIR`.
        let directory = tempfile::tempdir_in("/tmp").unwrap();
        let [file, link] = ["secret", "link"].map(|name| directory.path().join(name));
        fs::write(&file, "the secret of a test").unwrap();
        symlink(&file, &link).unwrap();
        for (directory_mode, file_mode, is_valid) in [
            (0o755, 0o644, false),
            (0o711, 0o604, false),
            (0o755, 0o600, true),
            (0o755, 0o440, true),
            (0o750, 0o644, true),
        ] {
            fs::set_permissions(&directory, Permissions::from_mode(directory_mode)).unwrap();
            fs::set_permissions(&file, Permissions::from_mode(file_mode)).unwrap();
            for path in [&file, &link] {
                let error = Secret::from_file(path).err();
                assert_eq!(error.is_none(), is_valid, "{file_mode:o}: {error:?}");
                assert!(error.is_none_or(|error| error.0.contains("run `chmod o= /tmp/")));
            }
        }
    }
}
