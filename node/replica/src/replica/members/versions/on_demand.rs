//! The part of [`Versions`] that agrees on the level of idempotency keys.
//!
//! Members support that level without offering it, so a cluster that uses no key never agrees on
//! it, and can still roll back to an earlier release. The member that gets the first key asks all
//! members, and proposes the agreement. The request drives each step, so the replica needs no
//! timer, and no upgrade is pending after a refusal.
//!
//! The *agreed version* is the version that all members support, as the log records it.

use consensus_api::internal::program_name;
use consensus_api::{Engine, Error, Membership, Time};

use crate::cluster_version::{ClusterVersion, unreported_version};
use crate::origin::Origin;
use crate::replica::Replica;
use crate::replica::context::Context;
use crate::replica::members::versions::{VersionReport, Versions};
use crate::replica::requests::proposals::InternalProposal;

/// The progress of the agreement on idempotency keys.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum KeyAgreement {
    /// Commands may have keys.
    Agreed,
    /// The caller should ask again. It fails with this error once its time is up.
    Pending(Error),
    /// The agreement needs an action of the operator.
    Refused(Error),
}

/// The earliest times at which a step of the agreement is repeated.
#[derive(Debug)]
pub(super) struct Repeats {
    query_at: Time,
    propose_at: Time,
}

impl Repeats {
    pub(super) const NOW: Self = Self {
        query_at: Time::ZERO,
        propose_at: Time::ZERO,
    };
}

impl Versions {
    /// Returns the state of the agreement if a member prevents its proposal. A report from before
    /// the request `began` does not count, because its member may have stopped for a rollback.
    fn key_obstacle(
        &self,
        members: &Membership,
        began: Time,
        cx: &Context,
    ) -> Option<KeyAgreement> {
        let since = began.max(cx.now - cx.config.election_timeout_max);
        let mut old = Vec::new();
        let mut silent = Vec::new();
        let mut holds_back = self.holds_back();
        let mut lowest_machine = self.own.machine;
        for node in members.members().filter(|node| *node != cx.identity.node) {
            match self.reports.get(&node) {
                Some(VersionReport::Runs(version, at)) if *at >= since => {
                    if version.core_max < ClusterVersion::WITH_KEYS.core {
                        old.push(format!(
                            "node {node} runs quorate before 0.1.3; upgrade it first"
                        ));
                    }
                    holds_back |= version.offers.machine < version.runs.machine;
                    lowest_machine = lowest_machine.min(version.runs.machine);
                }
                _ => silent.push(unreported_version(node)),
            }
        }
        let refused = |obstacles: &str| Error::Refused {
            reason: format!("the first idempotency key needs all members: {obstacles}"),
        };
        if !old.is_empty() {
            Some(KeyAgreement::Refused(refused(&old.join("; "))))
        } else if !silent.is_empty() {
            Some(KeyAgreement::Pending(refused(&silent.join("; "))))
        } else if holds_back && lowest_machine > self.agreed.machine {
            // No member runs the old program, so nothing shows that it supports the level.
            let reason = format!(
                "the first idempotency key could prevent a rollback to version {} of the state machine; run `{} upgrade finalize` first",
                self.agreed.machine,
                program_name()
            );
            Some(KeyAgreement::Refused(Error::Refused { reason }))
        } else {
            None
        }
    }
}

impl<E: Engine, P, R> Replica<E, P, R> {
    /// Takes the next step of the agreement on idempotency keys, for a request that `began` at that
    /// time. Call it after a linearizable read, and repeat it while the agreement is pending.
    #[doc(hidden)]
    pub fn agree_on_keys(&mut self, now: Time, began: Time) -> KeyAgreement {
        if self.members.versions.agreed.has_keys() {
            return KeyAgreement::Agreed;
        }
        let cx = &mut self.cx;
        cx.now = now;
        let me = cx.identity.node;
        let members = self.engine.membership();
        let versions = &mut self.members.versions;
        if versions.key_repeats.query_at <= now {
            versions.key_repeats.query_at = now + cx.config.heartbeat;
            for node in members.members().filter(|node| *node != me) {
                versions.send_version(node, true, cx);
            }
        }
        if let Some(obstacle) = versions.key_obstacle(members, began, cx) {
            return obstacle;
        }
        let proposals = &mut self.requests.proposals;
        // This proposal would replace a queued agreement on a version of the state machine.
        if versions.key_repeats.propose_at <= now
            && !proposals.has_internal(InternalProposal::Agreement)
        {
            versions.key_repeats.propose_at = now + cx.config.election_timeout_max;
            versions.withdraw_at = now + cx.config.request_timeout;
            let version = versions.agreed.highest(ClusterVersion::WITH_KEYS);
            let body = version.agreement(Origin::proposed_id(&cx.identity));
            proposals.push_internal(now, InternalProposal::Agreement, body);
        }
        KeyAgreement::Pending(Error::NoLeader {
            waited: cx.config.request_timeout,
            removed: None,
        })
    }
}

#[cfg(test)]
mod tests {
    use consensus_api::NodeId;

    use super::*;
    use crate::fixtures::voters;
    use crate::message::running_version::RunningVersion;
    use crate::replica::context::tests::context;

    /// Records the report of a member of this release that runs version `machine`, and offers
    /// version 0.
    fn report(versions: &mut Versions, node: u64, machine: u32, cx: &mut Context) {
        let running = RunningVersion {
            version: ClusterVersion::with_machine(machine),
            schema: 0,
            core_max: ClusterVersion::supported(machine).core,
        };
        let offers = ClusterVersion::BOOTSTRAPPED;
        versions.record_report(NodeId(node), offers, 0, Some(running), false, cx);
    }

    #[test]
    fn key_agreement_with_old_or_silent_member_names_that_member() {
        let mut cx = context(1);
        let members = voters(&[1, 2, 3]);
        let mut versions = Versions::new(false);
        versions.agree(ClusterVersion::BOOTSTRAPPED);
        report(&mut versions, 2, 0, &mut cx);
        let Some(KeyAgreement::Pending(error)) = versions.key_obstacle(&members, Time::ZERO, &cx)
        else {
            panic!("node 3 is silent")
        };
        assert!(error.to_string().contains("members: node 3 has not"));
        let of_0_1_2 = ClusterVersion::BOOTSTRAPPED;
        versions.record_report(NodeId(3), of_0_1_2, 0, None, false, &mut cx);
        let Some(KeyAgreement::Refused(error)) = versions.key_obstacle(&members, Time::ZERO, &cx)
        else {
            panic!("node 3 is old")
        };
        assert!(error.to_string().contains("members: node 3 runs quorate"));
        let upgrade = versions.upgrade(NodeId(1), &members);
        assert_eq!((upgrade.own, upgrade.behind), (upgrade.agreed, vec![]));
        report(&mut versions, 3, 0, &mut cx);
        assert_eq!(versions.key_obstacle(&members, Time::ZERO, &cx), None);
        let earlier = versions.key_obstacle(&members, Time(1), &cx);
        assert!(matches!(earlier, Some(KeyAgreement::Pending(_))));
        cx.now = cx.now + cx.config.election_timeout_max * 2;
        let outdated = versions.key_obstacle(&members, Time::ZERO, &cx);
        assert!(matches!(outdated, Some(KeyAgreement::Pending(_))));
    }

    #[test]
    fn key_agreement_waits_for_finalize_unless_old_program_runs() {
        let mut cx = context(1);
        let members = voters(&[1, 2, 3]);
        let mut versions = Versions::new(false);
        versions.own = ClusterVersion::with_machine(1);
        report(&mut versions, 2, 1, &mut cx);
        report(&mut versions, 3, 0, &mut cx);
        assert_eq!(versions.key_obstacle(&members, Time::ZERO, &cx), None);
        report(&mut versions, 3, 1, &mut cx);
        let held_back = versions.key_obstacle(&members, Time::ZERO, &cx);
        assert!(matches!(held_back, Some(KeyAgreement::Refused(_))));
        versions.agree(versions.own);
        assert_eq!(versions.key_obstacle(&members, Time::ZERO, &cx), None);
    }
}
