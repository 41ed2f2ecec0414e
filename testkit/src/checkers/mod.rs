//! The checkers of the [simulator](crate::simulator), one for each property. They run after every
//! step, and work with any engine.
//!
//! [`Run::watched_by`](crate::simulator::Run::watched_by) enables a single checker.

mod agreement;
mod answers;
mod bounds;
mod chosen;
mod completeness;
mod digests;
mod durability;
mod durable_before_send;
mod invariants;
mod leaders;
mod leases;
mod levels;
mod linearizability;
pub(crate) mod liveness;
mod log_time;
mod matching;
mod memberships;
mod monotonicity;
mod order;
mod sessions;
mod transfers;
mod wiped_members;

use bytes::Bytes;
use quorate_consensus_api::{
    Engine, EngineStatus, Entry, Error, Index, Membership, SnapshotMark, Time,
};
use quorate_node::SessionAnswer;

use crate::cluster::{
    AdminRequestRecord, AdminRequests, Fingerprint, History, Member, MemberPosition,
    SessionRequest, SessionRequests, Violation, fingerprint,
};

/// The result of a check.
type Checked = Result<(), Violation>;

/// The names of all checkers. `monotony` checks monotonicity, `outsiders` checks wiped members, and
/// `speech` checks durability before a send.
pub const CHECKERS: [&str; 21] = [
    agreement::NAME,
    answers::NAME,
    bounds::NAME,
    chosen::NAME,
    completeness::NAME,
    digests::NAME,
    durability::NAME,
    invariants::NAME,
    leaders::NAME,
    leases::NAME,
    levels::NAME,
    linearizability::NAME,
    log_time::NAME,
    matching::NAME,
    memberships::NAME,
    monotonicity::NAME,
    order::NAME,
    wiped_members::NAME,
    sessions::NAME,
    durable_before_send::NAME,
    transfers::NAME,
];

/// The enabled checkers.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) enum Enabled {
    #[default]
    All,
    /// The checker with this name.
    Only(&'static str),
    None,
}

impl Enabled {
    fn has(self, checker: &'static str) -> bool {
        self == Self::All || self == Self::Only(checker)
    }
}

/// All checkers of a simulation.
#[derive(Debug)]
pub(crate) struct Checkers<E> {
    enabled: Enabled,
    initial_members: Membership,
    agreement: agreement::Agreement,
    chosen: chosen::Chosen,
    completeness: completeness::Completeness,
    digests: digests::Digests,
    invariants: invariants::EngineChecker<E>,
    leaders: leaders::Leaders,
    log_times: log_time::LogTimes,
    matching: matching::Matching,
    memberships: memberships::Memberships,
    monotonicity: monotonicity::Monotonicity,
    wiped_members: wiped_members::WipedMembers,
    transfers: transfers::Transfers,
}

impl<E: Engine> Checkers<E> {
    /// Creates the checkers for `count` nodes.
    pub(crate) fn new(initial_members: Membership, count: usize, enabled: Enabled) -> Self {
        Self {
            enabled,
            memberships: memberships::Memberships::of::<E>(initial_members.clone()),
            initial_members,
            agreement: agreement::Agreement::default(),
            chosen: chosen::Chosen::default(),
            completeness: completeness::Completeness::default(),
            digests: digests::Digests::default(),
            invariants: invariants::EngineChecker::new(count),
            leaders: leaders::Leaders::default(),
            log_times: log_time::LogTimes::default(),
            matching: matching::Matching::default(),
            monotonicity: monotonicity::Monotonicity::new(count),
            wiped_members: wiped_members::WipedMembers::default(),
            transfers: transfers::Transfers::default(),
        }
    }

    /// Runs the checks after a step of the member at position `at`. `before` is its engine status
    /// before the step.
    pub(crate) fn stepped(
        &mut self,
        now: Time,
        members: &[Member<E>],
        at: MemberPosition,
        before: EngineStatus,
        checks: &mut u64,
    ) -> Checked {
        self.wiped_members.record_additions(members, at);
        if self.enabled.has(invariants::NAME) {
            *checks += self.invariants.stepped(members, at, |member| {
                !self.wiped_members.is_excluded(member)
            });
        }
        if self.enabled.has(leases::NAME) {
            *checks += leases::stepped(members, now)?;
        }
        if self.enabled.has(log_time::NAME) {
            *checks += self.log_times.stepped(now, &members[at], members)?;
        }
        let Some(status) = members[at].engine().map(Engine::standing) else {
            return Ok(());
        };
        self.transfers.stepped(status);
        self.memberships.stepped(&members[at]);
        if self.enabled.has(monotonicity::NAME) {
            *checks += 3;
            self.monotonicity.stepped(&members[at], at)?;
        }
        if self.enabled.has(leaders::NAME) {
            *checks += 1;
            self.leaders
                .stepped(members[at].id, status, !E::CAPABILITIES.holes)?;
        }
        if self.enabled.has(bounds::NAME) {
            *checks += 2;
            bounds::stepped(&members[at])?;
        }
        let began_to_lead = status.role != before.role || status.generation != before.generation;
        if self.enabled.has(completeness::NAME) && began_to_lead {
            *checks += 1;
            self.completeness.stepped(members[at].id, status)?;
        }
        if self.enabled.has(wiped_members::NAME) && members[at].wiped {
            *checks += 1;
            self.wiped_members.stepped(&members[at])?;
        }
        if self.enabled.has(durable_before_send::NAME) {
            *checks += durable_before_send::stepped(&self.memberships, members, at, began_to_lead)?;
        }
        Ok(())
    }

    /// Runs the checks after a write has become durable.
    pub(crate) fn written(&mut self, members: &[Member<E>], at: MemberPosition) -> Checked {
        if self.enabled.has(matching::NAME) {
            self.matching.written(&members[at], E::CAPABILITIES.holes)?;
        }
        if self.enabled.has(chosen::NAME) && E::CAPABILITIES.holes {
            self.chosen.written(&self.initial_members, &members[at])?;
        }
        Ok(())
    }

    /// Disables all checkers, before a fault that is beyond their assumptions.
    pub(crate) const fn end(&mut self) {
        self.enabled = Enabled::None;
    }

    pub(crate) fn have_ended(&self) -> bool {
        self.enabled == Enabled::None
    }

    pub(crate) fn crashed(&mut self, at: MemberPosition) {
        self.invariants.crashed(at);
        self.monotonicity.crashed(at);
    }

    /// Resets the checkers' state for a member whose disk was replaced.
    pub(crate) fn wiped(&mut self, member: &Member<E>, at: MemberPosition) {
        self.monotonicity.wiped(at);
        self.matching.wiped(member.id);
        self.chosen.wiped(member.id);
    }

    pub(crate) fn restarted(&mut self, member: &Member<E>, at: MemberPosition) -> Checked {
        if self.enabled.has(monotonicity::NAME) {
            self.monotonicity.stepped(member, at)
        } else {
            Ok(())
        }
    }

    /// Runs the checks after a member has applied `entry`. `digest` is the digest of the resulting
    /// state.
    pub(crate) fn applied(
        &mut self,
        members: &[Member<E>],
        at: MemberPosition,
        entry: &Entry,
        digest: u64,
    ) -> Checked {
        let member = &members[at];
        let fingerprint = fingerprint(entry);
        if self.enabled.has(durability::NAME) {
            durability::applied(&self.memberships, members, member, entry.index, fingerprint)?;
        }
        self.completeness.applied(entry);
        let membership_check = self.memberships.applied(entry);
        if self.enabled.has(memberships::NAME) {
            membership_check?;
        }
        if self.enabled.has(agreement::NAME) {
            self.agreement
                .applied(member.id, entry.index, fingerprint)?;
        }
        if self.enabled.has(digests::NAME) {
            self.digests.state(entry.index, digest)
        } else {
            Ok(())
        }
    }

    /// Runs the checks after a member has restored a snapshot.
    pub(crate) fn restored(&mut self, mark: &SnapshotMark, digest: u64) -> Checked {
        if self.enabled.has(memberships::NAME) {
            self.memberships.restored(mark)?;
        }
        if self.enabled.has(digests::NAME) {
            self.digests.state(mark.index, digest)
        } else {
            Ok(())
        }
    }

    /// Runs the checks before a write is acknowledged.
    pub(crate) fn acknowledged(
        &self,
        members: &[Member<E>],
        index: Index,
        fingerprint: Fingerprint,
    ) -> Checked {
        if self.enabled.has(durability::NAME) {
            return durability::acknowledged(&self.memberships, members, index, fingerprint);
        }
        Ok(())
    }

    /// Checks a repeated response to a command in a session.
    pub(crate) fn repeated(&self, request_id: u64, before: &Bytes, response: &Bytes) -> Checked {
        if self.enabled.has(sessions::NAME) {
            sessions::repeated(request_id, before, response)
        } else {
            Ok(())
        }
    }

    /// Checks an unexpected reply to a request in a session.
    pub(crate) fn unexpected_reply(
        &self,
        request_id: u64,
        request: &SessionRequest,
        reply: &Result<SessionAnswer, Error>,
    ) -> Checked {
        if self.enabled.has(sessions::NAME) {
            sessions::unexpected_reply(request_id, request, reply)
        } else {
            Ok(())
        }
    }

    /// Checks an admin request that was acknowledged as complete.
    pub(crate) fn admin_request_completed(&self, record: &AdminRequestRecord) -> Checked {
        if self.enabled.has(transfers::NAME) {
            self.transfers.admin_request_completed(record)
        } else {
            Ok(())
        }
    }

    /// Checks the whole history at the end of a run, after the replicas have converged.
    pub(crate) fn check_at_end(
        &self,
        history: &History,
        session_requests: &SessionRequests,
        admin_requests: &AdminRequests,
        members: &[Member<E>],
        checks: &mut u64,
    ) -> Checked {
        // Removed nodes do not get the last entries.
        let reached = |member: &&Member<E>| {
            member
                .running
                .as_ref()
                .map(|running| running.applier.applied())
        };
        let Some(ledger) = members.iter().max_by_key(reached).and_then(Member::ledger) else {
            return violated(
                "a node is running at the end of the run",
                "all nodes are down".to_owned(),
            );
        };
        *checks += 3 * history.operations().count() as u64;
        if self.enabled.has(sessions::NAME) {
            *checks += session_requests.requests().count() as u64;
            sessions::check_at_end(session_requests, ledger)?;
        }
        if self.enabled.has(memberships::NAME) {
            *checks += admin_requests.iter().count() as u64;
            self.memberships.check_at_end(admin_requests)?;
        }
        if self.enabled.has(digests::NAME) {
            members
                .iter()
                .try_for_each(|member| digests::check_at_end(&member.initial_state, ledger))?;
        }
        if self.enabled.has(levels::NAME) {
            levels::check_at_end(history, ledger)?;
        }
        if self.enabled.has(answers::NAME) {
            answers::check_at_end(history, ledger)?;
        }
        if self.enabled.has(linearizability::NAME) {
            linearizability::check_at_end(history)?;
        }
        if self.enabled.has(order::NAME) {
            order::check_at_end(history)
        } else {
            Ok(())
        }
    }
}

/// Returns a violation of `property` unless `holds`.
pub(crate) fn require(
    holds: bool,
    property: &'static str,
    what: impl FnOnce() -> String,
) -> Checked {
    if holds {
        Ok(())
    } else {
        violated(property, what())
    }
}

pub(crate) fn violated(property: &'static str, what: String) -> Checked {
    Err(Violation { property, what })
}
