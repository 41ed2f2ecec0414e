//! The steps of the [`Autopilot`] that choose the voters: their number, their zones, and the
//! successors of voters that stop.

use std::cmp::Reverse;

use super::{Autopilot, MembershipStep, ObservedMember};
use crate::profile::{Departure, Profile};
use crate::zones::Zones;

/// A step with its reason.
type Planned = (MembershipStep, String);

impl Autopilot {
    /// Returns the profile of a member's machine. If several machines have had the node, a live
    /// machine takes precedence.
    fn profile(&self, member: &ObservedMember) -> Option<&Profile> {
        self.machines_of(member.node)
            .max_by_key(|it| (it.is_alive(), it.started_at))?
            .profile
            .as_deref()
    }

    fn zone(&self, member: &ObservedMember) -> Option<&str> {
        self.profile(member)?.zone.as_deref()
    }

    /// Returns the way in which a member's process has said that it exits, if it has.
    pub(super) fn departure(&self, member: &ObservedMember) -> Option<Departure> {
        self.profile(member)?.departure
    }

    pub(super) fn voters(&self) -> impl Iterator<Item = &ObservedMember> {
        self.members.iter().filter(|member| member.is_voter)
    }

    /// Counts the voters of each zone, except for `outgoing`.
    fn zones_without(&self, outgoing: Option<&ObservedMember>) -> Zones<'_> {
        Zones::of(
            self.voters()
                .filter(|voter| Some(*voter) != outgoing)
                .map(|voter| self.zone(voter)),
        )
    }

    /// Returns the learners that can take a vote, or the vote of `outgoing`. Learners in zones with
    /// few voters come first.
    pub(super) fn standbys(&self, outgoing: Option<&ObservedMember>) -> Vec<&ObservedMember> {
        // A machine whose profile is unknown may be a permanent learner.
        let is_ready = |it: &&ObservedMember| {
            let wants_vote = self.profile(it).is_some_and(Profile::wants_vote);
            wants_vote && !it.is_voter && !it.returns && it.is_connected && it.is_caught_up
        };
        let mut standbys: Vec<&ObservedMember> = self.members.iter().filter(is_ready).collect();
        let zones = self.zones_without(outgoing);
        standbys.sort_by_key(|standby| zones.count(self.zone(standby)));
        standbys
    }

    fn connected_profiles(&self) -> impl Iterator<Item = Option<&Profile>> {
        self.members
            .iter()
            .filter(|member| member.is_connected)
            .map(|member| self.profile(member))
    }

    /// Returns the highest target of any connected member, so that the result does not depend on
    /// which member leads.
    fn voters_wanted(&self) -> usize {
        self.connected_profiles()
            .flatten()
            .map(|profile| profile.voters)
            .fold(self.policy.voters, usize::max)
    }

    /// Returns a promotion of each standby while voters are missing, the best standby first.
    pub(super) fn promotions(&self) -> Vec<Planned> {
        let voters = self.voters().count();
        let wanted = self.voters_wanted();
        let standbys = if voters < wanted {
            self.standbys(None)
        } else {
            Vec::new()
        };
        standbys
            .into_iter()
            .map(|it| {
                (
                    MembershipStep::Promote { node: it.node },
                    count_reason(voters, wanted),
                )
            })
            .collect()
    }

    /// Returns the swaps that move the vote of a stopping machine or of a permanent learner to a
    /// standby. Machines that have already exited come first.
    pub(super) fn handovers(&self) -> Vec<Planned> {
        let mut stopping: Vec<&ObservedMember> = self
            .voters()
            .filter(|voter| self.departure(voter).is_some())
            .collect();
        stopping.sort_by_key(|voter| voter.is_connected);
        let swaps = stopping.into_iter().flat_map(|voter| {
            let swap = |by: &ObservedMember| MembershipStep::Swap {
                voter: voter.node,
                by: by.node,
            };
            self.standbys(Some(voter)).into_iter().map(move |by| {
                (
                    swap(by),
                    format!("node {} stops, or is a permanent learner", voter.node),
                )
            })
        });
        swaps.collect()
    }

    /// Returns the demotion of a surplus voter. Every connected member must permit it, so that a
    /// single wrong command line cannot reduce the fault tolerance.
    pub(super) fn demotion(&self) -> Option<Planned> {
        let voters = self.voters().count();
        let wanted = self.voters_wanted();
        if voters <= wanted
            || !self
                .connected_profiles()
                .all(|profile| profile.is_some_and(|it| it.demotes))
        {
            return None;
        }
        let zones = self.zones_without(None);
        // The lowest key is demoted: first an unhealthy voter, then a voter of the fullest zone.
        // Within a zone, the leader is demoted last.
        let demotion_order = |voter: &&ObservedMember| {
            let is_healthy =
                voter.is_connected && voter.is_caught_up && self.departure(voter).is_none();
            (
                is_healthy || voter.is_local,
                Reverse(zones.count(self.zone(voter))),
                voter.is_local,
                Reverse(voter.node),
            )
        };
        let node = self.voters().min_by_key(demotion_order)?.node;
        Some((
            MembershipStep::Demote { node },
            count_reason(voters, wanted),
        ))
    }

    /// Returns a swap that takes a vote from a zone whose failure would stop the cluster. Each swap
    /// makes the zones more even, so the swaps end.
    pub(super) fn zone_swap(&self) -> Option<Planned> {
        if !self.voters().all(|voter| voter.is_connected) {
            return None;
        }
        let zones = self.zones_without(None);
        let voters = self.voters().count();
        let count = |member: &ObservedMember| zones.count(self.zone(member));
        let voter = self
            .voters()
            .filter(|voter| !voter.is_local)
            .max_by_key(|voter| count(voter))?;
        let by = self
            .standbys(None)
            .into_iter()
            .find(|standby| self.zone(standby).is_some())?;
        let reason = format!(
            "zone {:?} has {} of the {voters} voters",
            self.zone(voter)?,
            count(voter)
        );
        let zone_is_critical = count(voter) * 2 >= voters;
        let evens_zones = count(by) + 1 < count(voter);
        if !zone_is_critical || !evens_zones {
            return None;
        }
        let swap = MembershipStep::Swap {
            voter: voter.node,
            by: by.node,
        };
        Some((swap, reason))
    }
}

fn count_reason(voters: usize, wanted: usize) -> String {
    format!("there are {voters} voters, and {wanted} are wanted")
}
