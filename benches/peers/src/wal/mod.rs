//! Compares durable logs: the synced batches per second of one writer, and the detection of [`damage`].

pub mod damage;
pub mod okaywal;
pub mod ours;
pub mod raft_engine;
pub mod raw;

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bytes::Bytes;

use crate::Failure;
use crate::rounds::Rounds;

/// An opened log, with the payloads of its recovered entries in order.
type Opened<L> = Result<(L, Vec<Bytes>), Failure>;
/// A function that opens the log in a directory.
type Open<L> = fn(&Path) -> Opened<L>;

/// A durable log under test.
trait Log: Sized {
    /// The entries of one append, in the type that a service would pass to this log.
    type Batch;
    /// Encodes a payload as the body of an entry.
    fn body(payload: Bytes) -> Result<Bytes, Failure> {
        Ok(payload)
    }
    /// Builds the next batch, with one entry for each of `bodies`.
    fn batch(&mut self, bodies: &[Bytes]) -> Result<Self::Batch, Failure>;
    /// Appends the next batch, and returns once it is durable.
    fn append(&mut self, batch: Self::Batch) -> Result<(), Failure>;
    /// Returns the number of syncs so far, if batches can share a sync. Batches that shared a sync are counted as one batch.
    fn syncs(&self) -> Option<u64> {
        None
    }
    /// Closes the log cleanly.
    fn close(self) -> Result<(), Failure>;
}

/// Returns an incompressible payload that is different for each index.
pub(crate) fn payload(index: u64) -> Bytes {
    let mut state = index.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let word = |_| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state.to_le_bytes()
    };
    (0..PAYLOAD / 8).flat_map(word).collect()
}

pub(crate) const PAYLOAD: usize = 256;
/// Pause between the measurements of 2 logs.
const PAUSE: Duration = Duration::from_millis(200);

/// The only writer of a log.
struct Writer<L: Log> {
    dir: PathBuf,
    log: L,
    bodies: Vec<Bytes>,
}

/// A [`Writer`] whose log type is erased.
trait TimedWriter {
    /// Appends batches for `time`, and returns the batches per second.
    fn measure(&mut self, time: Duration) -> Result<f64, Failure>;
}

impl<L: Log> TimedWriter for Writer<L> {
    fn measure(&mut self, time: Duration) -> Result<f64, Failure> {
        warm_page_cache(&self.dir)?;
        // Let the background work of the previous log finish.
        std::thread::sleep(PAUSE);
        let syncs = self.log.syncs();
        let (mut elapsed, mut count) = (Duration::ZERO, 0);
        while elapsed < time {
            // Building the batch is not timed: in a service, the entries exist before the log gets them.
            let batch = self.log.batch(&self.bodies)?;
            let begin = Instant::now();
            self.log.append(batch)?;
            elapsed += begin.elapsed();
            count += 1;
        }
        if let (Some(before), Some(after)) = (syncs, self.log.syncs()) {
            count = count.min(after - before);
        }
        Ok(count as f64 / elapsed.as_secs_f64())
    }
}

/// A function that opens a log in a directory, and returns its writer for batches of the given size.
type Start = fn(&Path, usize) -> Result<Box<dyn TimedWriter>, Failure>;

fn writer<L: Log + 'static>(
    open: Open<L>,
    dir: &Path,
    batch: usize,
) -> Result<Box<dyn TimedWriter>, Failure> {
    let (log, _) = open(dir)?;
    let bodies = (0..batch as u64).map(|index| L::body(payload(index))).collect::<Result<_, _>>()?;
    Ok(Box::new(Writer { dir: dir.to_owned(), log, bodies }))
}

/// Reads the files in `dir` into the page cache. Some hypervisors reclaim that memory every few seconds, and a write to a preallocated file
/// then takes 70 us instead of 15 us.
fn warm_page_cache(dir: &Path) -> io::Result<()> {
    for item in fs::read_dir(dir)? {
        let path = item?.path();
        // A log may rename a file at any time.
        if let Ok(mut file) = File::open(&path)
            && path.is_file()
        {
            io::copy(&mut file, &mut io::sink())?;
        }
    }
    Ok(())
}

const CONTESTANTS: [(&str, Start); 7] = [
    ("write + fdatasync, zero-filled file", |dir, batch| writer(raw::open, dir, batch)),
    ("raft-engine 0.4.2, as by default", |dir, batch| writer(raft_engine::open, dir, batch)),
    ("raft-engine 0.4.2, files filled beforehand", |dir, batch| {
        writer(raft_engine::open_prefilled, dir, batch)
    }),
    ("okaywal 0.3.1", |dir, batch| writer(okaywal::open, dir, batch)),
    ("quorate storage-file, pipelined", |dir, batch| writer(ours::open_pipelined, dir, batch)),
    ("quorate storage-file, a task waits", |dir, batch| writer(ours::open_async, dir, batch)),
    ("quorate storage-file, the writer waits", |dir, batch| writer(ours::open, dir, batch)),
];

/// Prints each log's synced batches per second and its ratio to the raw file. The logs alternate in slices of `time`.
pub fn table(rounds: usize, time: Duration, batches: &[usize]) -> Result<(), Failure> {
    println!(
        "\nSynced batches per second of one writer, entries of {PAYLOAD} bytes, one disk, slices of {time:?}, alternating; \
         median of {rounds}, in brackets the ratio to the raw file of the same round\n"
    );
    let titles = batches.iter().map(|batch| format!("batches of {batch}")).collect::<Vec<_>>();
    println!("| log | {} |\n|---|{}", titles.join(" | "), "---|".repeat(batches.len()));
    let names = CONTESTANTS.map(|(name, _)| name);
    let mut columns = Vec::new();
    for &batch in batches {
        let dir = tempfile::tempdir()?;
        let writers: Result<Vec<_>, Failure> = (0..)
            .zip(CONTESTANTS)
            .map(|(at, (_, start)): (u32, _)| start(&dir.path().join(at.to_string()), batch))
            .collect();
        let mut writers = writers?;
        // Flush the setup's writes, and run one warm-up slice for each log.
        rustix::fs::sync();
        writers.iter_mut().try_for_each(|writer| writer.measure(time).map(drop))?;
        columns.push(Rounds::run(&names, rounds, |contestant| writers[contestant].measure(time))?);
    }
    for (contestant, name) in names.iter().enumerate() {
        let cell = |column: &Rounds| {
            format!("{:.0} ({:.2})", column.median(contestant), column.ratio(contestant, &[0]))
        };
        println!("| {name} | {} |", columns.iter().map(cell).collect::<Vec<_>>().join(" | "));
    }
    for (contestant, name) in names.iter().enumerate().skip(4) {
        for (others, to) in [("best peer", &[1, 2, 3][..]), (names[1], &[1]), (names[2], &[2])] {
            let cells = columns.iter().map(|column| format!("{:.2}", column.ratio(contestant, to)));
            println!("| ratio: {name} / {others} | {} |", cells.collect::<Vec<_>>().join(" | "));
        }
    }
    Ok(())
}
