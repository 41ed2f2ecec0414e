//! Deprecated names of released methods, constants and macros. Renamed types and functions keep a
//! hidden re-export in their own modules.

use std::fmt::Display;
use std::time::Duration;

use consensus_api::{Engine, GroupId, Membership, NodeId};

use crate::hosts::{
    DiskFault, NetworkFaults, Process, ReplicaFaultCounts, ReplicaFaults, Simulation,
};
use crate::simulator::Run;
use crate::{groups, protocol};

#[doc(hidden)]
#[deprecated(note = "use `leader_tests`")]
#[macro_export]
macro_rules! laws_of_leaders {
    ($($arguments:tt)+) => {
        $crate::leader_tests! { $($arguments)+ }
    };
}

impl NetworkFaults {
    #[doc(hidden)]
    #[deprecated(note = "use `RELIABLE`")]
    pub const FAIR: Self = Self::RELIABLE;
}

impl<A: Clone + Send + 'static> Simulation<A> {
    #[doc(hidden)]
    #[deprecated(note = "use `set_network_faults`")]
    pub fn set_weather(&mut self, faults: NetworkFaults) {
        self.set_network_faults(faults);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `is_network_unreliable`")]
    pub fn is_stormy(&self) -> bool {
        self.is_network_unreliable()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `inject_disk_fault`")]
    pub fn strike_disk(&mut self, node: impl Into<NodeId>, fault: DiskFault) -> bool {
        self.inject_disk_fault(node, fault)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `stop_faults`")]
    pub fn calm(&mut self) {
        self.stop_faults();
    }

    #[doc(hidden)]
    #[deprecated(note = "use `log`")]
    pub fn tell(&self, what: impl Display) {
        self.log(what);
    }
}

impl Process {
    #[doc(hidden)]
    #[deprecated(note = "use `incarnation`")]
    pub const fn life(&self) -> u64 {
        self.incarnation()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `is_recovery_phase`")]
    pub fn is_calm(&self) -> bool {
        self.is_recovery_phase()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `log`")]
    pub fn tell(&self, what: impl Display) {
        self.log(what);
    }
}

impl ReplicaFaults {
    #[doc(hidden)]
    #[deprecated(note = "use `replay_within`")]
    pub fn echo_within(&self, delay_max: Duration) {
        self.replay_within(delay_max);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `counts`")]
    pub fn tally(&self) -> ReplicaFaultCounts {
        self.counts()
    }
}

impl<E: Engine> groups::Cluster<E> {
    #[doc(hidden)]
    #[deprecated(note = "use `bootstrap`")]
    pub fn found(&mut self, group: impl Into<GroupId>, members: Vec<NodeId>) {
        self.bootstrap(group, members);
    }
}

impl<E: Engine> protocol::Cluster<E> {
    #[doc(hidden)]
    #[deprecated(note = "use `with_members`")]
    pub fn founded(initial_members: Membership, seed: u64) -> Self {
        Self::with_members(initial_members, seed)
    }
}

impl Run {
    #[doc(hidden)]
    #[deprecated(note = "use `logging`")]
    #[must_use]
    pub const fn telling(self) -> Self {
        self.logging()
    }
}
