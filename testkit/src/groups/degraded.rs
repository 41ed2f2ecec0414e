//! [`run_degraded`]: groups on hosts with thin links or a small disk, whose writes must succeed in
//! time meanwhile.

use std::time::Duration;

use quorate_consensus_api::{Engine, Error, GroupId, NodeId};

use super::cluster::Cluster;
use super::nemesis::{Failed, Report};
use super::plan::Plan;
use super::property::Property;
use super::service::Service;
use crate::Random;
use crate::checkers::liveness::{self, Bound};
use crate::hosts::Disk;
use crate::kernel::bandwidth::Bandwidth;

/// The start of the degradation. Every group has a leader by then.
const START: Duration = Duration::from_secs(5);
/// The duration of the degradation.
const LENGTH: Duration = Duration::from_secs(15);
/// The size of a command that takes the path for large frames.
const LARGE_BYTES: usize = 270_000;
/// Time after which a client repeats a failed write.
const RETRY: Duration = Duration::from_millis(50);

/// Runs the groups of `plan` with a degradation in the place of the plan's faults. All machines
/// should be members of all groups, as in [`Plan::quiet`].
///
/// With an even seed, all links are thin, and the first group gets large commands. With an odd
/// seed, one host has a [small disk](Disk::limit_free_space). A write on a healthy host that does
/// not succeed in time violates [`Property::Deadlines`].
///
/// # Errors
/// The first violation or panic.
pub fn run_degraded<E: Engine, D: Disk>(
    plan: &Plan,
    disk: impl FnMut(u64) -> D,
    options: E::Options,
) -> Result<Report, Failed> {
    Cluster::<E>::start(plan.clone(), disk, options).run_phases(|cluster| {
        let random = &mut Random::new(plan.setup.seed).stream("degradation", 0);
        cluster.run_for(START);
        if plan.setup.seed.is_multiple_of(2) {
            cluster.start_thin_links(random);
        } else {
            cluster.start_small_disk(random);
        }
        cluster.run_for(LENGTH);
    })
}

/// A client that writes to one replica until the degradation ends.
#[derive(Clone, Copy)]
struct Writer {
    group: GroupId,
    bytes: usize,
    /// Minimum time between two writes.
    pause: Duration,
    /// The time that a write may take. `None` on a degraded host.
    bound: Option<Bound>,
    /// Time that the largest command of the group takes on a link.
    transfer: Duration,
}

impl<E: Engine> Cluster<E> {
    fn start_thin_links(&mut self, random: &mut Random) {
        let bytes_per_second = random.between(140_000, 220_000);
        let nodes = self.simulation.nodes();
        for (position, one) in nodes.iter().enumerate() {
            for other in &nodes[..position] {
                self.simulation
                    .limit_bandwidth(*one, *other, bytes_per_second);
            }
        }
        let sender = NodeId(random.between(1, self.plan.setup.nodes));
        for (position, group) in self.groups().into_iter().enumerate() {
            let mut writer = self.writer(group, 100, random);
            // The large commands must not delay the other groups.
            if position == 0 {
                writer.transfer = Bandwidth::new(bytes_per_second).duration_of(LARGE_BYTES);
                let large = Writer {
                    bytes: LARGE_BYTES,
                    pause: 2 * writer.transfer,
                    ..writer
                };
                self.spawn_writer(sender, large);
            }
            for node in &nodes {
                self.spawn_writer(*node, writer);
            }
        }
    }

    fn start_small_disk(&mut self, random: &mut Random) {
        let groups = self.groups();
        let leader = groups.first().and_then(|group| self.leader(*group));
        let victim = leader.unwrap_or(NodeId(1));
        self.simulation
            .limit_free_space(victim, random.below(16 << 10));
        for group in groups {
            for node in self.members(group) {
                let mut writer = self.writer(group, 2000, random);
                writer.bound = writer.bound.filter(|_| node != victim);
                self.spawn_writer(node, writer);
            }
        }
    }

    fn writer(&self, group: GroupId, bytes: usize, random: &mut Random) -> Writer {
        Writer {
            group,
            bytes,
            // Groups with long pauses quiesce between their writes.
            pause: Duration::from_millis(random.choose([200, 500, 3000])),
            bound: Some(Bound::of(&self.plan.config)),
            transfer: Duration::ZERO,
        }
    }

    fn spawn_writer(&mut self, node: NodeId, writer: Writer) {
        let mut random = Random::new(self.plan.setup.seed)
            .stream("writer", node.0)
            .stream("group", writer.group.0.into());
        self.simulation
            .spawn(node, move |service, process| async move {
                while !process.is_recovery_phase() {
                    let jitter = Duration::from_millis(random.below(300));
                    process.sleep(jitter).await;
                    writer.write(&service).await;
                    process.sleep(writer.pause).await;
                }
            });
    }
}

impl Writer {
    /// Writes a command. On a healthy host, repeats it until it succeeds or its time is over.
    async fn write<E: Engine>(self, service: &Service<E>) {
        let process = service.process();
        let state = &service.auditor.state;
        let Some(bound) = self.bound else {
            if service.write(self.group, self.bytes).await == Err(Error::StorageFull) {
                state.lock().findings.count("writes refused by a full disk");
            }
            return;
        };
        let sent_at = process.now();
        let deadline = bound.deadline(sent_at, START, self.transfer);
        let attempts = async {
            while service.write(self.group, self.bytes).await.is_err() {
                process.sleep(RETRY).await;
            }
        };
        let limit = deadline.saturating_sub(sent_at);
        let has_succeeded = process.timeout(limit, attempts).await.is_some();
        let mut state = state.lock();
        if has_succeeded && self.bytes == LARGE_BYTES {
            state
                .findings
                .count("large commands on slow links answered by their deadline");
        } else if has_succeeded {
            state.findings.count("requests answered by their deadline");
        } else if !process.is_recovery_phase() {
            let what = format!(
                "{}, but a write of {} bytes on node {} was sent at {sent_at:?}, and was due at {deadline:?}",
                liveness::PROPERTY,
                self.bytes,
                process.id()
            );
            state.violate_all(self.group, [(Property::Deadlines, what)]);
        }
    }
}
