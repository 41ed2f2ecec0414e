//! [`Link`]: the protocol by which 2 hosts track the quiescent groups between them. It is pure: it has no clock and no I/O.
//!
//! The leader's host is the source of truth. It keeps a [`QuiescenceRecord`] for each quiescent group that it leads, and sends every change
//! to the other host. Each *host heartbeat* carries a digest of these records. If the digest matches the receiver's copy, the host
//! heartbeat *confirms* all groups in the copy, and replaces their own heartbeats. If the digests differ, the receiver requests a *full
//! resync* of the records. So the copy is correct again within a few host heartbeats after any loss, delay, duplication or restart.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use consensus_api::mutation::mutated;
use consensus_api::{Generation, GroupId, Index, Prng, Time};

/// Maximum number of groups on a host.
pub(crate) const GROUPS_MAX: usize = 1 << 20;

/// A leader's announcement that its group is quiescent at this generation and commit index.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Listing {
    pub(crate) generation: Generation,
    pub(crate) commit: Index,
    /// The digest of the leader's command schema and version.
    pub(crate) program: u32,
    /// The leader's last heartbeat for this member. A restarted member learns the leader and the commit index from it, without waking the
    /// group.
    pub(crate) heartbeat: Bytes,
}

/// The periodic message between 2 hosts that replaces the heartbeats of their quiescent groups.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Pulse {
    /// The sequence number. It starts at a random value, so that an echo for an earlier incarnation is not mistaken for a current echo.
    pub(crate) number: u64,
    /// The sequence number of the last host heartbeat that the sender has received from the receiver.
    pub(crate) echo: u64,
    /// The digest of the sender's quiescence records.
    pub(crate) digest: u64,
    /// Whether the sender requests a full resync.
    pub(crate) wants_roll: bool,
}

/// A message between hosts.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Signal {
    Pulse(Pulse),
    /// Adds or replaces the quiescence record of a group.
    Rest(GroupId, Listing),
    /// Removes the quiescence record of a group.
    Awake(GroupId),
    /// Asks the leader to resume heartbeats, because a member does not match the quiescence record.
    Wake(GroupId),
    /// Begins a full resync. All quiescence records follow.
    RollBegins,
    RollEnds,
}

/// An action that a [`Link`] requests after a signal or a timeout.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Consequence {
    Send(Signal),
    /// The replica of this group has to check whether it can be quiescent.
    Check(GroupId),
    /// The group's quiescence record was removed. Its leader was last confirmed at this time.
    Unlisted(GroupId, Time),
    /// The leader of this group has to resume heartbeats.
    Wake(GroupId),
    /// The peer's host heartbeats have begun to confirm its records.
    Vouches,
    /// The peer's host heartbeats have timed out.
    Silent,
}

/// The state of the host heartbeats from a peer.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
pub(crate) enum Trust {
    /// No host heartbeats arrive.
    #[default]
    Silent,
    /// Host heartbeats arrive, but their digests have not matched recently.
    Doubted,
    /// Host heartbeats arrive, and their digests match.
    Vouched,
}

/// One end of the link between 2 hosts.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub(crate) struct Link {
    /// The records of the quiescent groups that this host leads, and of which the peer is a member.
    led: List,
    /// The copy of the peer's records.
    followed: List,
    /// During a full resync: the groups in `followed` that the resync has not included yet, in descending order.
    unnamed: Option<Vec<GroupId>>,
    /// The sequence number of the last host heartbeat that was sent.
    sent: u64,
    /// The highest sequence number that the peer has echoed.
    echoed: u64,
    /// The sequence number of the first host heartbeat after the last full resync.
    rolled: u64,
    /// The sequence number of the last host heartbeat that was received.
    received: u64,
    /// Number of consecutive host heartbeats whose digest did not match. A single mismatch may come from a heartbeat that overtook a
    /// change.
    mismatches: u8,
    heard_at: Time,
    pub(crate) vouched_at: Time,
    pub(crate) trust: Trust,
    /// The time at which an echo last showed that host heartbeats pass in both directions. `None` once that has timed out.
    pub(crate) answered_at: Option<Time>,
}

#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
struct List {
    groups: BTreeMap<GroupId, Listing>,
    digest: u64,
}

impl List {
    /// Adds or replaces a record. Returns whether the digest has changed.
    fn insert(&mut self, group: GroupId, listing: Listing) -> bool {
        let (before, hash) = (self.digest, hash(group, &listing));
        self.remove(group);
        self.groups.insert(group, listing);
        self.digest = self.digest.wrapping_add(hash);
        self.digest != before
    }

    /// Removes a record. Returns whether it existed.
    fn remove(&mut self, group: GroupId) -> bool {
        let Some(old) = self.groups.remove(&group) else { return false };
        self.digest = self.digest.wrapping_sub(hash(group, &old));
        true
    }
}

/// Returns the contribution of a record to the digest.
fn hash(group: GroupId, Listing { generation, commit, .. }: &Listing) -> u64 {
    [group.0.into(), generation.round, generation.node.0, commit.0]
        .into_iter()
        .fold(0, |hash, field| Prng(hash ^ field).roll())
}

impl Link {
    pub(crate) fn new(random: u64) -> Self {
        let first = (random >> 1).max(1);
        Self { sent: first, echoed: first, rolled: first, ..Self::default() }
    }

    /// Returns whether no group is quiescent between the 2 hosts.
    pub(crate) fn is_empty(&self) -> bool {
        self.led.groups.is_empty() && self.followed.groups.is_empty()
    }

    /// Adds the record of a group that this host leads. Returns the signal for the peer.
    pub(crate) fn list(&mut self, group: GroupId, listing: Listing) -> Signal {
        self.led.insert(group, listing.clone());
        Signal::Rest(group, listing)
    }

    /// Removes the record of a group that this host leads. Returns the signal for the peer, if the record existed.
    pub(crate) fn unlist(&mut self, group: GroupId) -> Option<Signal> {
        self.led.remove(group).then_some(Signal::Awake(group))
    }

    /// Returns the peer's record for `group`, if any.
    pub(crate) fn listing(&mut self, group: GroupId) -> Option<&mut Listing> {
        self.followed.groups.get_mut(&group)
    }

    /// Returns the next host heartbeat to send.
    pub(crate) fn pulse(&mut self) -> Signal {
        self.sent += 1;
        let mut wants_roll = self.mismatches > u8::from(self.trust == Trust::Vouched);
        wants_roll &= !mutated("host/no-roll");
        Signal::Pulse(Pulse { number: self.sent, echo: self.received, digest: self.led.digest, wants_roll })
    }

    /// Handles a signal from the peer, and appends the resulting actions to `out`.
    pub(crate) fn hear(&mut self, now: Time, signal: Signal, out: &mut Vec<Consequence>) {
        match signal {
            Signal::Pulse(pulse) => self.hear_pulse(now, pulse, out),
            Signal::Rest(group, listing) => {
                // A full resync is in ascending order. A record that interleaves with it may be dropped, which the next host heartbeat
                // detects.
                while let Some(passed) =
                    self.unnamed.as_mut().and_then(|all| all.pop_if(|next| *next <= group))
                {
                    if passed != group {
                        self.drop_listing(passed, out);
                    }
                }
                if self.followed.groups.len() < GROUPS_MAX && self.followed.insert(group, listing) {
                    out.push(Consequence::Check(group));
                }
            }
            Signal::Awake(group) => self.drop_listing(group, out),
            Signal::Wake(group) if self.led.groups.contains_key(&group) => out.push(Consequence::Wake(group)),
            Signal::Wake(_) => {}
            Signal::RollBegins => self.unnamed = Some(self.followed.groups.keys().rev().copied().collect()),
            Signal::RollEnds => {
                self.unnamed.take().into_iter().flatten().for_each(|group| self.drop_listing(group, out));
            }
        }
    }

    fn drop_listing(&mut self, group: GroupId, out: &mut Vec<Consequence>) {
        if self.followed.remove(group) {
            out.push(Consequence::Unlisted(group, self.vouched_at));
        }
    }

    fn hear_pulse(&mut self, now: Time, pulse: Pulse, out: &mut Vec<Consequence>) {
        // A full resync ends before the next host heartbeat, unless its end was lost.
        (self.received, self.heard_at, self.unnamed) = (pulse.number, now, None);
        let was_silent = self.trust == Trust::Silent;
        let mut vouches = pulse.digest == self.followed.digest;
        vouches |= mutated("host/any-pulse-vouches");
        if vouches {
            (self.mismatches, self.vouched_at) = (0, now);
            self.set_trust(Trust::Vouched, out);
        } else {
            self.mismatches = self.mismatches.saturating_add(1).min(2);
            if was_silent {
                self.set_trust(Trust::Doubted, out);
            }
        }
        if self.echoed < pulse.echo && pulse.echo <= self.sent {
            (self.echoed, self.answered_at) = (pulse.echo, Some(now));
        }
        // Ignore a request that was sent before the last full resync could arrive, because that resync serves it.
        let rolls = pulse.wants_roll && (self.rolled..=self.sent).contains(&pulse.echo);
        if rolls {
            let list = self.led.groups.iter().map(|(group, listing)| Signal::Rest(*group, listing.clone()));
            out.extend(
                [Signal::RollBegins].into_iter().chain(list).chain([Signal::RollEnds]).map(Consequence::Send),
            );
            self.rolled = self.sent + 1;
        }
        // Respond at once, so that a host which has just started does not wait for the next interval.
        if rolls || was_silent {
            out.push(Consequence::Send(self.pulse()));
        }
    }

    /// Checks the link's timeouts. `timeout` is `election_timeout_min`.
    pub(crate) fn pass(&mut self, now: Time, timeout: Duration, out: &mut Vec<Consequence>) {
        let mut is_silent = now.since(self.heard_at) >= timeout;
        is_silent &= !mutated("host/silence-unnoticed");
        if is_silent {
            self.set_trust(Trust::Silent, out);
        } else if self.mismatches > 0
            && self.trust == Trust::Vouched
            && now.since(self.vouched_at) >= timeout / 2
        {
            // Half the timeout leaves time to wake the leaders before any election.
            self.set_trust(Trust::Doubted, out);
        }
        if self.answered_at.take_if(|at| now.since(*at) >= timeout).is_some() {
            out.extend(self.led.groups.keys().copied().map(Consequence::Check));
        }
    }

    fn set_trust(&mut self, trust: Trust, out: &mut Vec<Consequence>) {
        if std::mem::replace(&mut self.trust, trust) == trust {
            return;
        }
        out.extend(self.followed.groups.keys().copied().map(Consequence::Check));
        match trust {
            Trust::Vouched => out.push(Consequence::Vouches),
            Trust::Silent => out.push(Consequence::Silent),
            Trust::Doubted => {}
        }
    }
}
