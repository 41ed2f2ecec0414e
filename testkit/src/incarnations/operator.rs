//! The operator: bootstraps, extends, backs up and deletes each incarnation, and makes and corrects
//! mistakes.

use quorate_consensus_api::NodeId;

use super::clients::Client;
use super::history::History;
use super::scenario::Incarnations;
use super::service::Replica;
use super::world::{Backup, Job, Placement};
use crate::hosts::DiskFault;

/// Number of incarnations in one run.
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

impl Incarnations {
    /// Runs all incarnations, each from its bootstrap to its deletion.
    pub(super) fn operate(&mut self) {
        // The host that missed the last deletion, and so still has its old log.
        let mut stale = None;
        for _ in 0..INCARNATIONS {
            let mut hosts = self.simulation.nodes();
            hosts.rotate_left(self.rng.below(4) as usize);
            let (initial, others) = hosts.split_at(self.rng.choose([1, 2, 3, 3]));
            // A sole initial member with an old log would simply continue the old group.
            if stale.is_some_and(|stale| initial == [stale]) {
                self.delete(stale.take());
            }
            let mut members = initial.to_vec();
            self.bootstrap(initial, stale);
            self.run_for_up_to(2000);
            for &host in others {
                if self.can_add_members && (stale == Some(host) || self.rng.one_in(2)) {
                    self.add(host, &members, stale == Some(host));
                    members.push(host);
                }
            }
            self.back_up(&members);
            self.add_clients();
            self.run_for_up_to(3000);
            self.write(&members);
            for member in &members {
                self.retry(
                    &format!("node {member} answers a read"),
                    &[*member],
                    Replica::read,
                );
            }
            // Only a sole initial member can be a quorum by itself.
            stale = self.rng.pick(&members).copied();
            stale = stale.filter(|stale| initial != [*stale] && !self.rng.one_in(4));
            self.end_incarnation(stale);
        }
    }

    /// Begins an incarnation. The host `stale` still has its log of the previous incarnation.
    fn bootstrap(&mut self, members: &[NodeId], stale: Option<NodeId>) {
        let source = self.draw_source();
        let (values, source_label) = match &source {
            Source::Given(values) if values.is_empty() => (values, "blank initial states"),
            Source::Given(values) => (values, "given initial states"),
            Source::Restored(backup) => (&backup.values, "restores"),
        };
        self.simulation.log(format_args!(
            "{members:?} bootstrap an incarnation: {source_label}, {values:?}"
        ));
        self.world
            .lock()
            .histories
            .push(History::new(values.clone()));
        self.world.lock().findings.count(source_label);
        self.add_clients();
        // At most one member starts by mistake with an old log or with another initial state. The
        // operator later deletes its log, and starts it correctly.
        let stale = stale.filter(|stale| members.contains(stale));
        let has_mismatch = stale.is_none() && members.len() > 1 && self.rng.one_in(2);
        let mistaken = stale.or(self.rng.pick(members).copied().filter(|_| has_mismatch));
        for &host in members.iter().filter(|host| Some(**host) != mistaken) {
            self.start_initial(host, members, source.clone(), false);
        }
        if let Some(host) = mistaken {
            if has_mismatch {
                let other = self.draw_other_source(&source);
                self.world
                    .lock()
                    .findings
                    .count("initial members with another state");
                self.start_initial(host, members, other, true);
            } else {
                self.world
                    .lock()
                    .findings
                    .count("old logs among initial members");
                self.start_stale(host, members);
            }
            self.run_for_up_to(MISTAKE_MILLIS_MAX);
            self.delete([host]);
            self.start_initial(host, members, source, false);
        }
        self.write(members);
    }

    fn draw_source(&mut self) -> Source {
        let backup = self.rng.pick(&self.world.lock().backups).cloned();
        match (self.rng.below(4), backup) {
            (0 | 1, Some(backup)) => Source::Restored(backup),
            (0 | 2, _) => Source::Given(self.draw_values()),
            _ => Source::Given(Vec::new()),
        }
    }

    /// Draws initial values that differ from all commands.
    fn draw_values(&mut self) -> Vec<u64> {
        (0..self.rng.between(2, 5))
            .map(|_| self.rng.next() | 1 << 63)
            .collect()
    }

    /// Draws an initial state for a member that the operator sets up differently by mistake.
    fn draw_other_source(&mut self, correct: &Source) -> Source {
        match (correct, self.draw_source()) {
            // A reversed state has the same length and the same bytes, in another order.
            (Source::Given(values), Source::Given(_))
                if !values.is_empty() && self.rng.one_in(2) =>
            {
                Source::Given(values.iter().rev().copied().collect())
            }
            (Source::Given(correct), Source::Given(other)) if *correct == other => {
                Source::Given(self.draw_values())
            }
            (Source::Restored(correct), Source::Restored(other))
                if correct.values == other.values =>
            {
                Source::Given(Vec::new())
            }
            (_, other) => other,
        }
    }

    /// Starts an initial member. `is_wrong` states that `source` differs from that of the others.
    fn start_initial(&mut self, host: NodeId, members: &[NodeId], source: Source, is_wrong: bool) {
        let incarnation = self.world.lock().incarnation();
        let mut placement = Placement {
            incarnation,
            members: members.to_vec(),
            ..Placement::default()
        };
        match source {
            Source::Given(values) => placement.initial_values = values,
            Source::Restored(backup) => {
                placement.has_wrong_backup = is_wrong;
                self.do_jobs([host], &Job::Restore(backup, members.to_vec()));
            }
        }
        self.set_placement(host, placement);
        self.maybe_crash(host);
    }

    /// Starts a replica on the log of the previous incarnation.
    fn start_stale(&mut self, host: NodeId, members: &[NodeId]) {
        let incarnation = self.world.lock().incarnation() - 1;
        self.set_placement(
            host,
            Placement {
                incarnation,
                members: members.to_vec(),
                ..Placement::default()
            },
        );
    }

    /// Sets the incarnation, the members and the values with which `host` starts its replica.
    fn set_placement(&self, host: NodeId, placement: Placement) {
        self.simulation
            .log(format_args!("node {host} is to run {placement:?}"));
        self.world.lock().placements.insert(host, placement);
    }

    /// Adds a host as a voter. If `is_stale`, it first runs on its old log, which is then deleted.
    fn add(&mut self, host: NodeId, members: &[NodeId], is_stale: bool) {
        let mut placement = Placement {
            incarnation: self.world.lock().incarnation(),
            ..Placement::default()
        };
        if is_stale {
            self.world.lock().findings.count("old logs added");
            self.start_stale(host, &[]);
        } else {
            if self.rng.one_in(2) {
                self.world.lock().findings.count("new members with a state");
                placement.initial_values = self.draw_values();
            }
            self.set_placement(host, placement.clone());
        }
        self.retry(
            &format!("node {host} is a learner"),
            members,
            move |replica, _| async move { replica.node.add_learner(host, "").await.is_ok() },
        );
        if is_stale {
            self.run_for_up_to(MISTAKE_MILLIS_MAX);
            self.write(members);
            self.delete([host]);
            self.set_placement(host, placement);
        }
        self.retry(
            &format!("node {host} is a voter"),
            members,
            move |replica, _| async move { replica.node.promote(host).await.is_ok() },
        );
        self.world.lock().findings.count("members added");
    }

    fn add_clients(&self) {
        self.world
            .lock()
            .clients
            .extend([Client::default(), Client::default()]);
    }

    /// Waits until the newest client has a write acknowledged.
    fn write(&mut self, members: &[NodeId]) {
        let client = self.world.lock().clients.len() - 1;
        self.retry("a write is acknowledged", members, move |replica, world| {
            replica.request(world, client)
        });
    }

    /// Makes a random member take a snapshot, and copies that snapshot as a backup.
    fn back_up(&mut self, members: &[NodeId]) {
        let Some(&host) = self.rng.pick(members) else {
            return;
        };
        self.retry(
            &format!("node {host} has a snapshot"),
            &[host],
            |replica, world| async move {
                replica.clone().read(world).await && replica.node.take_snapshot().await.is_ok()
            },
        );
        self.do_jobs([host], &Job::Backup);
    }

    /// Deletes all logs except that of `stale`, which is down meanwhile. Either the hosts remove
    /// the group, or their disks are replaced.
    fn end_incarnation(&mut self, stale: Option<NodeId>) {
        self.world.lock().placements.clear();
        if let Some(stale) = stale {
            self.simulation.crash(stale);
        }
        let hosts = self
            .simulation
            .nodes()
            .into_iter()
            .filter(|host| Some(*host) != stale);
        if self.rng.one_in(3) {
            self.world.lock().findings.count("cluster names reused");
            for host in hosts {
                self.simulation.crash(host);
                assert!(
                    self.simulation.inject_disk_fault(host, DiskFault::Wiped),
                    "the disk cannot be wiped"
                );
            }
            self.simulation.stop_faults();
        } else {
            self.world.lock().findings.count("group numbers reused");
            self.delete(hosts);
        }
        stale
            .into_iter()
            .for_each(|stale| self.simulation.start(stale));
    }

    fn delete(&mut self, hosts: impl IntoIterator<Item = NodeId>) {
        self.do_jobs(hosts, &Job::Delete);
    }

    /// Assigns `job` to each of `hosts`, and runs the simulation until all jobs are done.
    fn do_jobs(&mut self, hosts: impl IntoIterator<Item = NodeId>, job: &Job) {
        self.world
            .lock()
            .jobs
            .extend(hosts.into_iter().map(|host| (host, job.clone())));
        self.until("the jobs on the logs are done", |scenario| {
            scenario.world.lock().jobs.is_empty()
        });
    }
}
