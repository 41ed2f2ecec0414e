//! Resolves the destination of a backup, and creates the temporary file that is renamed to it once
//! complete.

use std::io;
use std::path::{Path, PathBuf};

use quorate_program::Explanation;
use tempfile::TempPath;

/// Resolves symbolic links in `file`. Rejects an existing destination, unless it is a regular file
/// and `overwrite` is true.
pub(crate) fn resolve(file: &Path, overwrite: bool) -> Result<PathBuf, Explanation> {
    let path = file.display();
    match file.canonicalize() {
        Ok(destination) if !destination.is_file() => Err(Explanation::new(format!(
            "{path} exists, and is not a regular file"
        ))
        .with_remedy("name another file")),
        Ok(_) if !overwrite => Err(Explanation::new(format!("{path} exists already"))
            .with_remedy("name another file, or replace it with --overwrite")),
        Ok(destination) => Ok(destination),
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(format!("{path} cannot be examined: {error}").into())
        }
        Err(_) if file.is_symlink() => Err(Explanation::new(format!(
            "{path} is a link to a file that does not exist"
        ))
        .with_remedy("name that file")),
        Err(_) => Ok(file.to_owned()),
    }
}

/// Creates an empty temporary file beside `destination`, with mode 0600 because a state can hold
/// secrets. It is removed unless persisted.
pub(crate) fn create_temporary(destination: &Path) -> io::Result<(std::fs::File, TempPath)> {
    let mut prefix = destination.file_name().unwrap_or_default().to_owned();
    prefix.push(".part-");
    // The name is random: a killed process may have left a file behind, and in a container every
    // run has the same process ID.
    Ok(tempfile::Builder::new()
        .prefix(&prefix)
        .tempfile_in(directory(destination))?
        .into_parts())
}

/// Returns the directory that contains `destination`.
pub(crate) fn directory(destination: &Path) -> &Path {
    destination
        .parent()
        .filter(|directory| !directory.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
}
