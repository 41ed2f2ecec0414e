//! Clusters with a non-empty initial state. The initial members store the state as a snapshot
//! before they vote, and new members must receive it.

use std::time::Duration;

use quorate_consensus_api::{Engine, Time};

use super::nemesis::Fault;
use super::{Ledger, SimEvent, Simulation};
use crate::Random;

/// Approximate duration of a bootstrap, including its snapshot.
const BOOTSTRAP_NANOS: u64 = 60_000_000;

impl<E: Engine> Simulation<E> {
    /// Gives the initial members a state, in half of the runs that take snapshots. Some of these
    /// runs have a crash during the bootstrap.
    pub(super) fn draw_initial_state(&mut self) {
        let mut rng = Random::new(self.plan.seed).stream("initial state", 0);
        if self.faults.snapshot_every_entries == 0 || rng.one_in(2) {
            return;
        }
        let state = Ledger::initial(rng.next());
        for member in self.members.iter_mut().filter(|member| member.is_initial()) {
            member.initial_state = state.clone();
        }
        self.count("bootstraps with an initial state");
        if self.faults.crash_every_ms > 0 && rng.one_in(2) {
            self.schedule_at(
                Time(rng.below(BOOTSTRAP_NANOS)),
                SimEvent::Fault(Fault::EarlyCrash),
            );
        }
    }

    /// Crashes an initial member for a short time.
    pub(super) fn crash_early(&mut self, chosen: usize, rng: &mut Random) {
        if !self.is_bootstrapped() {
            self.count("crashes during a bootstrap");
        }
        self.crash(
            chosen % self.plan.nodes() as usize,
            Duration::from_millis(rng.below(500)),
        );
    }
}
