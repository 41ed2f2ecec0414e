//! The engine's own invariants: of one state, of one step, and of the whole cluster.

use quorate_consensus_api::Engine;

use crate::cluster::{Member, MemberPosition};

pub(super) const NAME: &str = "invariants";

/// Evaluates [`Engine::check`], [`Engine::check_step`] and [`Engine::check_cluster`] after every
/// step.
#[derive(Debug)]
pub(super) struct EngineChecker<E> {
    /// Each member's engine after its previous step. `None` after a crash.
    before: Vec<Option<E>>,
}

impl<E: Engine> EngineChecker<E> {
    pub(super) fn new(count: usize) -> Self {
        Self {
            before: vec![None; count],
        }
    }

    /// Returns the number of invariants evaluated. `counts` selects the members that take part in
    /// the invariants of the cluster.
    pub(super) fn stepped(
        &mut self,
        members: &[Member<E>],
        at: MemberPosition,
        counts: impl Fn(&Member<E>) -> bool,
    ) -> u64 {
        let Some(after) = members[at].engine() else {
            return 0;
        };
        let mut checks = after.check();
        if let Some(before) = &self.before[at] {
            checks += E::check_step(before, after);
        }
        let running: Vec<&E> = members
            .iter()
            .filter(|member| counts(member))
            .filter_map(Member::engine)
            .collect();
        checks += E::check_cluster(&running);
        self.before[at] = Some(after.clone());
        checks
    }

    pub(super) fn crashed(&mut self, at: MemberPosition) {
        self.before[at] = None;
    }
}
