//! The layout of the directory of a state on disk.
//!
//! ```text
//! LOCK                 locked while a process uses the directory
//! db-<n>/              the database; the highest number counts, and each replacement gets the next number
//! received-<index>/    a complete copy from another member, which is not installed yet
//! set-aside-<n>/       a database without the node's records; only the operator removes it
//! tmp-<pid>-<n>/       a copy that is being made, sent or received; removed at startup
//! .export-cost         the disk space that the last export took, if the service does not state it
//! ```
//!
//! A directory gets its final name by a rename, after its files are durable. A database is never
//! opened under a path that an earlier database had, because a reader of the earlier database may
//! still be open, and may delete files by name when it closes.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use quorate_consensus_api::Index;
use quorate_durable::Access;
use quorate_durable::internal::LockedFile;

const LOCK: &str = "LOCK";
pub(super) const DATABASE: &str = "db-";
pub(super) const RECEIVED: &str = "received-";
const SET_ASIDE: &str = "set-aside-";
pub(super) const SCRATCH: &str = "tmp-";

/// Adds the operation and the path to an error.
pub(super) fn io_error<'a>(
    what: &'static str,
    path: &'a Path,
) -> impl FnOnce(io::Error) -> io::Error + 'a {
    move |error| {
        io::Error::new(
            error.kind(),
            format!("cannot {what} {}: {error}", path.display()),
        )
    }
}

/// Creates and locks `root`, and removes the leftovers of a crash. Returns the lock, and the number
/// of the database, if there is one.
pub(super) fn open(root: &Path) -> io::Result<(LockedFile, Option<u64>)> {
    quorate_durable::create_directory(root, Access::OwnerOnly)?;
    let names = names_in(root)?;
    let newest = names
        .iter()
        .filter_map(|name| number_of(name, DATABASE))
        .max();
    let is_own = |name: &&String| {
        *name == LOCK
            || *name == "lost+found"
            || [SCRATCH, SET_ASIDE, "."]
                .iter()
                .any(|prefix| name.starts_with(prefix))
    };
    if newest.is_none()
        && let Some(foreign) = names.iter().find(|name| !is_own(name))
    {
        return Err(io::Error::other(format!(
            "{} contains {foreign:?}; use an empty directory, and pass an existing database to `OnDisk::open_with_initial`",
            root.display()
        )));
    }
    let lock = File::create(root.join(LOCK)).map_err(io_error("create a file in", root))?;
    let lock = LockedFile::exclusive(lock).map_err(|error| match error {
        TryLockError::WouldBlock => io::Error::other(format!(
            "{} is in use by another process or node; stop it, or choose another directory",
            root.display()
        )),
        TryLockError::Error(error) => io_error("lock", root)(error),
    })?;
    // The newest database must be durable before an older database is removed.
    quorate_durable::sync_directory(root)?;
    // List again, because another process may have changed the directory before it was locked.
    let names = names_in(root)?;
    let newest = names
        .iter()
        .filter_map(|name| number_of(name, DATABASE))
        .max();
    for name in &names {
        let is_replaced = number_of(name, DATABASE).is_some_and(|number| Some(number) < newest);
        if name.starts_with(SCRATCH) || is_replaced {
            remove(&root.join(name));
        }
    }
    Ok((lock, newest))
}

pub(super) fn database(root: &Path, number: u64) -> PathBuf {
    root.join(format!("{DATABASE}{number}"))
}

/// Returns the path of a copy from another member, whose state ends at `index`.
pub(crate) fn received(root: &Path, index: Index) -> PathBuf {
    root.join(format!("{RECEIVED}{index}"))
}

/// Gives the database with this number a name that no node uses, and returns the new path.
pub(super) fn set_aside(root: &Path, number: u64) -> io::Result<PathBuf> {
    let names = names_in(root)?;
    let highest = names
        .iter()
        .filter_map(|name| number_of(name, SET_ASIDE))
        .max()
        .unwrap_or(0);
    let path = root.join(format!("{SET_ASIDE}{}", highest.saturating_add(1)));
    quorate_durable::rename(&database(root, number), &path)?;
    Ok(path)
}

/// Removes the received copies that a database with the durable index `applied` no longer needs.
pub(super) fn remove_received(root: &Path, applied: Index) {
    for name in names_in(root).unwrap_or_default() {
        if number_of(&name, RECEIVED).is_some_and(|index| index <= applied.0) {
            remove(&root.join(name));
        }
    }
}

/// Returns the sorted names in a directory.
pub(super) fn names_in(directory: &Path) -> io::Result<Vec<String>> {
    let name = |entry: io::Result<fs::DirEntry>| {
        entry?
            .file_name()
            .into_string()
            .map_err(|name| io::Error::other(format!("the name {} is not UTF-8", name.display())))
    };
    let names = fs::read_dir(directory).and_then(|entries| entries.map(name).collect());
    let mut names: Vec<String> = names.map_err(io_error("list", directory))?;
    names.sort_unstable();
    Ok(names)
}

/// Returns the number that follows `prefix` in a directory's name.
fn number_of(name: &str, prefix: &str) -> Option<u64> {
    name.strip_prefix(prefix)?.parse().ok()
}

fn remove(path: &Path) {
    if let Err(error) = fs::remove_dir_all(path)
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(%error, ?path, "cannot remove a directory that is no longer needed");
    }
}

/// A directory that is removed when this value is dropped, if the directory is obsolete by then.
#[derive(Debug)]
pub(crate) struct OwnedDirectory {
    path: PathBuf,
    is_obsolete: AtomicBool,
}

impl OwnedDirectory {
    /// Creates an empty temporary directory in `root`. Only the owner of the process can read it.
    pub(super) fn temporary(root: &Path) -> io::Result<Self> {
        static CREATED: AtomicU64 = AtomicU64::new(0);
        let path = root.join(format!(
            "{SCRATCH}{}-{}",
            std::process::id(),
            CREATED.fetch_add(1, Ordering::Relaxed)
        ));
        let mut builder = fs::DirBuilder::new();
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
        builder
            .recursive(false)
            .create(&path)
            .map_err(io_error("create", &path))?;
        Ok(Self {
            path,
            is_obsolete: AtomicBool::new(true),
        })
    }

    /// Takes ownership of a directory that stays until [`make_obsolete`](Self::make_obsolete) is
    /// called.
    pub(super) const fn permanent(path: PathBuf) -> Self {
        Self {
            path,
            is_obsolete: AtomicBool::new(false),
        }
    }

    pub(super) fn make_obsolete(&self) {
        self.is_obsolete.store(true, Ordering::Relaxed);
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for OwnedDirectory {
    fn drop(&mut self) {
        if *self.is_obsolete.get_mut() {
            remove(&self.path);
        }
    }
}

#[cfg(target_os = "linux")]
#[cfg(test)]
mod tests {
    #[test]
    fn state_directory_is_durable_on_any_file_system() {
        quorate_test_base::strace::check_directory_creation(|root| super::open(root).map(drop));
    }
}
