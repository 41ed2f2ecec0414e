//! The operator: bootstraps, extends, backs up and deletes each incarnation, and makes and corrects mistakes.

use consensus_api::NodeId;

use super::clients::Client;
use super::history::History;
use super::scenario::Scenario;
use super::service::Replica;
use super::world::{Backup, Job, Place};
use crate::hosts::DiskFault;

const INCARNATIONS: usize = 3;
/// Maximum time until the operator corrects a mistake.
const MISTAKE_MILLIS_MAX: u64 = 6000;

/// The state that an initial member begins with.
#[derive(Clone)]
enum Source {
    /// The initial values of the state machine. An empty list is the blank state.
    Given(Vec<u64>),
    Restored(Backup),
}

impl Scenario {
    pub(super) fn run(&mut self) {
        let mut stale = None;
        for _ in 0..INCARNATIONS {
            let mut hosts = self.simulation.nodes();
            hosts.rotate_left(self.chance.below(4) as usize);
            let (initial, others) = hosts.split_at([1, 2, 3, 3][self.chance.below(4) as usize]);
            // A sole initial member with an old log would simply continue the old group.
            if stale.is_some_and(|stale| initial == [stale]) {
                self.delete(stale.take());
            }
            let mut members = initial.to_vec();
            self.bootstrap(initial, stale);
            self.pass(2000);
            for &host in others {
                if self.can_add_members && (stale == Some(host) || self.chance.one_in(2)) {
                    self.add(host, &members, stale == Some(host));
                    members.push(host);
                }
            }
            self.back_up(&members);
            self.add_clients();
            self.pass(3000);
            self.write(&members);
            for member in &members {
                self.retry(&format!("node {member} answers a read"), &[*member], Replica::read);
            }
            // Only a sole initial member can be a quorum by itself.
            stale = self.chance.pick(&members).copied();
            stale = stale.filter(|stale| initial != [*stale] && !self.chance.one_in(4));
            self.end_incarnation(stale);
        }
    }

    /// Begins an incarnation. The host `stale` still has its log of the previous incarnation.
    fn bootstrap(&mut self, members: &[NodeId], stale: Option<NodeId>) {
        let source = self.draw_source();
        let (values, mark) = match &source {
            Source::Given(values) if values.is_empty() => (values, "blank initial states"),
            Source::Given(values) => (values, "given initial states"),
            Source::Restored(backup) => (&backup.values, "restores"),
        };
        self.simulation.tell(format_args!("{members:?} bootstrap an incarnation: {mark}, {values:?}"));
        self.world.lock().histories.push(History::new(values.clone()));
        self.world.lock().count(mark);
        self.add_clients();
        let stale = stale.filter(|stale| members.contains(stale));
        let has_odd = stale.is_none() && members.len() > 1 && self.chance.one_in(2);
        let mistaken = stale.or(self.chance.pick(members).copied().filter(|_| has_odd));
        for &host in members.iter().filter(|host| Some(**host) != mistaken) {
            self.start_initial(host, members, source.clone(), false);
        }
        if let Some(host) = mistaken {
            if has_odd {
                let other = self.draw_other_source(&source);
                self.world.lock().count("initial members with another state");
                self.start_initial(host, members, other, true);
            } else {
                self.world.lock().count("old logs among initial members");
                self.start_stale(host, members);
            }
            self.pass(MISTAKE_MILLIS_MAX);
            self.delete([host]);
            self.start_initial(host, members, source, false);
        }
        self.write(members);
    }

    fn draw_source(&mut self) -> Source {
        let backup = self.chance.pick(&self.world.lock().backups).cloned();
        match (self.chance.below(4), backup) {
            (0 | 1, Some(backup)) => Source::Restored(backup),
            (0 | 2, _) => Source::Given(self.draw_values()),
            _ => Source::Given(Vec::new()),
        }
    }

    /// Draws initial values that differ from all commands.
    fn draw_values(&mut self) -> Vec<u64> {
        (0..self.chance.between(2, 5)).map(|_| self.chance.next() | 1 << 63).collect()
    }

    fn draw_other_source(&mut self, right: &Source) -> Source {
        match (right, self.draw_source()) {
            // A reversed state has the same length and the same bytes, in another order.
            (Source::Given(values), Source::Given(_)) if !values.is_empty() && self.chance.one_in(2) => {
                Source::Given(values.iter().rev().copied().collect())
            }
            (Source::Given(right), Source::Given(other)) if *right == other => {
                Source::Given(self.draw_values())
            }
            (Source::Restored(right), Source::Restored(other)) if right.values == other.values => {
                Source::Given(Vec::new())
            }
            (_, other) => other,
        }
    }

    fn start_initial(&mut self, host: NodeId, members: &[NodeId], source: Source, is_wrong: bool) {
        let incarnation = self.world.lock().incarnation();
        let mut place = Place { incarnation, members: members.to_vec(), ..Place::default() };
        match source {
            Source::Given(values) => place.given = values,
            Source::Restored(backup) => {
                place.has_wrong_backup = is_wrong;
                self.do_jobs([host], &Job::Restore(backup, members.to_vec()));
            }
        }
        self.place(host, place);
        self.maybe_crash(host);
    }

    /// Starts a replica on the log of the previous incarnation.
    fn start_stale(&mut self, host: NodeId, members: &[NodeId]) {
        let incarnation = self.world.lock().incarnation() - 1;
        self.place(host, Place { incarnation, members: members.to_vec(), ..Place::default() });
    }

    fn place(&self, host: NodeId, place: Place) {
        self.simulation.tell(format_args!("node {host} is to run {place:?}"));
        self.world.lock().places.insert(host, place);
    }

    /// Adds a host as a voter.
    fn add(&mut self, host: NodeId, members: &[NodeId], is_stale: bool) {
        let mut place = Place { incarnation: self.world.lock().incarnation(), ..Place::default() };
        if is_stale {
            self.world.lock().count("old logs added");
            self.start_stale(host, &[]);
        } else {
            if self.chance.one_in(2) {
                self.world.lock().count("new members with a state");
                place.given = self.draw_values();
            }
            self.place(host, place.clone());
        }
        self.retry(&format!("node {host} is a learner"), members, move |replica, _| async move {
            replica.node.add_learner(host, "").await.is_ok()
        });
        if is_stale {
            self.pass(MISTAKE_MILLIS_MAX);
            self.write(members);
            self.delete([host]);
            self.place(host, place);
        }
        self.retry(&format!("node {host} is a voter"), members, move |replica, _| async move {
            replica.node.promote(host).await.is_ok()
        });
        self.world.lock().count("members added");
    }

    fn add_clients(&self) {
        self.world.lock().clients.extend([Client::default(), Client::default()]);
    }

    /// Waits until the newest client has a write acknowledged.
    fn write(&mut self, members: &[NodeId]) {
        let client = self.world.lock().clients.len() - 1;
        self.retry("a write is acknowledged", members, move |replica, world| replica.request(world, client));
    }

    fn back_up(&mut self, members: &[NodeId]) {
        let Some(&host) = self.chance.pick(members) else { return };
        self.retry(&format!("node {host} has a snapshot"), &[host], |replica, world| async move {
            replica.clone().read(world).await && replica.node.take_snapshot().await.is_ok()
        });
        self.do_jobs([host], &Job::Backup);
    }

    /// Deletes all logs except that of `stale`, which is down meanwhile. Either the hosts remove the group, or their disks are replaced.
    fn end_incarnation(&mut self, stale: Option<NodeId>) {
        self.world.lock().places.clear();
        if let Some(stale) = stale {
            self.simulation.crash(stale);
        }
        let hosts = self.simulation.nodes().into_iter().filter(|host| Some(*host) != stale);
        if self.chance.one_in(3) {
            self.world.lock().count("cluster names reused");
            for host in hosts {
                self.simulation.crash(host);
                assert!(self.simulation.strike_disk(host, DiskFault::Wiped), "the disk cannot be wiped");
            }
            self.simulation.calm();
        } else {
            self.world.lock().count("group numbers reused");
            self.delete(hosts);
        }
        stale.into_iter().for_each(|stale| self.simulation.start(stale));
    }

    fn delete(&mut self, hosts: impl IntoIterator<Item = NodeId>) {
        self.do_jobs(hosts, &Job::Delete);
    }

    fn do_jobs(&mut self, hosts: impl IntoIterator<Item = NodeId>, job: &Job) {
        self.world.lock().jobs.extend(hosts.into_iter().map(|host| (host, job.clone())));
        self.until("the jobs on the logs are done", |scenario| scenario.world.lock().jobs.is_empty());
    }
}
