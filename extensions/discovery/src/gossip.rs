//! [`Gossip`]: spreads what each machine says of itself, and suspects those that fall silent. *Patterns of Distributed Systems*, "Gossip
//! Dissemination".
//!
//! SWIM, in the crate `foca`, detects failures: each machine asks another one after the other, and lets others ask if it gets no
//! answer. Records travel beside that: two machines compare a digest of their [`VersionVector`]s, then the vectors, and send what the
//! other lacks. While nothing changes, a machine sends as much however many others there are.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use foca::{AccumulatingRuntime, Foca, PostcardCodec, State, Timer};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde::{Deserialize, Serialize};

use crate::machine::{Machine, MachineId};
use crate::records::{MACHINES_MAX, Record, Records};
use crate::swim::{Peer, SILENT_MAX, Swim, config};
use crate::version_vector::VersionVector;

/// What machines gossip.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Rumour {
    /// Of SWIM, in its own form.
    Swim(Vec<u8>),
    /// A digest of what the sender would spread. If the other side has another one, it answers with its versions.
    Digest(u32),
    /// What the sender knows. The other side sends what it lacks, and asks in the same way unless it is asked to answer only.
    Versions {
        versions: VersionVector,
        is_answer: bool,
    },
    Records(Vec<Record>),
    /// The receiver, as it was known by then, counts as dead here.
    TakenForDead(Peer),
}

/// How often a machine compares what it knows with another one.
const EXCHANGE_EVERY: Duration = Duration::from_millis(200);
/// Records that travel in one datagram, and in one exchange. The others follow with the next one.
const RECORDS_MAX: usize = 8;
const EXCHANGED_MAX: usize = 8 * RECORDS_MAX;
/// With each exchange a machine announces itself to so many of which it has only heard.
const ANNOUNCED_MAX: usize = 3;
/// That a machine has left is spread for so long after it has fallen silent.
const LEFT_SPREAD_MAX: Duration = Duration::from_secs(60);
/// The record of a machine whose address another one has is kept until those who heard of it last have spread it, and so much longer.
/// A machine that has forgotten it would learn it again, as that of a living one.
const TOMBSTONE_KEPT: Duration = Duration::from_secs(30);
/// A machine that has been silent for so long is forgotten.
pub(crate) const FORGET_AFTER: Duration = Duration::from_secs(3600);

/// Two processes that both reach a quorum supersede each other at most this often.
const SUPERSEDE_EVERY: Duration = Duration::from_secs(2);

pub(crate) struct Gossip {
    swim: Swim,
    timers: BTreeMap<(Duration, u64), Timer<Peer>>,
    timers_set: u64,
    me: Record,
    records: Records,
    /// Since when nothing was heard of some machines.
    silent: BTreeMap<MachineId, Duration>,
    /// The cluster that this machine belongs to or is about to join.
    cluster: Option<u64>,
    /// The highest start of another process with this machine's data, until this machine has superseded it.
    clone_start: Option<u64>,
    /// No clone is superseded before this time.
    supersede_at: Duration,
    /// It has logged that another cluster has its name.
    has_met_other_cluster: bool,
    exchange: Duration,
    rng: StdRng,
    now: Duration,
    outbox: Vec<(SocketAddr, Rumour)>,
}

/// How long a record is passed on after its machine has fallen silent.
const fn spread_for(record: &Record) -> Duration {
    if record.has_left { LEFT_SPREAD_MAX } else { SILENT_MAX }
}

impl Gossip {
    pub(crate) fn new(me: Record, seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let swim = Foca::new(Peer::of(&me), config(), StdRng::seed_from_u64(rng.random()), PostcardCodec);
        let mut records = Records::default();
        records.take(me.clone());
        Self {
            swim,
            timers: BTreeMap::new(),
            timers_set: 0,
            me,
            records,
            silent: BTreeMap::new(),
            cluster: None,
            clone_start: None,
            supersede_at: Duration::ZERO,
            has_met_other_cluster: false,
            exchange: Duration::ZERO,
            rng,
            now: Duration::ZERO,
            outbox: Vec::new(),
        }
    }

    /// This machine, as the others are to know it.
    pub(crate) const fn me(&self) -> &Record {
        &self.me
    }

    /// The identity to which others introduce themselves.
    pub(crate) const fn peer(&self) -> &Peer {
        self.swim.identity()
    }

    /// Changes what this machine says of itself.
    pub(crate) fn say(&mut self, change: impl FnOnce(&mut Record)) {
        let before = self.me.clone();
        change(&mut self.me);
        if self.me != before {
            self.me.version.change = self.me.version.change.saturating_add(1);
            self.records.take(self.me.clone());
        }
    }

    /// From now on the machines of other clusters are ignored.
    pub(crate) const fn set_cluster(&mut self, cluster: Option<u64>) {
        self.cluster = cluster;
    }

    /// Takes a later start than a process with this machine's data, if there is one. The others believe the record with the latest start.
    pub(crate) fn supersede_clone(&mut self) {
        let Some(start) = self.clone_start.take_if(|_| self.now >= self.supersede_at) else { return };
        self.supersede_at = self.now + SUPERSEDE_EVERY;
        self.say(|me| me.version.start = start.saturating_add(1));
        let peer = Peer::of(&self.me);
        self.of_swim(|swim, runtime| swim.change_identity(peer, runtime));
        self.broadcast();
    }

    /// Where a machine receives datagrams.
    pub(crate) fn endpoint(&self, machine: MachineId) -> Option<SocketAddr> {
        self.records.get(machine).map(|record| record.endpoint)
    }

    /// Introduces this machine to one that was found at a seed.
    pub(crate) fn meet(&mut self, now: Duration, peer: Peer, record: Record) {
        self.now = now;
        self.take(vec![record]);
        if !self.is_alive(peer.machine) && peer.machine != self.me.machine {
            self.of_swim(|swim, runtime| swim.announce(peer, runtime));
        }
    }

    /// When [`advance`](Self::advance) is to be called next.
    pub(crate) fn wakes_at(&self) -> Duration {
        self.timers.keys().next().map_or(self.exchange, |(at, _)| self.exchange.min(*at))
    }

    pub(crate) fn advance(&mut self, now: Duration) {
        self.now = now;
        while self.timers.first_key_value().is_some_and(|((at, _), _)| *at <= now) {
            let Some((_, timer)) = self.timers.pop_first() else { break };
            self.of_swim(|swim, runtime| swim.handle_timer(timer, runtime));
        }
        if now >= self.exchange {
            self.exchange = now + EXCHANGE_EVERY;
            self.look_after_the_silent();
            let others: Vec<SocketAddr> =
                self.swim.iter_members().map(|member| member.id().endpoint).collect();
            if !others.is_empty() {
                let with = others[self.rng.random_range(0..others.len())];
                self.outbox.push((with, Rumour::Digest(self.digest())));
            }
        }
    }

    /// Forgets machines that are long gone or whose address another one has, and announces this one to those that it has just heard of.
    fn look_after_the_silent(&mut self) {
        let now = self.now;
        let is_succeeded = |old: &Record| {
            self.silence(old.machine) >= 2 * spread_for(old) + TOMBSTONE_KEPT
                && self
                    .records
                    .iter()
                    .any(|it| it.address == old.address && !self.silent.contains_key(&it.machine))
        };
        let is_gone = |machine: &MachineId| {
            self.silence(*machine) >= FORGET_AFTER || self.records.get(*machine).is_some_and(is_succeeded)
        };
        for machine in self.silent.keys().copied().filter(is_gone).collect::<Vec<_>>() {
            self.silent.remove(&machine);
            self.records.forget(machine);
        }
        let unmet = self.silent.iter().filter(|(_, since)| now < **since + SILENT_MAX);
        let unmet = unmet.filter_map(|(machine, _)| self.records.get(*machine)).map(Peer::of);
        let mut unmet: Vec<Peer> = unmet.collect();
        for _ in 0..ANNOUNCED_MAX.min(unmet.len()) {
            let peer = unmet.swap_remove(self.rng.random_range(0..unmet.len()));
            self.of_swim(|swim, runtime| swim.announce(peer, runtime));
        }
    }

    fn silence(&self, machine: MachineId) -> Duration {
        self.silent.get(&machine).map_or(Duration::ZERO, |since| self.now.saturating_sub(*since))
    }

    /// Records of the dead are not passed on, or a machine that has forgotten one would learn it again.
    fn spreads(&self, record: &Record) -> bool {
        self.silence(record.machine) < spread_for(record)
    }

    fn digest(&self) -> u32 {
        let spread = self.records.iter().filter(|record| self.spreads(record));
        spread.map(|record| (record.machine, record.version)).collect::<VersionVector>().digest()
    }

    fn versions(&self, is_answer: bool) -> Rumour {
        Rumour::Versions { versions: self.records.versions(), is_answer }
    }

    pub(crate) fn receive(&mut self, now: Duration, from: SocketAddr, rumour: Rumour) {
        self.now = now;
        match rumour {
            Rumour::Swim(bytes) => {
                self.of_swim(|swim, runtime| swim.handle_data(&bytes, runtime));
                self.tell_if_dead(from);
            }
            Rumour::TakenForDead(peer) => {
                if *self.peer() == peer
                    && let Some(renewed) = foca::Identity::renew(&peer)
                {
                    self.of_swim(|swim, runtime| swim.change_identity(renewed, runtime));
                }
            }
            Rumour::Digest(digest) => {
                if digest != self.digest() {
                    self.outbox.push((from, self.versions(false)));
                }
            }
            Rumour::Versions { versions, is_answer } => {
                let newer = self.records.newer_than(&versions).filter(|record| self.spreads(record));
                let newer: Vec<Record> = newer.take(EXCHANGED_MAX).cloned().collect();
                self.outbox
                    .extend(newer.chunks(RECORDS_MAX).map(|some| (from, Rumour::Records(some.to_vec()))));
                let lacks_nothing = matches!(
                    self.records.versions().partial_cmp(&versions),
                    Some(Ordering::Equal | Ordering::Greater)
                );
                if !is_answer && !lacks_nothing {
                    self.outbox.push((from, self.versions(true)));
                }
            }
            Rumour::Records(records) => self.take(records),
        }
    }

    fn take(&mut self, records: Vec<Record>) {
        for record in records {
            if record.machine == self.me.machine {
                // An earlier start of this machine, or a copy of its data that runs elsewhere.
                let (start, me) = (record.version.start, &self.me);
                if start >= me.version.start
                    && record.started_at != me.started_at
                    && Some(start) > self.clone_start
                {
                    self.clone_start = Some(start);
                    tracing::warn!(
                        "the machines at {} and {} have run on copies of one disk; stop the machine that the members refuse, and delete its data",
                        me.address,
                        record.address
                    );
                }
            } else {
                if self.is_foreign(&record) && !std::mem::replace(&mut self.has_met_other_cluster, true) {
                    tracing::error!(
                        "the machine at {} belongs to a second cluster of this name: stop the machines of the newer one, and remove their data",
                        record.address
                    );
                }
                let machine = record.machine;
                let is_unmet = self.records.get(machine).is_none() && !self.is_alive(machine);
                if self.records.take(record) && is_unmet {
                    self.fell_silent(machine, self.now);
                }
            }
        }
    }

    fn is_foreign(&self, record: &Record) -> bool {
        record.cluster.zip(self.cluster).is_some_and(|(theirs, ours)| theirs != ours)
    }

    fn fell_silent(&mut self, machine: MachineId, since: Duration) {
        if self.silent.len() >= 2 * MACHINES_MAX {
            self.silent.retain(|machine, _| self.records.get(*machine).is_some());
        }
        self.silent.entry(machine).or_insert(since);
    }

    /// Calls SWIM, and keeps what it wants to have done.
    fn of_swim(
        &mut self,
        call: impl FnOnce(&mut Swim, &mut AccumulatingRuntime<Peer>) -> Result<(), foca::Error>,
    ) {
        let mut runtime = AccumulatingRuntime::new();
        if let Err(error) = call(&mut self.swim, &mut runtime) {
            tracing::debug!("gossip: {error}");
        }
        while let Some((to, bytes)) = runtime.to_send() {
            self.outbox.push((to.endpoint, Rumour::Swim(bytes.to_vec())));
        }
        while let Some((after, timer)) = runtime.to_schedule() {
            self.timers_set += 1;
            self.timers.insert((self.now + after, self.timers_set), timer);
        }
        while let Some(notice) = runtime.to_notify() {
            match notice {
                foca::OwnedNotification::MemberDown(peer) => {
                    self.fell_silent(peer.machine, self.now.saturating_sub(SILENT_MAX));
                }
                foca::OwnedNotification::MemberUp(peer) => {
                    self.silent.remove(&peer.machine);
                }
                _ => {}
            }
        }
    }

    /// Sends this machine's record to all others at once, because its process may end before an exchange.
    pub(crate) fn broadcast(&mut self) {
        let others = self.swim.iter_members().map(|member| member.id().endpoint);
        self.outbox.extend(others.map(|to| (to, Rumour::Records(vec![self.me.clone()]))));
    }

    /// A machine that counts as dead has sent from there. SWIM ignores it until it takes a new incarnation, so it has to learn that.
    fn tell_if_dead(&mut self, endpoint: SocketAddr) {
        let known = || self.swim.iter_membership_state().filter(|member| member.id().endpoint == endpoint);
        // Other machines may have been there before it. It knows which one it is.
        if known().all(|member| member.state() == State::Down) {
            self.outbox.extend(known().map(|member| (endpoint, Rumour::TakenForDead(member.id().clone()))));
        }
    }

    fn is_alive(&self, machine: MachineId) -> bool {
        self.swim.iter_members().any(|member| member.id().machine == machine && member.state() != State::Down)
    }

    /// What there is to send.
    pub(crate) fn take_outbox(&mut self) -> Vec<(SocketAddr, Rumour)> {
        std::mem::take(&mut self.outbox)
    }

    fn suspicion(&self, of: &Record) -> Option<Duration> {
        Some(self.silence(of.machine)).filter(|silence| *silence >= SILENT_MAX && !of.has_left)
    }

    /// The machines that are suspected.
    #[cfg(test)]
    pub(crate) fn suspects(&self) -> impl Iterator<Item = MachineId> {
        let silent = self.silent.keys().filter_map(|machine| self.records.get(*machine));
        silent.filter(|record| self.suspicion(record).is_some()).map(|record| record.machine)
    }

    /// All machines that were heard of, this one included, but for those of another cluster.
    pub(crate) fn machines(&self) -> Vec<Machine> {
        let machine = |record: &Record| Machine {
            id: record.machine,
            address: record.address.clone(),
            node: record.node.map(Into::into),
            suspected_for: self.suspicion(record),
            has_left: record.has_left,
            endpoint: record.endpoint,
            started_at: record.started_at,
            cluster: record.cluster,
        };
        self.records.iter().filter(|record| !self.is_foreign(record)).map(machine).collect()
    }
}
