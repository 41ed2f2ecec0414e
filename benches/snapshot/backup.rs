//! What a backup of a large state costs the leader and its clients.
//!
//! The backup takes the way of `quorate backup`: the leader takes a snapshot in place of its last one, and sends it through its client
//! listener into a file on the same disk. As the limit of the machine, a plain file of the same size is written and synced there.

use std::fs::{self, File};
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use futures::future::join;
use quorate::Options;
use quorate::admin::AdminClient;
use tests::ports::free_ports;
use tokio::io::duplex;

use crate::courier::Courier;
use crate::member::Member;
use crate::{Plan, paced};
use benches::Failure;

/// The clients write for so long before and after what is measured.
const MARGIN: Duration = Duration::from_secs(1);

pub(crate) fn measure(plan: &Plan) -> Result<(), Failure> {
    let folder = tempfile::tempdir()?;
    let mut members = start(plan, folder.path())?;
    let leader = &mut members[0];
    let address = leader.ask("listen")?;
    println!(
        "a state of {} MiB; {} writes/s of {} bytes, files synced; the goal: no standstill beyond a heartbeat of {:?}, memory below 2 times",
        plan.state.bytes() >> 20,
        plan.writes_per_second,
        plan.state.value_bytes,
        Options::default().timing.heartbeat
    );
    println!("beside          took  standstill  slowest write  elections  peak memory");
    for round in 0..plan.rounds {
        let files = folder.path().join("files");
        fs::create_dir(&files)?;
        let plain = || Courier::new(files.clone(), plan.state.bytes(), None).pack(Duration::ZERO);
        let backup = || back_up(&address, &files.join("backup"));
        let mut works: [(&str, &dyn Fn() -> _); 2] = [("a plain file", &plain), ("a backup", &backup)];
        // The second measurement may find the disk busy with what is left of the first: they take turns.
        works.rotate_left(round as usize % 2);
        beside(leader, plan, "nothing", &|| Ok(()))?;
        works.into_iter().try_for_each(|(name, work)| beside(leader, plan, name, work))?;
        fs::remove_dir_all(&files)?;
        // The disk frees the files, and the leader removes the log that its snapshot covers.
        sleep(MARGIN * (1 + (plan.state.bytes() >> 29) as u32));
    }
    Ok(())
}

/// Three members that hold the state. The first one leads, and has a snapshot.
fn start(plan: &Plan, folder: &Path) -> Result<Vec<Member>, Failure> {
    let peers = (1..).zip(free_ports::<3>()).map(|(id, port)| format!("{id}=127.0.0.1:{port}"));
    let peers: Vec<String> = peers.collect();
    let member = |id: u64| {
        let (id, never) = (id.to_string(), u64::MAX.to_string());
        let arguments =
            ["member", &id, &folder.join(&id).display().to_string(), "0", &never, "found"].map(str::to_owned);
        Member::start(arguments.into_iter().chain(peers.iter().cloned()))
    };
    let mut members = (1..=3).map(member).collect::<Result<Vec<_>, _>>()?;
    // The second snapshot waits until the log that filled the state is removed, which is no cost of a backup.
    for order in ["lead", &format!("fill {}", plan.state), "take", "take", "lead"] {
        members[0].ask(order)?;
    }
    Ok(members)
}

/// Prints what the leader and its clients go through during some work.
#[allow(clippy::cast_precision_loss)] // a ratio, for people
fn beside(
    leader: &mut Member,
    plan: &Plan,
    name: &str,
    work: &dyn Fn() -> Result<(), Failure>,
) -> Result<(), Failure> {
    leader.ask("lead")?;
    let term = leader.numbers::<u64>("term")?[0];
    leader.ask(format!("load {} {}", plan.writes_per_second, plan.state))?;
    sleep(MARGIN);
    let before = leader.resident_bytes()?;
    leader.forget_peak()?;
    let begun = Instant::now();
    work()?;
    let took = begun.elapsed().as_secs_f64();
    sleep(MARGIN);
    let [_, slowest, standstill] = leader.numbers::<f64>("end")?[..] else {
        return Err("the load ends with three numbers".into());
    };
    let elections = leader.numbers::<u64>("term")?[0] - term;
    let grew = leader.peak_bytes()? as f64 / before as f64;
    println!(
        "{name:<12} {took:>5.1} s  {standstill:>7.0} ms  {slowest:>10.0} ms  {elections:>9}  {grew:.2} times {} MiB",
        before >> 20
    );
    Ok(())
}

fn back_up(address: &str, file: &Path) -> Result<(), Failure> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let (admin, (to, from)) =
            (AdminClient::remote("snapshot", [address], None), duplex(paced::PIECE_BYTES));
        let (sent, stored) = join(admin.backup(to), paced::store(from, File::create(file)?.into())).await;
        stored?;
        sent?;
        Ok(())
    })
}
