//! [`FileTransfer`]: the baseline for a snapshot transfer, which does the same disk and network I/O
//! without quorate.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use benches::Failure;

const CHUNK_BYTES: usize = 256 << 10;
/// Bytes between syncs, as in `FileLog`'s snapshot writer.
const SYNC_BYTES: u64 = 8 << 20;

/// A plain file that goes through the phases of a snapshot: it is written, sent over loopback TCP
/// into a second file, and read back. Both files are synced every [`SYNC_BYTES`].
pub(crate) struct FileTransfer {
    directory: PathBuf,
    bytes: u64,
    bytes_per_second: Option<u64>,
}

impl FileTransfer {
    /// Creates a transfer of `bytes` bytes, with its files in `directory` and an optional rate
    /// limit for sending.
    pub(crate) const fn new(directory: PathBuf, bytes: u64, bytes_per_second: Option<u64>) -> Self {
        Self {
            directory,
            bytes,
            bytes_per_second,
        }
    }

    /// Writes the source file evenly over the duration `takes`, and replaces the previous source
    /// file.
    #[allow(clippy::cast_precision_loss)] // an approximate value suffices
    pub(crate) fn write_source(&self, takes: Duration) -> Result<(), Failure> {
        let begin = Instant::now();
        let chunk = vec![0x5a; CHUNK_BYTES];
        let new = self.directory.join("source.new");
        let mut file = SyncedFile::create(&new)?;
        while file.written < self.bytes {
            file.write(&chunk)?;
            let due = takes.mul_f64((file.written as f64 / self.bytes as f64).min(1.0));
            thread::sleep(due.saturating_sub(begin.elapsed()));
        }
        file.file.sync_all()?;
        Ok(fs::rename(new, self.directory.join("source"))?)
    }

    /// Sends the source file into the received file, with a sender thread and a receiver thread.
    pub(crate) fn transfer(&self) -> Result<(), Failure> {
        let bytes = self.bytes;
        let rate = self.bytes_per_second;
        let source = self.directory.join("source");
        let received = self.directory.join("received");
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let socket = TcpStream::connect(listener.local_addr()?)?;
        let sender = thread::spawn(move || send(File::open(source)?, socket, rate));
        let receiver =
            thread::spawn(move || receive(&listener, SyncedFile::create(&received)?, bytes));
        receiver
            .join()
            .map_err(|_| "the receiver of a file panicked")??;
        sender
            .join()
            .map_err(|_| "the sender of a file panicked")??;
        Ok(())
    }

    /// Reads the received file.
    pub(crate) fn read_received(&self) -> Result<(), Failure> {
        let mut file = File::open(self.directory.join("received"))?;
        let mut chunk = vec![0; CHUNK_BYTES];
        while file.read(&mut chunk)? > 0 {}
        Ok(())
    }

    /// Removes the received file. This is a separate step, because removing a large file also
    /// stalls the disk.
    pub(crate) fn remove_received(&self) -> Result<(), Failure> {
        Ok(fs::remove_file(self.directory.join("received"))?)
    }
}

/// A file that is synced every [`SYNC_BYTES`].
struct SyncedFile {
    file: File,
    written: u64,
    synced: u64,
}

impl SyncedFile {
    fn create(path: &std::path::Path) -> io::Result<Self> {
        Ok(Self {
            file: File::create(path)?,
            written: 0,
            synced: 0,
        })
    }

    fn write(&mut self, chunk: &[u8]) -> io::Result<()> {
        self.file.write_all(chunk)?;
        self.written += chunk.len() as u64;
        if self.written - self.synced >= SYNC_BYTES {
            self.file.sync_data()?;
            self.synced = self.written;
        }
        Ok(())
    }
}

fn send(mut file: File, mut socket: TcpStream, rate: Option<u64>) -> io::Result<()> {
    let begin = Instant::now();
    let mut sent = 0_u64;
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        let read = file.read(&mut chunk)?;
        if read == 0 {
            return Ok(());
        }
        socket.write_all(&chunk[..read])?;
        sent += read as u64;
        if let Some(rate) = rate {
            let due = Duration::from_micros(sent * 1_000_000 / rate);
            thread::sleep(due.saturating_sub(begin.elapsed()));
        }
    }
}

fn receive(listener: &TcpListener, mut file: SyncedFile, bytes: u64) -> io::Result<()> {
    let (mut socket, _) = listener.accept()?;
    let mut chunk = vec![0; CHUNK_BYTES];
    while file.written < bytes {
        let read = socket.read(&mut chunk)?;
        if read == 0 {
            break;
        }
        file.write(&chunk[..read])?;
    }
    file.file.sync_all()
}
