//! [`Link`]: the protocol by which two hosts track the quiescent groups between them. It is pure:
//! it has no clock and no I/O.
//!
//! The leader's host is the source of truth. It keeps a [`QuiescenceRecord`] for each quiescent
//! group that it leads, and sends every change to the other host. Each host heartbeat carries a
//! digest of these records. If the digest matches the receiver's copy, the host heartbeat
//! *confirms* all groups in the copy, and replaces their own heartbeats. If the digests differ, the
//! receiver requests a *full resync* of the records. So the copy is correct again within a few host
//! heartbeats after any loss, delay, duplication or restart.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::{Generation, GroupId, Index, Prng, Time};
use quorate_mutation::mutated;

/// Maximum number of groups on a host.
pub(crate) const GROUPS_MAX: usize = 1 << 20;

/// A leader's announcement that its group is quiescent at this generation and commit index.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct QuiescenceRecord {
    pub(crate) generation: Generation,
    pub(crate) commit: Index,
    /// The digest of the leader's command schema and version.
    pub(crate) program: u32,
    /// The leader's last heartbeat for this member. A restarted member learns the leader and the
    /// commit index from it, without waking the group.
    pub(crate) heartbeat: Bytes,
}

/// The periodic message between two hosts that replaces the heartbeats of their quiescent groups.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct HostHeartbeat {
    /// The sequence number. It starts at a random value, so that an echo for an earlier incarnation
    /// is not mistaken for a current echo.
    pub(crate) number: u64,
    /// The sequence number of the last host heartbeat that the sender has received from the
    /// receiver.
    pub(crate) echo: u64,
    /// The digest of the sender's quiescence records.
    pub(crate) digest: u64,
    /// Whether the sender requests a full resync.
    pub(crate) wants_resync: bool,
}

/// A message between hosts.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Signal {
    HostHeartbeat(HostHeartbeat),
    /// Adds or replaces the quiescence record of a group.
    Quiesce(GroupId, QuiescenceRecord),
    /// Removes the quiescence record of a group.
    Awake(GroupId),
    /// Asks the leader to resume heartbeats, because a member does not match the quiescence record.
    Wake(GroupId),
    /// Begins a full resync. All quiescence records follow.
    ResyncBegin,
    /// Ends a full resync. The receiver drops the records that the resync did not include.
    ResyncEnd,
}

/// An action that a [`Link`] requests after a signal or a timeout.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum LinkAction {
    Send(Signal),
    /// The replica of this group has to check whether it can be quiescent.
    Check(GroupId),
    /// The group's quiescence record was removed. Its leader was last confirmed at this time.
    RecordRemoved(GroupId, Time),
    /// The leader of this group has to resume heartbeats.
    Wake(GroupId),
    /// The peer's host heartbeats have begun to confirm its records.
    Confirmed,
    /// The peer's host heartbeats have timed out.
    TimedOut,
}

/// The state of the host heartbeats from a peer.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
pub(crate) enum LinkState {
    /// No host heartbeats arrive.
    #[default]
    TimedOut,
    /// Host heartbeats arrive, but their digests have not matched recently.
    Unconfirmed,
    /// Host heartbeats arrive, and their digests match.
    Confirmed,
}

/// One end of the link between two hosts.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub(crate) struct Link {
    /// The records of the quiescent groups that this host leads, and of which the peer is a member.
    led: RecordSet,
    /// The copy of the peer's records.
    followed: RecordSet,
    /// During a full resync: the groups in `followed` that the resync has not included yet, in
    /// descending order.
    not_resynced: Option<Vec<GroupId>>,
    /// The sequence number of the last host heartbeat that was sent.
    sent: u64,
    /// The highest sequence number that the peer has echoed.
    echoed: u64,
    /// The sequence number of the first host heartbeat after the last full resync.
    first_after_resync: u64,
    /// The sequence number of the last host heartbeat that was received.
    received: u64,
    /// Number of consecutive host heartbeats whose digest did not match. A single mismatch may come
    /// from a heartbeat that overtook a change.
    mismatches: u8,
    /// The arrival time of the last host heartbeat.
    received_at: Time,
    /// The arrival time of the last host heartbeat whose digest matched.
    pub(crate) confirmed_at: Time,
    pub(crate) state: LinkState,
    /// The time at which an echo last showed that host heartbeats pass in both directions. `None`
    /// once that has timed out.
    pub(crate) echoed_at: Option<Time>,
    /// The arrival time of the last echo. Unlike the other times, arriving bytes do not renew it.
    last_echo_at: Time,
    /// Whether the peer's process has ended since its last host heartbeat.
    pub(crate) is_down: bool,
}

/// A set of quiescence records, with an incrementally updated digest.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
struct RecordSet {
    groups: BTreeMap<GroupId, QuiescenceRecord>,
    digest: u64,
}

impl RecordSet {
    /// Adds or replaces a record. Returns whether the digest has changed.
    fn insert(&mut self, group: GroupId, record: QuiescenceRecord) -> bool {
        let before = self.digest;
        let hash = hash(group, &record);
        self.remove(group);
        self.groups.insert(group, record);
        self.digest = self.digest.wrapping_add(hash);
        self.digest != before
    }

    /// Removes a record. Returns whether it existed.
    fn remove(&mut self, group: GroupId) -> bool {
        let Some(old) = self.groups.remove(&group) else {
            return false;
        };
        self.digest = self.digest.wrapping_sub(hash(group, &old));
        true
    }
}

/// Returns the contribution of a record to the digest.
fn hash(
    group: GroupId,
    QuiescenceRecord {
        generation, commit, ..
    }: &QuiescenceRecord,
) -> u64 {
    [
        group.0.into(),
        generation.round,
        generation.node.0,
        commit.0,
    ]
    .into_iter()
    .fold(0, |hash, field| Prng(hash ^ field).roll())
}

impl Link {
    pub(crate) fn new(random: u64) -> Self {
        let first = (random >> 1).max(1);
        Self {
            sent: first,
            echoed: first,
            first_after_resync: first,
            ..Self::default()
        }
    }

    /// Returns whether no group is quiescent between the two hosts.
    pub(crate) fn is_empty(&self) -> bool {
        self.led.groups.is_empty() && self.followed.groups.is_empty()
    }

    /// Adds the record of a group that this host leads. Returns the signal for the peer.
    pub(crate) fn publish(&mut self, group: GroupId, record: QuiescenceRecord) -> Signal {
        self.led.insert(group, record.clone());
        Signal::Quiesce(group, record)
    }

    /// Removes the record of a group that this host leads. Returns the signal for the peer, if the
    /// record existed.
    pub(crate) fn withdraw(&mut self, group: GroupId) -> Option<Signal> {
        self.led.remove(group).then_some(Signal::Awake(group))
    }

    /// Returns the peer's record for `group`, if any.
    pub(crate) fn record(&mut self, group: GroupId) -> Option<&mut QuiescenceRecord> {
        self.followed.groups.get_mut(&group)
    }

    /// Returns the next host heartbeat to send.
    pub(crate) fn next_heartbeat(&mut self) -> Signal {
        self.sent += 1;
        let mismatches_tolerated = u8::from(self.state == LinkState::Confirmed);
        let mut wants_resync = self.mismatches > mismatches_tolerated;
        wants_resync &= !mutated("host/no-full-resync");
        Signal::HostHeartbeat(HostHeartbeat {
            number: self.sent,
            echo: self.received,
            digest: self.led.digest,
            wants_resync,
        })
    }

    /// Handles a signal from the peer, and appends the resulting actions to `out`.
    pub(crate) fn handle_signal(&mut self, now: Time, signal: Signal, out: &mut Vec<LinkAction>) {
        match signal {
            Signal::HostHeartbeat(heartbeat) => self.handle_heartbeat(now, heartbeat, out),
            Signal::Quiesce(group, record) => {
                // A full resync is in ascending order. A record that interleaves with it may be
                // dropped, which the next host heartbeat detects.
                while let Some(passed) = self
                    .not_resynced
                    .as_mut()
                    .and_then(|all| all.pop_if(|next| *next <= group))
                {
                    if passed != group {
                        self.remove_record(passed, out);
                    }
                }
                if self.followed.groups.len() < GROUPS_MAX && self.followed.insert(group, record) {
                    out.push(LinkAction::Check(group));
                }
            }
            Signal::Awake(group) => self.remove_record(group, out),
            Signal::Wake(group) if self.led.groups.contains_key(&group) => {
                out.push(LinkAction::Wake(group));
            }
            Signal::Wake(_) => {}
            Signal::ResyncBegin => {
                self.not_resynced = Some(self.followed.groups.keys().rev().copied().collect());
            }
            Signal::ResyncEnd => {
                for group in self.not_resynced.take().unwrap_or_default() {
                    self.remove_record(group, out);
                }
            }
        }
    }

    fn remove_record(&mut self, group: GroupId, out: &mut Vec<LinkAction>) {
        if self.followed.remove(group) {
            out.push(LinkAction::RecordRemoved(group, self.confirmed_at));
        }
    }

    fn handle_heartbeat(&mut self, now: Time, heartbeat: HostHeartbeat, out: &mut Vec<LinkAction>) {
        self.received = heartbeat.number;
        self.received_at = now;
        // A full resync ends before the next host heartbeat, unless its end was lost.
        self.not_resynced = None;
        self.is_down = false;
        let had_timed_out = self.state == LinkState::TimedOut;
        let mut is_confirmed = heartbeat.digest == self.followed.digest;
        is_confirmed |= mutated("host/heartbeat-digest-ignored");
        if is_confirmed {
            self.mismatches = 0;
            self.confirmed_at = now;
            self.set_state(LinkState::Confirmed, out);
        } else {
            self.mismatches = self.mismatches.saturating_add(1).min(2);
            if had_timed_out {
                self.set_state(LinkState::Unconfirmed, out);
            }
        }
        if self.echoed < heartbeat.echo && heartbeat.echo <= self.sent {
            self.echoed = heartbeat.echo;
            self.echoed_at = Some(now);
            self.last_echo_at = now;
        }
        // Ignore a request that was sent before the last full resync could arrive, because that
        // resync serves it.
        let resyncs = heartbeat.wants_resync
            && (self.first_after_resync..=self.sent).contains(&heartbeat.echo);
        if resyncs {
            out.push(LinkAction::Send(Signal::ResyncBegin));
            for (group, record) in &self.led.groups {
                out.push(LinkAction::Send(Signal::Quiesce(*group, record.clone())));
            }
            out.push(LinkAction::Send(Signal::ResyncEnd));
            self.first_after_resync = self.sent + 1;
        }
        // Respond at once, so that a host which has just started does not wait for the next
        // interval.
        if resyncs || had_timed_out {
            out.push(LinkAction::Send(self.next_heartbeat()));
        }
    }

    /// Records that bytes from or to the peer are arriving, behind which host heartbeats may wait.
    /// The bytes keep a working link from timing out, until its last echo is `silence_max` ago.
    pub(crate) fn record_transmission(&mut self, now: Time, silence_max: Duration) {
        let is_working = self.state == LinkState::Confirmed && self.echoed_at.is_some();
        if is_working && self.mismatches == 0 && now.since(self.last_echo_at) < silence_max {
            self.received_at = now;
            self.confirmed_at = now;
            self.echoed_at = Some(now);
        }
    }

    /// Records that the peer's process has ended, so that its host heartbeats time out at once.
    pub(crate) fn record_down(&mut self, out: &mut Vec<LinkAction>) {
        self.is_down = true;
        self.set_state(LinkState::TimedOut, out);
    }

    /// Checks the link's timeouts. `timeout` is `election_timeout_min`.
    pub(crate) fn check_timeouts(
        &mut self,
        now: Time,
        timeout: Duration,
        out: &mut Vec<LinkAction>,
    ) {
        let mut has_timed_out = now.since(self.received_at) >= timeout;
        has_timed_out &= !mutated("host/silence-unnoticed");
        if has_timed_out {
            self.set_state(LinkState::TimedOut, out);
        } else if self.mismatches > 0
            && self.state == LinkState::Confirmed
            && now.since(self.confirmed_at) >= timeout / 2
        {
            // Half the timeout leaves time to wake the leaders before any election.
            self.set_state(LinkState::Unconfirmed, out);
        }
        if self
            .echoed_at
            .take_if(|at| now.since(*at) >= timeout)
            .is_some()
        {
            out.extend(self.led.groups.keys().copied().map(LinkAction::Check));
        }
    }

    /// Changes the state. On a change, the groups that the peer leads check their quiescence.
    fn set_state(&mut self, state: LinkState, out: &mut Vec<LinkAction>) {
        if std::mem::replace(&mut self.state, state) == state {
            return;
        }
        out.extend(self.followed.groups.keys().copied().map(LinkAction::Check));
        match state {
            LinkState::Confirmed => out.push(LinkAction::Confirmed),
            LinkState::TimedOut => out.push(LinkAction::TimedOut),
            LinkState::Unconfirmed => {}
        }
    }
}
