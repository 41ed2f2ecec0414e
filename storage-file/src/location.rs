//! Finds a log that is not in its usual place in a data directory.

use std::path::{Path, PathBuf};
use std::{fs, io};

use quorate_consensus_api::StorageError;

use crate::format::identity;
use crate::format::stop_file::SUBDIRECTORY;
use crate::restore_mark;

/// The file in a data directory that holds the absolute path of the log, if that is elsewhere.
pub const LOG_LOCATION: &str = "wal-dir";

/// Returns the directories that the [`LOG_LOCATION`] of `data` may refer to. The subdirectories of
/// `data` come first, because a copy of `data` still has the path of the original's log.
pub(crate) fn candidates(data: &Path) -> Vec<PathBuf> {
    let Ok(recorded) = fs::read_to_string(data.join(LOG_LOCATION)).map(PathBuf::from) else {
        return Vec::new();
    };
    let suffixes = recorded.ancestors().skip(1);
    let suffixes = suffixes.filter_map(|ancestor| recorded.strip_prefix(ancestor).ok());
    let mut paths: Vec<_> = suffixes.map(|suffix| data.join(suffix)).collect();
    if recorded.is_absolute() {
        paths.push(recorded);
    }
    paths
}

/// Fails if the data directory of the new log `directory` already has a log in its other usual
/// place, as after a restore with the wrong layout. The node would bootstrap an empty cluster.
pub(crate) fn check_no_log_beside(directory: &Path) -> Result<(), StorageError> {
    let data = directory
        .parent()
        .filter(|_| directory.ends_with(SUBDIRECTORY));
    let places = data
        .map(Path::to_owned)
        .into_iter()
        .chain([directory.join(SUBDIRECTORY)]);
    let holds_log = |place: &PathBuf| {
        let names = [identity::FILE, restore_mark::FILE];
        names.iter().any(|name| place.join(name).is_file())
    };
    let Some(found) = places.into_iter().find(holds_log) else {
        return Ok(());
    };
    let problem = format!(
        "the log is in {}, but this program keeps it here; correct the directory, or restore again with the program's own command",
        found.display()
    );
    Err(StorageError::io("cannot create a log in", directory)(
        io::Error::other(problem),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::StoppedLog;

    #[test]
    fn new_log_beside_log_of_other_layout_is_refused() {
        for (existing, new, is_refused) in
            [("", "log", true), ("log", "", true), ("", "other", false)]
        {
            let root = tempfile::tempdir().unwrap();
            fs::create_dir_all(root.path().join(existing)).unwrap();
            fs::write(root.path().join(existing).join(identity::FILE), "").unwrap();
            let checked = check_no_log_beside(&root.path().join(new));
            assert_eq!(checked.is_err(), is_refused, "{existing:?}, {new:?}");
        }
    }

    #[test]
    fn locate_follows_record_and_prefers_log_within_copy() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        for log in ["data/wal/log", "copy/wal/log", "disk/log"] {
            fs::create_dir_all(path(log)).unwrap();
            fs::write(path(log).join(identity::FILE), "").unwrap();
        }
        for (data, recorded, found) in [
            ("data", "data/wal/log", Some("data/wal/log")),
            ("copy", "data/wal/log", Some("copy/wal/log")),
            ("data", "disk/log", Some("disk/log")),
            ("data", "unmounted/log", None),
        ] {
            let recorded = path(recorded).display().to_string();
            fs::write(path(data).join(LOG_LOCATION), recorded).unwrap();
            assert_eq!(StoppedLog::locate(&path(data)), found.map(path));
        }
    }
}
