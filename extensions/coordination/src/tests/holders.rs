//! [`Holders`]: simulated clients that renew a lease for a while and then revoke it or die. Checks the lease properties.
//!
//! Holders use the simulation's clock. No node's clock is slower, so a holder on a real node would consider its lease lost earlier.

use std::collections::BTreeMap;
use std::time::Duration;

use consensus_api::Time;
use testkit::Random;

use super::properties::{Findings, LOST_FIRST, NOT_EARLY};
use crate::lease::{RENEWALS, held_until};
use crate::{Answer, Command, Done, LeaseId};

const HOLDERS_MAX: usize = 3;

#[derive(Debug)]
struct Holder {
    ttl: Duration,
    /// Time until which the holder relies on its lease.
    until: Time,
    renews_at: Time,
    ends_at: Time,
    /// Renewal responses in flight: the arrival time, the time at which the renewal was sent, and whether the lease was alive.
    answers: Vec<(Time, Time, bool)>,
}

#[derive(Default, Debug)]
pub(super) struct Holders {
    holders: BTreeMap<LeaseId, Holder>,
    /// Earliest allowed expiry of each lease: the TTL after the send time of the last applied grant or renewal.
    promised: BTreeMap<LeaseId, Time>,
}

impl Holders {
    pub(super) fn leases(&self) -> Vec<LeaseId> {
        self.holders.keys().copied().collect()
    }

    /// Advances all holders to `now`, and returns the commands that they send.
    pub(super) fn turn(&mut self, now: Time, chance: &mut Random, findings: &mut Findings) -> Vec<Command> {
        let mut commands = Vec::new();
        if self.holders.len() < HOLDERS_MAX && chance.one_in(25) {
            commands.push(Command::Grant { lease: None, ttl_seconds: chance.between(2, 6) });
        }
        self.holders.retain(|lease, holder| {
            for (_, asked, lives) in holder.answers.extract_if(.., |(arrives, ..)| *arrives <= now) {
                holder.until = held_until(holder.until, asked, lives.then_some(holder.ttl), now);
            }
            if now >= holder.until {
                findings.count_if(now < holder.ends_at, "leases lost by living holders");
                return false;
            }
            if now < holder.renews_at {
                return true;
            }
            holder.renews_at = now + holder.ttl / RENEWALS;
            if now < holder.ends_at {
                commands.push(Command::Renew(vec![*lease]));
            } else if chance.one_in(8) {
                commands.push(Command::Revoke(*lease));
                return false;
            }
            true
        });
        commands
    }

    /// Handles the response to a command that was sent at `sent_at`.
    pub(super) fn answered(
        &mut self,
        (asked, now): (Time, Time),
        call: (&Command, &Answer),
        chance: &mut Random,
    ) {
        match call {
            (Command::Grant { lease: None, .. }, Ok(Done::Granted { lease, ttl_seconds, .. })) => {
                let ttl = Duration::from_secs(*ttl_seconds);
                let ends_at = now + Duration::from_millis(chance.below(6_000));
                let (until, renews_at) = (asked + ttl, now + ttl / RENEWALS);
                self.holders.insert(*lease, Holder { ttl, until, renews_at, ends_at, answers: Vec::new() });
            }
            (Command::Renew(leases), Ok(Done::Renewed { ttls_seconds, .. })) => {
                let Some(holder) = self.holders.get_mut(&leases[0]) else { return };
                let late_ms = if chance.one_in(2) { chance.below(3_000) } else { 0 };
                holder.answers.push((now + Duration::from_millis(late_ms), asked, ttls_seconds[0] > 0));
            }
            _ => {}
        }
    }

    /// Records the first application of a command on any node, whether or not the client receives the response.
    pub(super) fn applied(&mut self, asked: Time, call: (&Command, &Answer), findings: &mut Findings) {
        let mut promise = |lease: LeaseId, ttl_seconds| {
            let promised = self.promised.entry(lease).or_default();
            *promised = (asked + Duration::from_secs(ttl_seconds)).max(*promised);
        };
        match call {
            (_, Ok(Done::Granted { lease, ttl_seconds, .. })) => promise(*lease, *ttl_seconds),
            (Command::Renew(leases), Ok(Done::Renewed { ttls_seconds, .. })) => {
                for (lease, ttl_seconds) in leases.iter().zip(ttls_seconds) {
                    findings.count(if *ttl_seconds > 0 { "leases renewed" } else { "renewals too late" });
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

    /// Checks a lease that has just expired on the first node: the expiry is not early, and no holder still relies on the lease.
    pub(super) fn expired(&mut self, lease: LeaseId, now: Time, findings: &mut Findings) {
        findings.count("leases expired");
        let early = self.promised.remove(&lease).unwrap_or_default().since(now);
        findings.require(NOT_EARLY, early.is_zero(), || format!("lease {lease} ends {early:?} too early"));
        let left = self.holders.get(&lease).map(|holder| holder.until.since(now)).unwrap_or_default();
        findings
            .require(LOST_FIRST, left.is_zero(), || format!("lease {lease} is relied on for {left:?} more"));
    }
}
