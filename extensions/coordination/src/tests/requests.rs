//! Random client requests. Few keys are used, so that requests conflict. Revisions are near the latest revision that a client knows.

use testkit::Random;

use crate::{Command, Condition, Delete, KeyRange, LeaseId, Put, RangeQuery, Revision, Transaction};

const KEYS: [&str; 7] = ["a", "a/1", "a/2", "b", "b/1", "c", "d"];
/// Highest ID of the shared leases, which have no holder. Any client grants, renews and revokes them.
const SHARED_LEASES: u64 = 3;

fn key(chance: &mut Random) -> &'static str {
    chance.pick(&KEYS).unwrap()
}

pub(super) fn range(chance: &mut Random) -> KeyRange {
    match chance.below(6) {
        0 => KeyRange::key(key(chance)),
        1 | 2 => KeyRange::prefix(&key(chance)[..1]),
        3 => KeyRange::between("a/2", "d"),
        4 => KeyRange::starting_at(key(chance)),
        _ => KeyRange::all(),
    }
}

/// Returns a random revision, usually slightly below `known` and sometimes above.
pub(super) fn revision(chance: &mut Random, known: Revision) -> Revision {
    Revision((known.0 + 3).saturating_sub(chance.below(16)).max(1))
}

pub(super) fn query(chance: &mut Random, known: Revision) -> RangeQuery {
    let mut query = RangeQuery::new(range(chance));
    query.revision = chance.one_in(2).then(|| revision(chance, known));
    query.limit = chance.one_in(4).then(|| chance.between(1, 3));
    query
}

fn shared_lease(chance: &mut Random) -> LeaseId {
    LeaseId(chance.between(1, SHARED_LEASES).cast_signed())
}

/// Returns a random put. `held` lists the leases that have a holder.
fn put(chance: &mut Random, held: &[LeaseId]) -> Put {
    let put = Put::new(key(chance), chance.below(1000).to_string());
    match (chance.below(12), chance.pick(held)) {
        (0..4, Some(lease)) => put.lease(*lease),
        (4, _) => put.lease(shared_lease(chance)),
        (5, _) => put.keep_lease(),
        (6, _) => put.keep_value(),
        (7, _) => put.return_previous(),
        _ => put,
    }
}

fn transaction(chance: &mut Random, known: Revision, held: &[LeaseId]) -> Transaction {
    let new = Transaction::new();
    match chance.below(10) {
        0 => new.then(Delete::new(range(chance)).return_previous()),
        1 | 2 => new.then(put(chance, held)).then(put(chance, held)).then(query(chance, known)),
        3 => new
            .when(Condition::unchanged_since(key(chance), revision(chance, known)))
            .then(put(chance, held))
            .otherwise(query(chance, known)),
        4 => {
            let inner = Transaction::new().when(Condition::missing(key(chance))).then(put(chance, held));
            new.then_transaction(inner).then(Delete::new(key(chance)))
        }
        _ => new.then(put(chance, held)),
    }
}

pub(super) fn command(chance: &mut Random, known: Revision, held: &[LeaseId]) -> Command {
    match chance.below(36) {
        0..3 => Command::Grant { lease: Some(shared_lease(chance)), ttl_seconds: chance.below(4) },
        3 => Command::Revoke(shared_lease(chance)),
        4 => Command::Renew(vec![shared_lease(chance), shared_lease(chance)]),
        _ => Command::Transaction(transaction(chance, known, held)),
    }
}
