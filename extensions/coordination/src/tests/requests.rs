//! Random client requests. Few keys are used, so that requests conflict. Revisions are near the
//! latest revision that a client knows.

use quorate_testkit::Random;

use crate::{
    Command, Condition, Delete, KeyRange, LeaseId, Put, RangeQuery, Revision, Transaction,
};

const KEYS: [&str; 7] = ["a", "a/1", "a/2", "b", "b/1", "c", "d"];
/// Highest ID of the shared leases, which have no holder. Any client grants, renews and revokes
/// them.
const SHARED_LEASES: u64 = 3;

fn key(rng: &mut Random) -> &'static str {
    rng.pick(&KEYS).unwrap()
}

pub(super) fn range(rng: &mut Random) -> KeyRange {
    match rng.below(6) {
        0 => KeyRange::key(key(rng)),
        1 | 2 => KeyRange::prefix(&key(rng)[..1]),
        3 => KeyRange::between("a/2", "d"),
        4 => KeyRange::starting_at(key(rng)),
        _ => KeyRange::all(),
    }
}

/// Returns a random revision, usually slightly below `known` and sometimes above.
pub(super) fn revision(rng: &mut Random, known: Revision) -> Revision {
    Revision((known.0 + 3).saturating_sub(rng.below(16)).max(1))
}

pub(super) fn query(rng: &mut Random, known: Revision) -> RangeQuery {
    let mut query = RangeQuery::new(range(rng));
    query.revision = rng.one_in(2).then(|| revision(rng, known));
    query.limit = rng.one_in(4).then(|| rng.between(1, 3));
    query
}

fn shared_lease(rng: &mut Random) -> LeaseId {
    LeaseId(rng.between(1, SHARED_LEASES).cast_signed())
}

/// Returns a random put. `held_leases` lists the leases that have a holder.
fn put(rng: &mut Random, held_leases: &[LeaseId]) -> Put {
    let put = Put::new(key(rng), rng.below(1000).to_string());
    match (rng.below(12), rng.pick(held_leases)) {
        (0..4, Some(lease)) => put.lease(*lease),
        (4, _) => put.lease(shared_lease(rng)),
        (5, _) => put.keep_lease(),
        (6, _) => put.keep_value(),
        (7, _) => put.return_previous(),
        _ => put,
    }
}

fn transaction(rng: &mut Random, known: Revision, held_leases: &[LeaseId]) -> Transaction {
    let new = Transaction::new();
    match rng.below(10) {
        0 => new.then(Delete::new(range(rng)).return_previous()),
        1 | 2 => new
            .then(put(rng, held_leases))
            .then(put(rng, held_leases))
            .then(query(rng, known)),
        3 => new
            .when(Condition::unchanged_since(key(rng), revision(rng, known)))
            .then(put(rng, held_leases))
            .otherwise(query(rng, known)),
        4 => {
            let inner = Transaction::new()
                .when(Condition::missing(key(rng)))
                .then(put(rng, held_leases));
            new.then_transaction(inner).then(Delete::new(key(rng)))
        }
        _ => new.then(put(rng, held_leases)),
    }
}

pub(super) fn command(rng: &mut Random, known: Revision, held_leases: &[LeaseId]) -> Command {
    match rng.below(36) {
        0..3 => Command::Grant {
            lease: Some(shared_lease(rng)),
            ttl_seconds: rng.below(4),
        },
        3 => Command::Revoke(shared_lease(rng)),
        4 => Command::Renew(vec![shared_lease(rng), shared_lease(rng)]),
        _ => Command::Transaction(transaction(rng, known, held_leases)),
    }
}
