//! Tests of the simulator's own clocks, network, disks and faults. The program is a probe without a
//! host.

use std::future::{pending, poll_fn};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::{
    Batch, Clock, ClusterName, EngineName, Entry, Frame, Generation, GroupId, GroupStorage,
    Identity, Incarnation, Index, Lane, LogStorage, NodeId, Op, StoreId, Transport, TransportEvent,
    WriteSeq,
};
use quorate_storage_file::{GroupLog, SharedFileLog};
use quorate_testkit::hosts::{
    Boot, BootError, Fault, NetworkFaults, Setup, SimulatedTransport, Simulation, WALL_START,
};
use quorate_tests::simulation::host_files::Files;

const SECOND: Duration = Duration::from_secs(1);

/// A program that records its transport events, and has one log.
#[derive(Clone)]
struct Probe {
    transport: Arc<Mutex<SimulatedTransport>>,
    arrivals: Arc<Mutex<Vec<TransportEvent>>>,
    log: Arc<Mutex<GroupLog>>,
    /// The last index of the log at the start.
    found: Index,
}

impl Probe {
    fn start(
        Boot {
            process,
            mut storage,
            mut transport,
        }: Boot<SharedFileLog>,
    ) -> Result<Self, BootError> {
        let identity = Identity {
            cluster: ClusterName::new("probes").unwrap(),
            node: process.id(),
            engine: EngineName("none"),
            store: StoreId(process.seed().into()),
            incarnation: Incarnation(process.incarnation()),
        };
        transport.attach(&identity)?;
        storage.attach(&identity)?;
        let mut log = storage.log(GroupId(1))?;
        let found = log.attach(&identity)?.outline.last();
        let transport = Arc::new(Mutex::new(transport));
        let log = Arc::new(Mutex::new(log));
        let probe = Self {
            transport,
            arrivals: Arc::default(),
            log,
            found,
        };
        tokio::spawn(poll_fn(move |cx| {
            match storage.poll_work(cx, &mut Vec::new()) {
                Ok(()) => std::task::Poll::Pending,
                Err(_) => std::task::Poll::Ready(()),
            }
        }));
        let listener = probe.clone();
        tokio::spawn(async move {
            loop {
                let arrival =
                    poll_fn(|cx| listener.transport.lock().unwrap().poll_arrival(cx)).await;
                listener.arrivals.lock().unwrap().push(arrival);
            }
        });
        Ok(probe)
    }

    fn send(&self, to: u64, numbers: impl Iterator<Item = u8>) {
        for number in numbers {
            let frame = Frame {
                head: Bytes::from(vec![number]),
                body: Bytes::new(),
            };
            // Some tests send to a peer that is known to be unreachable.
            let _ = self
                .transport
                .lock()
                .unwrap()
                .send(NodeId(to), Lane::Data, frame);
        }
    }

    fn received(&self) -> Vec<u8> {
        let arrivals = std::mem::take(&mut *self.arrivals.lock().unwrap());
        let number = |arrival| {
            if let TransportEvent::Frame { frame, .. } = arrival {
                Some(frame.head[0])
            } else {
                None
            }
        };
        arrivals.into_iter().filter_map(number).collect()
    }

    async fn write(self, index: u64) -> bool {
        let entry = Entry::noop(Generation::new(1, NodeId(1)), Index(index));
        let batch: Batch = [Op::Put(entry)].into_iter().collect();
        self.log
            .lock()
            .unwrap()
            .submit(WriteSeq(index), batch)
            .unwrap();
        poll_fn(|cx| self.log.lock().unwrap().poll_durable(cx))
            .await
            .is_ok()
    }
}

fn probes(setup: Setup) -> Simulation<Probe> {
    let mut sim = Simulation::new(setup, Files::new, |boot| async { Probe::start(boot) });
    sim.run_for(SECOND);
    sim
}

fn exchange(sim: &mut Simulation<Probe>, from: u64, to: u64) -> Vec<u8> {
    sim.app(from).unwrap().send(to, 0..100);
    sim.run_for(2 * SECOND);
    sim.app(to).unwrap().received()
}

#[test]
fn network_faults_lose_duplicate_and_reorder_frames() {
    let mut sim = probes(Setup::new(1, 2));
    let all = (0..100).collect::<Vec<_>>();
    assert_eq!(exchange(&mut sim, 1, 2), all);
    sim.set_network_faults(NetworkFaults {
        lost_one_in: 2,
        ..NetworkFaults::RELIABLE
    });
    assert!((20..80).contains(&exchange(&mut sim, 1, 2).len()));
    sim.set_network_faults(NetworkFaults {
        doubled_one_in: 1,
        ..NetworkFaults::RELIABLE
    });
    assert_eq!(exchange(&mut sim, 1, 2).len(), 200);
    sim.set_network_faults(NetworkFaults {
        late_one_in: 2,
        lateness_max: SECOND,
        ..NetworkFaults::RELIABLE
    });
    let received = exchange(&mut sim, 1, 2);
    assert!(received.len() == 100 && !received.is_sorted());
    sim.stop_faults();
    assert_eq!(exchange(&mut sim, 1, 2), all);
}

#[test]
fn cut_is_one_way_and_reported_to_sender() {
    let mut sim = probes(Setup::new(2, 2));
    let sender = sim.app(1).unwrap();
    sim.cut(1, 2);
    assert_eq!(exchange(&mut sim, 1, 2), [0_u8; 0]);
    sim.run_for(10 * SECOND);
    let connected = TransportEvent::Connected(NodeId(2));
    let unreachable = TransportEvent::Unreachable(NodeId(2));
    assert!(
        sender
            .arrivals
            .lock()
            .unwrap()
            .ends_with(&[connected.clone(), unreachable])
    );
    assert_eq!(exchange(&mut sim, 2, 1).len(), 100);
    sim.heal();
    sim.run_for(SECOND);
    assert_eq!(*sender.arrivals.lock().unwrap(), [connected]);
}

#[test]
fn paused_process_resumes_with_queued_frames_and_later_time() {
    let mut sim = probes(Setup::new(3, 2));
    let sleeper = sim.spawn(2, |_, process| async move {
        process.sleep(SECOND).await;
        process.now()
    });
    sim.run_for(SECOND / 2);
    sim.pause(2);
    assert_eq!(exchange(&mut sim, 1, 2), [0_u8; 0]);
    let resumed = sim.now();
    sim.resume(2);
    sim.run_for(SECOND);
    assert!(sleeper.take().unwrap() >= resumed);
    assert_eq!(sim.app(2).unwrap().received().len(), 100);
}

#[test]
fn clocks_drift_within_their_bounds() {
    let mut setup = Setup::new(4, 5);
    (setup.drift_ppm_max, setup.wall_bound) = (10_000, Some(Duration::from_millis(7)));
    let mut sim = probes(setup);
    let mut slept = Vec::new();
    for node in sim.nodes() {
        let began = sim.now();
        sim.call(node, |_, process| async move {
            process.sleep(100 * SECOND).await;
        })
        .unwrap();
        slept.push(sim.now().saturating_sub(began).as_millis());
        let bound = sim.process(node).unwrap().clock().wall_bound().unwrap();
        assert!(
            (bound.earliest.0..=bound.latest.0)
                .contains(&(WALL_START.0 + sim.now().as_millis() as u64))
        );
    }
    assert!(
        slept
            .iter()
            .all(|millis| (99_000..=101_011).contains(millis)),
        "{slept:?}"
    );
    assert!(
        slept.iter().any(|millis| millis.abs_diff(100_000) > 100),
        "{slept:?}"
    );
    sim.inject_at(1, Fault::WallJump);
    assert_eq!(sim.process(1).unwrap().clock().wall_bound(), None);
}

#[test]
fn crash_loses_pending_write_and_keeps_durable_write() {
    let mut sim = probes(Setup::new(5, 1));
    assert_eq!(sim.call(1, |probe, _| probe.write(1)), Some(true));
    sim.stall_disk(1, 3 * SECOND);
    let second = sim.spawn(1, |probe, _| probe.write(2));
    assert!(!sim.run_until(2 * SECOND, |_| second.is_over()));
    sim.crash(1);
    assert!(second.is_over() && second.take().is_none() && sim.app(1).is_none());
    sim.start(1);
    assert_eq!(
        sim.call(1, |probe, _| async move { probe.found }),
        Some(Index(1))
    );
    sim.crash_amid_writes(1, 1);
    sim.stop_faults();
    assert_eq!(sim.call(1, |probe, _| probe.write(2)), Some(true));
    sim.crash_amid_writes(1, 1);
    assert_ne!(sim.call(1, |probe, _| probe.write(3)), Some(true));
    assert!(sim.process(1).is_none());
}

#[test]
#[should_panic(expected = "seed 6 at 1.")]
fn panicking_task_fails_the_run() {
    probes(Setup::new(6, 1)).call(1, |_, _| async {
        drop(tokio::spawn(async { panic!("unheard") }));
    });
}

#[test]
#[should_panic(expected = "has not ended")]
fn hanging_call_fails_the_run() {
    probes(Setup::new(7, 1)).call(1, |_, _| pending::<()>());
}

#[test]
#[should_panic(expected = "is busy without end")]
fn spinning_task_fails_the_run() {
    probes(Setup::new(8, 1)).call(1, |_, process| async move {
        let clock = process.clock();
        let end = process.clock().now() + SECOND;
        while (0..1000).all(|_| clock.now() < end) {
            tokio::task::yield_now().await;
        }
    });
}

#[test]
fn digest_depends_on_seed_and_frames() {
    let digest = |seed, number| {
        let mut sim = probes(Setup::new(seed, 2));
        sim.app(1).unwrap().send(2, [number].into_iter());
        sim.run_for(SECOND);
        sim.digest()
    };
    assert_eq!(digest(1, 7), digest(1, 7));
    assert!(digest(1, 7) != digest(2, 7) && digest(1, 7) != digest(1, 8));
}
