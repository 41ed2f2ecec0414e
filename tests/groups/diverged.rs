//! Replicas that diverge in the simulation, on hosts with the default options.

use std::cell::Cell;
use std::future::ready;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate::disk::OnDisk;
use quorate::engine::Engine;
use quorate::host::GroupId;
use quorate::host::Host;
use quorate::runtime::Node;
use quorate::{ApplyContext, ReadLevel, StateMachine, snapshot_with_serde};
use quorate_testkit::Random;
use quorate_testkit::hosts::{Boot, BootError, Disk, Fault, Setup, Simulation};
use quorate_tests::jobs::{Command, DiskJobs};
use quorate_tests::simulation::host_files::Files;
use serde::{Deserialize, Serialize};

/// The time within which a busy cluster stops a diverged replica: the default pause of 20 s, and
/// the round itself.
const DETECTION_MAX: Duration = Duration::from_secs(22);
/// The time within which a repaired replica serves again.
const REPAIR_MAX: Duration = Duration::from_secs(30);
const FAULTS: [Fault; 5] = [
    Fault::Kill,
    Fault::Pause,
    Fault::Partition,
    Fault::NetworkBurst,
    Fault::DiskStall,
];
const SECOND: Duration = Duration::from_secs(1);

/// A state machine that can be made to diverge.
trait Fallible: StateMachine<Command = Command> + Sized {
    fn start(directory: &Path) -> Result<Self, BootError>;

    fn inject(&self);

    fn value(&self) -> u64;
}

/// A sum whose faulty replica applies one command differently.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Sum {
    sum: u64,
    #[serde(skip)]
    is_faulty: Cell<bool>,
}

impl StateMachine for Sum {
    type Command = Command;
    type Response = ();

    fn apply(&mut self, _: ApplyContext, _: Command) {
        self.sum += 1 + u64::from(self.is_faulty.take());
    }

    snapshot_with_serde!();
}

impl Fallible for Sum {
    fn start(_: &Path) -> Result<Self, BootError> {
        Ok(Self::default())
    }

    fn inject(&self) {
        self.is_faulty.set(true);
    }

    fn value(&self) -> u64 {
        self.sum
    }
}

impl Fallible for OnDisk<DiskJobs> {
    fn start(directory: &Path) -> Result<Self, BootError> {
        Self::open(directory, |path| DiskJobs::open(path, &Arc::default()))
    }

    fn inject(&self) {
        self.damage();
    }

    fn value(&self) -> u64 {
        self.jobs().history
    }
}

type App<E, S> = (Host<(), E>, Node<S, ()>);

/// Starts a host with one group, and a task that writes twice a second.
fn boot<E: Engine, S: Fallible>(
    boot: Boot<<Files as Disk>::Storage>,
    root: &Path,
) -> Result<App<E, S>, BootError> {
    let process = boot.process;
    let builder = process.host_builder("diverged", boot.storage, boot.transport);
    let host = builder.engine::<E>().start()?;
    let state = S::start(&root.join(process.id().to_string()))?;
    let node = host.group(GroupId(1), 1..=3, state).start()?;
    let writer = node.clone();
    tokio::spawn(async move {
        loop {
            let _ = writer.propose(Command::Add(0)).await;
            process.sleep(SECOND / 2).await;
        }
    });
    Ok((host, node))
}

fn stopped<E: Engine, S: Fallible>(simulation: &Simulation<App<E, S>>) -> Vec<(u64, String)> {
    let cause = |id| Some((id, simulation.app(id)?.1.status().stopped?.to_string()));
    (1..=3).filter_map(cause).collect()
}

fn is_found_in_time<E: Engine, S: Fallible>(seed: u64) {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().to_owned();
    let program = move |parts| ready(boot::<E, S>(parts, &path));
    let mut simulation = Simulation::new(Setup::new(seed, 3), Files::new, program);
    let mut rng = Random::new(seed);
    simulation.run_for(5 * SECOND);
    for _ in 0..20 {
        simulation.inject(FAULTS[rng.below(FAULTS.len() as u64) as usize]);
        let has_stopped = simulation.run_until(2 * SECOND, |it| !stopped(it).is_empty());
        assert!(!has_stopped, "seed {seed}: {:?}", stopped(&simulation));
    }
    simulation.stop_faults();
    simulation.run_for(10 * SECOND + Duration::from_millis(rng.below(20_000)));

    let faulty = rng.between(1, 3);
    let injected = simulation.call(faulty, async |(_, node), _| node.read(S::inject).await);
    assert_eq!(injected, Some(Ok(())));
    let limit = DETECTION_MAX + SECOND / 2;
    simulation.run_until(limit, |it| !stopped(it).is_empty());
    simulation.run_for(SECOND / 10);
    let [(found, cause)] = &stopped(&simulation)[..] else {
        panic!("seed {seed}: {:?}", stopped(&simulation))
    };
    assert!(*found == faulty && cause.contains("majority"), "{cause}");

    simulation.run_for(10 * SECOND);
    let right = faulty % 3 + 1;
    let trusted = simulation.call(right, async |(_, node), _| node.trust_state().await);
    assert_eq!(trusted, Some(Ok(true)));
    simulation.restart(faulty);
    simulation.run_for(REPAIR_MAX);
    let read = simulation.call(faulty, async |(_, node), _| {
        node.read_at(ReadLevel::Linearizable, S::value).await
    });
    assert!(matches!(read, Some(Ok(_))), "seed {seed}: {read:?}");
    // A further round confirms the copy.
    simulation.run_for(DETECTION_MAX);
    assert_eq!(stopped(&simulation), [], "seed {seed}");
}

fn diverging_replica_is_found_in_time<E: Engine>() {
    (0..4).for_each(is_found_in_time::<E, Sum>);
}

fn damaged_database_is_found_in_time<E: Engine>() {
    (0..4).for_each(is_found_in_time::<E, OnDisk<DiskJobs>>);
}

quorate_tests::on_every_engine! { quorate_tests::each:
    diverging_replica_is_found_in_time,
    damaged_database_is_found_in_time,
}
