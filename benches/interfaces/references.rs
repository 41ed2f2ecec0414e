//! The rows without a cluster: the encoding of a snapshot beside plain postcard, and the system
//! calls without which no write is durable on three members.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use imbl::OrdMap;
use quorate::machine::Snapshot;
use quorate::{ApplyContext, StateMachine, snapshot_with_serde};
use quorate_test_base::Failure;
use serde::{Deserialize, Serialize};

use crate::job::{Job, MEMBERS, Operation, Outcome, Setup, serve};
use crate::store::VALUE_BYTES;

const KEYS: u32 = 100_000;
const LOG_BYTES: u64 = 4 << 20;

/// A map of byte arrays, which serde visits one byte at a time. Its clone takes constant time.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Arrays(OrdMap<u32, [u8; 32]>);

impl StateMachine for Arrays {
    type Command = ();
    type Response = ();

    fn apply(&mut self, _at: ApplyContext, (): ()) {}

    snapshot_with_serde!(nonblocking);
}

/// Runs the process of `setup`.
pub(crate) async fn run(setup: &Setup) -> Result<(), Failure> {
    let state = Arrays((0..KEYS).map(|key| (key, [key as u8; 32])).collect());
    let logs = MEMBERS.map(|id| create_log(&setup.directory.join(id.to_string())));
    let logs = logs.into_iter().collect::<io::Result<Vec<_>>>()?;
    serve(async |job| match job.operation {
        Operation::Settle => Ok(Outcome::Done),
        Operation::SystemCalls => replicate(&logs, job.duration),
        _ => encode(&state, job),
    })
    .await
}

/// Writes or reads `state` repeatedly. The time to drop a copy does not count.
fn encode(state: &Arrays, job: Job) -> Result<Outcome, Failure> {
    let plain = postcard::to_stdvec(state)?;
    let mut snapshot = Vec::new();
    state.snapshot().write_to(&mut snapshot)?;
    let mut buffer = snapshot.clone();
    let mut megabytes = 0.0;
    let mut time = Duration::ZERO;
    while time <= job.duration / 2 {
        let mut copy = Arrays::default();
        buffer.clear();
        let begin = Instant::now();
        match job.operation {
            Operation::WriteSnapshot => state.snapshot().write_to(&mut buffer)?,
            Operation::WritePostcard => buffer = postcard::to_extend(state, buffer)?,
            Operation::ReadSnapshot => copy.restore(&mut snapshot.as_slice())?,
            _ => copy = postcard::from_bytes(&plain)?,
        }
        time += begin.elapsed();
        megabytes += plain.len() as f64 / 1e6;
        std::hint::black_box((&copy, &buffer));
    }
    Ok(Outcome::of(megabytes, time))
}

/// Creates a file that is filled beforehand, so that a sync changes no metadata.
fn create_log(path: &Path) -> io::Result<File> {
    const FILL_BYTES: usize = 16 << 10;
    let file = File::create_new(path)?;
    for offset in (0..LOG_BYTES).step_by(FILL_BYTES) {
        file.write_all_at(&vec![0; FILL_BYTES], offset)?;
    }
    file.sync_all().map(|()| file)
}

fn append(log: &File, number: u64, entry: &[u8]) -> io::Result<()> {
    log.write_all_at(entry, number * entry.len() as u64 % LOG_BYTES)?;
    log.sync_data()
}

/// Replicates one entry after another, from this thread to a thread for each further log.
fn replicate(logs: &[File], duration: Duration) -> Result<Outcome, Failure> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    thread::scope(|scope| {
        let mut followers = Vec::new();
        for log in &logs[1..] {
            let leader = TcpStream::connect(listener.local_addr()?)?;
            let (follower, _) = listener.accept()?;
            leader.set_nodelay(true)?;
            follower.set_nodelay(true)?;
            scope.spawn(move || follow(log, leader));
            followers.push(follower);
        }
        let entry = [7; VALUE_BYTES];
        let begin = Instant::now();
        let mut entries = 0;
        while begin.elapsed() <= duration {
            for follower in &mut followers {
                follower.write_all(&entry)?;
            }
            append(&logs[0], entries, &entry)?;
            for follower in &mut followers {
                follower.read_exact(&mut [0])?;
            }
            entries += 1;
        }
        Ok(Outcome::of(entries as f64, begin.elapsed()))
    })
}

/// Appends and acknowledges each entry, until the leader closes the connection.
fn follow(log: &File, mut leader: TcpStream) -> io::Result<()> {
    let mut entry = [0; VALUE_BYTES];
    (0..).try_for_each(|number| {
        leader.read_exact(&mut entry)?;
        append(log, number, &entry)?;
        leader.write_all(&[1])
    })
}
