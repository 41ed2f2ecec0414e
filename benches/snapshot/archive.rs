//! Measures the cost of a continuous archive, its lag, and the time to restore it.
//!
//! The archiver runs in this process, follows the leader, and writes to the members' disk.

use std::path::Path;
use std::thread::{self, sleep};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use benches::Failure;
use benches::median::median;
use benches::process::{Process, number};
use quorate::admin::{AdminClient, EngineKind};
use quorate::archive::{Archive, Archiver, ArchiverConfig, ArchiverEvent};
use quorate::changes::ChangePosition;
use quorate::machine::Index;
use quorate::offline::{NewMember, Until, restore_until};
use quorate::{NodeId, Raft};
use quorate_kv::internal::Store;
use tokio::runtime::Builder;
use tokio::sync::oneshot;

use crate::{Plan, backup};

/// The rate of writes at which the lag is measured.
const LAG_WRITES_PER_SECOND: u64 = 10_000;

/// Prints the highest rate of writes with and without an archiver, the lag, and the restore times.
pub(crate) fn measure(plan: &Plan) -> Result<(), Failure> {
    let seconds = number("--seconds", 10)?.max(1);
    let directory = tempfile::tempdir()?;
    let mut members = backup::start(plan, directory.path())?;
    let leader = &mut members[0];
    let address = leader.ask("listen")?;
    let saturate = |leader: &mut Process| {
        Ok(leader.numbers::<f64>(format!("saturate {seconds} {}", plan.state))?[0])
    };
    let mut ratios = Vec::new();
    for round in 0..plan.rounds {
        let archive = tempfile::tempdir_in(directory.path())?;
        let mut rates = [0.0; 2];
        // Alternate the order, because the disk may still be busy with the first measurement.
        for is_archived in [round % 2 == 1, round % 2 == 0] {
            rates[usize::from(is_archived)] = if is_archived {
                let config = ArchiverConfig::default();
                archiving(archive.path(), &address, config, || saturate(leader))?.0
            } else {
                saturate(leader)?
            };
        }
        let [without, with] = rates;
        println!("{without:.0} writes/s without an archiver, {with:.0} with an archiver");
        ratios.push(with / without);
    }
    println!("ratios {ratios:.2?}, median {:.2}", median(&ratios));

    let archive = directory.path().join("archive");
    let config = ArchiverConfig::default().base_every_bytes(u64::MAX);
    let ((), lag) = archiving(&archive, &address, config, || {
        leader.ask(format!("load {LAG_WRITES_PER_SECOND} {}", plan.state))?;
        sleep(Duration::from_secs(seconds));
        leader.ask("end").map(drop)
    })?;
    println!("greatest lag at {LAG_WRITES_PER_SECOND} writes/s: {lag:.2?}");
    measure_restores(&archive)
}

/// Runs `work` beside an archiver, after its first base. Also returns the greatest age that the
/// archive's last entry had, between two files.
fn archiving<T>(
    directory: &Path,
    address: &str,
    config: ArchiverConfig,
    work: impl FnOnce() -> Result<T, Failure>,
) -> Result<(T, Duration), Failure> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let admin = AdminClient::remote("snapshot", [address], None);
    let archiver = runtime.block_on(Archiver::open(directory, admin, config))?;
    let (stop, stopped) = oneshot::channel::<()>();
    let (based, has_base) = std::sync::mpsc::channel();
    let following = thread::spawn(move || {
        let mut lag = Duration::ZERO;
        let mut archived_at: Option<SystemTime> = None;
        let on_event = |event| match event {
            ArchiverEvent::BaseTaken { .. } => based.send(()).unwrap_or(()),
            ArchiverEvent::Archived { time, .. } if time.0 > 0 => {
                let previous = archived_at.replace(UNIX_EPOCH + Duration::from_millis(time.0));
                let age = previous.and_then(|previous| previous.elapsed().ok());
                lag = lag.max(age.unwrap_or_default());
            }
            ArchiverEvent::Gap { .. } | ArchiverEvent::Retrying { .. } => println!("{event}"),
            _ => {}
        };
        let stop = async { stopped.await.unwrap_or(()) };
        runtime.block_on(archiver.run(stop, on_event)).map(|()| lag)
    });
    has_base.recv()?;
    let result = work();
    drop(stop);
    let lag = following.join().map_err(|_| "the archiver panicked")??;
    Ok((result?, lag))
}

/// Prints the times to restore none, a tenth and all of the entries after the archive's base.
fn measure_restores(directory: &Path) -> Result<(), Failure> {
    let ranges = Archive::open(directory)?.list()?.ranges;
    let range = ranges.last().ok_or("the archive has no range")?;
    let entries = range.last.index.0 - range.first.index.0;
    let runtime = Builder::new_current_thread().enable_all().build()?;
    for tenths in [0, 1, 10] {
        let log = tempfile::tempdir()?;
        let member = NewMember::new("restored", NodeId(1), [], log.path());
        let count = entries * tenths / 10;
        let index = Index(range.first.index.0 + count);
        let until = Until::Position(ChangePosition { index, offset: 0 });
        let engine = EngineKind::of::<Raft>();
        let begun = Instant::now();
        let archive = Archive::open(directory)?;
        let restoring = restore_until(archive, until, engine, &member, Store::default());
        let _state = runtime.block_on(restoring)?;
        let took = begun.elapsed();
        println!("restore of size {tenths}, the base and {count} entries: {took:.2?}");
    }
    Ok(())
}
