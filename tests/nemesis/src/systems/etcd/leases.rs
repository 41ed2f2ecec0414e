//! [`Leases`]: clients that attach a key to a lease, renew the lease a few times, and observe when
//! the key is deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::json;

use super::{Gateway, number};
use crate::cluster::NemesisCluster;
use crate::systems::random_member;
use crate::workloads::store::REQUEST_TIMEOUT;
use crate::workloads::{Client, Successes, Workload};

const TTL: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct Leases(Successes);

/// The leases of a client whose keys were not yet found missing. Each lease has the earliest time
/// at which it may end: its TTL counts from the request of the grant or of the last acknowledged
/// renewal.
#[derive(Default)]
struct Held(BTreeMap<u64, Instant>);

impl Held {
    /// Forgets the leases that a read has not `found`. Fails if such a lease could not have ended
    /// by `now`, the end of that read.
    fn forget_ended(&mut self, found: &BTreeSet<u64>, now: Instant) -> Result<()> {
        for (id, end) in self.0.iter().filter(|(id, _)| !found.contains(id)) {
            ensure!(
                *end <= now,
                "the key of lease {id} was deleted at least {:?} early",
                *end - now
            );
        }
        self.0.retain(|id, _| found.contains(id));
        Ok(())
    }
}

impl Gateway {
    /// Grants a lease with one key, and returns its ID.
    pub(super) fn grant(&self, ttl: Duration) -> Result<u64> {
        let granted = self.call(
            "lease/grant",
            &json!({ "TTL": ttl.as_secs() }),
            REQUEST_TIMEOUT,
        )?;
        let id = number(&granted["ID"]).context("the lease has no ID")?;
        let put =
            json!({ "key": BASE64_STANDARD.encode(format!("lease/{id}")), "lease": granted["ID"] });
        self.call("kv/put", &put, REQUEST_TIMEOUT).map(|_| id)
    }

    /// Renews a lease, and returns its ID. Returns `None` if the lease has ended.
    fn renew(&self, id: u64) -> Result<Option<u64>> {
        let renewed = self.call(
            "lease/keepalive",
            &json!({ "ID": id.to_string() }),
            REQUEST_TIMEOUT,
        )?;
        Ok((number(&renewed["result"]["TTL"]) == Some(TTL.as_secs())).then_some(id))
    }

    /// Returns the IDs of the leases whose keys exist.
    pub(super) fn leases_with_keys(&self) -> Result<BTreeSet<u64>> {
        let [key, end] = ["lease/", "lease0"].map(|key| BASE64_STANDARD.encode(key));
        let range = self.call(
            "kv/range",
            &json!({ "key": key, "range_end": end }),
            REQUEST_TIMEOUT,
        )?;
        Ok(range["kvs"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(|entry| number(&entry["lease"]))
            .collect())
    }
}

impl Workload for Leases {
    fn name(&self) -> &'static str {
        "leases"
    }

    fn clients(&self) -> u64 {
        2
    }

    fn run_client(&self, mut client: Client<'_>) -> Result<()> {
        let mut held = Held::default();
        let mut gateway = Gateway(random_member(client.cluster, &mut client.random)?);
        while client.pace() {
            let ids = held.0.keys().copied().collect::<Vec<_>>();
            let start = Instant::now();
            let written = match client.random.pick(&ids).filter(|_| client.random.one_in(2)) {
                Some(id) => gateway.renew(*id),
                None => gateway.grant(TTL).map(Some),
            };
            if let Ok(Some(id)) = written {
                held.0.insert(id, start + TTL);
                self.0.count(true);
            }
            match written.and_then(|_| gateway.leases_with_keys()) {
                Ok(found) => {
                    held.forget_ended(&found, Instant::now())?;
                    self.0.count(false);
                }
                Err(error) => {
                    client
                        .cluster
                        .log(format_args!("leases at member {}: {error:#}", gateway.0));
                    gateway = Gateway(random_member(client.cluster, &mut client.random)?);
                }
            }
        }
        Ok(())
    }

    fn successes(&self) -> &Successes {
        &self.0
    }

    /// Waits until each member has deleted the keys of all leases.
    fn read_final_state(&self, cluster: &NemesisCluster) -> Result<()> {
        cluster.members().into_iter().try_for_each(|member| {
            cluster.retry(&format!("the end of all leases at member {member}"), || {
                let found = Gateway(member).leases_with_keys()?;
                ensure!(found.is_empty(), "these leases have keys: {found:?}");
                Ok(())
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_missing_before_end_of_lease_is_rejected() {
        let start = Instant::now();
        let check = |found: &[u64], now| {
            Held([(7, start + TTL)].into())
                .forget_ended(&found.iter().copied().collect(), now)
                .is_ok()
        };
        assert!(check(&[7], start) && check(&[7], start + 2 * TTL) && check(&[], start + TTL));
        assert!(!check(&[8], start + TTL / 2));
    }
}
