//! [`Member`]: one simulated node: a real replica and a real applier, on a simulated disk and clock.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use consensus_api::{
    ClusterName, Engine, EngineStatus, Identity, Incarnation, Index, LogSummary, LogTime, Membership, NodeId,
    SnapshotMark, StateMachine, StoreId, Time,
};
use node::{Applier, ApplyWork, NodeConfig, Replica, ReplicaSetup};

use super::disk::{Disk, NoStart};
use super::machine::Ledger;
use super::parts;
use crate::Random;

/// The number of a client's operation. It is the ticket of the proposal or read.
pub(crate) type OpId = u64;

/// So often there is a new version of the state machine.
const VERSION_EVERY_NANOS: u64 = 5_000_000_000;

/// One simulated node: a whole replica with its state machine, whose outputs the simulator carries out after random delays. An
/// [`EngineMember`](crate::protocol::EngineMember) is an engine alone.
#[derive(Debug)]
pub struct Member<E: Engine> {
    /// Its id.
    pub id: NodeId,
    /// Counts its starts.
    pub(crate) incarnation: u64,
    /// What runs, while it runs.
    pub(crate) running: Option<Running<E>>,
    /// What survives.
    pub disk: Disk,
    /// Until then the process is frozen.
    pub(crate) paused_until: Time,
    /// Its disk was damaged beyond use, or it was removed and switched off for good: it never starts again.
    pub(crate) lost: bool,
    /// It has lost its disk, and got an empty one.
    pub(crate) wiped: bool,
    /// Other members have refused its disk.
    pub(crate) refused: bool,
    /// May be negative.
    pub(crate) wall_offset_ms: i64,
    drift_permille: u64,
    pub(crate) config: NodeConfig,
    engine: E::Options,
    initial_members: Membership,
    /// The state that its state machine has at each start.
    pub(crate) given: Ledger,
    random: Random,
}

/// The initial errors of a node's clocks.
#[derive(Clone, Copy)]
pub(crate) struct ClockError {
    pub(crate) wall_offset_ms: i64,
    pub(crate) drift_permille: u64,
}

/// A node's volatile part.
#[derive(Debug)]
pub(crate) struct Running<E: Engine> {
    pub(crate) replica: Replica<E, OpId, OpId>,
    pub(crate) applier: Applier<Ledger>,
    /// Work handed over and not yet done.
    pub(crate) apply: VecDeque<ApplyWork<OpId>>,
    /// Snapshots coming in, by sender.
    pub(crate) receiving: BTreeMap<NodeId, (SnapshotMark, Vec<u8>)>,
    /// The next wake-up that is queued.
    pub(crate) wake_at: Time,
    /// The engine's standing after the last step.
    pub(crate) standing: EngineStatus,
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
        let ClockError { wall_offset_ms, drift_permille } = clock_error;
        Self {
            id,
            incarnation: 0,
            running: None,
            disk,
            paused_until: Time::ZERO,
            lost: false,
            wiped: false,
            refused: false,
            wall_offset_ms,
            drift_permille,
            config,
            engine,
            initial_members,
            given: Ledger::default(),
            random,
        }
    }

    /// Whether it is an initial member, rather than one that waits to be added.
    pub(crate) fn is_initial(&self) -> bool {
        !self.initial_members.voters().is_empty()
    }

    /// Whether its disk holds this entry durably: in the log, or in a snapshot that covers it.
    pub(crate) fn holds(&self, index: Index, essence: (u32, u64)) -> bool {
        self.disk.image().covers(index, essence)
    }

    /// Whether its disk holds this entry durably, or the one before did when it was lost.
    pub(crate) fn has_held(&self, index: Index, essence: (u32, u64)) -> bool {
        self.disk.images().any(|image| image.covers(index, essence))
    }

    /// The node's own monotonic clock at a moment of the simulation.
    pub(crate) fn local(&self, now: Time) -> Time {
        Time(now.0 + now.0 / 1000 * self.drift_permille)
    }

    /// The moment of the simulation at which the node's own clock shows this, or just after.
    pub(crate) fn global(&self, local: Time) -> Time {
        if local == Time::MAX {
            return Time::MAX;
        }
        Time(local.0 / (1000 + self.drift_permille) * 1000 + 1000)
    }

    /// What a correct wall clock shows.
    pub(crate) const fn real(now: Time) -> LogTime {
        LogTime(1_700_000_000_000 + now.0 / 1_000_000)
    }

    /// The node's wall clock.
    pub(crate) fn wall(&self, now: Time) -> LogTime {
        LogTime(Self::real(now).0.saturating_add_signed(self.wall_offset_ms))
    }

    /// The log time of this node, while it runs.
    pub(crate) fn log_time(&self, now: Time) -> Option<LogTime> {
        self.running.as_ref()?.replica.log_time(self.local(now))
    }

    /// Starts the node on what its disk holds. With a workload, its snapshot holds that state too.
    pub(crate) fn start(&mut self, now: Time, has_workload: bool) -> Result<(), NoStart> {
        self.incarnation += 1;
        let wrong = |what: String| NoStart::Wrong(what);
        let cluster = ClusterName::new("simulated").ok_or_else(|| wrong("a good name".to_owned()))?;
        let incarnation = Incarnation(self.id.0 << 32 | self.incarnation);
        let mut identity =
            Identity { cluster, node: self.id, engine: E::NAME, store: StoreId::default(), incarnation };
        let recovered = self.disk.open(&identity)?;
        identity.store = recovered.store;
        // A node that starts later runs the same program or a newer one.
        let version = (now.0 / VERSION_EVERY_NANOS) as u32;
        let begins =
            recovered.outline.snapshot.as_ref().map_or(&self.initial_members, |mark| &mark.membership);
        let mut applier = Applier::new(Ledger { runs: version, ..self.given.clone() }, begins.clone());
        let snapshot = self.disk.snapshot().cloned();
        if let Some((mark, bytes)) = &snapshot {
            let (mut own, _) = parts(bytes, has_workload);
            applier.restore(mark.clone(), &mut own).map_err(|failure| wrong(failure.0))?;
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
        let mut replica = Replica::new(setup, recovered).map_err(|error| wrong(error.to_string()))?;
        replica.attach(&mut applier, true).map_err(|error| wrong(error.to_string()))?;
        replica.log_time_passes(self.local(now), applier.log_time());
        self.running = Some(Running {
            standing: replica.standing(),
            replica,
            applier,
            apply: VecDeque::new(),
            receiving: BTreeMap::new(),
            wake_at: Time::MAX,
        });
        Ok(())
    }

    /// The process is gone, and with it all that was not durable.
    pub(crate) fn crash(&mut self) {
        self.running = None;
        self.paused_until = Time::ZERO;
        self.disk.crash(&mut self.random);
    }

    /// The process ends, and leaves its files as they are.
    pub(crate) fn end(&mut self) {
        self.running = None;
        self.paused_until = Time::ZERO;
        self.disk.close();
    }

    /// Engines recovered from what the disk holds now, and from what it held when it was lost: what this node
    /// would remember after a power failure, and what it had promised before.
    pub(crate) fn remembered(&self) -> impl Iterator<Item = E> {
        self.disk.images().filter_map(|image| self.recovered(image.outline()))
    }

    fn recovered(&self, outline: &LogSummary) -> Option<E> {
        let setup = consensus_api::Setup {
            node: self.id,
            founders: self.initial_members.clone(),
            now: Time::ZERO,
            seed: 0,
            timing: self.config.timing(),
            flow: self.config.flow(),
            options: self.engine.clone(),
        };
        E::recover(setup, &node::outline_of_engine(outline)?).ok()
    }

    /// The store it runs on, while it runs.
    pub(crate) fn store(&self) -> Option<StoreId> {
        self.running.as_ref().map(|running| running.replica.identity().store)
    }

    /// Whether it has its vote again, with a disk that replaced a lost one.
    pub(crate) fn votes_again(&self) -> bool {
        let votes =
            |members: &Membership| members.is_voter(self.id) && members.store(self.id) == self.store();
        self.disk.is_substitute && self.engine().is_some_and(|engine| votes(engine.membership()))
    }

    /// The engine, while the node runs.
    pub fn engine(&self) -> Option<&E> {
        self.running.as_ref().map(|running| running.replica.engine())
    }

    /// The state machine, while the node runs.
    pub fn ledger(&self) -> Option<&Ledger> {
        self.running.as_ref().map(|running| running.applier.machine())
    }
}

impl<E: Engine> Member<E> {
    /// The digest of the state, if exactly this much is applied.
    pub(crate) fn state_at(&self, index: Index) -> Option<u64> {
        let running = self.running.as_ref()?;
        (running.applier.applied() == index).then_some(running.applier.machine().digest)
    }
}

impl<E: Engine> Running<E> {
    /// Bytes of entries handed over and not yet applied, the newest not among them: it may exceed the budget.
    pub(crate) fn apply_bytes(&self) -> usize {
        let bytes = |work: &ApplyWork<OpId>| match work {
            // Entries that a snapshot covers are dropped when their turn comes.
            ApplyWork::Entry { entry, .. } if entry.index > self.applier.applied() => {
                Some(entry.record_len())
            }
            _ => None,
        };
        self.apply.iter().rev().filter_map(bytes).skip(1).sum()
    }

    /// The snapshot of the state as it is.
    pub(crate) fn snapshot(&self) -> Result<(SnapshotMark, Bytes), String> {
        let point = self.applier.snapshot().map_err(|failure| failure.0)?;
        let mark = point.mark.clone();
        let mut bytes = Vec::new();
        point.write_to(&mut bytes).map_err(|error| error.to_string())?;
        Ok((mark, bytes.into()))
    }
}

/// The answer to a command.
pub(crate) type Answer = <Ledger as StateMachine>::Response;
