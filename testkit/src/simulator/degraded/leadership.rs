//! [`Leadership`]: checks when leadership moves in a degraded run, and to which member.
//!
//! A member is *unfit* while its state machine has a backlog, or its disk is full. The checker
//! reads that from the simulated machine, and not from the replica.

use std::collections::BTreeMap;

use quorate_consensus_api::{DiskSpace, Engine, Generation, Role, Time};

use super::Episode;
use super::cases::{Degradation, Scope};
use crate::checkers::require;
use crate::simulator::Simulation;
use crate::simulator::run::Checked;

/// The leader and the unfit members at the last poll.
#[derive(Default, Debug)]
pub(super) struct Leadership {
    term: Option<Term>,
    /// For each unfit victim, the time since which it has been unfit.
    unfit_since: BTreeMap<usize, Time>,
    /// Whether an operator has asked the current leader to hand over.
    pub(super) is_transfer_requested: bool,
}

/// The period of one leader.
#[derive(Clone, Copy, Debug)]
struct Term {
    leader: usize,
    generation: Generation,
    since: Time,
}

impl<E: Engine> Simulation<E> {
    /// Returns the position of the leader with the highest generation.
    pub(super) fn leader(&self) -> Option<usize> {
        let leaders = self.members.iter().enumerate().filter_map(|(at, member)| {
            let status = member.engine()?.standing();
            (status.role == Role::Leader).then_some((status.generation, at))
        });
        leaders.max().map(|(_, at)| at)
    }

    pub(super) fn check_leadership(&mut self, episode: &mut Episode) -> Checked {
        let now = self.queue.now();
        for &at in &episode.victims {
            let member = &self.members[at];
            let has_backlog = member.running.iter().any(|it| !it.apply.is_empty());
            let unfit_since = &mut episode.leadership.unfit_since;
            if has_backlog || member.disk_space() != DiskSpace::Enough {
                unfit_since.entry(at).or_insert(now);
            } else {
                unfit_since.remove(&at);
            }
        }
        let Some(leader) = self.leader() else {
            return Ok(());
        };
        let generation = self.members[leader]
            .engine()
            .map_or(Generation::ZERO, |engine| engine.standing().generation);
        let new = Term {
            leader,
            generation,
            since: now,
        };
        let mut term = *episode.leadership.term.get_or_insert(new);
        if generation > term.generation {
            self.check_succession(episode, term, new)?;
            episode.leadership.term = Some(new);
            term = new;
        }
        let Some(&unfit_since) = episode.leadership.unfit_since.get(&term.leader) else {
            return Ok(());
        };
        let unfit_for = now.since(unfit_since.max(term.since));
        if unfit_for <= episode.bound.adaptation {
            return Ok(());
        }
        self.count("leaders kept among equally slow members");
        require(
            !episode.has_healthy_majority(self.members.len()),
            "an unfit leader hands over",
            || {
                format!(
                    "{:?}: {term:?} has been unfit for {unfit_for:?}",
                    episode.case
                )
            },
        )
    }

    /// Checks that the change from `old` to `new` had a reason, and chose a fit member.
    fn check_succession(&mut self, episode: &mut Episode, old: Term, new: Term) -> Checked {
        let case = episode.case;
        let is_requested = std::mem::take(&mut episode.leadership.is_transfer_requested);
        let has_reason = match case.kind {
            Degradation::StuckApply
            | Degradation::SlowApply
            | Degradation::SlowDisk
            | Degradation::FullDisk
            | Degradation::NoRoomForExport => case.scope != Scope::All,
            _ => false,
        };
        require(
            is_requested || has_reason && episode.victims.contains(&old.leader),
            "leadership moves only from a leader that is worse off",
            || format!("{case:?}: from {} to {}", old.generation, new.generation),
        )?;
        let unfit_since = &episode.leadership.unfit_since;
        let known_after = self.members[new.leader].config.election_timeout_max;
        let is_known = |since: &Time| new.since.since(*since) > known_after;
        require(
            !unfit_since.get(&new.leader).is_some_and(is_known),
            "a successor is fit to lead",
            || format!("{case:?}: the leader of {} is unfit", new.generation),
        )?;
        if !is_requested {
            self.count("degraded leaders replaced");
        } else if unfit_since.values().any(is_known) {
            self.count("impaired successors skipped");
        }
        Ok(())
    }
}
