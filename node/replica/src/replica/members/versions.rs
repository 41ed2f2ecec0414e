//! [`Versions`]: which versions the members run, and when they agree on a later one. [`ClusterVersion`] says what that means.
//!
//! A member that runs a later version than the agreed one asks the others, and reports its own with the question. The leader (without one,
//! the first voter) proposes the lowest of all versions, once all members have just reported theirs. If a member is replaced by an older
//! one at that very moment, the entry itself stops it.

mod forms;

use std::collections::BTreeMap;
use std::time::Duration;

use consensus_api::{Membership, NodeId, PayloadSchema, Role, Time};

use crate::cluster_version::{ClusterVersion, Upgrade};
use crate::message::peer_message::PeerMessage;
use crate::replica::context::Context;
use crate::replica::members::versions::forms::Forms;

#[derive(Debug)]
pub(crate) struct Versions {
    pub(crate) own: ClusterVersion,
    agreed: ClusterVersion,
    reports: BTreeMap<NodeId, Report>,
    /// When to ask the others again.
    ask_at: Time,
    /// The next deadline.
    look_at: Time,
    /// An agreement is under way until then.
    agreeing_until: Time,
    /// Since when this member runs a later version than the agreed one.
    wants_since: Option<Time>,
    /// Set once that has lasted as long as a request may take.
    waited: Option<Duration>,
    /// There are no others to agree with: the cluster is not bootstrapped yet, or this node is not a member.
    has_no_peers: bool,
    /// Counts changes of [`upgrade`](Self::upgrade).
    changes: u64,
    pub(crate) forms: Forms,
}

/// What another member has reported.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Report {
    /// Nothing yet. It was first asked at that time.
    Awaited(Time),
    /// Nothing, for so long that the operator gets a note.
    Silent,
    /// This version, at that time.
    Runs(ClusterVersion, Time),
}

impl Versions {
    pub(crate) fn new() -> Self {
        Self {
            own: ClusterVersion::with_machine(0),
            agreed: ClusterVersion::default(),
            reports: BTreeMap::default(),
            ask_at: Time::ZERO,
            look_at: Time::MAX,
            agreeing_until: Time::ZERO,
            wants_since: None,
            waited: None,
            has_no_peers: false,
            changes: 0,
            forms: Forms::default(),
        }
    }

    /// Whether this member runs a later version than the agreed one.
    const fn wants_more(&self) -> bool {
        !self.agreed.covers(self.own)
    }

    /// Whether this member runs a later version than the agreed one, and knows of no member that stands in the way.
    pub(crate) fn is_undecided(&self, members: &Membership) -> bool {
        let is_behind = |member| match self.reports.get(&member) {
            Some(Report::Runs(version, _)) => self.agreed.covers(version.lowest(self.own)),
            report => report == Some(&Report::Silent),
        };
        self.wants_more() && !members.members().any(is_behind)
    }

    pub(crate) fn next_deadline(&self) -> Time {
        self.look_at.min(self.forms.next_deadline())
    }

    /// Whether all members have this one's form and were told so, and no later version is to be agreed on.
    pub(crate) fn is_steady(&self, members: &Membership, me: NodeId) -> bool {
        let has_greeted = self.forms.has_greeted || members.members().all(|member| member == me);
        has_greeted && !self.wants_more() && !self.forms.are_mixed() && self.next_deadline() == Time::MAX
    }

    /// Whether this member has reported its version. If so, it reads messages that the first release could not.
    pub(crate) fn has_sent_version(&self, node: NodeId) -> bool {
        matches!(self.reports.get(&node), Some(Report::Runs(..)))
    }

    /// A member became reachable.
    pub(crate) const fn meet(&mut self, now: Time) {
        self.ask_at = now;
        self.forms.greet_again();
    }

    /// This member became unreachable: a node that comes back under its number may run another version.
    pub(crate) fn lose(&mut self, now: Time, node: NodeId) {
        self.forms.lose(node);
        if let Some(report @ Report::Runs(..)) = self.reports.get_mut(&node) {
            *report = Report::Awaited(now);
            self.changes += 1;
        }
    }

    /// A request that needs a later version than the agreed one waits no longer than for a leader.
    fn wait(&mut self, now: Time, deadline: Duration) {
        let over = *self.wants_since.get_or_insert(now) + deadline;
        if self.waited.is_none() && now >= over {
            self.waited = Some(deadline);
            self.changes += 1;
        }
        self.look_at = if self.waited.is_none() { over } else { Time::MAX };
    }

    /// Notes that this member is asked.
    fn ask(&mut self, now: Time, node: NodeId, patience: Duration) {
        let report = self.reports.entry(node).or_insert(Report::Awaited(now));
        let before = *report;
        *report = match before {
            Report::Awaited(since) if since + patience <= now => Report::Silent,
            Report::Runs(_, at) if at + patience * 2 <= now => Report::Awaited(at),
            as_before => as_before,
        };
        self.changes += u64::from(*report != before);
    }

    /// The lowest version of all members, if all have reported theirs since then.
    fn lowest(&self, members: &Membership, me: NodeId, since: Time) -> Option<ClusterVersion> {
        members.members().filter(|member| *member != me).try_fold(self.own, |lowest, member| {
            match self.reports.get(&member)? {
                Report::Runs(version, at) if *at >= since => Some(lowest.lowest(*version)),
                _ => None,
            }
        })
    }
}

impl Versions {
    /// The members have agreed on this version, according to an entry or a snapshot.
    pub(crate) fn agree(&mut self, version: ClusterVersion) {
        let agreed = self.agreed.highest(version);
        if agreed != self.agreed {
            self.agreed = agreed;
            (self.wants_since, self.waited) = (None, None);
            self.changes += 1;
        }
    }

    /// How far the members have come with an upgrade.
    pub(crate) fn upgrade(&self, me: NodeId, members: &Membership) -> Upgrade {
        let Self { own, agreed, reports, waited, .. } = self;
        let mut upgrade = Upgrade { agreed: *agreed, own: *own, waited: *waited, behind: Vec::new() };
        if self.wants_more() {
            let others = members.members().filter(|node| *node != me);
            upgrade.behind = others
                .filter_map(|node| match reports.get(&node)? {
                    Report::Runs(version, _) => (!version.covers(*own)).then_some((node, Some(*version))),
                    Report::Silent => Some((node, None)),
                    Report::Awaited(_) => None,
                })
                .collect();
        }
        upgrade
    }

    /// Counts changes of [`upgrade`](Self::upgrade).
    pub(crate) const fn changes(&self) -> u64 {
        self.changes
    }

    /// A member reports its version, and may ask for this one's. Returns whether that is news.
    pub(crate) fn hear(
        &mut self,
        from: NodeId,
        (version, form, asks): (ClusterVersion, u32, bool),
        cx: &mut Context,
    ) -> bool {
        // A member with another version may well have other commands.
        let is_alike = version.machine == self.own.machine;
        if self.forms.hear(cx.now, from, if is_alike { form } else { 0 }) {
            cx.send(from, PeerMessage::PayloadSchema(PayloadSchema::clone(self.forms.own())));
        }
        if asks {
            self.send_version(from, false, cx);
        }
        let before = self.reports.insert(from, Report::Runs(version, cx.now));
        let is_news = !matches!(before, Some(Report::Runs(before, _)) if before == version);
        if is_news {
            self.changes += 1;
            // The others may have reported theirs long ago.
            self.ask_at = cx.now;
        }
        is_news
    }

    /// Sends a member this one's version, and perhaps asks for its own.
    pub(crate) fn send_version(&self, to: NodeId, asks: bool, cx: &mut Context) {
        cx.send(to, PeerMessage::Version { version: self.own, asks, form: self.forms.own_digest() });
    }

    /// Asks a node for the members' addresses. One that has not reported its version may be unable to read that, and is asked for its version
    /// first. Returns whether it has.
    pub(crate) fn ask_for_members(&self, node: NodeId, cx: &mut Context) -> bool {
        let has_sent_version = self.has_sent_version(node);
        if has_sent_version {
            cx.send(node, PeerMessage::MembersWanted);
        } else {
            self.send_version(node, true, cx);
        }
        has_sent_version
    }

    /// Sends a member the form of this one's commands, if it is known.
    pub(crate) fn greet(&self, member: NodeId, cx: &mut Context) {
        if self.forms.own_digest() != 0 {
            self.send_version(member, true, cx);
        }
    }

    /// Sends all members the form of this one's commands, before anything else.
    pub(crate) fn greet_all(&mut self, members: &Membership, cx: &mut Context) {
        let me = cx.identity.node;
        if !self.forms.has_greeted {
            for member in members.members().filter(|member| *member != me) {
                self.forms.has_greeted = true;
                self.greet(member, cx);
            }
        }
    }

    /// Asks the others for their versions. Returns the one to agree on, if all run a later one.
    #[inline]
    pub(crate) fn exchange(
        &mut self,
        members: &Membership,
        is_bootstrapping: bool,
        cx: &mut Context,
    ) -> Option<ClusterVersion> {
        if !self.wants_more() {
            self.look_at = Time::MAX;
            return None; // nearly always
        }
        self.seek_agreement(members, is_bootstrapping, cx)
    }

    #[cold]
    fn seek_agreement(
        &mut self,
        members: &Membership,
        is_bootstrapping: bool,
        cx: &mut Context,
    ) -> Option<ClusterVersion> {
        let (me, patience) = (cx.identity.node, cx.options.election_timeout_max);
        let has_no_peers = is_bootstrapping || !members.contains(me);
        if has_no_peers != self.has_no_peers {
            (self.has_no_peers, self.wants_since, self.waited) = (has_no_peers, None, None);
            self.changes += 1;
        }
        self.wait(cx.now, cx.options.request_deadline);
        if has_no_peers {
            return None;
        }
        let is_due = self.ask_at <= cx.now;
        if is_due {
            let is_awaited = self.reports.values().any(|report| matches!(report, Report::Awaited(_)));
            self.ask_at = cx.now + if is_awaited { cx.options.heartbeat } else { patience };
        }
        self.look_at = self.ask_at.min(self.look_at);
        for node in members.members().filter(|node| is_due && *node != me) {
            self.ask(cx.now, node, patience);
            self.send_version(node, true, cx);
        }
        self.next_agreement(members, cx)
    }

    fn next_agreement(&mut self, members: &Membership, cx: &Context) -> Option<ClusterVersion> {
        let me = cx.identity.node;
        let proposes = match cx.standing.role {
            Role::Leader => true,
            Role::Peer => members.voters().first() == Some(&me),
            _ => false,
        };
        if !proposes || self.agreeing_until > cx.now {
            return None;
        }
        let lowest = self.lowest(members, me, cx.now - cx.options.election_timeout_max)?;
        if self.agreed.covers(lowest) {
            return None;
        }
        self.agreeing_until = cx.now + cx.options.request_deadline;
        Some(self.agreed.highest(lowest))
    }
}
