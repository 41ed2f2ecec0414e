//! [`AddressRecords`]: how the addresses that members were started with get into the log.
//!
//! An operator gives the addresses of members that are added or moved. Those of the initial members were given to each member at its start;
//! after all machines have moved, that may be true of all. What the log records is known to all members, also to those that are given
//! nothing. So the leader records an address if the member reports it itself and is reached there at that moment. The leader's own must be
//! reported by another member. Members of the first release get nothing new: while one of them votes, nothing is recorded.
//!
//! An operator's announcement counts for more than where a member happens to be: a move may be announced first, and the member restarted
//! any number of times before it moves. Until then the log keeps the former address ([`Membership::moves_from`]), and it is no news that
//! the member is still there.

use std::collections::BTreeMap;
use std::time::Duration;

use consensus_api::{Generation, Membership, NodeId, Time};

use crate::message::admin_request::{AdminOutcome, check_addresses};
use crate::replica::context::Context;
use crate::replica::members::Members;
use crate::replica::members::transport_peers::TransportPeers;

#[derive(Debug)]
pub(crate) struct AddressRecords {
    /// This node's.
    pub(crate) own: Option<String>,
    /// What members have reported since they became reachable.
    reports: BTreeMap<NodeId, AddressReport>,
    /// Since when members have been asked for their version without an answer. Those of the first release never answer.
    unanswered: BTreeMap<NodeId, Time>,
    /// Addresses that an operator has announced, as long as the log cannot record moves.
    announced: BTreeMap<NodeId, String>,
    /// The generation that this node leads; zero while it leads none.
    generation: Generation,
    /// An entry with addresses is under way.
    is_writing: bool,
    /// Leadership is handed over after that entry.
    hands_over: bool,
    ask_at: Time,
    /// Timeout for an answer. It grows each time, because some never come.
    wait: Duration,
    /// The next deadline.
    look_at: Time,
}

#[derive(Debug)]
struct AddressReport {
    /// Its own address.
    own: Option<String>,
    /// The address at which it finds this node.
    finds_us_at: Option<String>,
}

impl AddressRecords {
    pub(crate) const fn new() -> Self {
        Self {
            own: None,
            reports: BTreeMap::new(),
            unanswered: BTreeMap::new(),
            announced: BTreeMap::new(),
            generation: Generation::ZERO,
            is_writing: false,
            hands_over: false,
            ask_at: Time::ZERO,
            wait: Duration::ZERO,
            look_at: Time::MAX,
        }
    }

    pub(crate) const fn next_deadline(&self) -> Time {
        self.look_at
    }

    /// Whether it has taken note of who leads, and no handover waits for it.
    pub(crate) fn is_steady(&self, cx: &Context) -> bool {
        self.generation == if cx.leads() { cx.standing.generation } else { Generation::ZERO }
            && !self.hands_over
    }

    /// The members or their addresses have changed.
    pub(crate) fn look_again(&mut self, now: Time) {
        self.reports.clear();
        self.ask_anew(now);
    }

    /// A member became unreachable: when it is back it may report something else.
    pub(crate) fn lose(&mut self, peer: NodeId) {
        self.reports.remove(&peer);
    }

    /// A member has reported its version.
    pub(crate) fn version_received(&mut self, peer: NodeId) {
        self.unanswered.remove(&peer);
    }

    /// Asks at once, because something has changed.
    fn ask_anew(&mut self, now: Time) {
        if self.generation != Generation::ZERO {
            (self.ask_at, self.wait, self.look_at) = (now, Duration::ZERO, now);
        }
    }

    /// Whether leadership cannot be handed over yet, because an entry with addresses is under way. The handover then follows by itself.
    pub(crate) const fn delays_handing_over(&mut self) -> bool {
        self.hands_over = self.is_writing;
        self.hands_over
    }

    /// A member reports its own address and those of others, this node's among them.
    pub(crate) fn hear(&mut self, from: NodeId, me: NodeId, members: &Membership) {
        if self.generation != Generation::ZERO && members.contains(me) {
            let address = |node| members.address(node).map(str::to_owned);
            self.reports.insert(from, AddressReport { own: address(from), finds_us_at: address(me) });
            self.look_at = Time::ZERO;
        }
    }
}

impl AddressRecords {
    /// Takes note of whether this node leads, and whether connections have changed.
    pub(crate) fn follow(&mut self, now: Time, leads: Option<Generation>, has_news: bool) {
        let generation = leads.unwrap_or_default();
        if self.generation != generation {
            (self.generation, self.look_at, self.is_writing) = (generation, Time::MAX, false);
            self.look_again(now);
        }
        if has_news {
            self.ask_anew(now);
        }
    }

    /// Whether leadership is handed over now: it was to be, and the entry with addresses has its outcome.
    pub(crate) const fn resumes_handing_over(&mut self) -> bool {
        let does = self.hands_over && !self.is_writing;
        self.hands_over &= !does;
        does
    }

    /// The entry with addresses has its outcome.
    pub(crate) fn recorded(&mut self, outcome: &AdminOutcome, cx: &Context) {
        let timing = cx.options.timing();
        self.is_writing = false;
        if self.generation != Generation::ZERO {
            self.look_at = match outcome {
                AdminOutcome::Done => cx.now,
                AdminOutcome::NotTaken => cx.now + timing.heartbeat,
                AdminOutcome::Refused(_) | AdminOutcome::Unknown => cx.now + timing.election_timeout_max,
            };
        }
    }
}

impl<O> Members<O> {
    /// The members with addresses that the log lacks or has wrong, if this node is to record them now.
    pub(crate) fn addresses_to_record(
        &mut self,
        in_force: &Membership,
        cx: &mut Context,
    ) -> Option<Membership> {
        let records = &mut self.peers.records;
        if cx.now < records.look_at {
            return None; // nearly always
        }
        records.look_at = Time::MAX;
        // During a change of members this waits until that is over.
        if records.is_writing || self.ask_for_addresses(in_force, cx) || in_force.is_joint() {
            return None;
        }
        let new = in_force.members().filter_map(|node| Some((node, self.new_address(node, in_force, cx)?)));
        let new: Vec<(NodeId, &str)> = new.collect();
        let described = described(in_force, &new)?;
        let gives_way = self.admin.is_busy();
        let records = &mut self.peers.records;
        if gives_way {
            records.look_at = cx.now + cx.options.heartbeat;
            return None;
        }
        records.is_writing = true;
        Some(described)
    }

    /// Asks members for what is missing. Returns whether to wait for an answer: not for long, because some never come.
    fn ask_for_addresses(&mut self, in_force: &Membership, cx: &mut Context) -> bool {
        let (me, patience) = (cx.identity.node, cx.options.election_timeout_max);
        let (discovery, versions, records) = (&self.peers.discovery, &self.versions, &mut self.peers.records);
        let is_own_open = records.own.is_some()
            && (in_force.address(me) != records.own.as_deref() || in_force.moves_from(me).is_some());
        let is_open = |peer: &NodeId| {
            !versions.has_sent_version(*peer)
                || !records.reports.contains_key(peer)
                    && (is_own_open || in_force.address(*peer) != discovery.found(*peer))
        };
        let open: Vec<NodeId> =
            discovery.reached().filter(|peer| in_force.contains(*peer)).filter(is_open).collect();
        if open.is_empty() {
            return false;
        }
        let is_due = records.ask_at <= cx.now;
        if is_due {
            records.wait = (records.wait * 2).clamp(patience, patience * 32);
            records.ask_at = cx.now + records.wait;
            for peer in &open {
                if !versions.ask_for_members(*peer, cx) {
                    records.unanswered.entry(*peer).or_insert(cx.now);
                }
            }
        }
        records.look_at = records.ask_at;
        records.wait <= patience && open.iter().any(|peer| in_force.is_voter(*peer))
    }

    /// The address of a member, if the log does not have it yet.
    fn new_address(&self, node: NodeId, in_force: &Membership, cx: &Context) -> Option<&str> {
        let (me, records) = (cx.identity.node, &self.peers.records);
        let found = if node == me {
            let own = records.own.as_deref();
            own.filter(|_| records.reports.values().any(|report| report.finds_us_at.as_deref() == own))
        } else {
            self.peers.discovery.found(node)
        };
        let (found, former) = (found?, in_force.moves_from(node));
        if in_force.address(node) == Some(found) {
            return former.map(|_| found); // it has moved, as was announced
        }
        let says = node == me || records.reports.get(&node)?.own.as_deref() == Some(found);
        let is_announced =
            records.announced.get(&node).is_some_and(|to| in_force.address(node) == Some(to.as_str()));
        let is_still_there =
            is_announced || former.is_some_and(|former| former.is_empty() || former == found);
        let has_sent_version = |voter: &NodeId| *voter == me || self.versions.has_sent_version(*voter);
        (says && !is_still_there && in_force.voters().iter().all(has_sent_version)).then_some(found)
    }
}

impl TransportPeers {
    /// The members that an operator asks for, with the former addresses of those that are to move.
    pub(crate) fn with_moves(&mut self, target: Membership, before: &Membership, cx: &Context) -> Membership {
        if !self.discovery.has_addresses() {
            return target;
        }
        let (records, patience) = (&mut self.records, cx.options.election_timeout_max);
        let is_old = |(peer, since): (&NodeId, &Time)| before.contains(*peer) && *since + patience <= cx.now;
        // Members of the first release would dial a member in vain until it has moved.
        if records.unanswered.iter().any(is_old) {
            let new = target.members().filter(|node| target.address(*node) != before.address(*node));
            records.announced.extend(new.filter_map(|node| Some((node, target.address(node)?.to_owned()))));
            return target;
        }
        let stay: Vec<NodeId> = target.members().filter(|node| before.contains(*node)).collect();
        stay.into_iter().fold(target, |target, node| {
            let Some(to) = target.address(node) else { return target };
            let former = match before.address(node) {
                Some(address) if address == to => before.moves_from(node),
                _ => Some(self.current_address(node, before, cx)).filter(|former| *former != to),
            };
            let described = match former {
                Some(former) => target.clone().with_move(node, to, former),
                None => target.clone().with_address(node, to),
            };
            described.unwrap_or(target)
        })
    }

    /// The current address of a member that is about to leave the one in the log; empty if unknown.
    fn current_address<'a>(&'a self, node: NodeId, logged: &'a Membership, cx: &Context) -> &'a str {
        let own = self.records.own.as_deref().filter(|_| node == cx.identity.node);
        let found = own.or_else(|| self.discovery.found(node));
        found.or_else(|| logged.moves_from(node)).or_else(|| logged.address(node)).unwrap_or_default()
    }
}

/// These members with the new addresses; `None` if nothing changes. An address that another member has is left out.
fn described(members: &Membership, new: &[(NodeId, &str)]) -> Option<Membership> {
    let set =
        |to: &Membership, (node, address): &(NodeId, &str)| to.clone().with_address(*node, address).ok();
    let all = new.iter().try_fold(members.clone(), |described, one| set(&described, one));
    // Members may have swapped addresses.
    let all = all.filter(|all| check_addresses(all, members).is_ok());
    let each = || {
        new.iter().fold(members.clone(), |described, one| {
            let next = set(&described, one).filter(|next| check_addresses(next, &described).is_ok());
            next.unwrap_or(described)
        })
    };
    Some(all.unwrap_or_else(each)).filter(|described| described != members)
}
