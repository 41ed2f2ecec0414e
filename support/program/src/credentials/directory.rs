//! [`Directory`]: the files of a run, which are written only once all are prepared.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use quorate_durable::{Access, create_directory, sync_all, sync_name};
use tempfile::NamedTempFile;

use crate::{Explanation, printable};

/// A directory with credentials, and the files to add to it.
pub(super) struct Directory {
    path: PathBuf,
    /// The name and the content of each new file, in the order of writing.
    new: Vec<(String, String)>,
    /// The names of the requested files that exist already.
    pub(super) kept: Vec<String>,
}

impl Directory {
    pub(super) fn new(path: &Path) -> Self {
        Self {
            path: path.to_owned(),
            new: Vec::new(),
            kept: Vec::new(),
        }
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// Returns the path of a file for a message.
    pub(super) fn show(&self, name: &str) -> String {
        printable(&self.path(name).to_string_lossy())
    }

    /// Returns whether `name` exists, even as a link without a target.
    pub(super) fn has(&self, name: &str) -> bool {
        self.path(name).symlink_metadata().is_ok()
    }

    /// Returns the content of a file, or `None` if it does not exist.
    #[cfg(feature = "tls")]
    pub(super) fn read(&self, name: &str) -> Result<Option<String>, Explanation> {
        match std::fs::read_to_string(self.path(name)) {
            Ok(text) => Ok(Some(text)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(Explanation::new(format!(
                "cannot read {}: {error}",
                self.show(name)
            ))
            .with_remedy("correct its path or its rights")),
        }
    }

    /// Prepares a file, unless it exists.
    pub(super) fn add(&mut self, name: &str, content: String) {
        if self.has(name) {
            self.kept.push(name.to_owned());
        } else {
            self.new.push((name.to_owned(), content));
        }
    }

    /// Returns the names of the prepared files.
    pub(super) fn created(&self) -> impl Iterator<Item = &str> {
        self.new.iter().map(|(name, _)| name.as_str())
    }

    /// Writes the prepared files.
    pub(super) fn write(&self) -> Result<(), Explanation> {
        // Some file systems ignore the case.
        let mut names: Vec<_> = self.created().map(str::to_ascii_lowercase).collect();
        names.sort();
        if let Some([name, _]) = names.array_windows().find(|[one, next]| one == next) {
            return Err(
                Explanation::new(format!("two files would have the name {name}"))
                    .with_remedy("give each node and each client once, or choose another name"),
            );
        }
        // A failed `openssl rand > FILE` leaves such a file, and no program starts with it.
        let is_empty = |name: &&String| match std::fs::read(self.path(name)) {
            Ok(content) => content.trim_ascii().is_empty(),
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        };
        if let Some(name) = self.kept.iter().find(is_empty) {
            return Err(
                Explanation::new(format!("{} is empty", self.show(name))).with_remedy(
                    "copy the cluster's file there, or delete it and repeat the command",
                ),
            );
        }
        let remedy = "correct that, and repeat the command";
        create_directory(&self.path, Access::OwnerOnly)
            .map_err(|error| Explanation::new(error).with_remedy(remedy))?;
        for (name, content) in &self.new {
            self.write_file(name, content).map_err(|error| {
                Explanation::new(format!("cannot write {}: {error}", self.show(name)))
                    .with_remedy(remedy)
            })?;
        }
        Ok(())
    }

    /// Gives a file its name only once it is complete, and only if no other file has that name.
    fn write_file(&self, name: &str, content: &str) -> io::Result<()> {
        // A temporary file has the mode 0600.
        let mut file = NamedTempFile::with_prefix_in(".incomplete-", &self.path)?;
        file.write_all(content.as_bytes())?;
        sync_all(file.as_file())?;
        file.persist_noclobber(self.path(name))?;
        Ok(sync_name(&self.path(name))?)
    }
}
