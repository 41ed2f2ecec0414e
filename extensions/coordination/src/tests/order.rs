//! [`Order`]: replays the total order of commands through the model, and compares each replica with
//! the result.
//!
//! The first node that applies a command fixes its position. Commands with an unknown outcome
//! therefore have a position too, and the checker needs no search.

use std::ops::RangeInclusive;

use quorate_consensus_api::NodeId;

use super::model::Model;
use super::properties::{Findings, READS, RESPONSES, STATES};
use crate::store::leases::TTL_SECONDS_MIN;
use crate::{Answer, Command, Done, KeyRange, LeaseId, RangeQuery, Refusal, Revision, Store};

/// The store of a node in its current incarnation.
#[derive(Debug)]
pub(super) struct Replica {
    pub(super) node: NodeId,
    pub(super) store: Store,
    /// Number of commands that `store` reflects.
    pub(super) applied: usize,
}

/// The model's response to a command, and the model's state afterwards.
#[derive(Debug)]
struct Step {
    response: Answer,
    compacted: Revision,
    revision: Revision,
    leases: Vec<LeaseId>,
    /// The size of the first store that applied the command.
    size_bytes: u64,
}

/// The model, and its result for each command in the total order.
#[derive(Default, Debug)]
pub(super) struct Order {
    pub(super) model: Model,
    steps: Vec<Step>,
}

impl Order {
    /// Returns true if `replica` is the first replica to apply its last command.
    pub(super) fn is_new(&self, replica: &Replica) -> bool {
        replica.applied > self.steps.len()
    }

    /// Returns the revisions that must be readable on `replica`.
    pub(super) fn revisions(&self, replica: &Replica) -> RangeInclusive<Revision> {
        let step = self.steps[..replica.applied].last();
        step.map_or(Revision::ZERO..=Revision::FIRST, |step| {
            step.compacted..=step.revision
        })
    }

    /// Applies to the model a command that `store` was the first to apply. Returns the leases that
    /// `store` expired during the command.
    pub(super) fn extend(
        &mut self,
        command: &Command,
        response: &Answer,
        store: &Store,
    ) -> Vec<LeaseId> {
        let newest = self.model.revision();
        let expired = self.expired(command, response, store);
        for lease in &expired {
            self.model.end_lease(*lease).unwrap();
        }
        let model = &mut self.model;
        let response = match command {
            Command::Transaction(transaction) => model.transact(transaction).map(Done::Transaction),
            Command::Compact(revision) => model.compact(*revision, newest).map(Done::Revision),
            Command::Grant { lease, ttl_seconds } => {
                let chosen = if let Ok(Done::Granted { lease, .. }) = response {
                    *lease
                } else {
                    LeaseId(0)
                };
                grant(model, lease.unwrap_or(chosen), *ttl_seconds)
            }
            Command::Revoke(lease) => model.end_lease(*lease).map(Done::Revision),
            Command::Renew(leases) => {
                let ttls = leases
                    .iter()
                    .map(|lease| model.leases.get(lease).copied().unwrap_or_default());
                Ok(Done::Renewed {
                    revision: model.revision(),
                    ttls_seconds: ttls.collect(),
                })
            }
            Command::Tick | Command::Elapsed { .. } | Command::Expire { .. } => {
                Ok(Done::Revision(model.revision()))
            }
        };
        let leases = model.leases.keys().copied().collect();
        let compacted = model.compacted;
        let revision = model.revision();
        let size_bytes = store.size_bytes();
        self.steps.push(Step {
            response,
            compacted,
            revision,
            leases,
            size_bytes,
        });
        expired
    }

    /// Returns the leases that `store` expired, in its order. The model accepts that choice, and
    /// the lease properties check the timing.
    fn expired(&self, command: &Command, response: &Answer, store: &Store) -> Vec<LeaseId> {
        let has_expired = |lease: &LeaseId| match command {
            Command::Revoke(revoked) if revoked == lease => response.is_err(),
            Command::Grant {
                lease: Some(granted),
                ..
            } if granted == lease => response.is_ok(),
            _ => store.lease(*lease).is_none(),
        };
        let mut expired: Vec<_> = self
            .model
            .leases
            .keys()
            .copied()
            .filter(has_expired)
            .collect();
        let newest = self.model.revision();
        let keys = self.model.keys_at(self.model.revision());
        expired.sort_by_key(|lease| {
            let mut events = store
                .contents()
                .changes_from(newest.next())
                .flat_map(|(_, events)| events.iter());
            events.position(|event| {
                keys.get(&event.now.key)
                    .is_some_and(|pair| pair.lease == Some(*lease))
            })
        });
        expired
    }

    /// Compares the response to the last command of `replica` with the model.
    pub(super) fn check_response(
        &self,
        replica: &Replica,
        response: &Answer,
        findings: &mut Findings,
    ) {
        let node = replica.node;
        let expected = &self.steps[replica.applied - 1].response;
        findings.require(RESPONSES, response == expected, || {
            format!("node {node}: {response:?}, not {expected:?}")
        });
    }

    /// Compares the keys and leases of `replica` with the model, after a command or a snapshot
    /// restore.
    pub(super) fn check_state(&self, replica: &Replica, findings: &mut Findings) {
        let Some(step) = self.steps[..replica.applied].last() else {
            return;
        };
        let Replica { node, store, .. } = replica;
        let all = RangeQuery::new(KeyRange::all());
        let revisions = self.revisions(replica);
        let actual = (store.contents().compacted(), store.contents().range(&all));
        let expected = (step.compacted, self.model.read(&all, revisions));
        findings.require(STATES, actual == expected, || {
            format!("node {node}: {actual:?}, not {expected:?}")
        });
        let actual = store.size_bytes();
        let expected = step.size_bytes;
        findings.require(STATES, actual == expected, || {
            format!("node {node}: {actual} bytes, not {expected}")
        });
        let pairs = self.model.keys_at(step.revision).values();
        let keys_of = |lease| {
            pairs
                .clone()
                .filter(move |pair| pair.lease == Some(lease))
                .map(|pair| pair.key.clone())
        };
        let actual: Vec<_> = store
            .leases()
            .map(|lease| (lease, store.lease(lease).unwrap().keys))
            .collect();
        let expected: Vec<(_, Vec<_>)> = step
            .leases
            .iter()
            .map(|lease| (*lease, keys_of(*lease).collect()))
            .collect();
        findings.require(STATES, actual == expected, || {
            format!("node {node}: {actual:?}, not {expected:?}")
        });
    }

    /// Executes `query` on `replica`, and compares the result with the model.
    pub(super) fn check_read(
        &self,
        replica: &Replica,
        query: &RangeQuery,
        findings: &mut Findings,
    ) {
        let node = replica.node;
        let read = replica.store.contents().range(query);
        let expected = self.model.read(query, self.revisions(replica));
        findings.require(READS, read == expected, || {
            format!("node {node}, {query:?}: {read:?}, not {expected:?}")
        });
        findings.count(match expected {
            Ok(response)
                if query
                    .revision
                    .is_some_and(|asked| asked < response.revision) =>
            {
                "reads of the past"
            }
            Ok(_) => "reads of the present",
            Err(Refusal::Compacted { .. }) => "reads of compacted revisions",
            Err(_) => "reads of the future",
        });
    }
}

fn grant(model: &mut Model, lease: LeaseId, ttl_seconds: u64) -> Answer {
    if model.leases.contains_key(&lease) {
        return Err(Refusal::LeaseExists(lease));
    }
    let ttl_seconds = ttl_seconds.max(TTL_SECONDS_MIN);
    model.leases.insert(lease, ttl_seconds);
    Ok(Done::Granted {
        revision: model.revision(),
        lease,
        ttl_seconds,
    })
}
