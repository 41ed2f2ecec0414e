//! Copies of data directories, damage to their files, and private files.

use std::fs;
use std::io::{Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

/// Copies a directory recursively. Ignores files that disappear meanwhile, as files of an open log
/// may.
pub fn copy_directory(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("the directory can be created");
    for entry in fs::read_dir(from).expect("the directory exists").flatten() {
        let source = entry.path();
        let target = to.join(entry.file_name());
        if source.is_dir() {
            copy_directory(&source, &target);
        } else if let Err(error) = fs::copy(&source, target) {
            assert!(
                !source.exists(),
                "cannot copy {}: {error}",
                source.display()
            );
        }
    }
}

/// Writes a file that only its owner can read, as a secret or a private key must be.
pub fn write_private(path: impl AsRef<Path>, contents: impl AsRef<[u8]>) {
    let mut options = fs::File::options();
    options.write(true).create(true).truncate(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let written = options
        .open(path)
        .and_then(|mut file| file.write_all(contents.as_ref()));
    written.expect("the file can be written");
}

/// Inverts a byte of a file in place, so that a running node can keep using the file.
pub fn flip_byte(path: &Path, offset: u64) {
    let byte = fs::read(path).expect("the file exists")[offset as usize];
    let mut file = fs::File::options()
        .write(true)
        .open(path)
        .expect("the file is writable");
    file.seek(SeekFrom::Start(offset))
        .and_then(|_| file.write_all(&[!byte]))
        .expect("the byte is written");
}

/// Inverts the first byte of `needle` in the log segment that has it. Returns the segment's path.
pub fn flip_in_segment(directory: &Path, needle: &[u8]) -> PathBuf {
    let paths = fs::read_dir(directory)
        .expect("the directory exists")
        .flatten()
        .map(|entry| entry.path());
    let found = paths
        .filter(|path| path.extension().is_some_and(|it| it == "wal"))
        .find_map(|path| {
            let offset = fs::read(&path)
                .ok()?
                .windows(needle.len())
                .position(|window| window == needle)?;
            Some((path, offset as u64))
        });
    let (path, offset) = found.expect("a segment has the bytes");
    flip_byte(&path, offset);
    path
}
