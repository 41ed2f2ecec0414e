//! Model checking of [`Link`]: explores every order of record changes, host heartbeats, losses, duplicates and restarts up to a bound.

use std::collections::{BTreeSet, HashSet};

use consensus_api::NodeId;

use super::*;

const TIMEOUT: Duration = Duration::from_secs(1);
/// Number of fault-free rounds of host heartbeats within which the hosts must converge.
const ROUNDS_MAX: usize = 3;

/// A leading host, a following host, and the signals in flight. Time advances only in explicit steps.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Model {
    links: [Link; 2],
    /// Each signal with its receiver's position. A host heartbeat also has the records that its sender had at the time.
    signals: Vec<(usize, Signal, Listed)>,
    /// The records that the replicas of the following host were notified of.
    told: Listed,
    now: Time,
    restarts: u64,
}

type Listed = BTreeSet<(GroupId, Generation)>;

fn listed(list: &List) -> Listed {
    list.groups.iter().map(|(group, listing)| (*group, listing.generation)).collect()
}

fn listing(round: u64) -> Listing {
    Listing {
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
        let mut model = Self { links, signals: Vec::new(), told: Listed::new(), now: Time(1), restarts: 0 };
        model.change(|link| Some(link.list(GroupId(1), listing(1))));
        model.settle();
        model
    }

    fn change(&mut self, change: impl FnOnce(&mut Link) -> Option<Signal>) {
        change(&mut self.links[0]).into_iter().for_each(|signal| self.send(0, signal));
    }

    fn send(&mut self, from: usize, signal: Signal) {
        let listed =
            if matches!(signal, Signal::Pulse(_)) { listed(&self.links[from].led) } else { Listed::new() };
        self.signals.push((1 - from, signal, listed));
    }

    fn pulse(&mut self, from: usize) {
        let pulse = self.links[from].pulse();
        self.send(from, pulse);
    }

    fn deliver(&mut self, (to, signal, of_sender): (usize, Signal, Listed)) {
        let (is_pulse, mut consequences) = (matches!(signal, Signal::Pulse(_)), Vec::new());
        self.links[to].hear(self.now, signal, &mut consequences);
        if is_pulse && self.links[to].mismatches == 0 {
            assert_eq!(
                listed(&self.links[to].followed),
                of_sender,
                "a pulse vouches only for what its sender had listed"
            );
        }
        self.draw(to, consequences);
    }

    fn draw(&mut self, at: usize, consequences: Vec<Consequence>) {
        for consequence in consequences {
            match consequence {
                Consequence::Send(signal) => self.send(at, signal),
                Consequence::Check(group) | Consequence::Unlisted(group, _) if at == 1 => {
                    self.told.retain(|(told, _)| *told != group);
                    self.told.extend(self.links[1].listing(group).map(|listing| (group, listing.generation)));
                }
                _ => {}
            }
        }
    }

    fn restart(&mut self, at: usize) {
        self.restarts += 1;
        self.links[at] = Link::new((2 + self.restarts) << 20);
        if at == 1 {
            self.told.clear();
        }
    }

    fn pass(&mut self, time: Duration) {
        self.now = self.now + time;
        for at in 0..2 {
            let mut consequences = Vec::new();
            self.links[at].pass(self.now, TIMEOUT, &mut consequences);
            self.draw(at, consequences);
        }
    }

    fn is_well(&self) -> bool {
        let [leads, follows] = &self.links;
        listed(&leads.led) == self.told
            && follows.vouched_at == self.now
            && follows.trust == Trust::Vouched
            && leads.answered_at == Some(self.now)
    }

    /// Runs fault-free rounds until the hosts have converged.
    fn settle(&mut self) {
        for _ in 0..=ROUNDS_MAX {
            self.pass(TIMEOUT / 10);
            for from in [0, 1] {
                self.pulse(from);
                while !self.signals.is_empty() {
                    let next = self.signals.remove(0);
                    self.deliver(next);
                }
            }
            if self.is_well() {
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
            after(&|model| model.change(|link| link.unlist(GroupId(1)))),
            after(&|model| model.change(|link| Some(link.list(GroupId(1), listing(2))))),
            after(&|model| model.change(|link| Some(link.list(GroupId(2), listing(1))))),
            after(&|model| model.pass(TIMEOUT)),
        ];
        for at in 0..2 {
            next.push(after(&|model| model.pulse(at)));
            next.extend((self.restarts < 1).then(|| after(&|model| model.restart(at))));
        }
        for at in 0..self.signals.len() {
            next.push(after(&|model| drop(model.signals.remove(at))));
            next.push(after(&|model| model.deliver(self.signals[at].clone())));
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
    let (mut seen, mut level) = (HashSet::new(), vec![start]);
    for _ in 0..steps {
        level = level.iter().flat_map(Model::next).filter(|model| seen.insert(model.clone())).collect();
        for model in &level {
            assert_eq!(listed(&model.links[1].followed), model.told, "the replicas are told of every change");
            model.clone().settle();
            let mut cut = model.clone();
            cut.pass(TIMEOUT);
            assert!(
                cut.links[1].trust == Trust::Silent && cut.links[0].answered_at.is_none(),
                "silence is noticed"
            );
        }
    }
    seen.len()
}

/// Returns a model with a full resync in flight to a follower that has missed a change.
fn amid_a_roll() -> Model {
    let mut model = Model::new();
    model.links[0].list(GroupId(2), listing(1));
    for from in [0, 0, 1] {
        model.pulse(from);
        let pulse = model.signals.remove(0);
        model.deliver(pulse);
    }
    assert_eq!(model.signals[0].1, Signal::RollBegins);
    model
}

#[test]
fn whatever_happens_to_signals_the_hosts_agree_again_within_a_few_pulses() {
    assert!(search(Model::new(), 4) > 1_000 && search(amid_a_roll(), 3) > 1_000);
}

#[test]
#[ignore = "takes long"]
fn the_same_after_more_steps() {
    println!("{} and {} states", search(Model::new(), 6), search(amid_a_roll(), 4));
}

#[test]
fn pulses_that_do_not_vouch_are_doubted_before_any_election() {
    let mut model = Model::new();
    model.links[0].unlist(GroupId(1));
    for _ in 0..5 {
        assert_eq!(model.links[1].trust, Trust::Vouched);
        let pulse = model.links[0].pulse();
        model.deliver((1, pulse, Listed::new()));
        model.pass(TIMEOUT / 10);
    }
    assert_eq!(model.links[1].trust, Trust::Doubted);
}
