//! [`search`]: a bounded breadth-first model checker. It finds a shortest run that violates an
//! invariant.

use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use quorate_consensus_api::Engine;

use super::{Bounds, Choice, Workbench};

/// The limits of a [`search`].
#[derive(Clone, Debug)]
pub struct Search {
    /// The choices that are allowed.
    pub bounds: Bounds,
    /// Maximum number of choices in a run.
    pub depth_max: usize,
    /// Number of distinct states at which the search stops.
    pub states_max: usize,
}

/// The result of a [`search`].
#[derive(Clone, Debug)]
pub struct Found {
    /// Number of distinct states visited.
    pub states: usize,
    /// The depth up to which all states were visited.
    pub depth: usize,
    /// Whether all states within the bounds were visited.
    pub exhausted: bool,
    /// Number of invariants evaluated.
    pub checks: u64,
    /// The message of a violated invariant, and the choices that lead to the violation.
    pub violation: Option<(String, Vec<Choice>)>,
}

/// Explores all states that are reachable from `start`, breadth first.
pub fn search<E: Engine>(start: &Workbench<E>, search: &Search) -> Found {
    // For each state, its predecessor and the choice that led from there.
    let mut reached: HashMap<u64, Option<(u64, Choice)>> =
        HashMap::from([(start.fingerprint(), None)]);
    let mut level = vec![(start.fingerprint(), start.clone())];
    let mut found = Found {
        states: 1,
        depth: 0,
        exhausted: false,
        checks: 0,
        violation: None,
    };
    while !level.is_empty() && found.depth < search.depth_max {
        let mut next = Vec::new();
        for (from, state) in level {
            for choice in state.choices(&search.bounds) {
                let mut after = state.clone();
                let before = after.checks();
                let chosen = catch_unwind(AssertUnwindSafe(|| after.choose(&choice)));
                if let Err(panic) = chosen {
                    let mut choices = path(&reached, from);
                    choices.push(choice);
                    found.violation = Some((message(&*panic), choices));
                    return found;
                }
                found.checks += after.checks() - before;
                after.drop_oldest_packets(search.bounds.packets_max);
                let to = after.fingerprint();
                if let std::collections::hash_map::Entry::Vacant(slot) = reached.entry(to) {
                    slot.insert(Some((from, choice)));
                    next.push((to, after));
                    found.states += 1;
                }
            }
            if found.states >= search.states_max {
                return found;
            }
        }
        found.depth += 1;
        level = next;
    }
    found.exhausted = level.is_empty();
    found
}

/// Returns the choices that lead from the start to `state`.
fn path(reached: &HashMap<u64, Option<(u64, Choice)>>, mut state: u64) -> Vec<Choice> {
    let mut choices = Vec::new();
    while let Some(Some((from, choice))) = reached.get(&state) {
        choices.push(choice.clone());
        state = *from;
    }
    choices.reverse();
    choices
}

fn message(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().cloned();
    let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
    text.unwrap_or_else(|| "a panic without a message".to_owned())
}

impl<E: Engine> Workbench<E> {
    /// Drops the oldest packets until at most `packets_max` are in flight.
    fn drop_oldest_packets(&mut self, packets_max: usize) {
        let over = self.packets().len().saturating_sub(packets_max);
        self.cluster.packets.drain(..over);
    }
}
