//! The snapshot data of a state on disk: either a checkpoint, or an archive with the files of the
//! database.
//!
//! ```text
//!  checkpoint   16 bytes of magic
//!  archive      16 bytes of magic, u32 length of the manifest, the manifest, and the content of each file in the manifest's order
//!  manifest     for each file or directory: u16 length and UTF-8 path with `/`, u64 length or u64::MAX for a directory, u32 CRC32C
//! ```
//!
//! Two exports of the same state may differ in their bytes. The checksums also detect a transfer
//! that continued with another export.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Component, Path, PathBuf};
use std::thread::{self, JoinHandle};

use bytes::{Buf, BufMut, Bytes};
pub(super) use quorate_consensus_api::internal::database::CHECKPOINT_MAGIC;
use quorate_consensus_api::{SNAPSHOT_CHUNK_BYTES_MAX, Snapshot};
use quorate_durable::internal::{Claim, Purpose, SYNC_BYTES};

use crate::disk::directory::{OwnedDirectory, io_error, names_in};

pub(super) const MAGIC_BYTES: usize = 16;
pub(super) const ARCHIVE_MAGIC: &[u8; MAGIC_BYTES] = b"quorate files 1\n";
/// Maximum size of a manifest in bytes, which is enough for about 1,000,000 files.
const MANIFEST_BYTES_MAX: usize = 64 << 20;
/// Size of the field that holds the length of the manifest.
const MANIFEST_LEN_BYTES: usize = 4;
/// The length that marks a directory.
const DIRECTORY: u64 = u64::MAX;

/// The snapshot data of a checkpoint. It states that the database is durable up to the snapshot's
/// index.
///
/// A *checkpoint* is a snapshot that refers to the state machine's database, and holds no copy.
pub(crate) struct Checkpoint;

impl Snapshot for Checkpoint {
    fn write_to(self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(CHECKPOINT_MAGIC)
    }
}

/// An item of a manifest.
#[derive(Debug)]
struct Item {
    path: String,
    /// The length of the file in bytes, or `DIRECTORY`.
    len: u64,
    checksum: u32,
}

/// The archive of a directory. It reads the files on demand, so they must not change.
#[derive(Debug)]
pub(super) struct Archive {
    /// The bytes before the first file.
    head: Bytes,
    /// The files that have content, in the order of the manifest.
    files: Vec<ArchivedFile>,
}

/// A file whose content is part of an [`Archive`].
#[derive(Debug)]
struct ArchivedFile {
    path: PathBuf,
    /// The offset in the archive at which the content ends.
    end: u64,
}

impl Archive {
    /// Lists the files in `directory`, and computes their checksums. The archive begins with
    /// `prefix`.
    pub(super) fn of(directory: &Path, prefix: Vec<u8>) -> io::Result<Self> {
        let mut items = Vec::new();
        let mut manifest = Vec::new();
        list(directory, "", &mut items)?;
        for Item {
            path,
            len,
            checksum,
        } in &items
        {
            manifest.put_u16_le(
                u16::try_from(path.len()).map_err(|_| io::Error::other("a path is too long"))?,
            );
            manifest.put_slice(path.as_bytes());
            manifest.put_u64_le(*len);
            manifest.put_u32_le(*checksum);
        }
        if manifest.len() > MANIFEST_BYTES_MAX {
            return Err(io::Error::other(format!(
                "{} has too many files: {}",
                directory.display(),
                items.len()
            )));
        }
        let head = [
            &prefix[..],
            ARCHIVE_MAGIC,
            &(manifest.len() as u32).to_le_bytes(),
            &manifest,
        ]
        .concat();
        let mut end = head.len() as u64;
        let mut files = Vec::new();
        for item in items {
            if item.len != 0 && item.len != DIRECTORY {
                end += item.len;
                let path = directory.join(item.path);
                files.push(ArchivedFile { path, end });
            }
        }
        Ok(Self {
            files,
            head: head.into(),
        })
    }

    pub(super) fn len(&self) -> u64 {
        self.files
            .last()
            .map_or(self.head.len() as u64, |file| file.end)
    }

    /// Reads up to `bytes_max` bytes at `offset`. Returns fewer bytes only at the end of the
    /// archive.
    pub(super) fn read_at(&self, offset: u64, bytes_max: usize) -> io::Result<Bytes> {
        let end = offset.saturating_add(bytes_max as u64).min(self.len());
        let mut bytes = Vec::with_capacity(end.saturating_sub(offset) as usize);
        let in_head = |offset: u64| offset.min(self.head.len() as u64) as usize;
        bytes.extend_from_slice(
            self.head
                .get(in_head(offset)..in_head(end))
                .unwrap_or_default(),
        );
        while let position = offset + bytes.len() as u64
            && position < end
        {
            let at = self.files.partition_point(|file| file.end <= position);
            let start = if at == 0 {
                self.head.len() as u64
            } else {
                self.files[at - 1].end
            };
            let path = &self.files[at].path;
            let wanted = end.min(self.files[at].end) - position;
            let mut read = || {
                let mut file = File::open(path)?;
                file.seek(SeekFrom::Start(position - start))?;
                let is_complete = file.take(wanted).read_to_end(&mut bytes)? as u64 == wanted;
                if is_complete {
                    Ok(())
                } else {
                    Err(io::Error::other("the file has changed"))
                }
            };
            read().map_err(io_error("read", path))?;
        }
        Ok(bytes.into())
    }

    /// Writes the archive from `offset` on.
    pub(super) fn write_from(&self, mut offset: u64, out: &mut dyn Write) -> io::Result<()> {
        while offset < self.len() {
            let chunk = self.read_at(offset, SNAPSHOT_CHUNK_BYTES_MAX)?;
            out.write_all(&chunk)?;
            offset += chunk.len() as u64;
        }
        Ok(())
    }
}

/// Appends the items below `directory`, sorted by path. `parent` is the directory's own path in the
/// archive, with a final `/`.
fn list(directory: &Path, parent: &str, items: &mut Vec<Item>) -> io::Result<()> {
    for name in names_in(directory)? {
        let source = directory.join(&name);
        let path = format!("{parent}{name}");
        let metadata = fs::metadata(&source).map_err(io_error("read", &source))?;
        if metadata.is_dir() {
            items.push(Item {
                path: path.clone(),
                len: DIRECTORY,
                checksum: 0,
            });
            list(&source, &format!("{path}/"), items)?;
        } else if metadata.is_file() {
            let mut sum = crc32c::Crc32cWriter::new(io::sink());
            let copy =
                |file| io::copy(&mut io::BufReader::with_capacity(256 << 10, file), &mut sum);
            let len = File::open(&source)
                .and_then(copy)
                .map_err(io_error("read", &source))?;
            items.push(Item {
                path,
                len,
                checksum: sum.crc32c(),
            });
        } else {
            return Err(io::Error::other(format!(
                "{} is neither a file nor a directory",
                source.display()
            )));
        }
    }
    Ok(())
}

/// Writes the files of an archive to a temporary directory, durably. It takes the bytes that follow
/// the magic, and fails if the files do not fit beside the disk's reserve.
#[derive(Debug)]
pub(super) struct Unpacker {
    /// The space for the files. `None` until the manifest is complete.
    claim: Option<Box<Claim>>,
    file: Option<PartialFile>,
    /// The sync of `file` that runs beside the next writes.
    sync: Option<JoinHandle<io::Result<()>>>,
    /// The length of the manifest and the manifest. `None` once they are complete.
    manifest: Option<Vec<u8>>,
    /// The items that are not complete.
    items: VecDeque<Item>,
    /// The directories that were created, which `finish` syncs.
    directories: Vec<PathBuf>,
    directory: OwnedDirectory,
}

/// The file that an [`Unpacker`] is writing.
#[derive(Debug)]
struct PartialFile {
    file: File,
    written: u64,
    /// The CRC32C of the bytes that are written.
    checksum: u32,
}

impl Unpacker {
    pub(super) fn new(root: &Path) -> io::Result<Self> {
        let directory = OwnedDirectory::temporary(root)?;
        let directories = vec![directory.path().to_owned()];
        Ok(Self {
            claim: None,
            file: None,
            sync: None,
            manifest: Some(Vec::new()),
            items: VecDeque::new(),
            directories,
            directory,
        })
    }

    /// Returns the directory, once all files are complete and durable.
    pub(super) fn finish(self) -> io::Result<OwnedDirectory> {
        if self.manifest.is_some() || !self.items.is_empty() {
            return Err(invalid("it is cut short"));
        }
        for directory in &self.directories {
            quorate_durable::sync_directory(directory)?;
        }
        Ok(self.directory)
    }

    /// Takes the next bytes of the manifest, and returns their number.
    fn write_manifest(&mut self, mut manifest: Vec<u8>, bytes: &[u8]) -> io::Result<usize> {
        let wanted = |manifest: &[u8]| {
            MANIFEST_LEN_BYTES
                + manifest
                    .first_chunk()
                    .map_or(0, |len| u32::from_le_bytes(*len) as usize)
        };
        let taken = bytes.len().min(wanted(&manifest) - manifest.len());
        manifest.extend_from_slice(&bytes[..taken]);
        if wanted(&manifest) > MANIFEST_LEN_BYTES + MANIFEST_BYTES_MAX {
            return Err(invalid("its manifest is too large"));
        } else if manifest.len() < wanted(&manifest) {
            self.manifest = Some(manifest);
            return Ok(taken);
        }
        let mut rest = &manifest[MANIFEST_LEN_BYTES..];
        while !rest.is_empty() {
            self.items.push_back(
                decode_item(&mut rest).ok_or_else(|| invalid("its manifest is malformed"))?,
            );
        }
        let files = self.items.iter().filter(|item| item.len != DIRECTORY);
        let total = files.fold(0, |total, item| item.len.saturating_add(total));
        let claim = Claim::new(self.directory.path(), total, Purpose::Copy)?;
        self.claim = Some(Box::new(claim));
        Ok(taken)
    }

    /// Takes the next bytes of the current file, and returns their number.
    fn write_content(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let (Some(partial), Some(item)) = (&mut self.file, self.items.front()) else {
            return Err(invalid("bytes are left over"));
        };
        let PartialFile {
            file,
            written,
            checksum,
        } = partial;
        let bytes = &bytes[..(item.len - *written).min(bytes.len() as u64) as usize];
        if let Some(claim) = &mut self.claim {
            claim.spend(bytes.len() as u64)?;
        }
        let before = std::mem::replace(written, *written + bytes.len() as u64);
        *checksum = crc32c::crc32c_append(*checksum, bytes);
        let is_sync_due = *written / SYNC_BYTES > before / SYNC_BYTES;
        let mut write = || {
            file.write_all(bytes)?;
            if is_sync_due {
                wait_for_sync(self.sync.take())?;
                let file = file.try_clone()?;
                self.sync =
                    Some(thread::Builder::new().spawn(move || quorate_durable::sync_data(&file))?);
            }
            Ok(bytes.len())
        };
        write().map_err(io_error("write to", self.directory.path()))
    }

    /// Closes the current file if it is complete, and creates the next items up to a file that
    /// needs content.
    fn advance(&mut self) -> io::Result<()> {
        while let Some(item) = self.items.front() {
            let path = self.directory.path().join(&item.path);
            match self.file.take() {
                None if item.len == DIRECTORY => {
                    fs::create_dir(&path).map_err(io_error("create", &path))?;
                    self.directories.push(path);
                }
                None => {
                    let file = File::create_new(&path).map_err(io_error("create", &path))?;
                    self.file = Some(PartialFile {
                        file,
                        written: 0,
                        checksum: 0,
                    });
                    continue;
                }
                Some(partial) if partial.written < item.len => {
                    self.file = Some(partial);
                    break;
                }
                Some(partial) if partial.checksum != item.checksum => {
                    return Err(invalid(&format!(
                        "the checksum of {:?} is wrong",
                        item.path
                    )));
                }
                Some(partial) => wait_for_sync(self.sync.take())
                    .and_then(|()| quorate_durable::sync_all(&partial.file))
                    .map_err(io_error("sync", &path))?,
            }
            self.items.pop_front();
        }
        Ok(())
    }
}

impl Write for Unpacker {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let taken = match self.manifest.take() {
            Some(manifest) => self.write_manifest(manifest, bytes)?,
            None => self.write_content(bytes)?,
        };
        self.advance().map(|()| taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns the result of a sync in the background. The kernel reports a failed write to only one
/// sync, so no result may be dropped.
fn wait_for_sync(sync: Option<JoinHandle<io::Result<()>>>) -> io::Result<()> {
    let Some(sync) = sync else {
        return Ok(());
    };
    sync.join()
        .unwrap_or_else(|_| Err(io::Error::other("the sync panicked")))
}

/// Decodes an item. Returns `None` if it is cut short, or if its path leaves the directory.
fn decode_item(from: &mut &[u8]) -> Option<Item> {
    let len = from.try_get_u16_le().ok()?;
    let path = str::from_utf8(from.split_off(..usize::from(len))?).ok()?;
    let is_inside = !path.is_empty()
        && Path::new(path)
            .components()
            .all(|part| matches!(part, Component::Normal(_)));
    if !is_inside {
        return None;
    }
    Some(Item {
        path: path.to_owned(),
        len: from.try_get_u64_le().ok()?,
        checksum: from.try_get_u32_le().ok()?,
    })
}

fn invalid(problem: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("the copy of the database is invalid: {problem}"),
    )
}
