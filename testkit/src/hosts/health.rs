//! [`Health`]: queries for the active faults. A liveness checker may expect progress only where no
//! fault is active.

use quorate_consensus_api::NodeId;

use super::simulation::Simulation;

/// The fault state of a machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Health {
    /// The process is running, with a healthy disk and a correct wall clock.
    Healthy,
    /// The process is running, but degraded: its disk stalls or may fail, or its wall clock is
    /// wrong.
    Degraded,
    /// The process is paused.
    Paused,
    /// No process is running.
    Down,
}

impl<A: Clone + Send + 'static> Simulation<A> {
    /// Returns the current fault state of a machine.
    pub fn health(&self, node: impl Into<NodeId>) -> Health {
        let Some(machine) = self.machines.get(&node.into()) else {
            return Health::Down;
        };
        let Some(running) = &machine.running else {
            return Health::Down;
        };
        let now = self.now();
        let disk = *machine.disk_state.lock();
        let is_disk_bad = now < disk.faulty_until.max(disk.stalled_until) || disk.has_pending_crash;
        if now < running.paused_until {
            Health::Paused
        } else if is_disk_bad || *machine.wall.lock() != machine.normal_wall {
            Health::Degraded
        } else {
            Health::Healthy
        }
    }

    /// Returns whether the link from `from` to `to` is cut.
    pub fn is_cut(&self, from: impl Into<NodeId>, to: impl Into<NodeId>) -> bool {
        self.sockets.lock().is_cut(from.into(), to.into())
    }

    /// Returns whether frames may be lost on links that are not cut, or late frames are still in
    /// flight.
    pub fn is_network_unreliable(&self) -> bool {
        let now = self.now();
        self.sockets.lock().network.is_unreliable(now)
    }
}
