//! [`Swim`]: the configuration of `foca`, the SWIM failure detector.

use std::net::SocketAddr;
use std::num::{NonZeroU8, NonZeroUsize};
use std::time::Duration;

use foca::{Config, Foca, NoCustomBroadcast, PeriodicParams, PostcardCodec};
use rand::rngs::StdRng;
use serde::{Deserialize, Serialize};

use crate::machine::MachineId;
use crate::records::Record;

pub(crate) type Swim = Foca<Peer, PostcardCodec, StdRng, NoCustomBroadcast>;

/// The SWIM identity of a machine.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct Peer {
    pub(crate) machine: MachineId,
    /// The machine's start counter, and the number of times that it was declared dead since that
    /// start.
    incarnation: (u64, u32),
    pub(crate) endpoint: SocketAddr,
}

impl Peer {
    /// Returns the identity that the machine of `record` had at its start.
    pub(crate) const fn of(record: &Record) -> Self {
        Self {
            machine: record.machine,
            incarnation: (record.version.start, 0),
            endpoint: record.endpoint,
        }
    }
}

impl foca::Identity for Peer {
    type Addr = MachineId;

    /// Returns the next incarnation, so that a machine that was declared dead rejoins immediately.
    fn renew(&self) -> Option<Self> {
        let (start, rejoins) = self.incarnation;
        Some(Self {
            incarnation: (start, rejoins.wrapping_add(1)),
            ..self.clone()
        })
    }

    fn addr(&self) -> MachineId {
        self.machine
    }

    fn win_addr_conflict(&self, adversary: &Self) -> bool {
        self.incarnation > adversary.incarnation
    }
}

/// Interval between probes.
const PROBE_INTERVAL: Duration = Duration::from_millis(200);
/// Timeout of a direct probe, after which indirect probes are sent.
const PROBE_TIMEOUT: Duration = Duration::from_millis(70);
/// Time in which a machine that missed a probe can refute the suspicion.
pub(crate) const SUSPICION_TIMEOUT: Duration = Duration::from_millis(1800);
/// Maximum size of a SWIM packet: 1,200 bytes, which fit the MTU of any network.
const SWIM_BYTES_MAX: NonZeroUsize = NonZeroUsize::MIN.saturating_add(1199);

fn periodically(frequency: Duration, members: usize) -> Option<PeriodicParams> {
    NonZeroUsize::new(members).map(|num_members| PeriodicParams {
        frequency,
        num_members,
    })
}

pub(crate) fn config() -> Config {
    Config {
        probe_period: PROBE_INTERVAL,
        probe_rtt: PROBE_TIMEOUT,
        // `MIN` is 1, so there are three indirect probes and twelve transmissions.
        num_indirect_probes: NonZeroUsize::MIN.saturating_add(2),
        max_transmissions: NonZeroU8::MIN.saturating_add(11),
        suspect_to_down_after: SUSPICION_TIMEOUT,
        max_packet_size: SWIM_BYTES_MAX,
        // foca would also notify members that have refuted the suspicion. `TakenForDead` does not.
        notify_down_members: false,
        periodic_announce: periodically(Duration::from_secs(5), 1),
        periodic_announce_to_down_members: periodically(Duration::from_secs(2), 2),
        periodic_gossip: periodically(Duration::from_millis(200), 3),
        ..Config::simple()
    }
}
