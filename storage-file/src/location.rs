//! Finds a log that is not in its usual place in a data directory.

use std::fs;
use std::path::{Path, PathBuf};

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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::StoppedLog;
    use crate::format::identity;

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
