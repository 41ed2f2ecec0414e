//! [`StorageError`]: the errors of a log storage or a snapshot storage.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

use quorate_text::{program_name, shell_word};
use thiserror::Error;

use crate::explanation::{Explain, Explanation};
use crate::{CopyId, StoreId};

/// The error of a log storage or a snapshot storage.
#[derive(Clone, Error)]
#[error("{}", self.explain())]
#[non_exhaustive]
pub enum StorageError {
    /// The operating system reported an error.
    Io {
        /// The operation that failed, such as `cannot sync`.
        what: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: Arc<io::Error>,
    },
    /// Acknowledged data is corrupt. The storage was not modified.
    Corrupt {
        /// The corrupt file.
        file: PathBuf,
        /// The offset of the corruption in the file, in bytes.
        offset: u64,
        /// The problem, and the entries concerned.
        problem: String,
        /// How the data comes back. `None` if no remedy of quorate's file storage applies.
        remedy: Option<Box<CorruptionRemedy>>,
    },
    /// The log belongs to another cluster, node or engine.
    Foreign {
        /// The directory or file.
        path: PathBuf,
        /// The kind of owner that differs: `cluster`, `node` or `engine`.
        field: &'static str,
        /// The owner recorded in the log.
        found: String,
        /// The expected owner.
        expected: String,
        /// The action that the operator should take.
        remedy: &'static str,
    },
    /// The log is not at the place where it was written, so it may be an outdated copy.
    Moved {
        /// The directory of the log.
        path: PathBuf,
        /// The property of the place that differs: `file number` or `volume`.
        property: &'static str,
        /// The value that the log has recorded.
        recorded: String,
        /// The value at the current place.
        current: String,
        /// The ID by which the operator can confirm this copy.
        copy: CopyId,
        /// The action that the operator should take.
        remedy: &'static str,
    },
    /// The directory of a host with several groups was opened as the log of a single node.
    DirectoryOfHost {
        /// The directory that was opened.
        path: PathBuf,
    },
    /// The format is newer than this program, or no longer supported.
    Version {
        /// The file with the unsupported format.
        path: PathBuf,
        /// The format version of the file.
        found: u32,
        /// The oldest version that this program reads.
        oldest: u32,
        /// The newest version that this program reads.
        supported: u32,
    },
    /// Another process has the directory open.
    Locked {
        /// The locked directory.
        path: PathBuf,
    },
    /// The disk is full. Acknowledged data is safe.
    Full {
        /// The directory on the full disk.
        path: PathBuf,
    },
    /// An earlier write or sync failed, so the storage can no longer guarantee durability.
    Poisoned,
    /// The storage does not support the operation.
    Unsupported {
        /// The description of the unsupported operation.
        what: &'static str,
    },
}

impl Explain for StorageError {
    fn explain(&self) -> Explanation {
        match self {
            Self::Io { what, path, source } => {
                Explanation::new(format!("{what} {}: {source}", path.display()))
            }
            Self::Corrupt {
                file,
                offset,
                problem,
                remedy,
            } => {
                let damage = Explanation::new(format!(
                    "{} is damaged at byte {offset}: {problem}",
                    file.display()
                ));
                match remedy {
                    Some(remedy) => damage.with_remedy(remedy.text(file.parent())),
                    None => damage,
                }
            }
            Self::Moved { path, property, copy, remedy, .. } => Explanation::new(format!(
                "{} was copied or moved, or its file system has changed: its {property} differs (copy ID {copy})",
                path.display()
            ))
            .with_remedy(remedy),
            Self::DirectoryOfHost { path } => Explanation::new(format!(
                "{} belongs to a host with several groups, not a single node",
                path.display()
            ))
            .with_remedy("only the program that runs these groups can use it; after a lost majority, restore a backup"),
            Self::Foreign {
                path,
                field,
                found,
                expected,
                remedy,
            } => Explanation::new(format!(
                "{} belongs to {field} {found}, not {expected}",
                path.display()
            ))
            .with_remedy(remedy),
            Self::Version {
                path,
                found,
                oldest,
                supported,
            } => Explanation::new(format!("{} has format version {found}", path.display()))
                .with_remedy(version_remedy(*found, *oldest, *supported)),
            Self::Locked { path } => {
                Explanation::new(format!("{} is in use by another process", path.display()))
                    .with_remedy("stop that one, or choose another directory")
            }
            Self::Full { path } => Explanation::new(format!(
                "no space is left on the disk that holds {}",
                path.display()
            )),
            Self::Poisoned => {
                Explanation::new("an earlier write failed, so this storage accepts no more")
                    .with_remedy("restart the node")
            }
            Self::Unsupported { what } => Explanation::new(what),
        }
    }
}

/// Returns the remedy for a file with the unsupported format version `found`.
fn version_remedy(found: u32, oldest: u32, supported: u32) -> String {
    if found < oldest {
        return format!(
            "this program reads version {oldest} and later, use the version that wrote the file"
        );
    }
    format!("this program reads up to {supported}, use a newer one")
}

impl StorageError {
    /// Returns a closure for `map_err` that adds the operation `what` and `path` to an I/O error. A
    /// full disk becomes [`Full`](Self::Full).
    pub fn io(what: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::Full { path },
            _ => Self::Io {
                what,
                path,
                source: Arc::new(source),
            },
        }
    }
}

/// The way in which a node gets back the data of a damaged file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum CorruptionRemedy {
    /// The operator sets the log aside, or truncates it.
    Quarantine {
        /// The store of the log, which a truncation must name. `None` if it is unreadable.
        store: Option<StoreId>,
    },
    /// The node replaces its snapshot without the operator.
    ReplaceSnapshot,
}

impl CorruptionRemedy {
    /// Returns the remedy for the log in `directory`, if that is known.
    fn text(self, directory: Option<&Path>) -> String {
        let Self::Quarantine { store } = self else {
            return "a node replaces this file automatically: from its state while it runs, or from \
                    another member when it starts"
                .to_owned();
        };
        let program = program_name();
        let directory = match directory.and_then(Path::to_str) {
            Some("") => ".".to_owned(),
            Some(directory) => shell_word(directory),
            None => "DIRECTORY".to_owned(),
        };
        let store = store.map_or_default(|store| format!(" (store {store})"));
        format!(
            "run `{program} log quarantine {directory}`, and the node rejoins its cluster; if no majority \
             is left to readmit it, `{program} log truncate` saves the data before the damage{store}"
        )
    }
}

impl fmt::Display for CorruptionRemedy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text(None))
    }
}
