//! Lease safety: while a leader may serve reads from its lease, no other member is the leader. If
//! several members act as leader, a copy of each outdated leader's engine gets a lease read, and
//! must not serve it locally.

use quorate_consensus_api::{Effects, Engine, Event, Generation, ReadId, Role, Time};

use super::require;
use crate::cluster::{Member, Violation};

pub(super) const NAME: &str = "leases";

/// Checks each outdated leader. Returns the number of checks.
pub(super) fn stepped<E: Engine>(members: &[Member<E>], now: Time) -> Result<u64, Violation> {
    let newest = members.iter().filter_map(leader_generation).max();
    let superseded = members.iter().filter(|member| {
        leader_generation(member).is_some_and(|generation| Some(generation) < newest)
    });
    let mut checks = 0;
    for member in superseded {
        checks += 1;
        require(
            !serves_locally(member, now),
            "no lease read is served after a new leader is elected",
            || {
                format!(
                    "node {} serves a lease read although there is a newer leader: {newest:?}",
                    member.id
                )
            },
        )?;
    }
    Ok(checks)
}

/// Returns the member's generation if the member considers itself the leader.
fn leader_generation<E: Engine>(member: &Member<E>) -> Option<Generation> {
    let status = member.engine()?.standing();
    (status.role == Role::Leader).then_some(status.generation)
}

fn serves_locally<E: Engine>(member: &Member<E>, now: Time) -> bool {
    let Some(mut engine) = member.engine().cloned() else {
        return false;
    };
    let mut effects = Effects::new();
    engine.step(
        member.local(now),
        Event::LeaseRead(ReadId::default()),
        &mut effects,
    );
    effects.reads.iter().any(|(_, response)| response.is_ok())
}
