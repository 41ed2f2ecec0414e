//! [`PacedFile`]: a read-only file whose reads are rate-limited, and bypass the page cache on
//! Linux.

use std::fs;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::stop::Stop;
use crate::disk::File;

/// Alignment of the offset, the length and the buffer of a direct read, in bytes. It is a multiple
/// of all usual sector sizes.
const ALIGNMENT: usize = 4096;
/// Maximum size of one read, in bytes. A sync of the log waits for at most one such read.
const READ_BYTES_MAX: usize = 256 << 10;
/// Minimum number of bytes that a read counts as, so that the rate also limits the reads of many
/// small files.
const READ_COST_BYTES_MIN: usize = 32 << 10;

/// The rate limit of the scrub.
#[derive(Clone)]
pub(super) struct Pace {
    pub(super) bytes_per_second: u64,
    pub(super) stop: Arc<Stop>,
}

impl Pace {
    /// Sleeps for the time that `bytes` bytes take. Fails if the log is being closed.
    fn wait(&self, bytes: usize) -> io::Result<()> {
        let nanos = bytes.max(READ_COST_BYTES_MIN) as u64 * 1_000_000_000 / self.bytes_per_second;
        if self.stop.sleep(Duration::from_nanos(nanos)) {
            Ok(())
        } else {
            Err(io::ErrorKind::Interrupted.into())
        }
    }
}

/// A read-only view of the first `bytes` bytes of a file, whose reads wait for the rate limit.
pub(super) struct PacedFile {
    file: fs::File,
    bytes: u64,
    pace: Pace,
}

impl PacedFile {
    /// Opens the file `path`, and hides its bytes from `bytes_max` on.
    pub(super) fn open(path: &Path, bytes_max: u64, pace: &Pace) -> io::Result<Arc<dyn File>> {
        let file = match open_direct(path) {
            Some(file) => file,
            None => fs::File::open(path)?,
        };
        let bytes = file.metadata()?.len().min(bytes_max);
        Ok(Arc::new(Self {
            file,
            bytes,
            pace: pace.clone(),
        }))
    }
}

/// Opens `path` with `O_DIRECT`. Returns `None` if the file system rejects that flag or an aligned
/// read.
#[cfg(target_os = "linux")]
fn open_direct(path: &Path) -> Option<fs::File> {
    use rustix::fs::{Mode, OFlags};
    let flags = OFlags::RDONLY | OFlags::DIRECT | OFlags::CLOEXEC;
    let file = fs::File::from(rustix::fs::open(path, flags, Mode::empty()).ok()?);
    match read_aligned(&file, &mut [0], 0) {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => None,
        _ => Some(file),
    }
}

#[cfg(not(target_os = "linux"))]
const fn open_direct(_: &Path) -> Option<fs::File> {
    None
}

/// Fills `into` with the bytes at `offset`, through an aligned buffer.
fn read_aligned(file: &fs::File, into: &mut [u8], offset: u64) -> io::Result<()> {
    let skipped = (offset % ALIGNMENT as u64) as usize;
    let start = offset - skipped as u64;
    let needed = skipped + into.len();
    let mut allocation = vec![0; needed.next_multiple_of(ALIGNMENT) + ALIGNMENT];
    let padding = allocation.as_ptr().addr().wrapping_neg() % ALIGNMENT;
    let buffer = &mut allocation[padding..][..needed.next_multiple_of(ALIGNMENT)];
    let mut filled = 0;
    while filled < needed {
        // A short read is continued at its last aligned offset. If that gains nothing, the file
        // ends there.
        let from = filled - filled % ALIGNMENT;
        match FileExt::read_at(file, &mut buffer[from..], start + from as u64) {
            Ok(bytes) if from + bytes > filled => filled = from + bytes,
            Ok(_) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    into.copy_from_slice(&buffer[skipped..needed]);
    Ok(())
}

impl File for PacedFile {
    fn size(&self) -> io::Result<u64> {
        Ok(self.bytes)
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        let offsets = (offset..).step_by(READ_BYTES_MAX);
        for (chunk, offset) in into.chunks_mut(READ_BYTES_MAX).zip(offsets) {
            self.pace.wait(chunk.len())?;
            read_aligned(&self.file, chunk, offset)?;
        }
        Ok(())
    }

    fn write_at(&self, _: &[u8], _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn set_size(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    fn open(content: &[u8], pace: &Pace) -> Arc<dyn File> {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), content).unwrap();
        PacedFile::open(file.path(), u64::MAX, pace).unwrap()
    }

    #[test]
    fn read_at_any_alignment_returns_content() {
        let content: Vec<u8> = (0..600_001_u32).map(|at| (at % 251) as u8).collect();
        let file = open(
            &content,
            &Pace {
                bytes_per_second: u64::MAX,
                stop: Arc::default(),
            },
        );
        for range in [
            0..1,
            1..4096,
            4095..4097,
            4096..8192,
            7..600_001,
            600_000..600_001,
        ] {
            let mut read = vec![0; range.len()];
            file.read_at(&mut read, range.start as u64).unwrap();
            assert!(read == content[range.clone()], "{range:?}");
        }
        assert_eq!(
            file.read_at(&mut [0; 2], 600_000).unwrap_err().kind(),
            io::ErrorKind::UnexpectedEof
        );
    }

    #[test]
    fn read_keeps_rate_until_stopped() {
        let pace = Pace {
            bytes_per_second: 10 << 20,
            stop: Arc::default(),
        };
        let mut content = vec![1; 1 << 20];
        let started = Instant::now();
        let file = open(&content, &pace);
        file.read_at(&mut content, 0).unwrap();
        assert!(started.elapsed() >= Duration::from_millis(100));
        pace.stop.set();
        assert_eq!(
            file.read_at(&mut content, 0).unwrap_err().kind(),
            io::ErrorKind::Interrupted
        );
    }
}
