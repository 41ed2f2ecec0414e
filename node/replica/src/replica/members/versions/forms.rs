//! [`Forms`]: whether members can read each other's commands, as far as their programs tell.
//!
//! A state machine that states a version is upgraded by it: see [`ClusterVersion`](crate::ClusterVersion). Many state none, and a command
//! that others cannot read stops them at it for good. So members tell each other the form of their commands, and a member whose commands
//! others cannot read refuses them. Only members of one machine version are compared, because another version may well have other commands.
//!
//! * A program that knows more **variants** of an enum than another member's may use those that both know.
//! * If what both know differs, the larger camp continues. If both are as large, either's commands would cost the quorum.
//! * An unknown form counts as reading everything: members of the first release, types whose form cannot be determined.
//!
//! Members send a digest first, and the form itself only if digests differ. Until it arrives, commands wait. A node that forwards one too
//! early is asked to retry, and knows the form by then.

use std::collections::BTreeMap;
use std::sync::Arc;

use consensus_api::{Entry, Error, Membership, NodeId, PayloadSchema, Reads, Time};

use crate::replica::context::Context;
use crate::replica::requests::proposals::Proposals;
use crate::replica::requests::queue::of_users;

#[derive(Debug, Default)]
pub(crate) struct Forms {
    own: Arc<PayloadSchema>,
    own_digest: u32,
    /// The members that run this version of the state machine, and have reported their form.
    peers: BTreeMap<NodeId, Peer>,
    /// The members know this one's form.
    pub(crate) has_greeted: bool,
    /// Since when a member with another form is known.
    mixed_since: Option<Time>,
    /// Until then commands wait for others to report their form.
    open_until: Option<Time>,
    /// The last note about it.
    said: Option<String>,
}

#[derive(Debug)]
struct Peer {
    digest: u32,
    /// A form that differs from this node's, and what that member reads of this node's commands. `None` until it is reported.
    other: Option<(PayloadSchema, Reads)>,
    /// It is unreachable, and may come back with another program.
    is_lost: bool,
}

/// What happens to this node's commands.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Verdict {
    Accepted,
    Refused,
    /// It will be known in a moment.
    Undecided,
}

impl Forms {
    pub(crate) fn own(&self) -> &PayloadSchema {
        &self.own
    }

    pub(crate) const fn own_digest(&self) -> u32 {
        self.own_digest
    }

    /// Whether a member with another form is known.
    pub(crate) const fn are_mixed(&self) -> bool {
        self.mixed_since.is_some()
    }

    /// A member of this machine version reports the digest of its form, or 0. Returns whether it differs from this one's.
    pub(crate) fn hear(&mut self, now: Time, from: NodeId, digest: u32) -> bool {
        if digest == 0 || self.own_digest == 0 {
            self.peers.remove(&from);
        } else {
            let peer = self.peers.entry(from).or_insert(Peer { digest, other: None, is_lost: false });
            peer.other.take_if(|_| peer.digest != digest);
            (peer.digest, peer.is_lost) = (digest, false);
        }
        self.note_mixture(now);
        self.peers.get(&from).is_some_and(|peer| peer.digest != self.own_digest)
    }

    /// A member reports its form.
    pub(crate) fn learn(&mut self, now: Time, from: NodeId, form: PayloadSchema) {
        let (digest, reads) = (form.digest(), form.reads(&self.own));
        self.peers.insert(from, Peer { digest, other: Some((form, reads)), is_lost: false });
        self.note_mixture(now);
    }

    fn note_mixture(&mut self, now: Time) {
        let is_mixed = self.peers.values().any(|peer| self.reads(peer) != Some(Reads::All));
        self.mixed_since = is_mixed.then(|| self.mixed_since.unwrap_or(now));
    }

    /// What another member reads of this one's commands, if that is known.
    fn reads(&self, peer: &Peer) -> Option<Reads> {
        if peer.digest == self.own_digest {
            return Some(Reads::All);
        }
        peer.other.as_ref().map(|(_, reads)| *reads)
    }

    /// A member became reachable that may not know this one's form.
    pub(crate) const fn greet_again(&mut self) {
        self.has_greeted = false;
    }

    pub(crate) fn next_deadline(&self) -> Time {
        self.open_until.unwrap_or(Time::MAX)
    }

    /// The node that comes back under this number may run another program.
    pub(crate) fn lose(&mut self, node: NodeId) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.is_lost = true;
        }
    }

    /// The members that know fewer variants than this one.
    fn behind(&self, members: &Membership) -> Vec<(NodeId, &PayloadSchema)> {
        let within_reach = self.peers.iter().filter(|(node, peer)| !peer.is_lost && members.contains(**node));
        let behind = within_reach.filter_map(|(node, peer)| match &peer.other {
            Some((form, Reads::KnownVariants)) => Some((*node, form)),
            _ => None,
        });
        behind.collect()
    }

    /// The voters that can read this one's commands, itself included, and those that cannot.
    fn split_voters(&self, me: NodeId, voters: &[NodeId]) -> (usize, Vec<NodeId>) {
        let known = voters.iter().filter_map(|voter| Some((*voter, self.reads(self.peers.get(voter)?)?)));
        let (others, alike): (Vec<_>, Vec<_>) = known.partition(|(_, reads)| *reads == Reads::Nothing);
        let others = others.into_iter().map(|(node, _)| node).collect();
        (alike.len() + usize::from(voters.contains(&me)), others)
    }

    /// Whether a reachable member has yet to report its form.
    fn is_awaited(&self) -> bool {
        self.peers.values().any(|peer| !peer.is_lost && self.reads(peer).is_none())
    }

    fn verdict(&self, me: NodeId, voters: &[NodeId], has_waited: bool) -> Verdict {
        let (alike, others) = self.split_voters(me, voters);
        let unknown = voters.len() - alike - others.len();
        match others.len() {
            _ if self.is_awaited() && !has_waited => Verdict::Undecided,
            0 => Verdict::Accepted,
            others if others >= alike + unknown => Verdict::Refused,
            others if others + unknown < alike => Verdict::Accepted,
            _ if !has_waited => Verdict::Undecided,
            others if others >= alike => Verdict::Refused,
            _ => Verdict::Accepted,
        }
    }
}

impl Forms {
    /// The form of this node's commands; unknown until it is set.
    pub(crate) fn set_own(&mut self, form: Arc<PayloadSchema>) {
        self.own_digest = form.digest();
        self.own = form;
    }

    /// Refuses the commands that others could not read. Returns `false` while that is not known.
    pub(crate) fn refuse_unreadable<P>(
        &mut self,
        members: &Membership,
        proposals: &mut Proposals<P>,
        cx: &mut Context,
    ) -> bool {
        self.open_until = None;
        let Some(since) = self.mixed_since else { return true }; // nearly always
        if proposals.is_idle() {
            return true;
        }
        let (me, known_at) = (cx.identity.node, since + cx.options.election_timeout_max);
        let verdict = self.verdict(me, members.voters(), cx.now >= known_at);
        self.open_until = (verdict == Verdict::Undecided).then_some(known_at);
        match verdict {
            Verdict::Undecided => return false,
            Verdict::Refused => {
                let (_, others) = self.split_voters(me, members.voters());
                let reason = format!(
                    "this node's program has commands of another form than {}, which could not read them; start the same program \
                     here, or one whose commands they can read",
                    named(&others)
                );
                if self.said.as_ref() != Some(&reason) {
                    self.said = Some(reason.clone());
                    cx.note(reason.clone());
                }
                proposals.refuse_where(|_| true, &Error::Refused { reason });
            }
            Verdict::Accepted => {
                for (node, form) in self.behind(members) {
                    let reason = format!("node {node} does not know this command; upgrade it first");
                    proposals.refuse_where(|command| !form.knows(command), &Error::Refused { reason });
                }
            }
        }
        true
    }

    /// Whether another member's entry would stop this node and those with the same form. That member may not know this one's form yet.
    pub(crate) fn is_unreadable(
        &self,
        from: NodeId,
        entry: &Entry,
        me: NodeId,
        members: &Membership,
    ) -> bool {
        let Some(peer) = self.peers.get(&from) else { return false };
        let mut commands = of_users(entry.kind, entry.commands());
        match self.reads(peer) {
            Some(Reads::All) if peer.digest == self.own_digest => false,
            Some(Reads::All | Reads::KnownVariants) => commands.any(|command| !self.own.knows(&command)),
            Some(Reads::Nothing) => {
                let (alike, others) = self.split_voters(me, members.voters());
                alike >= others.len() && commands.next().is_some()
            }
            None => commands.next().is_some(),
        }
    }
}

fn named(nodes: &[NodeId]) -> String {
    let names: Vec<_> = nodes.iter().map(|node| format!("node {node}")).collect();
    names.join(" and ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of<T: serde::de::DeserializeOwned>() -> Forms {
        let own = PayloadSchema::of::<T>();
        Forms { own_digest: own.digest(), own: own.into(), ..Forms::default() }
    }

    /// Member 1, whose commands are numbers; the others tell texts, numbers or nothing.
    fn verdict_among(others: &[Option<Forms>]) -> [Verdict; 2] {
        let mut forms = of::<u64>();
        for (node, other) in (2..).map(NodeId).zip(others) {
            let Some(other) = other else { continue };
            if forms.hear(Time::ZERO, node, other.own_digest) {
                forms.learn(Time::ZERO, node, other.own().clone());
            }
        }
        let voters: Vec<_> = (1..=others.len() as u64 + 1).map(NodeId).collect();
        [false, true].map(|has_waited| forms.verdict(NodeId(1), &voters, has_waited))
    }

    #[test]
    fn the_larger_side_continues_without_the_silent_members() {
        let (alike, other) = (|| Some(of::<u64>()), || Some(of::<String>()));
        let unknown = || Some(Forms::default());
        assert_eq!(verdict_among(&[None, None, None, None]), [Verdict::Accepted, Verdict::Accepted]);
        assert_eq!(verdict_among(&[unknown(), None, alike(), None]), [Verdict::Accepted, Verdict::Accepted]);
        assert_eq!(verdict_among(&[other(), other()]), [Verdict::Refused, Verdict::Refused]);
        assert_eq!(verdict_among(&[alike(), other()]), [Verdict::Accepted, Verdict::Accepted]);
        assert_eq!(verdict_among(&[other()]), [Verdict::Refused, Verdict::Refused]);
        // The last one may belong to either.
        assert_eq!(verdict_among(&[other(), None]), [Verdict::Undecided, Verdict::Refused]);
        assert_eq!(verdict_among(&[alike(), other(), None, None]), [Verdict::Undecided, Verdict::Accepted]);
    }

    #[test]
    fn commands_wait_for_the_form_of_one_that_differs() {
        let (mut forms, peer, voters) = (of::<u64>(), NodeId(2), [1, 2, 3].map(NodeId));
        let digest = PayloadSchema::of::<String>().digest();
        assert!(!forms.hear(Time::ZERO, peer, of::<u64>().own_digest) && forms.mixed_since.is_none());
        assert!(forms.hear(Time(5), peer, digest));
        let verdict = |forms: &Forms| [false, true].map(|waited| forms.verdict(NodeId(1), &voters, waited));
        assert_eq!(
            (verdict(&forms), forms.mixed_since),
            ([Verdict::Undecided, Verdict::Accepted], Some(Time(5)))
        );
        forms.learn(Time(6), peer, PayloadSchema::of::<String>());
        assert_eq!(verdict(&forms), [Verdict::Undecided, Verdict::Refused]);
        assert!(forms.hear(Time(7), peer, digest), "the peer may have missed the answer");
        assert!(!forms.is_awaited(), "nothing has changed");
        // It is restarted with the right program.
        forms.lose(peer);
        assert!(!forms.hear(Time(8), peer, of::<u64>().own_digest) && forms.mixed_since.is_none());
        assert_eq!(verdict(&forms), [Verdict::Accepted; 2]);
    }
}
