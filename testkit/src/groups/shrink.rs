//! [`shrink`]: simplifies a failing plan for as long as it violates the same property.

use std::time::Duration;

use quorate_consensus_api::GroupId;

use super::nemesis::Failed;
use super::plan::Plan;
use crate::kernel::shrink::Shrinker;

/// The result of [`shrink`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Shrunk {
    /// The simplest failing plan that was found.
    pub plan: Plan,
    /// The failure of `plan`.
    pub failed: Failed,
    /// Number of runs that the search took.
    pub runs: u64,
}

/// Searches for a simpler plan that violates the same property as `failed`, or that also panics.
///
/// The search shortens [`Plan::duration`], removes groups, skips single faults
/// ([`Setup::skip`](crate::hosts::Setup::skip)), and removes kinds of faults. `fails` runs a plan
/// and returns its failure. It is called at most `runs_max` times.
pub fn shrink(
    plan: Plan,
    failed: Failed,
    runs_max: u64,
    mut fails: impl FnMut(&Plan) -> Option<Failed>,
) -> Shrunk {
    let property = failed.property;
    let mut shrinker = Shrinker::new(plan, failed, runs_max, |plan: &Plan| {
        fails(plan).filter(|failed| failed.property == property)
    });
    let millis = |plan: &Plan| plan.duration.as_millis() as u64;
    let with_millis = |plan: &Plan, millis| Plan {
        duration: Duration::from_millis(millis),
        ..plan.clone()
    };
    shrinker.minimize(millis, with_millis);
    remove_groups(&mut shrinker);
    shrinker.skip_faults(
        |plan| plan.setup.skip,
        |plan, skip| changed(plan, |plan| plan.setup.skip = skip),
    );
    for kind in shrinker.plan.faults.clone() {
        shrinker.attempt(changed(&shrinker.plan, |plan| {
            plan.faults.retain(|other| *other != kind);
        }));
    }
    for kind in shrinker.plan.group_faults.clone() {
        shrinker.attempt(changed(&shrinker.plan, |plan| {
            plan.group_faults.retain(|other| *other != kind);
        }));
    }
    shrinker.minimize(millis, with_millis);
    Shrunk {
        plan: shrinker.plan,
        failed: shrinker.failure,
        runs: shrinker.runs,
    }
}

/// Removes half of the groups at a time, then ever smaller blocks of groups. At least one group
/// remains.
fn remove_groups(shrinker: &mut Shrinker<Plan, Failed, impl FnMut(&Plan) -> Option<Failed>>) {
    let mut block_len = shrinker.plan.groups.len();
    while block_len > 1 {
        block_len = block_len.div_ceil(2);
        let groups: Vec<GroupId> = shrinker.plan.groups.keys().copied().collect();
        for block in groups.chunks(block_len) {
            if block.len() < shrinker.plan.groups.len() {
                shrinker.attempt(changed(&shrinker.plan, |plan| {
                    plan.groups.retain(|group, _| !block.contains(group));
                }));
            }
        }
    }
}

fn changed(plan: &Plan, change: impl FnOnce(&mut Plan)) -> Plan {
    let mut plan = plan.clone();
    change(&mut plan);
    plan
}
