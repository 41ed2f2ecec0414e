//! Measures how the backup of a large state affects the leader and its clients.
//!
//! The backup works like `quorate backup`: the leader replaces its snapshot, and streams the new
//! snapshot through its client listener into a file on the same disk. The baseline writes and syncs
//! a plain file of the same size on that disk.

use std::fs::{self, File};
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use benches::Failure;
use benches::process::{Process, memory};
use futures::future::join;
use quorate::admin::AdminClient;
use quorate_durable::internal::{PIECE_BYTES, store_paced};
use quorate_tests::ports::free_ports;
use tokio::io::duplex;

use crate::Plan;
use crate::file_transfer::FileTransfer;

/// Time for which the clients write before and after the measured operation.
const MARGIN: Duration = Duration::from_secs(1);

/// Prints a row for no operation, for a plain file and for a backup, in each round.
pub(crate) fn measure(plan: &Plan) -> Result<(), Failure> {
    let directory = tempfile::tempdir()?;
    let mut members = start(plan, directory.path())?;
    let leader = &mut members[0];
    let address = leader.ask("listen")?;
    println!(
        "a state of {} MiB; {} writes/s of {} bytes, files synced",
        plan.state.bytes() >> 20,
        plan.writes_per_second,
        plan.state.value_bytes
    );
    println!("beside          took   max stall  slowest write  elections  peak memory");
    for round in 0..plan.rounds {
        let files = directory.path().join("files");
        fs::create_dir(&files)?;
        let plain = || {
            FileTransfer::new(files.clone(), plan.state.bytes(), None).write_source(Duration::ZERO)
        };
        let backup = || back_up(&address, &files.join("backup"));
        let mut operations: [(&str, &dyn Fn() -> _); 2] =
            [("a plain file", &plain), ("a backup", &backup)];
        // Alternate the order, because the disk may still be busy with the first operation when the
        // second begins.
        operations.rotate_left(round as usize % 2);
        measure_during(leader, plan, "nothing", &|| Ok(()))?;
        operations
            .into_iter()
            .try_for_each(|(name, work)| measure_during(leader, plan, name, work))?;
        fs::remove_dir_all(&files)?;
        // Wait until the disk has freed the files, and the leader has compacted its log.
        sleep(MARGIN * (1 + (plan.state.bytes() >> 29) as u32));
    }
    Ok(())
}

/// Starts three members and fills the state. The first member is the leader, and has a snapshot.
pub(crate) fn start(plan: &Plan, directory: &Path) -> Result<Vec<Process>, Failure> {
    let peers = (1..)
        .zip(free_ports::<3>())
        .map(|(id, port)| format!("{id}=127.0.0.1:{port}"));
    let peers: Vec<String> = peers.collect();
    let member = |id: u64| {
        let id = id.to_string();
        let never = u64::MAX.to_string();
        let arguments = [
            "member",
            &id,
            &directory.join(&id).display().to_string(),
            "0",
            &never,
            "bootstrap",
        ]
        .map(str::to_owned);
        Process::started(arguments.into_iter().chain(peers.iter().cloned()))
    };
    let mut members = (1..=3).map(member).collect::<Result<Vec<_>, _>>()?;
    // The second snapshot waits for the compaction of the entries that filled the state, which must
    // not count as a cost of the backup.
    for request in [
        "lead",
        &format!("fill {}", plan.state),
        "take-snapshot",
        "take-snapshot",
        "lead",
    ] {
        members[0].ask(request)?;
    }
    Ok(members)
}

/// Runs `work` under write load. Prints its duration, the leader's longest stall, the slowest
/// write, the elections and the peak memory.
#[allow(clippy::cast_precision_loss)] // an approximate value suffices
fn measure_during(
    leader: &mut Process,
    plan: &Plan,
    name: &str,
    work: &dyn Fn() -> Result<(), Failure>,
) -> Result<(), Failure> {
    leader.ask("lead")?;
    let term = leader.numbers::<u64>("term")?[0];
    leader.ask(format!("load {} {}", plan.writes_per_second, plan.state))?;
    sleep(MARGIN);
    let before = memory(leader.id(), "VmRSS:")?;
    leader.reset_peak()?;
    let begun = Instant::now();
    work()?;
    let took = begun.elapsed().as_secs_f64();
    sleep(MARGIN);
    let [_, slowest, longest_stall] = leader.numbers::<f64>("end")?[..] else {
        return Err("the response to `end` must have three numbers".into());
    };
    let elections = leader.numbers::<u64>("term")?[0] - term;
    let memory_growth = memory(leader.id(), "VmHWM:")? as f64 / before as f64;
    println!(
        "{name:<12} {took:>5.1} s  {longest_stall:>7.0} ms  {slowest:>10.0} ms  {elections:>9}  {memory_growth:.2} times {} MiB",
        before >> 20
    );
    Ok(())
}

/// Streams a backup from the client listener at `address` into `file`.
fn back_up(address: &str, file: &Path) -> Result<(), Failure> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?
        .block_on(async {
            let admin = AdminClient::remote("snapshot", [address], None);
            let (to, from) = duplex(PIECE_BYTES);
            let (sent, stored) = join(
                admin.backup(to),
                store_paced(from, File::create(file)?.into()),
            )
            .await;
            stored?;
            sent?;
            Ok(())
        })
}
