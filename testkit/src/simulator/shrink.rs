//! [`shrink`]: simplifies a failing plan for as long as it violates the same property.

use super::faults::KINDS;
use super::{Faults, Plan, Violation};
use crate::kernel::shrink::Shrinker;

/// The result of [`shrink`].
#[derive(Clone, Debug)]
pub struct Shrunk {
    /// The simplest failing plan that was found.
    pub plan: Plan,
    /// The violation of `plan`.
    pub violation: Violation,
    /// Number of runs that the search took.
    pub runs: u64,
    /// The kinds of faults that the failure does not need.
    pub without: Vec<&'static str>,
}

/// Searches for a simpler plan that violates the same property: with fewer steps, fewer nodes,
/// fewer kinds of faults, and single faults skipped. `fails` runs a plan and returns its violation.
/// It is called at most `runs_max` times.
pub fn shrink(
    plan: Plan,
    violation: Violation,
    runs_max: u64,
    mut fails: impl FnMut(Plan) -> Option<Violation>,
) -> Shrunk {
    let property = violation.property;
    let reproduce = |plan: &Plan| fails(*plan).filter(|violation| violation.property == property);
    let mut shrinker = Shrinker::new(plan, violation, runs_max, reproduce);
    let with_steps = |plan: &Plan, steps| Plan { steps, ..*plan };
    shrinker.minimize(|plan| plan.steps, with_steps);
    for nodes in [1, 3].into_iter().filter(|nodes| *nodes < plan.nodes()) {
        if shrinker.attempt(Plan {
            nodes: Some(nodes),
            ..shrinker.plan
        }) {
            break;
        }
    }
    let mut without = Vec::new();
    for kind in KINDS {
        let faults = shrinker.plan.faults().without(kind);
        if faults != shrinker.plan.faults()
            && shrinker.attempt(Plan {
                faults: Some(faults),
                ..shrinker.plan
            })
        {
            without.push(kind);
        }
    }
    let with_skip = |plan: &Plan, skip| Plan {
        faults: Some(Faults {
            skip,
            ..plan.faults()
        }),
        ..*plan
    };
    shrinker.skip_faults(|plan| plan.faults().skip, with_skip);
    shrinker.minimize(|plan| plan.steps, with_steps);
    Shrunk {
        plan: shrinker.plan,
        violation: shrinker.failure,
        runs: shrinker.runs,
        without,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn violation() -> Violation {
        Violation {
            property: "it holds",
            what: String::new(),
        }
    }

    #[test]
    fn shrink_failing_plan_keeps_only_needed_faults() {
        let plan = Plan {
            seed: 11,
            steps: 5000,
            nodes: Some(5),
            faults: None,
        };
        let needs = |plan: Plan| {
            let faults = plan.faults();
            let fails = plan.steps >= 700
                && plan.nodes() >= 3
                && faults.write_max_us > 0
                && faults.skip >> 9 & 1 == 0;
            fails.then(violation)
        };
        let shrunk = shrink(plan, violation(), 500, needs);
        assert!(
            (700..760).contains(&shrunk.plan.steps),
            "{}",
            shrunk.plan.steps
        );
        assert_eq!(shrunk.plan.nodes, Some(3));
        let faults = shrunk.plan.faults();
        assert_eq!((faults.crash_every_ms, faults.network.loss_one_in), (0, 0));
        assert_eq!(faults.skip, !(1 << 9));
    }

    #[test]
    fn shrink_other_violation_is_not_accepted() {
        let plan = Plan {
            seed: 11,
            steps: 100,
            nodes: Some(3),
            faults: None,
        };
        let other = |_| {
            Some(Violation {
                property: "something else",
                what: String::new(),
            })
        };
        assert_eq!(shrink(plan, violation(), 50, other).plan, plan);
    }
}
