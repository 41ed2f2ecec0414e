//! [`Link`]: what two hosts know of the groups that rest between them. Pure: no clock, no I/O.
//!
//! The leader's host owns the truth. It *lists* each group that it lets rest, and tells the other host of every change. Each pulse carries
//! a digest of its list. A pulse whose digest is that of the other's copy *vouches* for all groups in it: it stands in for their heartbeats.
//! If the digests differ, the other host asks for the *roll*, which is the whole list. So whatever was lost, late or duplicated, and whichever
//! host restarted, the copy is right again within a few pulses.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use consensus_api::mutation::mutated;
use consensus_api::{Generation, GroupId, Index, Prng, Time};

/// The most groups of a host.
pub(crate) const GROUPS_MAX: usize = 1 << 20;

/// What a leader says of its resting group.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Listing {
    pub(crate) generation: Generation,
    pub(crate) commit: Index,
    /// Differs if the leader's program reads other commands.
    pub(crate) program: u32,
    /// Its last heartbeat for this member. One that has restarted learns from it who leads and what is committed, without waking anybody.
    pub(crate) heartbeat: Bytes,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Pulse {
    /// Counts up from a random number, so an echo of an earlier incarnation is not taken for one of this.
    pub(crate) number: u64,
    /// The number of the last pulse that came from the receiver.
    pub(crate) echo: u64,
    /// Of the sender's list.
    pub(crate) digest: u64,
    pub(crate) wants_roll: bool,
}

/// What hosts tell each other.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Signal {
    Pulse(Pulse),
    /// The group is listed.
    Rest(GroupId, Listing),
    /// It is no longer listed.
    Awake(GroupId),
    /// From a member that cannot rest as listed: it needs heartbeats.
    Wake(GroupId),
    /// The whole list follows.
    RollBegins,
    RollEnds,
}

/// What follows from a signal, or from the passing of time.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Consequence {
    Send(Signal),
    /// The replica of this group has to check whether it rests.
    Check(GroupId),
    /// The group is no longer listed. Its leader was last vouched for at that time.
    Unlisted(GroupId, Time),
    /// The leader of this group has to send heartbeats.
    Wake(GroupId),
    /// The peer's pulses vouch, after they have not.
    Vouches,
    /// They have stopped.
    Silent,
}

/// What the peer's pulses say of the groups that it leads.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
pub(crate) enum Trust {
    /// There are none.
    #[default]
    Silent,
    /// They come, and have not vouched for long.
    Doubted,
    Vouched,
}

/// One end of the link between two hosts.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub(crate) struct Link {
    /// The groups that this host leads and lets rest, and of which the peer is a member.
    led: List,
    /// The copy of the peer's list.
    followed: List,
    /// During a roll: the groups of the copy that it has not named yet.
    unnamed: Option<Vec<GroupId>>,
    /// The last pulse sent, the last one that the peer has echoed, and the first one after the last roll.
    sent: u64,
    echoed: u64,
    rolled: u64,
    /// The last pulse received.
    received: u64,
    /// Pulses in a row whose digest was another. One may have overtaken a change.
    mismatches: u8,
    heard_at: Time,
    pub(crate) vouched_at: Time,
    pub(crate) trust: Trust,
    /// When an echo last showed that pulses get through in both directions; `None` if that is too long ago.
    pub(crate) answered_at: Option<Time>,
}

#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
struct List {
    groups: BTreeMap<GroupId, Listing>,
    digest: u64,
}

impl List {
    /// Returns whether that is a change.
    fn insert(&mut self, group: GroupId, listing: Listing) -> bool {
        let (before, hash) = (self.digest, hash(group, &listing));
        self.remove(group);
        self.groups.insert(group, listing);
        self.digest = self.digest.wrapping_add(hash);
        self.digest != before
    }

    /// Returns whether it was there.
    fn remove(&mut self, group: GroupId) -> bool {
        let Some(old) = self.groups.remove(&group) else { return false };
        self.digest = self.digest.wrapping_sub(hash(group, &old));
        true
    }
}

/// The share of a listing in a digest.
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

    /// Whether no group rests between the two.
    pub(crate) fn is_empty(&self) -> bool {
        self.led.groups.is_empty() && self.followed.groups.is_empty()
    }

    pub(crate) fn list(&mut self, group: GroupId, listing: Listing) -> Signal {
        self.led.insert(group, listing.clone());
        Signal::Rest(group, listing)
    }

    pub(crate) fn unlist(&mut self, group: GroupId) -> Option<Signal> {
        self.led.remove(group).then_some(Signal::Awake(group))
    }

    /// What the peer says of this group, if it has listed it.
    pub(crate) fn listing(&mut self, group: GroupId) -> Option<&mut Listing> {
        self.followed.groups.get_mut(&group)
    }

    pub(crate) fn pulse(&mut self) -> Signal {
        self.sent += 1;
        let mut wants_roll = self.mismatches > u8::from(self.trust == Trust::Vouched);
        wants_roll &= !mutated("host/no-roll");
        Signal::Pulse(Pulse { number: self.sent, echo: self.received, digest: self.led.digest, wants_roll })
    }

    pub(crate) fn hear(&mut self, now: Time, signal: Signal, out: &mut Vec<Consequence>) {
        match signal {
            Signal::Pulse(pulse) => self.hear_pulse(now, pulse, out),
            Signal::Rest(group, listing) => {
                // A roll is in ascending order. What else comes meanwhile is dropped at its end, and the next pulse shows that.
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
        // A roll ends before the next pulse, unless its end was lost.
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
        // A request that left before the last roll could have arrived is served by that one.
        let rolls = pulse.wants_roll && (self.rolled..=self.sent).contains(&pulse.echo);
        if rolls {
            let list = self.led.groups.iter().map(|(group, listing)| Signal::Rest(*group, listing.clone()));
            out.extend(
                [Signal::RollBegins].into_iter().chain(list).chain([Signal::RollEnds]).map(Consequence::Send),
            );
            self.rolled = self.sent + 1;
        }
        // A host that has just started need not wait for the next pulses.
        if rolls || was_silent {
            out.push(Consequence::Send(self.pulse()));
        }
    }

    /// Notices silence. `timeout` is the shortest election timeout.
    pub(crate) fn pass(&mut self, now: Time, timeout: Duration, out: &mut Vec<Consequence>) {
        let mut is_silent = now.since(self.heard_at) >= timeout;
        is_silent &= !mutated("host/silence-unnoticed");
        if is_silent {
            self.set_trust(Trust::Silent, out);
        } else if self.mismatches > 0
            && self.trust == Trust::Vouched
            && now.since(self.vouched_at) >= timeout / 2
        {
            // Early enough for the leaders to be woken before any election.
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
