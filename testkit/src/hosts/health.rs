//! [`Health`]: which faults are in force. A checker of liveness may expect progress only where there are none.

use consensus_api::NodeId;

use super::simulation::Simulation;

/// How a machine is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Health {
    /// Its process runs, with a good disk and a good wall clock.
    Well,
    /// Its process runs, but its disk stalls or may fail, or its wall clock is wrong.
    Ailing,
    /// Its process stands still.
    Paused,
    /// It has no process.
    Down,
}

impl<A: Clone + Send + 'static> Simulation<A> {
    /// How a machine is now.
    pub fn health(&self, node: impl Into<NodeId>) -> Health {
        let Some(machine) = self.machines.get(&node.into()) else { return Health::Down };
        let Some(running) = &machine.running else { return Health::Down };
        let (now, disk) = (self.now(), *machine.condition.lock());
        let is_disk_bad = now < disk.struck_until.max(disk.stalled_until) || disk.is_doomed;
        if now < running.paused_until {
            Health::Paused
        } else if is_disk_bad || *machine.wall.lock() != machine.usual_wall {
            Health::Ailing
        } else {
            Health::Well
        }
    }

    /// Whether the link from one machine to another is cut.
    pub fn is_cut(&self, from: impl Into<NodeId>, to: impl Into<NodeId>) -> bool {
        self.sockets.lock().is_cut(from.into(), to.into())
    }

    /// Whether frames may be lost on links that are whole, or late ones are still on their way.
    pub fn is_stormy(&self) -> bool {
        let now = self.now();
        self.sockets.lock().network.is_unreliable(now)
    }
}
