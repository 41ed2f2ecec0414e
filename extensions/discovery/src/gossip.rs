//! [`Gossip`]: disseminates each machine's [`Record`] and detects failed machines. *Patterns of
//! Distributed Systems*, "Gossip Dissemination".
//!
//! Failure detection uses SWIM, from the crate `foca`: each machine probes the other machines
//! round-robin, and falls back to indirect probes. Records spread by anti-entropy: two machines
//! compare digests of their [`VersionVector`]s, then the vectors, and then send the missing
//! records. While nothing changes, the traffic per machine is independent of the number of
//! machines.
//!
//! A machine's profile holds its settings, and is sent directly instead of being relayed. A *clone*
//! is a second process that runs on a copy of a machine's data, and so has the same machine ID.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use foca::{AccumulatingRuntime, Foca, PostcardCodec, State, Timer};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde::{Deserialize, Serialize};

use crate::machine::{Machine, MachineId};
use crate::profile::{Profile, ProfileMessage, VersionedProfile};
use crate::records::{MACHINES_MAX, Record, Records};
use crate::swim::{Peer, SUSPICION_TIMEOUT, Swim, config};
use crate::version_vector::VersionVector;

/// A gossip message.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename = "Rumour")]
pub(crate) enum GossipMessage {
    /// A SWIM message in foca's encoding.
    Swim(Vec<u8>),
    /// A digest of the versions of the records that the sender disseminates. A receiver with a
    /// different digest responds with `Versions`. A message with a profile only carries that
    /// profile.
    Digest(
        u32,
        #[serde(with = "crate::format::appended")] Option<ProfileMessage>,
    ),
    /// The sender's version vector. The receiver sends the records that the sender lacks. Unless
    /// `is_response` is set, a receiver that lacks records also responds with its own vector.
    Versions {
        versions: VersionVector,
        #[serde(rename = "is_answer")]
        is_response: bool,
    },
    Records(Vec<Record>),
    /// Notifies the receiver that the sender has marked this incarnation of the receiver as dead.
    TakenForDead(Peer),
}

/// Interval between anti-entropy exchanges with a random machine.
const EXCHANGE_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum number of records per datagram.
const RECORDS_MAX: usize = 8;
/// Maximum number of records per exchange. Remaining records follow in later exchanges.
const EXCHANGED_MAX: usize = 8 * RECORDS_MAX;
/// Maximum number of SWIM announcements per exchange, to machines that are known only by their
/// records.
const ANNOUNCED_MAX: usize = 3;
/// Maximum number of profile requests per exchange.
const PROFILE_REQUESTS_MAX: usize = 3;
/// Time for which the record of a machine that has left is still disseminated after the machine
/// falls silent.
const LEFT_SPREAD_MAX: Duration = Duration::from_secs(60);
/// Extra time for which the record of a dead machine with a reused address is kept, after all
/// machines have stopped disseminating it. A machine that dropped the record too early would
/// receive it again and treat the dead machine as alive.
const TOMBSTONE_RETENTION: Duration = Duration::from_secs(30);
/// Duration of silence after which a machine's record is dropped.
pub(crate) const FORGET_AFTER: Duration = Duration::from_secs(3600);

/// Minimum interval at which two processes with the same data that both reach a quorum supersede
/// each other.
const SUPERSEDE_INTERVAL: Duration = Duration::from_secs(2);

/// The failure detector and record store of a single machine. Does no I/O.
pub(crate) struct Gossip {
    swim: Swim,
    /// SWIM's pending timers, by due time and sequence number.
    timers: BTreeMap<(Duration, u64), Timer<Peer>>,
    /// The sequence number of the last timer. It tells apart timers with the same due time.
    timers_set: u64,
    me: Record,
    profile: Arc<Profile>,
    records: Records,
    /// The profiles of the other machines that have a record.
    profiles: BTreeMap<MachineId, VersionedProfile>,
    /// For each machine that SWIM does not report as alive, the time since which it has been
    /// silent.
    silent: BTreeMap<MachineId, Duration>,
    /// The ID of the cluster that this machine belongs to or is about to join.
    cluster: Option<u64>,
    /// The highest start counter of another process with this machine's data. Cleared when this
    /// machine supersedes the clone.
    clone_start: Option<u64>,
    /// No clone is superseded before this time.
    supersede_at: Duration,
    /// The time of the next anti-entropy exchange.
    exchange_at: Duration,
    rng: StdRng,
    now: Duration,
    outbox: Vec<(SocketAddr, GossipMessage)>,
}

/// Returns the time for which `record` is still disseminated after its machine falls silent.
const fn dissemination_time(record: &Record) -> Duration {
    if record.has_left {
        LEFT_SPREAD_MAX
    } else {
        SUSPICION_TIMEOUT
    }
}

impl Gossip {
    pub(crate) fn new(me: Record, profile: Profile, seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let swim = Foca::new(
            Peer::of(&me),
            config(),
            StdRng::seed_from_u64(rng.random()),
            PostcardCodec,
        );
        let mut records = Records::default();
        records.merge(me.clone());
        Self {
            swim,
            timers: BTreeMap::new(),
            timers_set: 0,
            me,
            profile: Arc::new(profile),
            records,
            profiles: BTreeMap::new(),
            silent: BTreeMap::new(),
            cluster: None,
            clone_start: None,
            supersede_at: Duration::ZERO,
            exchange_at: Duration::ZERO,
            rng,
            now: Duration::ZERO,
            outbox: Vec::new(),
        }
    }

    /// Returns this machine's record.
    pub(crate) const fn me(&self) -> &Record {
        &self.me
    }

    /// Returns this machine's SWIM identity.
    pub(crate) const fn peer(&self) -> &Peer {
        self.swim.identity()
    }

    /// Applies `change` to this machine's record, and increments the record's version if the record
    /// changed.
    pub(crate) fn update_own_record(&mut self, change: impl FnOnce(&mut Record)) {
        let before = self.me.clone();
        change(&mut self.me);
        if self.me != before {
            self.me.version.change = self.me.version.change.saturating_add(1);
            self.records.merge(self.me.clone());
        }
    }

    /// Returns this machine's profile.
    pub(crate) fn profile(&self) -> &Profile {
        &self.profile
    }

    /// Applies `change` to this machine's profile. A new version of the record makes the other
    /// machines request a changed profile.
    pub(crate) fn update_profile(&mut self, change: impl FnOnce(&mut Profile)) {
        let before = self.profile.clone();
        change(Arc::make_mut(&mut self.profile));
        if self.profile != before {
            self.me.version.change = self.me.version.change.saturating_add(1);
            self.records.merge(self.me.clone());
        }
    }

    /// Sends this machine's profile to all machines immediately, because the process may exit
    /// before they request it.
    pub(crate) fn broadcast_profile(&mut self) {
        let message = self.profile_message(false);
        self.outbox.extend(
            self.swim
                .iter_members()
                .map(|member| (member.id().endpoint, message.clone())),
        );
    }

    fn profile_message(&self, is_request: bool) -> GossipMessage {
        let machine = self.me.machine;
        let version = self.me.version;
        let profile = Profile::clone(&self.profile);
        GossipMessage::Digest(
            self.digest(),
            Some(ProfileMessage {
                machine,
                version,
                is_request,
                profile,
            }),
        )
    }

    /// Requests some of the profiles that are older than their machines' records.
    fn request_profiles(&mut self) {
        let is_outdated = |record: &&Record| {
            record.machine != self.me.machine
                && !self.silent.contains_key(&record.machine)
                && self
                    .profiles
                    .get(&record.machine)
                    .is_none_or(|known| known.version < record.version)
        };
        let mut outdated: Vec<SocketAddr> = self
            .records
            .iter()
            .filter(is_outdated)
            .map(|it| it.endpoint)
            .collect();
        for _ in 0..PROFILE_REQUESTS_MAX.min(outdated.len()) {
            let to = outdated.swap_remove(self.rng.random_range(0..outdated.len()));
            self.outbox.push((to, self.profile_message(true)));
        }
    }

    fn receive_profile(&mut self, from: SocketAddr, message: ProfileMessage) {
        let ProfileMessage {
            machine,
            version,
            is_request,
            profile,
        } = message;
        if self.records.get(machine).is_some()
            && self
                .profiles
                .get(&machine)
                .is_none_or(|known| known.version < version)
        {
            let profile = Arc::new(profile);
            self.profiles
                .insert(machine, VersionedProfile { version, profile });
        }
        if is_request {
            self.outbox.push((from, self.profile_message(false)));
        }
    }

    /// Returns the profile of the process that has published `record`.
    fn profile_of(&self, record: &Record) -> Option<Arc<Profile>> {
        if record.machine == self.me.machine {
            return Some(self.profile.clone());
        }
        let VersionedProfile { version, profile } = self.profiles.get(&record.machine)?;
        (version.start == record.version.start).then(|| profile.clone())
    }

    /// Sets the cluster ID. Machines of other clusters are ignored afterwards.
    pub(crate) const fn set_cluster(&mut self, cluster: Option<u64>) {
        self.cluster = cluster;
    }

    /// Raises this machine's start counter above that of a clone, if any. Other machines keep the
    /// record with the highest start counter.
    pub(crate) fn supersede_clone(&mut self) {
        if self.now < self.supersede_at {
            return;
        }
        let Some(start) = self.clone_start.take() else {
            return;
        };
        self.supersede_at = self.now + SUPERSEDE_INTERVAL;
        self.restart_after(start);
    }

    /// Publishes a new UDP address of this machine, as a restart at that address would.
    pub(crate) fn set_endpoint(&mut self, endpoint: SocketAddr) {
        if self.me.endpoint != endpoint {
            self.me.endpoint = endpoint;
            self.restart_after(self.me.version.start);
        }
    }

    /// Takes a record and a SWIM identity that replace those with the start counter `start`.
    fn restart_after(&mut self, start: u64) {
        self.update_own_record(|me| me.version.start = start.saturating_add(1));
        let peer = Peer::of(&self.me);
        self.with_swim(|swim, runtime| swim.change_identity(peer, runtime));
        self.broadcast();
    }

    /// Returns the UDP address of `machine`.
    pub(crate) fn endpoint(&self, machine: MachineId) -> Option<SocketAddr> {
        self.records.get(machine).map(|record| record.endpoint)
    }

    /// Stores the record from a `Hello` or `Here` message, and announces this machine to its sender
    /// through SWIM.
    pub(crate) fn add_peer(&mut self, now: Duration, peer: Peer, record: Record) {
        self.now = now;
        self.merge_records(vec![record]);
        if !self.is_alive(peer.machine) && peer.machine != self.me.machine {
            self.with_swim(|swim, runtime| swim.announce(peer, runtime));
        }
    }

    /// Returns the time at which [`advance`](Self::advance) must be called next.
    pub(crate) fn wakes_at(&self) -> Duration {
        match self.timers.keys().next() {
            Some((due, _)) => self.exchange_at.min(*due),
            None => self.exchange_at,
        }
    }

    /// Fires SWIM's due timers, and starts an anti-entropy exchange if one is due.
    pub(crate) fn advance(&mut self, now: Duration) {
        self.now = now;
        while self
            .timers
            .first_key_value()
            .is_some_and(|((at, _), _)| *at <= now)
        {
            let Some((_, timer)) = self.timers.pop_first() else {
                break;
            };
            self.with_swim(|swim, runtime| swim.handle_timer(timer, runtime));
        }
        if now >= self.exchange_at {
            self.exchange_at = now + EXCHANGE_INTERVAL;
            self.handle_silent_machines();
            self.request_profiles();
            let others: Vec<SocketAddr> = self
                .swim
                .iter_members()
                .map(|member| member.id().endpoint)
                .collect();
            if !others.is_empty() {
                let partner = others[self.rng.random_range(0..others.len())];
                self.outbox
                    .push((partner, GossipMessage::Digest(self.digest(), None)));
            }
        }
    }

    /// Drops machines that have long been silent or whose address was reused, and announces this
    /// machine to newly learned machines.
    fn handle_silent_machines(&mut self) {
        let now = self.now;
        let is_replaced = |old: &Record| {
            self.silence(old.machine) >= 2 * dissemination_time(old) + TOMBSTONE_RETENTION
                && self
                    .records
                    .iter()
                    .any(|it| it.address == old.address && !self.silent.contains_key(&it.machine))
        };
        let is_gone = |machine: &MachineId| {
            self.silence(*machine) >= FORGET_AFTER
                || self.records.get(*machine).is_some_and(is_replaced)
        };
        for machine in self
            .silent
            .keys()
            .copied()
            .filter(is_gone)
            .collect::<Vec<_>>()
        {
            self.silent.remove(&machine);
            self.records.remove(machine);
            self.profiles.remove(&machine);
        }
        let unannounced = self
            .silent
            .iter()
            .filter(|(_, since)| now < **since + SUSPICION_TIMEOUT);
        let unannounced = unannounced
            .filter_map(|(machine, _)| self.records.get(*machine))
            .map(Peer::of);
        let mut unannounced: Vec<Peer> = unannounced.collect();
        for _ in 0..ANNOUNCED_MAX.min(unannounced.len()) {
            let peer = unannounced.swap_remove(self.rng.random_range(0..unannounced.len()));
            self.with_swim(|swim, runtime| swim.announce(peer, runtime));
        }
    }

    /// Returns the time for which `machine` has been silent. Zero if SWIM reports it as alive.
    fn silence(&self, machine: MachineId) -> Duration {
        self.silent
            .get(&machine)
            .map_or(Duration::ZERO, |since| self.now.saturating_sub(*since))
    }

    /// Returns true if `record` is still disseminated. Records of dead machines are not, because a
    /// machine that dropped them would relearn them.
    fn is_disseminated(&self, record: &Record) -> bool {
        self.silence(record.machine) < dissemination_time(record)
    }

    fn digest(&self) -> u32 {
        let spread = self
            .records
            .iter()
            .filter(|record| self.is_disseminated(record));
        spread
            .map(|record| (record.machine, record.version))
            .collect::<VersionVector>()
            .digest()
    }

    fn versions(&self, is_response: bool) -> GossipMessage {
        GossipMessage::Versions {
            versions: self.records.versions(),
            is_response,
        }
    }

    pub(crate) fn receive(&mut self, now: Duration, from: SocketAddr, message: GossipMessage) {
        self.now = now;
        match message {
            GossipMessage::Swim(bytes) => {
                self.with_swim(|swim, runtime| swim.handle_data(&bytes, runtime));
                self.notify_if_dead(from);
            }
            GossipMessage::TakenForDead(peer) => {
                if *self.peer() == peer
                    && let Some(renewed) = foca::Identity::renew(&peer)
                {
                    self.with_swim(|swim, runtime| swim.change_identity(renewed, runtime));
                }
            }
            GossipMessage::Digest(_, Some(message)) => {
                self.receive_profile(from, message);
            }
            GossipMessage::Digest(digest, None) => {
                if digest != self.digest() {
                    self.outbox.push((from, self.versions(false)));
                }
            }
            GossipMessage::Versions {
                versions,
                is_response,
            } => {
                let newer = self
                    .records
                    .newer_than(&versions)
                    .filter(|record| self.is_disseminated(record));
                let newer: Vec<Record> = newer.take(EXCHANGED_MAX).cloned().collect();
                self.outbox.extend(
                    newer
                        .chunks(RECORDS_MAX)
                        .map(|some| (from, GossipMessage::Records(some.to_vec()))),
                );
                let lacks_nothing = matches!(
                    self.records.versions().partial_cmp(&versions),
                    Some(Ordering::Equal | Ordering::Greater)
                );
                if !is_response && !lacks_nothing {
                    self.outbox.push((from, self.versions(true)));
                }
            }
            GossipMessage::Records(records) => self.merge_records(records),
        }
    }

    fn merge_records(&mut self, records: Vec<Record>) {
        for record in records {
            if record.machine == self.me.machine {
                // The record is from an earlier start of this machine, or from a clone of its data
                // that runs elsewhere.
                let start = record.version.start;
                let me = &self.me;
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
                let machine = record.machine;
                let is_new_machine = self.records.get(machine).is_none() && !self.is_alive(machine);
                if self.records.merge(record) && is_new_machine {
                    self.mark_silent(machine, self.now);
                }
            }
        }
    }

    /// Returns true if `machine` is known to belong to another cluster with the same name.
    pub(crate) fn is_foreign_machine(&self, machine: MachineId) -> bool {
        self.records
            .get(machine)
            .is_some_and(|record| self.is_foreign(record))
    }

    fn is_foreign(&self, record: &Record) -> bool {
        record
            .cluster
            .zip(self.cluster)
            .is_some_and(|(their_cluster, our_cluster)| their_cluster != our_cluster)
    }

    fn mark_silent(&mut self, machine: MachineId, since: Duration) {
        if self.silent.len() >= 2 * MACHINES_MAX {
            self.silent
                .retain(|machine, _| self.records.get(*machine).is_some());
        }
        self.silent.entry(machine).or_insert(since);
    }

    /// Runs `call` on the SWIM state, and collects the resulting messages, timers and
    /// notifications.
    fn with_swim(
        &mut self,
        call: impl FnOnce(&mut Swim, &mut AccumulatingRuntime<Peer>) -> Result<(), foca::Error>,
    ) {
        let mut runtime = AccumulatingRuntime::new();
        if let Err(error) = call(&mut self.swim, &mut runtime) {
            tracing::debug!("gossip: {error}");
        }
        while let Some((to, bytes)) = runtime.to_send() {
            self.outbox
                .push((to.endpoint, GossipMessage::Swim(bytes.to_vec())));
        }
        while let Some((after, timer)) = runtime.to_schedule() {
            self.timers_set += 1;
            self.timers
                .insert((self.now + after, self.timers_set), timer);
        }
        while let Some(notice) = runtime.to_notify() {
            match notice {
                foca::OwnedNotification::MemberDown(peer) => {
                    self.mark_silent(peer.machine, self.now.saturating_sub(SUSPICION_TIMEOUT));
                }
                foca::OwnedNotification::MemberUp(peer) => {
                    self.silent.remove(&peer.machine);
                }
                _ => {}
            }
        }
    }

    /// Sends this machine's record to all machines immediately, because the process may exit before
    /// the next exchange.
    pub(crate) fn broadcast(&mut self) {
        let others = self.swim.iter_members().map(|member| member.id().endpoint);
        self.outbox
            .extend(others.map(|to| (to, GossipMessage::Records(vec![self.me.clone()]))));
    }

    /// Sends `TakenForDead` if the machine at `endpoint` is marked as dead. SWIM ignores that
    /// machine until it takes a new incarnation.
    fn notify_if_dead(&mut self, endpoint: SocketAddr) {
        let known = || {
            self.swim
                .iter_membership_state()
                .filter(|member| member.id().endpoint == endpoint)
        };
        // Several machines may have had this address. The receiver reacts only to its own identity.
        if known().all(|member| member.state() == State::Down) {
            self.outbox.extend(
                known().map(|member| (endpoint, GossipMessage::TakenForDead(member.id().clone()))),
            );
        }
    }

    fn is_alive(&self, machine: MachineId) -> bool {
        self.swim
            .iter_members()
            .any(|member| member.id().machine == machine && member.state() != State::Down)
    }

    /// Takes the messages to send.
    pub(crate) fn take_outbox(&mut self) -> Vec<(SocketAddr, GossipMessage)> {
        std::mem::take(&mut self.outbox)
    }

    /// Returns the duration of a machine's silence, if the machine is suspected to be dead.
    fn suspicion(&self, record: &Record) -> Option<Duration> {
        let silence = self.silence(record.machine);
        if silence < SUSPICION_TIMEOUT || record.has_left {
            return None;
        }
        Some(silence)
    }

    /// Returns the suspected machines.
    #[cfg(test)]
    pub(crate) fn suspects(&self) -> impl Iterator<Item = MachineId> {
        let silent = self
            .silent
            .keys()
            .filter_map(|machine| self.records.get(*machine));
        silent
            .filter(|record| self.suspicion(record).is_some())
            .map(|record| record.machine)
    }

    /// Returns all known machines, including this machine and excluding machines of other clusters.
    pub(crate) fn machines(&self) -> Vec<Machine> {
        let own = self
            .records
            .iter()
            .filter(|record| !self.is_foreign(record) && !self.is_displaced(record));
        own.map(|record| self.machine(record)).collect()
    }

    /// Returns the machines of other clusters with the same name.
    pub(crate) fn foreign_machines(&self) -> Vec<Machine> {
        self.records
            .iter()
            .filter(|record| self.is_foreign(record))
            .map(|record| self.machine(record))
            .collect()
    }

    /// Returns true if `record` may belong to another cluster, and a live machine that matches this
    /// machine better has the same node ID. A restored machine names no cluster until all its
    /// initial members have met.
    fn is_displaced(&self, record: &Record) -> bool {
        let is_rival = |it: &Record| {
            it.node == record.node
                && it.cluster == self.me.cluster
                && !self.silent.contains_key(&it.machine)
        };
        self.me.node.and(record.node).is_some()
            && record.cluster != self.me.cluster
            && self.records.iter().any(is_rival)
    }

    fn machine(&self, record: &Record) -> Machine {
        Machine {
            id: record.machine,
            address: record.address.clone(),
            node: record.node.map(Into::into),
            suspected_for: self.suspicion(record),
            has_left: record.has_left,
            endpoint: record.endpoint,
            started_at: record.started_at,
            cluster: record.cluster,
            profile: self.profile_of(record),
        }
    }
}
