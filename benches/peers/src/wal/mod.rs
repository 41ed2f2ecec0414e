//! Durable logs: how fast one writer gets batches synced, and what a damaged file costs.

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

/// A log, and what is in it: the payload of every entry, in order.
type Opened<L> = Result<(L, Vec<Bytes>), Failure>;
/// Opens the log in a folder.
type Open<L> = fn(&Path) -> Opened<L>;

/// A log on disk.
trait Log: Sized {
    /// What is appended at once, as it comes to such a log in a service.
    type Batch;
    /// A payload as its entries hold it.
    fn body(payload: Bytes) -> Result<Bytes, Failure> {
        Ok(payload)
    }
    /// The next entries, with these bodies.
    fn batch(&mut self, bodies: &[Bytes]) -> Result<Self::Batch, Failure>;
    /// Appends the next batch, and returns once it is durable.
    fn append(&mut self, batch: Self::Batch) -> Result<(), Failure>;
    /// How often it has synced, where several batches could share a sync: those that did count once.
    fn syncs(&self) -> Option<u64> {
        None
    }
    /// Closes it in good order.
    fn close(self) -> Result<(), Failure>;
}

/// Bytes that do not compress, different for each index.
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
/// Between one log and the next.
const REST: Duration = Duration::from_millis(200);

/// The one writer of a log.
struct Writer<L: Log> {
    dir: PathBuf,
    log: L,
    bodies: Vec<Bytes>,
}

/// A writer, whatever its log.
trait Turns {
    /// Batches per second in a turn of this length.
    fn turn(&mut self, time: Duration) -> Result<f64, Failure>;
}

impl<L: Log> Turns for Writer<L> {
    fn turn(&mut self, time: Duration) -> Result<f64, Failure> {
        fetch(&self.dir)?;
        // What the one before has left to its threads and to the disk is not to be measured here.
        std::thread::sleep(REST);
        let syncs = self.log.syncs();
        let (mut elapsed, mut count) = (Duration::ZERO, 0);
        while elapsed < time {
            // What comes to a log in a service was proposed or received a moment ago. That is not the log's time.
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

type Start = fn(&Path, usize) -> Result<Box<dyn Turns>, Failure>;

fn writer<L: Log + 'static>(open: Open<L>, dir: &Path, batch: usize) -> Result<Box<dyn Turns>, Failure> {
    let (log, _) = open(dir)?;
    let bodies = (0..batch as u64).map(|index| L::body(payload(index))).collect::<Result<_, _>>()?;
    Ok(Box::new(Writer { dir: dir.to_owned(), log, bodies }))
}

/// Reads the files in a folder, so that the system has them in memory. Some hosts of virtual machines take that memory away
/// every few seconds, and to write into a file that was filled beforehand takes 70 us instead of 15 then.
fn fetch(dir: &Path) -> io::Result<()> {
    for item in fs::read_dir(dir)? {
        let path = item?.path();
        // A log may give a file another name at any moment.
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
    ("raft-engine 0.4.2, files filled beforehand", |dir, batch| writer(raft_engine::filled, dir, batch)),
    ("okaywal 0.3.1", |dir, batch| writer(okaywal::open, dir, batch)),
    ("quorate storage-file, the next batch handed in meanwhile", |dir, batch| {
        writer(ours::ahead, dir, batch)
    }),
    ("quorate storage-file, a task waits", |dir, batch| writer(ours::task, dir, batch)),
    ("quorate storage-file, the writer waits", |dir, batch| writer(ours::open, dir, batch)),
];

/// Prints synced batches per second and the ratio to the raw file, in slices of `time` that take turns.
pub fn table(rounds: usize, time: Duration, batches: &[usize]) -> Result<(), Failure> {
    println!(
        "\nSynced batches per second of one writer, entries of {PAYLOAD} bytes, one disk, slices of {time:?} in turn; \
         median of {rounds}, in brackets the ratio to the raw file of the same turn\n"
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
        // The first turns are not counted, nor is what was only written to prepare them.
        rustix::fs::sync();
        writers.iter_mut().try_for_each(|writer| writer.turn(time).map(drop))?;
        columns.push(Rounds::run(&names, rounds, |contestant| writers[contestant].turn(time))?);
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
