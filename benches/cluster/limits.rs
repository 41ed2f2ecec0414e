//! Measures the baselines of the machine: the latency of a synced write, and of a loopback round trip.

use std::fs::OpenOptions;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use benches::load::Latency;

/// Measures sequential writes of 512 bytes, each followed by `fdatasync`, to `files` preallocated files concurrently.
pub(crate) fn sync_latency(dir: &Path, files: usize, time: Duration) -> io::Result<Latency> {
    thread::scope(|scope| {
        let write = |number| {
            let path = dir.join(format!("sync-{number}"));
            scope.spawn(move || sync_latency_of(&path, time))
        };
        let writers: Vec<_> = (0..files).map(write).collect();
        let mut all = Latency::default();
        for writer in writers {
            all.add(&writer.join().map_err(|_| io::Error::other("a writer panicked"))??);
        }
        Ok(all)
    })
}

fn sync_latency_of(path: &Path, time: Duration) -> io::Result<Latency> {
    const FILE_BYTES: usize = 16 << 20;
    let file = OpenOptions::new().create_new(true).write(true).open(path)?;
    file.write_all_at(&vec![0; FILE_BYTES], 0)?;
    file.sync_all()?;
    let mut latency = Latency::default();
    let begin = Instant::now();
    let mut offset = 0;
    while begin.elapsed() < time {
        let start = Instant::now();
        file.write_all_at(&[7; 512], offset as u64)?;
        file.sync_data()?;
        latency.record(start.elapsed());
        offset = (offset + 512) % FILE_BYTES;
    }
    Ok(latency)
}

/// Measures the round trip of 64 bytes over loopback TCP to an echo thread.
pub(crate) fn loopback_round_trip(time: Duration) -> io::Result<Latency> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    let echo = thread::spawn(move || -> io::Result<()> {
        let (mut socket, _) = listener.accept()?;
        socket.set_nodelay(true)?;
        let mut bytes = [0; 64];
        while socket.read_exact(&mut bytes).is_ok() {
            socket.write_all(&bytes)?;
        }
        Ok(())
    });
    let mut socket = TcpStream::connect(address)?;
    socket.set_nodelay(true)?;
    let mut latency = Latency::default();
    let begin = Instant::now();
    let mut bytes = [1; 64];
    while begin.elapsed() < time {
        let start = Instant::now();
        socket.write_all(&bytes)?;
        socket.read_exact(&mut bytes)?;
        latency.record(start.elapsed());
    }
    drop(socket);
    echo.join().map_err(|_| io::Error::other("the echo panicked"))??;
    Ok(latency)
}
