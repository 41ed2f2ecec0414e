//! [`Member`]: one simulated node, with a real replica and a real applier on a simulated disk and
//! clock.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use quorate_consensus_api::{
    ClusterName, DiskSpace, Engine, EngineStatus, Identity, Incarnation, Index, LogSummary,
    LogTime, Membership, NodeId, SnapshotMark, StateMachine, StoreId, Time,
};
use quorate_node::NodeConfig;
use quorate_node::low_level::{Applier, ApplyWork, Replica, ReplicaSetup};

use super::disk::{Disk, StartFailure};
use super::limits::Limits;
use super::machine::Ledger;
use super::split_snapshot;
use crate::Random;
use crate::kernel::image::Fingerprint;

/// A node's position in the simulation's list of members, from 0.
pub(crate) type MemberPosition = usize;

/// The number of a client's operation. The replica returns it with the result.
pub(crate) type OpId = u64;

/// Interval at which a new version of the state machine is released.
const VERSION_EVERY_NANOS: u64 = 5_000_000_000;

/// One simulated node: a replica with its state machine. The simulator executes the replica's
/// outputs after random delays. For a bare engine, see
/// [`EngineMember`](crate::protocol::EngineMember).
#[derive(Debug)]
pub struct Member<E: Engine> {
    /// The node's id.
    pub id: NodeId,
    /// Number of starts so far.
    pub(crate) incarnation: u64,
    /// The volatile state, or `None` while the node is down.
    pub(crate) running: Option<Running<E>>,
    /// The durable state.
    pub disk: Disk,
    pub(crate) limits: Limits,
    /// End of the current pause.
    pub(crate) paused_until: Time,
    /// Whether the node is permanently down: its disk is corrupt, or it was removed and shut down.
    pub(crate) is_down_permanently: bool,
    /// Whether the node's disk was replaced by an empty disk.
    pub(crate) wiped: bool,
    /// Whether other members have rejected the node's disk.
    pub(crate) refused: bool,
    /// Offset of the wall clock from true time.
    pub(crate) wall_offset_ms: i64,
    /// Amount by which the monotonic clock runs fast, in parts per thousand.
    drift_permille: u64,
    pub(crate) config: NodeConfig,
    engine: E::Options,
    initial_members: Membership,
    /// The initial state of the state machine at each start.
    pub(crate) initial_state: Ledger,
    random: Random,
}

/// The initial errors of a node's clocks.
#[derive(Clone, Copy)]
pub(crate) struct ClockError {
    pub(crate) wall_offset_ms: i64,
    pub(crate) drift_permille: u64,
}

/// The volatile state of a node.
#[derive(Debug)]
pub(crate) struct Running<E: Engine> {
    pub(crate) replica: Replica<E, OpId, OpId>,
    pub(crate) applier: Applier<Ledger>,
    /// The apply queue.
    pub(crate) apply: VecDeque<ApplyWork<OpId>>,
    /// Partially received snapshots, by sender.
    pub(crate) receiving: BTreeMap<NodeId, (SnapshotMark, Vec<u8>)>,
    /// The snapshots that are open for a transfer, by receiver.
    pub(crate) sending: BTreeMap<NodeId, (SnapshotMark, Bytes)>,
    /// Time of the next scheduled wake-up.
    pub(crate) wake_at: Time,
    /// The engine status after the last step.
    pub(crate) status: EngineStatus,
    /// The engine's deadline after the last step, on the node's clock.
    pub(crate) tick_at: Time,
}

impl<E: Engine> Member<E> {
    pub(crate) fn new(
        id: NodeId,
        initial_members: Membership,
        config: NodeConfig,
        engine: E::Options,
        clock_error: ClockError,
        disk: Disk,
        random: Random,
    ) -> Self {
        let ClockError {
            wall_offset_ms,
            drift_permille,
        } = clock_error;
        Self {
            id,
            incarnation: 0,
            running: None,
            disk,
            limits: Limits::default(),
            paused_until: Time::ZERO,
            is_down_permanently: false,
            wiped: false,
            refused: false,
            wall_offset_ms,
            drift_permille,
            config,
            engine,
            initial_members,
            initial_state: Ledger::default(),
            random,
        }
    }

    /// Returns whether the node is an initial member, and not a spare that waits to be added.
    pub(crate) fn is_initial(&self) -> bool {
        !self.initial_members.voters().is_empty()
    }

    /// Returns whether the entry is durable on this node's disk, in the log or in a snapshot.
    pub(crate) fn holds(&self, index: Index, fingerprint: Fingerprint) -> bool {
        self.disk.image().covers(index, fingerprint)
    }

    /// Returns whether the entry is durable on this node's disk, or was durable on the disk that it
    /// lost.
    pub(crate) fn has_held(&self, index: Index, fingerprint: Fingerprint) -> bool {
        self.disk
            .images()
            .any(|image| image.covers(index, fingerprint))
    }

    /// Returns the level of free space on the node's disk.
    pub(crate) fn disk_space(&self) -> DiskSpace {
        let size = self.limits.disk_size;
        size.map_or(DiskSpace::Enough, |size| size.space(self.disk.used_bytes()))
    }

    /// Returns whether a snapshot or an export of `bytes` bytes fits on the node's disk.
    pub(crate) fn has_room_for(&self, bytes: u64) -> bool {
        let size = self.limits.disk_size;
        bytes == 0 || size.is_none_or(|size| size.fits(self.disk.used_bytes(), bytes))
    }

    /// Converts simulated time to the node's drifting monotonic clock.
    pub(crate) fn local(&self, now: Time) -> Time {
        Time(now.0 + now.0 / 1000 * self.drift_permille)
    }

    /// Converts a reading of the node's monotonic clock to simulated time, rounded up.
    pub(crate) fn global(&self, local: Time) -> Time {
        if local == Time::MAX {
            return Time::MAX;
        }
        Time(local.0 / (1000 + self.drift_permille) * 1000 + 1000)
    }

    /// Returns the true wall time.
    pub(crate) const fn real(now: Time) -> LogTime {
        LogTime(1_700_000_000_000 + now.0 / 1_000_000)
    }

    /// Returns the reading of the node's wall clock.
    pub(crate) fn wall(&self, now: Time) -> LogTime {
        LogTime(Self::real(now).0.saturating_add_signed(self.wall_offset_ms))
    }

    /// Returns the node's log time, if the node is running and knows it.
    pub(crate) fn log_time(&self, now: Time) -> Option<LogTime> {
        self.running.as_ref()?.replica.log_time(self.local(now))
    }

    /// Starts the node from its disk. If `has_workload`, the snapshot also contains the workload's
    /// state.
    pub(crate) fn start(&mut self, now: Time, has_workload: bool) -> Result<(), StartFailure> {
        self.incarnation += 1;
        let wrong = |what: String| StartFailure::Wrong(what);
        let cluster = ClusterName::new("simulated")
            .ok_or_else(|| wrong("the cluster name is invalid".to_owned()))?;
        let incarnation = Incarnation(self.id.0 << 32 | self.incarnation);
        let mut identity = Identity {
            cluster,
            node: self.id,
            engine: E::NAME,
            store: StoreId::default(),
            incarnation,
        };
        let recovered = self.disk.open(&identity)?;
        identity.store = recovered.store;
        // A later start runs the same version or a newer version.
        let version = (now.0 / VERSION_EVERY_NANOS) as u32;
        let membership = recovered
            .outline
            .snapshot
            .as_ref()
            .map_or(&self.initial_members, |mark| &mark.membership);
        let mut applier = Applier::new(
            Ledger {
                runs: version,
                ..self.initial_state.clone()
            },
            membership.clone(),
        );
        let snapshot = self.disk.snapshot().cloned();
        if let Some((mark, bytes)) = &snapshot {
            let (mut node_part, _) = split_snapshot(bytes, has_workload);
            applier
                .restore(mark.clone(), &mut node_part)
                .map_err(|failure| wrong(failure.0))?;
        }
        let setup = ReplicaSetup {
            identity,
            initial_members: self.initial_members.clone(),
            snapshot: snapshot.map(|(mark, _)| mark),
            now: self.local(now),
            seed: self.random.next(),
            config: self.config.clone(),
            engine: self.engine.clone(),
            is_hosted: false,
        };
        let mut replica =
            Replica::new(setup, recovered).map_err(|error| wrong(error.to_string()))?;
        replica
            .attach(&mut applier, true)
            .map_err(|error| wrong(error.to_string()))?;
        replica.restore_peer_states(self.disk.peer_states.clone());
        replica.log_time_passes(self.local(now), applier.log_time());
        self.running = Some(Running {
            status: replica.standing(),
            tick_at: Time::MAX,
            replica,
            applier,
            apply: VecDeque::new(),
            receiving: BTreeMap::new(),
            sending: BTreeMap::new(),
            wake_at: Time::MAX,
        });
        Ok(())
    }

    /// Simulates a power loss.
    pub(crate) fn crash(&mut self) {
        self.running = None;
        self.paused_until = Time::ZERO;
        self.disk.crash(&mut self.random);
    }

    /// Ends the process, and leaves its files as they are.
    pub(crate) fn end(&mut self) {
        self.running = None;
        self.paused_until = Time::ZERO;
        self.disk.close();
    }

    /// Returns engines recovered from the node's current disk and from the disk that it lost. They
    /// show what the node would know after a power loss, and what it had promised earlier.
    pub(crate) fn recovered_engines(&self) -> impl Iterator<Item = E> {
        self.disk
            .images()
            .filter_map(|image| self.recovered(image.outline()))
    }

    fn recovered(&self, summary: &LogSummary) -> Option<E> {
        let setup = quorate_consensus_api::Setup {
            node: self.id,
            founders: self.initial_members.clone(),
            now: Time::ZERO,
            seed: 0,
            timing: self.config.timing(),
            flow: self.config.flow(),
            options: self.engine.clone(),
        };
        E::recover(setup, &quorate_node::internal::outline_of_engine(summary)?).ok()
    }

    /// Returns the id of the node's disk, while the node is running.
    pub(crate) fn store(&self) -> Option<StoreId> {
        self.running
            .as_ref()
            .map(|running| running.replica.identity().store)
    }

    /// Returns whether the node asks for its readmission with a new disk.
    pub(crate) const fn rejoins(&self) -> bool {
        self.disk.is_substitute || (self.wiped && self.config.rejoin_if_empty)
    }

    /// Returns whether the node has asked for its readmission, and is a voter with its new disk.
    pub(crate) fn votes_again(&self) -> bool {
        let votes = |members: &Membership| {
            members.is_voter(self.id) && members.store(self.id) == self.store()
        };
        self.rejoins()
            && self
                .engine()
                .is_some_and(|engine| votes(engine.membership()))
    }

    /// Returns the engine, or `None` while the node is down.
    pub fn engine(&self) -> Option<&E> {
        self.running
            .as_ref()
            .map(|running| running.replica.engine())
    }

    /// Returns the state machine, or `None` while the node is down.
    pub fn ledger(&self) -> Option<&Ledger> {
        self.running
            .as_ref()
            .map(|running| running.applier.machine())
    }
}

impl<E: Engine> Member<E> {
    /// Returns the digest of the state, if the applied index equals `index`.
    pub(crate) fn state_at(&self, index: Index) -> Option<u64> {
        let running = self.running.as_ref()?;
        (running.applier.applied() == index).then_some(running.applier.machine().digest)
    }
}

impl<E: Engine> Running<E> {
    /// Returns the bytes of the entries in the apply queue. The newest entry is excluded, because
    /// it may exceed the budget.
    pub(crate) fn apply_bytes(&self) -> usize {
        let bytes = |work: &ApplyWork<OpId>| match work {
            // Entries that a restored snapshot covers will be skipped.
            ApplyWork::Entry { entry, .. } if entry.index > self.applier.applied() => {
                Some(entry.record_len())
            }
            _ => None,
        };
        self.apply.iter().rev().filter_map(bytes).skip(1).sum()
    }

    /// Serializes a snapshot of the current state.
    pub(crate) fn snapshot(&self) -> Result<(SnapshotMark, Bytes), String> {
        let point = self.applier.snapshot().map_err(|failure| failure.0)?;
        let mark = point.mark.clone();
        let mut bytes = Vec::new();
        point
            .write_to(&mut bytes)
            .map_err(|error| error.to_string())?;
        Ok((mark, bytes.into()))
    }
}

/// The response to a command.
pub(crate) type Answer = <Ledger as StateMachine>::Response;
