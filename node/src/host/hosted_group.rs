//! [`HostedGroup`]: connects a replica with its host, and decides when the replica quiesces.
//!
//! * A **leader** quiesces after it has been idle for a while. It stays quiescent while it is idle
//!   and the hosts of a quorum echo host heartbeats. It sends a quiescence record to the hosts of
//!   all members, reachable or not.
//! * A **follower** is quiescent while it is idle, its state matches the quiescence record, and
//!   host heartbeats confirm that record. If its state does not match, it asks the leader to wake.
//!
//! Quiescing and waking take about as many messages as two rounds of heartbeats, so by default a
//! group quiesces soon after a request. After an election it waits for the longer
//! [settling time](SETTLING_HEARTBEATS).
//!
//! Safety does not depend on quiescence. A quiescent replica merely gets no ticks, as if its
//! process were paused, and host heartbeats only delay elections.

mod records;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_consensus_api::{
    Engine, Generation, GroupId, Membership, PeerConnection, Role, StopCause, Time,
};
use quorate_lock::lock;
use quorate_mutation::mutated;
use quorate_replica::Replica;
use quorate_replica::internal::Activity;

use crate::host::conditions::GroupConditions;
use crate::host::group_setup::GroupSetup;
use crate::host::group_transport::GroupRegistration;
use crate::host::hosted_group::records::LeaderPosition;
use crate::host::link::LinkState;
use crate::host::mailbox::Notices;
use crate::host::shared::HostShared;
use crate::pool::Pools;

/// The *settling time* in heartbeats. A leader stays awake for at least this long after its
/// election or a request to wake, because only awake members exchange clocks, placement reports and
/// impairments. An idle replica also keeps its buffers for this long.
const SETTLING_HEARTBEATS: u32 = 10;

/// The quiescence state of a replica on a host.
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub(crate) struct HostedGroup {
    /// Dropped before `registration`, after which another replica of the group may start.
    pub(crate) conditions: GroupConditions,
    registration: GroupRegistration,
    /// The last time at which this leader had work.
    active_at: Time,
    /// The last time at which this replica did not lead, or was asked to wake.
    unsettled_at: Time,
    /// The position in the newest quiescence record from another host.
    leader_position: Option<LeaderPosition>,
    /// The time at which to ask that host to wake the leader.
    wake_at: Time,
    /// The time at which this quiescent replica frees its buffers, or [`Time::MAX`].
    shrink_at: Time,
    /// Whether `shrink_at` has passed, and the driver has not freed the buffers yet.
    is_shrink_due: bool,
    /// Whether the host's counters include this replica as shrunk.
    is_shrunk: bool,
    /// Number of replicas that shared the budgets when this replica's part was computed.
    budget_divisor: u32,
    /// Whether this host has published a quiescence record for the group.
    has_published: bool,
    /// Whether the host's counters include this replica as a leader.
    leads: bool,
    /// Whether the host's counters include this replica as quiescent.
    is_quiescent: bool,
    /// Whether this replica is the group's preferred first candidate, and has not started its
    /// election yet.
    is_first_candidate: bool,
}

impl HostedGroup {
    /// Returns the host's connections, which all its groups share.
    pub(crate) fn host_connections(&self) -> Vec<PeerConnection> {
        self.registration
            .transport
            .shared
            .with_transport(|transport| transport.peers())
            .unwrap_or_default()
    }

    pub(crate) fn new<E: Engine, P, R>(setup: GroupSetup, replica: &mut Replica<E, P, R>) -> Self {
        let registration = setup.registration;
        let shared = &registration.transport.shared;
        let group = registration.transport.group;
        let me = shared.settings.node;
        let members = replica.engine().membership();
        // The first candidate rotates with the group ID, so that each host leads about the same
        // number of groups.
        let first = members
            .voters()
            .get(group.0 as usize % members.voters().len().max(1));
        let is_first_candidate = group != GroupId::ZERO && first == Some(&me);
        if group != GroupId::ZERO {
            let mut peers = lock(&shared.peers);
            // Start the host heartbeats to the other members.
            for member in members.members().filter(|member| *member != me) {
                peers.for_sending(member);
            }
            drop(peers);
            replica.campaign_early(shared.clock.now(), false);
            if shared.settings.quiesce_after.is_some()
                && E::CAPABILITIES.leader
                && !replica.is_bootstrapping()
            {
                replica.set_activity(Activity::Passive);
            }
        }
        shared.counts.running.fetch_add(1, Relaxed);
        registration.transport.mailbox.notify(Notices::CHECK);
        let active_at = shared.clock.now();
        let wake_at = Time::MAX;
        Self {
            conditions: GroupConditions::new(setup.conditions, group),
            registration,
            active_at,
            unsettled_at: active_at,
            leader_position: None,
            wake_at,
            shrink_at: Time::MAX,
            is_shrink_due: false,
            is_shrunk: false,
            budget_divisor: 0,
            has_published: false,
            leads: false,
            is_quiescent: false,
            is_first_candidate,
        }
    }

    fn shared(&self) -> &HostShared {
        &self.registration.transport.shared
    }

    pub(crate) fn pools(&self) -> &Arc<Pools> {
        &self.shared().pools
    }

    /// Returns the time at which the group needs another round, apart from the replica's own
    /// deadline.
    pub(crate) fn deadline(&self) -> Time {
        self.wake_at.min(self.shrink_at)
    }

    /// Passes the host's notices, host heartbeats and memory limits to the replica. Call it before
    /// the events of a round. Returns whether the replica has to shut down.
    pub(crate) fn before_events<E: Engine, P, R>(
        &mut self,
        replica: &mut Replica<E, P, R>,
        now: Time,
        has_frames: bool,
    ) -> bool {
        let notices = self.registration.transport.mailbox.take_notices();
        if notices.has(Notices::CHECK) {
            self.find_record(replica, now);
        }
        if self.has_published || self.leader_position.is_some() {
            self.report_host_heartbeats(replica, now);
        }
        let mut is_woken = notices.has(Notices::WAKE);
        is_woken &= !mutated("host/leader-not-woken");
        if is_woken {
            self.active_at = now;
            self.unsettled_at = now;
        }
        if notices.has(Notices::COMPACT) {
            replica.request_compaction();
        }
        if has_frames && replica.activity() == Activity::Passive {
            replica.set_activity(Activity::Awake);
        }
        let HostShared {
            settings,
            counts,
            stopped,
            ..
        } = &*self.registration.transport.shared;
        let parts = counts.with_buffers();
        if self.budget_divisor != parts as u32 {
            self.budget_divisor = parts as u32;
            replica.limit_memory(
                settings.cache_bytes_max / parts,
                settings.apply_bytes_max / parts,
            );
        }
        if notices.has(Notices::STOP)
            && let Some(cause) = stopped.get()
            && *cause != StopCause::ShutDown
        {
            replica.stop(cause.clone());
        }
        notices.has(Notices::STOP)
    }

    /// Quiesces or wakes the replica. Call it before the replica advances, so that it gets the
    /// ticks that are due, and again afterwards.
    pub(crate) fn review<E: Engine, P, R>(
        &mut self,
        replica: &mut Replica<E, P, R>,
        now: Time,
        is_stopping: bool,
    ) {
        let engine_status = replica.standing();
        let leads = engine_status.role == Role::Leader;
        if self.leads != leads {
            self.leads = leads;
            adjust_counter(&self.shared().counts.leading, self.leads);
        }
        self.is_first_candidate &= engine_status.leader.is_none();
        if self.is_first_candidate
            && !replica.is_bootstrapping()
            && self.are_all_confirmed(replica.engine().membership())
        {
            self.is_first_candidate = false;
            replica.campaign_early(now, true);
        }
        let Some(quiesce_after) = self.shared().settings.quiesce_after else {
            return;
        };
        let quiesces = if self.leads {
            self.wake_at = Time::MAX;
            if is_stopping || !replica.can_quiesce() {
                self.active_at = now;
            }
            self.is_idle_long_enough(replica, now, quiesce_after)
                && self.has_quorum_echo(replica.engine().membership())
                && self.publish(replica)
        } else {
            self.active_at = now;
            self.unsettled_at = now;
            self.matches_record(&engine_status, now) && !is_stopping && replica.can_quiesce()
        };
        if self.has_published && !(quiesces && self.leads) {
            self.withdraw();
        }
        let has_to_send = || {
            !replica.is_quiet()
                || self.leads
                || replica.is_announcing()
                || engine_status.role == Role::Candidate
                || engine_status.leader.is_some()
                    && replica.has_applied_all()
                    && replica.is_version_pending()
        };
        replica.set_activity(match replica.activity() {
            _ if quiesces => Activity::Quiescent,
            Activity::Passive if !has_to_send() => Activity::Passive,
            _ => Activity::Awake,
        });
        if quiesces && !self.is_quiescent {
            self.shrink_at = now + self.settling_time().saturating_sub(quiesce_after);
        }
        self.set_quiescent(quiesces.then_some(engine_status.generation));
        if now >= self.shrink_at {
            self.set_shrunk(true);
        }
    }

    fn settling_time(&self) -> Duration {
        let heartbeat = self.shared().settings.timing.heartbeat;
        heartbeat.saturating_mul(SETTLING_HEARTBEATS)
    }

    /// Returns whether this leader has been idle for long enough to quiesce.
    fn is_idle_long_enough<E: Engine, P, R>(
        &self,
        replica: &Replica<E, P, R>,
        now: Time,
        quiesce_after: Duration,
    ) -> bool {
        // Round to the nearest heartbeat, so that the record replaces the heartbeat that is due.
        let rounding = self.shared().settings.timing.heartbeat / 2;
        if now + rounding < self.active_at + quiesce_after {
            return false;
        }
        // Placement and a handover need the reports of consecutive rounds.
        let needs_rounds = replica.leader_placement().is_some() || replica.is_impaired();
        let since = if needs_rounds {
            self.active_at
        } else {
            self.unsettled_at
        };
        now >= since + self.settling_time()
    }

    /// Records in the mailbox and in the host's counters that the replica is quiescent in
    /// `generation`, or awake for `None`.
    fn set_quiescent(&mut self, generation: Option<Generation>) {
        if self.is_quiescent || generation.is_some() {
            self.registration
                .transport
                .mailbox
                .set_quiescent(generation);
        }
        if self.is_quiescent != generation.is_some() {
            self.is_quiescent = generation.is_some();
            adjust_counter(&self.shared().counts.quiescent, self.is_quiescent);
            if !self.is_quiescent {
                self.set_shrunk(false);
            }
        }
    }

    /// Records whether the replica gives up its buffers and its part of the host's budgets.
    fn set_shrunk(&mut self, is_shrunk: bool) {
        self.shrink_at = Time::MAX;
        self.is_shrink_due = is_shrunk;
        if std::mem::replace(&mut self.is_shrunk, is_shrunk) != is_shrunk {
            adjust_counter(&self.shared().counts.shrunk, is_shrunk);
        }
    }

    /// Returns whether the records of all members' hosts are confirmed. If so, this host knows of
    /// any quiescent leader.
    fn are_all_confirmed(&self, members: &Membership) -> bool {
        let HostShared {
            settings, peers, ..
        } = self.shared();
        let peers = lock(peers);
        let is_confirmed = |member| {
            peers
                .link(member)
                .is_some_and(|link| link.state == LinkState::Confirmed)
        };
        settings.quiesce_after.is_none()
            || members
                .members()
                .all(|member| member == settings.node || is_confirmed(member))
    }

    /// Returns whether the hosts of a quorum echo host heartbeats.
    fn has_quorum_echo(&self, members: &Membership) -> bool {
        let HostShared {
            settings, peers, ..
        } = self.shared();
        let peers = lock(peers);
        let echoes = |member| {
            peers
                .link(member)
                .is_some_and(|link| link.echoed_at.is_some())
        };
        members.quorum_holds(|member| member == settings.node || echoes(member))
    }

    /// Returns `true` once each time that the driver has to free the replica's buffers.
    pub(crate) fn take_shrink_due(&mut self) -> bool {
        std::mem::take(&mut self.is_shrink_due)
    }

    /// Frees the unused capacity of the mailbox.
    pub(crate) fn shrink(&self) {
        self.registration.transport.mailbox.shrink();
    }

    /// Withdraws the quiescence record and updates the host's counters, once the replica has
    /// stopped. Closing the node may take longer.
    pub(crate) fn end(&mut self) {
        self.withdraw();
        self.set_quiescent(None);
        if std::mem::take(&mut self.leads) {
            adjust_counter(&self.shared().counts.leading, false);
        }
    }
}

impl Drop for HostedGroup {
    fn drop(&mut self) {
        self.end();
        adjust_counter(&self.shared().counts.running, false);
    }
}

/// Increments `counter` if `increments` is set, and decrements it otherwise.
fn adjust_counter(counter: &std::sync::atomic::AtomicUsize, increments: bool) {
    if increments {
        counter.fetch_add(1, Relaxed)
    } else {
        counter.fetch_sub(1, Relaxed)
    };
}
