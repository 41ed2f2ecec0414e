//! Model checking of [`Link`]: explores every order of record changes, host heartbeats, losses,
//! duplicates and restarts up to a bound.

use std::collections::{BTreeSet, HashSet};

use quorate_consensus_api::NodeId;

use super::*;

const TIMEOUT: Duration = Duration::from_secs(1);
/// Number of fault-free rounds of host heartbeats within which the hosts must converge.
const ROUNDS_MAX: usize = 3;

/// A leading host, a following host, and the signals in flight. Time advances only in explicit
/// steps.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Model {
    links: [Link; 2],
    /// Each signal with its receiver's position. A host heartbeat also has the records that its
    /// sender had at the time.
    signals: Vec<(usize, Signal, Records)>,
    /// The records that the replicas of the following host were notified of.
    notified: Records,
    now: Time,
    restarts: u64,
}

type Records = BTreeSet<(GroupId, Generation)>;

fn records_of(records: &RecordSet) -> Records {
    records
        .groups
        .iter()
        .map(|(group, record)| (*group, record.generation))
        .collect()
}

fn record(round: u64) -> QuiescenceRecord {
    QuiescenceRecord {
        generation: Generation::new(round, NodeId(1)),
        commit: Index(1),
        program: 0,
        heartbeat: Bytes::new(),
    }
}

impl Model {
    /// Returns a model in which group 1 is quiescent.
    fn new() -> Self {
        let links = [Link::new(1 << 20), Link::new(2 << 20)];
        let mut model = Self {
            links,
            signals: Vec::new(),
            notified: Records::new(),
            now: Time(1),
            restarts: 0,
        };
        model.change(|link| Some(link.publish(GroupId(1), record(1))));
        model.settle();
        model
    }

    fn change(&mut self, change: impl FnOnce(&mut Link) -> Option<Signal>) {
        change(&mut self.links[0])
            .into_iter()
            .for_each(|signal| self.send(0, signal));
    }

    fn send(&mut self, from: usize, signal: Signal) {
        let records_of = if matches!(signal, Signal::HostHeartbeat(_)) {
            records_of(&self.links[from].led)
        } else {
            Records::new()
        };
        self.signals.push((1 - from, signal, records_of));
    }

    fn send_heartbeat(&mut self, from: usize) {
        let heartbeat = self.links[from].next_heartbeat();
        self.send(from, heartbeat);
    }

    fn deliver(&mut self, (to, signal, sender_records): (usize, Signal, Records)) {
        let is_heartbeat = matches!(signal, Signal::HostHeartbeat(_));
        let mut actions = Vec::new();
        self.links[to].handle_signal(self.now, signal, &mut actions);
        if is_heartbeat && self.links[to].mismatches == 0 {
            assert_eq!(
                records_of(&self.links[to].followed),
                sender_records,
                "a host heartbeat confirms only the records that its sender had"
            );
        }
        self.execute(to, actions);
    }

    fn execute(&mut self, at: usize, actions: Vec<LinkAction>) {
        for action in actions {
            match action {
                LinkAction::Send(signal) => self.send(at, signal),
                LinkAction::Check(group) | LinkAction::RecordRemoved(group, _) if at == 1 => {
                    self.notified.retain(|(notified, _)| *notified != group);
                    self.notified.extend(
                        self.links[1]
                            .record(group)
                            .map(|record| (group, record.generation)),
                    );
                }
                _ => {}
            }
        }
    }

    fn restart(&mut self, at: usize) {
        self.restarts += 1;
        self.links[at] = Link::new((2 + self.restarts) << 20);
        if at == 1 {
            self.notified.clear();
        }
    }

    fn advance(&mut self, time: Duration) {
        self.now = self.now + time;
        for at in 0..2 {
            let mut actions = Vec::new();
            self.links[at].check_timeouts(self.now, TIMEOUT, &mut actions);
            self.execute(at, actions);
        }
    }

    fn has_converged(&self) -> bool {
        let [leading, following] = &self.links;
        records_of(&leading.led) == self.notified
            && following.confirmed_at == self.now
            && following.state == LinkState::Confirmed
            && leading.echoed_at == Some(self.now)
    }

    /// Runs fault-free rounds until the hosts have converged.
    fn settle(&mut self) {
        for _ in 0..=ROUNDS_MAX {
            self.advance(TIMEOUT / 10);
            for from in [0, 1] {
                self.send_heartbeat(from);
                while !self.signals.is_empty() {
                    let next = self.signals.remove(0);
                    self.deliver(next);
                }
            }
            if self.has_converged() {
                return;
            }
        }
        panic!("the two hosts differ after {ROUNDS_MAX} rounds without a fault");
    }

    /// Returns all successor states.
    fn next(&self) -> Vec<Self> {
        let after = |change: &dyn Fn(&mut Self)| {
            let mut model = self.clone();
            change(&mut model);
            model
        };
        let mut next = vec![
            after(&|model| model.change(|link| link.withdraw(GroupId(1)))),
            after(&|model| model.change(|link| Some(link.publish(GroupId(1), record(2))))),
            after(&|model| model.change(|link| Some(link.publish(GroupId(2), record(1))))),
            after(&|model| model.advance(TIMEOUT)),
        ];
        for at in 0..2 {
            next.push(after(&|model| model.send_heartbeat(at)));
            next.extend((self.restarts < 1).then(|| after(&|model| model.restart(at))));
        }
        for (at, signal) in self.signals.iter().enumerate() {
            next.push(after(&|model| drop(model.signals.remove(at))));
            next.push(after(&|model| model.deliver(signal.clone())));
            next.push(after(&|model| {
                let signal = model.signals.remove(at);
                model.deliver(signal);
            }));
        }
        next
    }
}

/// Visits every state that is reachable within `steps` steps. Returns the number of states.
fn search(start: Model, steps: usize) -> usize {
    let mut seen = HashSet::new();
    let mut level = vec![start];
    for _ in 0..steps {
        level = level
            .iter()
            .flat_map(Model::next)
            .filter(|model| seen.insert(model.clone()))
            .collect();
        for model in &level {
            assert_eq!(
                records_of(&model.links[1].followed),
                model.notified,
                "the replicas are notified of every change"
            );
            model.clone().settle();
            let mut partitioned = model.clone();
            partitioned.advance(TIMEOUT);
            assert!(
                partitioned.links[1].state == LinkState::TimedOut
                    && partitioned.links[0].echoed_at.is_none(),
                "the link times out"
            );
        }
    }
    seen.len()
}

/// Returns a model with a full resync in flight to a follower that has missed a change.
fn during_resync() -> Model {
    let mut model = Model::new();
    model.links[0].publish(GroupId(2), record(1));
    for from in [0, 0, 1] {
        model.send_heartbeat(from);
        let heartbeat = model.signals.remove(0);
        model.deliver(heartbeat);
    }
    assert_eq!(model.signals[0].1, Signal::ResyncBegin);
    model
}

#[test]
fn link_any_fault_sequence_converges() {
    assert!(search(Model::new(), 4) > 1_000 && search(during_resync(), 3) > 1_000);
}

#[test]
#[ignore = "takes long"]
fn link_longer_fault_sequences_converge() {
    println!(
        "{} and {} states",
        search(Model::new(), 6),
        search(during_resync(), 4)
    );
}

#[test]
fn mismatched_digests_unconfirm_link_before_election_timeout() {
    let mut model = Model::new();
    model.links[0].withdraw(GroupId(1));
    for _ in 0..5 {
        assert_eq!(model.links[1].state, LinkState::Confirmed);
        let heartbeat = model.links[0].next_heartbeat();
        model.deliver((1, heartbeat, Records::new()));
        model.advance(TIMEOUT / 10);
    }
    assert_eq!(model.links[1].state, LinkState::Unconfirmed);
}

#[test]
fn transmission_keeps_link_confirmed_for_limited_time() {
    let Model { links, mut now, .. } = Model::new();
    let [_, mut link] = links;
    let last_echo_at = now;
    while link.state == LinkState::Confirmed {
        now = now + TIMEOUT / 2;
        link.record_transmission(now, TIMEOUT * 5);
        link.check_timeouts(now, TIMEOUT, &mut Vec::new());
        assert!(now.since(last_echo_at) <= TIMEOUT * 6);
    }
    assert!(now.since(last_echo_at) >= TIMEOUT * 5);
}
