//! [`DatabaseImage`]: a copy of the files of an open database.

use std::path::{Path, PathBuf};
use std::{fs, io};

/// The prefix of a database's directory within the directory of an `OnDisk`. The directory with the
/// highest number is the current database.
const DATABASE: &str = "db-";

/// The files of a database, as they remain if its process is killed. Data that the database buffers
/// in memory is missing.
#[derive(Default)]
pub(crate) struct DatabaseImage {
    /// The paths below the directory of the `OnDisk`, parents first. A directory has no content.
    files: Vec<(PathBuf, Option<Vec<u8>>)>,
}

impl DatabaseImage {
    /// Copies the current database of the `OnDisk` in `root`. The image is empty if there is no
    /// database.
    pub(crate) fn of(root: &Path) -> io::Result<Self> {
        let mut newest = None;
        for entry in fs::read_dir(root)? {
            let name = entry?.file_name();
            newest = newest.max(
                name.to_str()
                    .and_then(|name| name.strip_prefix(DATABASE)?.parse::<u64>().ok()),
            );
        }
        let mut image = Self::default();
        newest.map_or(Ok(()), |number| {
            image.add(root, format!("{DATABASE}{number}").into())
        })?;
        Ok(image)
    }

    fn add(&mut self, root: &Path, path: PathBuf) -> io::Result<()> {
        let source = root.join(&path);
        if !source.is_dir() {
            self.files.push((path, Some(fs::read(source)?)));
            return Ok(());
        }
        self.files.push((path.clone(), None));
        fs::read_dir(source)?.try_for_each(|entry| self.add(root, path.join(entry?.file_name())))
    }

    /// Writes the image into `root`, and replaces the database that it was copied from. That
    /// database must be closed.
    pub(crate) fn write_to(&self, root: &Path) -> io::Result<()> {
        if let Some(existing) = self
            .files
            .first()
            .map(|(path, _)| root.join(path))
            .filter(|path| path.exists())
        {
            fs::remove_dir_all(existing)?;
        }
        self.files
            .iter()
            .try_for_each(|(path, content)| match content {
                Some(content) => fs::write(root.join(path), content),
                None => fs::create_dir(root.join(path)),
            })
    }
}
