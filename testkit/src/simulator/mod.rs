//! [`Simulation`]: a deterministic simulation of one cluster, in one thread and in virtual time.
//!
//! The replicas are real, including engine, batching, forwarding, request queues and snapshots. The
//! network, the disks and the clocks are simulated, with the faults of [`Faults`]. A disk can also
//! be a [`Medium`] with a real log on it. A seed determines the whole run.
//!
//! A run has two phases. In the fault phase, faults are injected and the checkers check every step.
//! In the recovery phase, faults stop and every node that can start is started. Then a leader must
//! be elected soon, every request must get a response, and the replicas must converge.
//!
//! In a [degraded run](Run::degraded), members are also slow or short of resources, and requests
//! must succeed in time during the fault phase.
//!
//! The state machine is the [`Ledger`]. A [`Workload`] adds your own state machine, with its
//! clients and checkers.

mod admin_requests;
mod clients;
mod coverage;
mod degraded;
mod disk_faults;
mod faults;
mod frames;
mod initial_state;
mod journal;
mod nemesis;
mod nodes;
mod placement;
mod retirements;
mod rollbacks;
mod run;
mod sessions;
mod shrink;
mod workload;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::{Engine, Generation, Index, Membership, NodeId, SnapshotMark, Time};
use quorate_node::low_level::{ChunkRead, ChunkWrite, Load};
use quorate_node::{NodeConfig, SnapshotSource};

pub use crate::cluster::{
    AdminRequestRecord, AdminRequests, Disk, DiskFault, History, Image, KEYS, Ledger, Medium,
    Member, Operation, OperationKind, OperationResult, SessionRequest, SessionRequests, Violation,
};
pub use crate::kernel::network::{Network, NetworkCounts};
pub use coverage::absent;
pub use degraded::{DEGRADED_CASES, missing_degraded_marks};
pub use faults::{Faults, KINDS as FAULT_KINDS, NetworkFaults};
pub use run::{Run, run};
pub use shrink::{Shrunk, shrink};
pub use workload::{RunningNode, Turn, Workload};

use crate::Random;
use crate::checkers::Checkers;
use crate::cluster::ClockError;
use crate::kernel::coverage::hit;
use crate::kernel::disk::DiskLatency;
use crate::kernel::journal::Journal;
use crate::kernel::network::Packet;
use crate::kernel::queue::EventQueue;
use crate::kernel::schedule::FaultSchedule;
use crate::simulator::placement::Placement;

/// The parameters of a run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Plan {
    /// The seed of all randomness.
    pub seed: u64,
    /// Number of events in the fault phase.
    pub steps: u64,
    /// Number of nodes. `None` draws one, three or five from the seed.
    pub nodes: Option<u64>,
    /// The fault rates. `None` draws them from the seed.
    pub faults: Option<Faults>,
}

impl Plan {
    /// Returns the number of nodes, given or drawn.
    pub fn nodes(&self) -> u64 {
        let mut setup = Random::new(self.seed).stream("size", 0);
        self.nodes
            .unwrap_or_else(|| [3, 3, 5, 5, 1][setup.below(5) as usize])
    }

    /// Returns the fault rates, given or drawn.
    pub fn faults(&self) -> Faults {
        self.faults
            .unwrap_or_else(|| Faults::draw(&mut Random::new(self.seed).stream("faults", 0)))
    }
}

/// Statistics of a run.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// Number of events executed.
    pub steps: u64,
    /// Simulated duration of the run.
    pub simulated: Duration,
    /// A digest of the event times and frame sizes. The same seed gives the same digest.
    pub trace: u64,
    /// Number of properties and invariants evaluated.
    pub checks: u64,
    /// Counters of frames and partitions.
    pub network: NetworkCounts,
    /// Number of hits of each coverage mark, by the mark's name.
    pub counts: BTreeMap<&'static str, u64>,
    /// Time from the end of the fault phase until there was a leader.
    pub led_after: Option<Duration>,
}

/// The state of a simulated cluster during a run.
#[derive(Debug)]
pub struct Simulation<E: Engine> {
    plan: Plan,
    faults: Faults,
    queue: EventQueue<SimEvent>,
    schedule: FaultSchedule,
    disk_latency: DiskLatency,
    members: Vec<Member<E>>,
    network: Network,
    history: History,
    sessions: SessionRequests,
    admin_requests: AdminRequests,
    workload: Option<Box<dyn Workload>>,
    checkers: Checkers<E>,
    /// The highest commit index that any node has reached.
    committed: Index,
    /// The generation of the last move by leader placement that was counted.
    last_move: Generation,
    /// The end of the fault phase of a degraded run. `None` in any other run.
    degraded_until: Option<Time>,
    /// The images of the disks, in a run that ends with a rollback.
    images: Option<rollbacks::Images>,
    rngs: RandomStreams,
    journal: Journal,
    /// The node that handles the current event. A violation is recorded on this node.
    current_node: Option<NodeId>,
    report: Report,
}

/// One random stream per concern, so that a draw for one concern does not affect the others.
#[derive(Debug)]
struct RandomStreams {
    disk: Random,
    apply: Random,
    crash: Random,
    step: Random,
    client: Random,
    session: Random,
    level: Random,
    operator: Random,
    retirement: Random,
    flush: Random,
}

impl RandomStreams {
    /// Derives all streams from the run's seed. Regression seeds depend on the names of the
    /// streams.
    fn new(root: &Random) -> Self {
        Self {
            disk: root.stream("disk", 0),
            apply: root.stream("apply", 0),
            crash: root.stream("crash", 0),
            step: root.stream("step", 0),
            client: root.stream("client", 0),
            session: root.stream("session", 0),
            level: root.stream("level", 0),
            operator: root.stream("operator", 0),
            retirement: root.stream("retirement", 0),
            flush: root.stream("news", 0),
        }
    }
}

/// An event in the queue.
#[derive(Debug)]
enum SimEvent {
    Frame(Packet),
    /// The transport of `node` reports that the process of `peer` has ended, which may be false.
    Down {
        node: NodeId,
        peer: NodeId,
    },
    /// A broken connection is established again, unless a partition separates its ends.
    Reconnect {
        a: NodeId,
        b: NodeId,
    },
    Node {
        node: NodeId,
        incarnation: u64,
        what: NodeEvent,
    },
    ClientRequest {
        client: u64,
    },
    SessionRequest {
        client: u64,
    },
    /// A client sends the request with the number `request_id` again.
    SessionRetry {
        request_id: u64,
    },
    /// A poll of the workload's clients.
    Turn {
        is_closing: bool,
    },
    /// An operator requests a leadership transfer if `transfer`, or else a membership change.
    AdminRequest {
        transfer: bool,
    },
    /// An operator takes the next step to add a node again that has lost its disk.
    Readmit {
        node: NodeId,
    },
    /// A node that the admin request `request_id` has removed is shut down permanently.
    Retire {
        node: NodeId,
        request_id: u64,
    },
    /// A client sends a new request in place of a failed request.
    Retry {
        write: bool,
    },
    /// A client stops waiting for the response to `op`.
    GiveUp {
        op: u64,
    },
    Restart {
        node: NodeId,
    },
    Heal,
    /// A poll of the clients and checkers of a degraded run.
    Episode(Box<degraded::Episode>),
    Fault(nemesis::Fault),
}

impl From<Packet> for SimEvent {
    fn from(packet: Packet) -> Self {
        Self::Frame(packet)
    }
}

/// An event for one incarnation of a node. It is dropped if the node has restarted.
#[derive(Debug)]
enum NodeEvent {
    /// The replica's deadline is reached.
    Wake,
    /// The replica gets another step, in which it may send a deferred commit index.
    Flush,
    /// The oldest write in flight completes.
    Written,
    Apply,
    Load(Load),
    ReadChunk(ChunkRead),
    WriteChunk(ChunkWrite),
    /// A snapshot that the node has taken reaches its disk.
    SnapshotKept {
        mark: SnapshotMark,
        bytes: Bytes,
    },
}

const CLIENTS: u64 = 4;

impl<E: Engine> Simulation<E> {
    /// Creates the cluster, and schedules the first starts, requests and faults. `disks` creates
    /// each disk; `engine` returns each engine's options.
    fn new(
        plan: &Plan,
        disks: &mut dyn FnMut(NodeId, u64) -> Disk,
        engine: &mut dyn FnMut(NodeId) -> E::Options,
        enabled_checkers: crate::checkers::Enabled,
    ) -> Self {
        let random = Random::new(plan.seed);
        let mut setup = random.stream("setup", 0);
        let nodes = plan.nodes();
        let faults = plan.faults().for_engine(E::CAPABILITIES);
        let spares = if faults.change_every_ms > 0 {
            admin_requests::SPARES
        } else {
            0
        };
        let ids: Vec<NodeId> = (1..=nodes + spares).map(NodeId).collect();
        let initial_members =
            Membership::of_voters((1..=nodes).map(NodeId)).expect("a few members");
        let placement = Placement::draw(&faults, &random);
        let members = ids.iter().map(|id| {
            let clock_error = ClockError {
                wall_offset_ms: setup.between(0, faults.wall_skew_max_ms).cast_signed(),
                drift_permille: setup.between(0, faults.drift_max_permille),
            };
            let mut config = draw_config(&faults, &mut setup);
            if random.stream("relay", id.0).one_in(faults.relay_one_in) {
                config.snapshot_source = SnapshotSource::Follower;
            }
            let config = placement.configure(*id, config, &random);
            let disk = disks(*id, random.stream("medium", id.0).next());
            // A spare node starts with an empty membership, and waits to be added.
            let membership = if initial_members.contains(*id) {
                initial_members.clone()
            } else {
                Membership::default()
            };
            Member::new(
                *id,
                membership,
                config,
                engine(*id),
                clock_error,
                disk,
                random.stream("member", id.0),
            )
        });
        let mut network = Network::new(faults.network.link_model(), random.stream("network", 0));
        network.draw_slow_links(&ids, faults.network.slow_one_in);
        placement.add_distances(&ids, &mut network, &random);
        let mut simulation = Self {
            members: members.collect(),
            network,
            history: History::default(),
            sessions: SessionRequests::default(),
            admin_requests: AdminRequests::default(),
            workload: None,
            checkers: Checkers::new(initial_members.clone(), ids.len(), enabled_checkers),
            committed: Index::ZERO,
            last_move: Generation::ZERO,
            degraded_until: None,
            images: None,
            rngs: RandomStreams::new(&random),
            journal: Journal::default(),
            report: Report::default(),
            plan: *plan,
            faults,
            queue: EventQueue::default(),
            schedule: FaultSchedule::skipping(faults.skip),
            disk_latency: faults.disk_latency(),
            current_node: None,
        };
        for node in ids {
            simulation.schedule_at(Time::ZERO, SimEvent::Restart { node });
        }
        for client in 0..CLIENTS {
            simulation.schedule_at(
                Time(1_000_000 * (client + 1)),
                SimEvent::ClientRequest { client },
            );
        }
        for client in 0..faults.session_clients {
            simulation.schedule_at(
                Time(1_500_000 * (client + 1)),
                SimEvent::SessionRequest { client },
            );
        }
        simulation.schedule_faults();
        simulation.schedule_admin_requests();
        simulation
    }

    /// Returns all nodes, including the spare nodes that wait to be added.
    pub fn members(&self) -> &[Member<E>] {
        &self.members
    }

    /// Returns whether the recovery phase has begun.
    const fn is_recovering(&self) -> bool {
        self.schedule.stopped_at().is_some()
    }

    fn schedule_at(&mut self, time: Time, event: SimEvent) {
        self.queue.schedule_at(time.since(Time::ZERO), event);
    }

    fn count(&mut self, what: &'static str) {
        hit(&mut self.report.counts, what);
    }
}

/// Returns the position of `node` in `Simulation::members`.
fn position(node: NodeId) -> usize {
    (node.0 as usize).wrapping_sub(1)
}

/// Draws a node's configuration. Budgets are often small, so that runs reach the limits.
fn draw_config(faults: &Faults, random: &mut Random) -> NodeConfig {
    let mut either = |small, large| if random.one_in(2) { small } else { large };
    NodeConfig::default()
        .cache_bytes_max(either(4 << 10, 64 << 20))
        .entry_bytes_max(either(256, 1 << 20))
        .apply_bytes_max(either(2 << 10, 16 << 20))
        .apply_ahead_bytes_max(either(0, 4 << 10))
        .snapshot_every_bytes(if faults.snapshot_every_entries == 0 {
            0
        } else {
            u64::MAX / 2
        })
        .snapshot_every_entries(faults.snapshot_every_entries)
        .keep_bytes(either(0, 4 << 10) as u64)
        .keep_bytes_max(faults.keep_bytes_max)
        .request_timeout(Duration::from_millis(either(2_500, 5_000) as u64))
        .membership_timeout(admin_requests::MEMBERSHIP_TIMEOUT)
        .inflight_frames_max(either(4, 4096))
        .inflight_frame_bytes_max(either(512, 1 << 20))
}

/// Adds `part` to a running digest.
fn mix(digest: u64, part: u64) -> u64 {
    (digest ^ part)
        .wrapping_mul(0x0100_0000_01b3)
        .rotate_left(31)
}
