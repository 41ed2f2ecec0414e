//! [`Case`]: the kind of degradation in a run, and the members that have it.
//!
//! The seeds take the cases in turn, so a short range of seeds covers all cases.

use std::time::Duration;

use quorate_node::NodeConfig;

use crate::Random;
use crate::simulator::{Faults, NetworkFaults, Plan};

/// A way in which a member is slow or short of resources.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Degradation {
    /// The state machine applies no entry.
    StuckApply,
    /// The state machine applies fewer entries than the cluster commits.
    SlowApply,
    /// A member returns after an absence, and restores a snapshot slowly.
    SlowRestore,
    /// A member returns after an absence, and receives a snapshot slowly.
    SlowTransfer,
    /// A snapshot does not end.
    StuckSnapshot,
    /// The writes of the log are slow, or do not end.
    SlowDisk,
    /// The disk is so small that the log fills it.
    FullDisk,
    /// The disk has no room for the export that a returning member needs.
    NoRoomForExport,
    /// A large command takes longer than an election timeout on the member's links.
    ThinLinks,
    /// The transport cannot send the large commands of the other members.
    LowFrameLimit,
    /// The transport can no longer send a large entry that a returning member needs.
    LoweredFrameLimit,
    /// Many commands of clients are queued ahead of an internal command.
    Backlog,
}

/// The victims of a degradation. Without a leader, a random member takes the leader's place.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Scope {
    /// The leader. In a cluster of five, sometimes a follower too.
    Leader,
    /// A follower. In a cluster of five, sometimes two followers.
    Follower,
    AllFollowers,
    /// All members, equally.
    All,
}

/// A degradation, and its victims.
#[derive(Clone, Copy, Debug)]
pub(super) struct Case {
    pub(super) kind: Degradation,
    pub(super) scope: Scope,
}

/// The cases in the order of their seeds. `tests/mutations/degraded.rs` names cases by position.
const CASES: [(Degradation, Scope); 21] = [
    (Degradation::StuckApply, Scope::Leader),
    (Degradation::StuckApply, Scope::Follower),
    (Degradation::SlowApply, Scope::Leader),
    (Degradation::SlowApply, Scope::Follower),
    (Degradation::SlowApply, Scope::All),
    (Degradation::SlowRestore, Scope::Follower),
    (Degradation::StuckSnapshot, Scope::Leader),
    (Degradation::SlowDisk, Scope::Leader),
    (Degradation::SlowDisk, Scope::Follower),
    (Degradation::FullDisk, Scope::Leader),
    (Degradation::FullDisk, Scope::Follower),
    (Degradation::FullDisk, Scope::AllFollowers),
    (Degradation::NoRoomForExport, Scope::Leader),
    (Degradation::NoRoomForExport, Scope::All),
    (Degradation::ThinLinks, Scope::Leader),
    (Degradation::ThinLinks, Scope::Follower),
    (Degradation::ThinLinks, Scope::All),
    (Degradation::LowFrameLimit, Scope::Leader),
    (Degradation::LoweredFrameLimit, Scope::Leader),
    (Degradation::Backlog, Scope::Follower),
    (Degradation::SlowTransfer, Scope::Follower),
];

/// Number of consecutive seeds that cover all cases of a [degraded run](crate::simulator::Run). The
/// last two of them combine a random case with the faults of other runs.
pub const DEGRADED_CASES: u64 = CASES.len() as u64 + 2;

/// Maximum number of events in the fault phase. The end of the episode usually comes first.
const STEPS_MAX: u64 = 100_000;

impl Case {
    /// Returns the case of `seed`, unless the seed has other faults too.
    fn alone(seed: u64) -> Option<Self> {
        let &(kind, scope) = CASES.get((seed % DEGRADED_CASES) as usize)?;
        Some(Self { kind, scope })
    }

    pub(super) fn of(seed: u64) -> Self {
        let (kind, scope) = Random::new(seed).stream("case", 0).choose(CASES);
        Self::alone(seed).unwrap_or(Self { kind, scope })
    }

    pub(super) const fn includes_leader(self) -> bool {
        matches!(self.scope, Scope::Leader | Scope::All)
    }

    const fn has_large_commands(self) -> bool {
        use Degradation::{LowFrameLimit, LoweredFrameLimit, ThinLinks};
        matches!(self.kind, ThinLinks | LowFrameLimit | LoweredFrameLimit)
    }

    const fn has_absence(self) -> bool {
        self.needs_snapshot() || matches!(self.kind, Degradation::LoweredFrameLimit)
    }

    const fn needs_snapshot(self) -> bool {
        use Degradation::{NoRoomForExport, SlowRestore, SlowTransfer};
        matches!(self.kind, SlowRestore | SlowTransfer | NoRoomForExport)
    }

    /// Returns whether an operator asks the leader to choose a successor.
    pub(super) fn has_transfer(self) -> bool {
        use Degradation::{Backlog, ThinLinks};
        self.scope == Scope::Follower && !matches!(self.kind, ThinLinks | Backlog)
    }

    /// Adapts the drawn options of a node to the case.
    pub(super) fn configure(self, config: &mut NodeConfig) {
        if self.has_large_commands() {
            // The cache holds a large entry, which crosses two links within the request's timeout.
            config.cache_bytes_max = config.cache_bytes_max.max(1 << 20);
            config.request_timeout = Duration::from_secs(5);
            config.inflight_frame_bytes_max = config.inflight_frame_bytes_max.min(32 << 10);
        }
        match self.kind {
            _ if self.needs_snapshot() => config.keep_bytes = 0,
            // A snapshot would replace the large entry.
            Degradation::LoweredFrameLimit => config.snapshot_every_bytes = 0,
            Degradation::Backlog => config.entry_bytes_max = 0,
            _ => {}
        }
    }

    /// Draws the positions of the victims and of the absent member, among `count` members.
    pub(super) fn draw_members(
        self,
        count: usize,
        leader: Option<usize>,
        random: &mut Random,
    ) -> (Vec<usize>, Option<usize>) {
        let mut others: Vec<usize> = (0..count).collect();
        let leader = others.remove(leader.unwrap_or(random.below(count as u64) as usize));
        let first = random.below(others.len() as u64) as usize;
        others.rotate_left(first);
        let absent = others.first().copied().filter(|_| self.has_absence());
        let extra = usize::from(count >= 5 && absent.is_none() && random.one_in(2));
        let followers = match self.scope {
            Scope::Leader => extra,
            Scope::Follower => extra + 1,
            Scope::AllFollowers | Scope::All => count,
        };
        others.truncate(followers);
        others.extend(self.includes_leader().then_some(leader));
        (others, absent)
    }
}

impl Plan {
    /// Draws the plan of a [degraded run](crate::simulator::Run::degraded), with three or five
    /// nodes.
    pub fn degraded(seed: u64) -> Self {
        let random = &mut Random::new(seed).stream("degraded plan", 0);
        let nodes = random.choose([3, 3, 5]);
        let mut faults = Faults::draw(random);
        if Case::alone(seed).is_some() {
            faults = faults.harmless_part();
            faults.write_max_us = faults.write_max_us.min(5_000);
            faults.session_clients = faults.session_clients.min(1);
        }
        faults.snapshot_every_entries = random.between(8, 16);
        Self {
            seed,
            steps: STEPS_MAX,
            nodes: Some(nodes),
            faults: Some(faults),
        }
    }
}

impl Faults {
    /// Returns the latencies, the clients and the options of these rates, without any fault.
    const fn harmless_part(self) -> Self {
        Self {
            network: NetworkFaults {
                delay_min_us: self.network.delay_min_us,
                delay_max_us: self.network.delay_max_us,
                ..Self::none().network
            },
            write_min_us: self.write_min_us,
            write_max_us: self.write_max_us,
            snapshot_every_entries: self.snapshot_every_entries,
            session_clients: self.session_clients,
            read_level_one_in: self.read_level_one_in,
            relay_one_in: self.relay_one_in,
            keep_bytes_max: self.keep_bytes_max,
            skip: self.skip,
            ..Self::none()
        }
    }

    pub(super) fn are_harmless(&self) -> bool {
        *self == self.harmless_part()
    }
}
