//! The engine options for simulations of many groups: leases, and small Multi-Paxos windows, so
//! that membership changes take effect soon.

use std::any::Any;

use quorate::engine::Engine;
use quorate_testkit::groups::Plan;

/// Returns the engine options of every replica for `plan`.
#[allow(unused_variables, reason = "not every engine is compiled in")]
pub fn of<E: Engine>(plan: &Plan) -> E::Options {
    // Only without leases do followers replace a killed leader before their timeout.
    let has_leases = plan.faults.is_empty() || plan.setup.seed % 4 != 1;
    // One clock may be fast while another is slow.
    let lease_drift_ppm_max = has_leases.then_some(2 * plan.setup.drift_ppm_max as u32);
    let mut options = E::Options::default();
    let any: &mut dyn Any = &mut options;
    #[cfg(feature = "raft")]
    if let Some(raft) = any.downcast_mut::<quorate::config::RaftConfig>() {
        raft.lease_drift_ppm_max = lease_drift_ppm_max;
    }
    #[cfg(feature = "multi-paxos")]
    if let Some(multi_paxos) = any.downcast_mut::<quorate::config::MultiPaxosConfig>() {
        multi_paxos.lease_drift_ppm_max = lease_drift_ppm_max;
        multi_paxos.window_entries_max = [4, 32, 1024][plan.setup.seed as usize % 3];
    }
    options
}
