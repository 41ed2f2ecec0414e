//! [`Holders`]: simulated clients that renew a lease for a while and then revoke it or die. Checks
//! the lease properties.
//!
//! Holders use the simulation's clock. No node's clock is slower, so a holder on a real node would
//! consider its lease lost earlier.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_consensus_api::Time;
use quorate_testkit::Random;

use super::properties::{Findings, LOST_FIRST, NOT_EARLY};
use crate::lease::{RENEWALS_PER_TTL, renewed_deadline};
use crate::{Answer, Command, Done, LeaseId};

const HOLDERS_MAX: usize = 3;

/// A client that renews its lease until `ends_at`.
#[derive(Debug)]
struct Holder {
    ttl: Duration,
    /// Time until which the holder relies on its lease.
    until: Time,
    renews_at: Time,
    ends_at: Time,
    /// Renewal responses in flight: the arrival time, the time at which the renewal was sent, and
    /// whether the lease was alive.
    responses: Vec<(Time, Time, bool)>,
}

/// All simulated lease holders, by lease.
#[derive(Default, Debug)]
pub(super) struct Holders {
    holders: BTreeMap<LeaseId, Holder>,
    /// Earliest allowed expiry of each lease: the TTL after the send time of the last applied grant
    /// or renewal.
    promised: BTreeMap<LeaseId, Time>,
}

impl Holders {
    pub(super) fn leases(&self) -> Vec<LeaseId> {
        self.holders.keys().copied().collect()
    }

    /// Advances all holders to `now`, and returns the commands that they send.
    pub(super) fn poll(
        &mut self,
        now: Time,
        rng: &mut Random,
        findings: &mut Findings,
    ) -> Vec<Command> {
        let mut commands = Vec::new();
        if self.holders.len() < HOLDERS_MAX && rng.one_in(25) {
            commands.push(Command::Grant {
                lease: None,
                ttl_seconds: rng.between(2, 6),
            });
        }
        self.holders.retain(|lease, holder| {
            for (_, sent_at, is_alive) in holder
                .responses
                .extract_if(.., |(arrives, ..)| *arrives <= now)
            {
                holder.until =
                    renewed_deadline(holder.until, sent_at, is_alive.then_some(holder.ttl), now);
            }
            if now >= holder.until {
                findings.count_if(now < holder.ends_at, "leases lost by living holders");
                return false;
            }
            if now < holder.renews_at {
                return true;
            }
            holder.renews_at = now + holder.ttl / RENEWALS_PER_TTL;
            if now < holder.ends_at {
                commands.push(Command::Renew(vec![*lease]));
            } else if rng.one_in(8) {
                commands.push(Command::Revoke(*lease));
                return false;
            }
            true
        });
        commands
    }

    /// Handles the response to a command that was sent at `sent_at`.
    pub(super) fn on_response(
        &mut self,
        sent_at: Time,
        now: Time,
        command: &Command,
        response: &Answer,
        rng: &mut Random,
    ) {
        match (command, response) {
            (
                Command::Grant { lease: None, .. },
                Ok(Done::Granted {
                    lease, ttl_seconds, ..
                }),
            ) => {
                let ttl = Duration::from_secs(*ttl_seconds);
                let ends_at = now + Duration::from_millis(rng.below(6_000));
                let until = sent_at + ttl;
                let renews_at = now + ttl / RENEWALS_PER_TTL;
                self.holders.insert(
                    *lease,
                    Holder {
                        ttl,
                        until,
                        renews_at,
                        ends_at,
                        responses: Vec::new(),
                    },
                );
            }
            (Command::Renew(leases), Ok(Done::Renewed { ttls_seconds, .. })) => {
                let Some(holder) = self.holders.get_mut(&leases[0]) else {
                    return;
                };
                let late_ms = if rng.one_in(2) { rng.below(3_000) } else { 0 };
                holder.responses.push((
                    now + Duration::from_millis(late_ms),
                    sent_at,
                    ttls_seconds[0] > 0,
                ));
            }
            _ => {}
        }
    }

    /// Records the first application of a command on any node, whether or not the client receives
    /// the response.
    pub(super) fn record_applied(
        &mut self,
        sent_at: Time,
        command: &Command,
        response: &Answer,
        findings: &mut Findings,
    ) {
        let mut promise = |lease: LeaseId, ttl_seconds| {
            let promised = self.promised.entry(lease).or_default();
            *promised = (sent_at + Duration::from_secs(ttl_seconds)).max(*promised);
        };
        match (command, response) {
            (
                _,
                Ok(Done::Granted {
                    lease, ttl_seconds, ..
                }),
            ) => promise(*lease, *ttl_seconds),
            (Command::Renew(leases), Ok(Done::Renewed { ttls_seconds, .. })) => {
                for (lease, ttl_seconds) in leases.iter().zip(ttls_seconds) {
                    findings.count(if *ttl_seconds > 0 {
                        "leases renewed"
                    } else {
                        "renewals too late"
                    });
                    promise(*lease, *ttl_seconds);
                }
            }
            (Command::Revoke(lease), Ok(_)) => {
                findings.count("leases revoked");
                self.promised.remove(lease);
            }
            _ => {}
        }
    }

    /// Checks a lease that has just expired on the first node: the expiry is not early, and no
    /// holder still relies on the lease.
    pub(super) fn check_expiry(&mut self, lease: LeaseId, now: Time, findings: &mut Findings) {
        findings.count("leases expired");
        let early = self.promised.remove(&lease).unwrap_or_default().since(now);
        findings.require(NOT_EARLY, early.is_zero(), || {
            format!("lease {lease} ends {early:?} too early")
        });
        let left = self
            .holders
            .get(&lease)
            .map_or_default(|holder| holder.until.since(now));
        findings.require(LOST_FIRST, left.is_zero(), || {
            format!("lease {lease} is relied on for {left:?} more")
        });
    }
}
