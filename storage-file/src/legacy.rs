//! The typed cause behind a released error that can carry only strings, converted in both
//! directions.

use std::path::PathBuf;

use consensus_api::StorageError;

/// The `field` of the [`StorageError::Foreign`] for the directory of a host.
const HOST: &str = "a host";

/// The error that a directory with several groups was opened as the log of a single node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DirectoryOfHost {
    /// The directory that was opened.
    pub path: PathBuf,
}

impl DirectoryOfHost {
    /// Returns `None` if `error` has another cause.
    pub fn from_error(error: &StorageError) -> Option<Self> {
        match error {
            StorageError::Foreign {
                path, field: HOST, ..
            } => Some(Self { path: path.clone() }),
            _ => None,
        }
    }

    pub(crate) fn into_error(self) -> StorageError {
        StorageError::Foreign {
            path: self.path,
            field: HOST,
            found: "with several groups".to_owned(),
            expected: "a single node".to_owned(),
            remedy: "only the program that runs these groups can use it; after a lost majority, restore a backup",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_of_host_round_trips_through_released_error() {
        let directory = DirectoryOfHost {
            path: "data".into(),
        };
        let error = directory.clone().into_error();
        assert!(matches!(
            error,
            StorageError::Foreign {
                field: "a host",
                ..
            }
        ));
        assert_eq!(
            error.to_string(),
            "data belongs to a host with several groups, not a single node; only the program that runs these \
             groups can use it; after a lost majority, restore a backup"
        );
        assert_eq!(DirectoryOfHost::from_error(&error), Some(directory));
        assert_eq!(DirectoryOfHost::from_error(&StorageError::Poisoned), None);
    }
}
