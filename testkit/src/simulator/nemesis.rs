//! The nemesis: injects crashes, partitions, pauses, and faults of clocks, connections and disks. A
//! new kind of fault needs a variant of [`Fault`], a rate in `Faults`, and a mark in `coverage`.

use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::{Engine, Frame, NodeId, StorageError, Time, TransportEvent};

use super::run::Checked;
use super::{SimEvent, Simulation, Violation, disk_faults, position};
use crate::cluster::{MemberPosition, StartFailure};
use crate::kernel::delay::Resolution;
use crate::kernel::partition;
use crate::kernel::schedule::draw_interval;
use crate::recording::Kind;

/// The lowest node id of unknown peers.
const UNKNOWN_PEER_ID_MIN: u64 = 1000;

/// Maximum time for which a connection stays broken.
const RECONNECT_DELAY_MAX: Duration = Duration::from_millis(50);

/// Maximum time until a node learns that a peer is down.
const DOWN_REPORT_DELAY_MAX: Duration = Duration::from_millis(60);

/// Maximum downtime of a node that has stopped on a disk error.
const RESTART_DELAY_MAX: Duration = Duration::from_secs(1);

/// A kind of fault.
#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    /// One node crashes, or all nodes crash.
    Crash,
    /// A node crashes during the bootstrap, or soon after it.
    EarlyCrash,
    /// The network is partitioned.
    Partition,
    /// The network is partitioned again, shortly after a partition has healed.
    Flap,
    /// A process is paused.
    Pause,
    /// A connection breaks.
    Break,
    /// A frame of random bytes arrives.
    Garbage,
    /// A non-member, or a node of another cluster, connects.
    UnknownPeer,
    /// A wall clock jumps.
    Jump,
    /// One of the next operations of a disk fails.
    DiskError,
    /// A disk is corrupted while its node is down, or during a power failure.
    DiskDamage,
    /// A disk is replaced by an empty disk.
    DiskWipe,
}

impl<E: Engine> Simulation<E> {
    pub(super) fn schedule_faults(&mut self) {
        use Fault::{
            Break, Crash, DiskDamage, DiskError, DiskWipe, Garbage, Jump, Partition, Pause,
            UnknownPeer,
        };
        for fault in [
            Crash,
            Partition,
            Pause,
            Break,
            Garbage,
            Jump,
            DiskError,
            DiskDamage,
            UnknownPeer,
            DiskWipe,
        ] {
            self.schedule_fault(fault);
        }
    }

    /// Schedules the next fault of a kind, unless that kind is disabled.
    fn schedule_fault(&mut self, fault: Fault) {
        let mean_ms = match fault {
            Fault::Crash => self.faults.crash_every_ms,
            Fault::Partition => self.faults.partition_every_ms,
            Fault::EarlyCrash | Fault::Flap => 0,
            Fault::Pause => self.faults.pause_every_ms,
            Fault::Break => self.faults.network.break_every_ms,
            Fault::Garbage => self.faults.network.garbage_every_ms,
            Fault::UnknownPeer => self.faults.network.unknown_peer_every_ms,
            Fault::Jump => self.faults.wall_jump_every_ms,
            Fault::DiskError => self.faults.disk_error_every_ms,
            Fault::DiskDamage => self.faults.disk_damage_every_ms,
            Fault::DiskWipe => self.faults.disk_wipe_every_ms,
        };
        if mean_ms > 0 {
            let wait = draw_interval(
                &mut self.rngs.crash,
                Duration::from_millis(mean_ms),
                Resolution::Micros,
            );
            self.queue.schedule_in(wait, SimEvent::Fault(fault));
        }
    }

    pub(super) fn inject(&mut self, fault: Fault) -> Checked {
        if self.is_recovering() {
            return Ok(());
        }
        self.schedule_fault(fault);
        let Some(mut rng) = self.schedule.admit_with_stream(&self.rngs.crash) else {
            return Ok(());
        };
        let count = self.members.len() as u64;
        let chosen = rng.below(count) as usize;
        let other = rng.below(count) as usize;
        match fault {
            Fault::Crash => {
                let blackout = rng.one_in(self.faults.blackout_one_in);
                if blackout {
                    self.count("blackouts");
                }
                for at in (0..self.members.len()).filter(|at| blackout || *at == chosen) {
                    let down = Duration::from_micros(rng.below(self.faults.down_max_ms * 1000));
                    self.crash(at, down);
                }
            }
            Fault::EarlyCrash => self.crash_early(chosen, &mut rng),
            Fault::Partition | Fault::Flap => {
                let ids: Vec<NodeId> = self.members.iter().map(|member| member.id).collect();
                let (shape, links) = partition::any_shape(&ids, &mut rng);
                self.network.partition(&links);
                self.count("partitions");
                let what = || {
                    format!(
                        "network partition ({shape}); cut links: {}",
                        partition::describe(&links)
                    )
                };
                self.journal
                    .log(self.queue.now(), Kind::Partition, None, what);
                let duration =
                    Duration::from_micros(rng.below(self.faults.partition_max_ms * 1000));
                // A flapping partition is short, and returns soon after it has healed.
                let flaps = rng.one_in(4);
                let duration = if flaps { duration / 20 } else { duration };
                self.queue.schedule_in(duration, SimEvent::Heal);
                if flaps {
                    self.queue
                        .schedule_in(duration * 2, SimEvent::Fault(Fault::Flap));
                }
            }
            Fault::Pause => {
                let duration = Duration::from_micros(rng.below(self.faults.pause_max_ms * 1000));
                self.members[chosen].paused_until = self.queue.now() + duration;
                self.count("pauses");
                let node = self.members[chosen].id;
                self.journal.log(self.queue.now(), Kind::Pause, node, || {
                    format!("node {node} is paused for {duration:?}")
                });
            }
            Fault::Break => {
                return self.break_connection(
                    chosen,
                    other,
                    Resolution::Micros.below(&mut rng, RECONNECT_DELAY_MAX),
                );
            }
            Fault::Garbage => {
                let frame = garbage_frame(&mut rng, 40);
                self.count("frames of random bytes");
                return self.arrival(
                    chosen,
                    TransportEvent::Frame {
                        from: NodeId(other as u64 + 1),
                        frame,
                    },
                );
            }
            Fault::UnknownPeer => return self.unknown_peer(chosen, &mut rng),
            Fault::Jump => self.jump(chosen, &mut rng),
            Fault::DiskError => self.disk_error(chosen, &mut rng),
            Fault::DiskDamage => {
                if !self.damage_last_write(&mut rng) {
                    self.damage(chosen, &mut rng);
                }
            }
            Fault::DiskWipe => self.wipe(chosen, &mut rng),
        }
        Ok(())
    }

    /// Offsets a wall clock by anything from seconds to years. Only a fixed minority of the nodes
    /// is affected, so most clocks stay correct.
    fn jump(&mut self, chosen: usize, rng: &mut crate::Random) {
        let wrong_max = (self.plan.nodes() as usize - 1) / 2;
        let at = chosen % wrong_max.max(1);
        let jump_ms = rng
            .of_any_magnitude(self.faults.wall_jump_max_ms, 24)
            .cast_signed();
        let offset_ms = if rng.one_in(2) { jump_ms } else { -jump_ms };
        self.members[at].wall_offset_ms = offset_ms;
        self.count("wall clocks jumped");
        let node = self.members[at].id;
        let what = || format!("the wall clock of node {node} jumps to {offset_ms} ms");
        self.journal.log(self.queue.now(), Kind::Fault, node, what);
    }

    /// Simulates a power loss: the node loses all data that is not durable, and restarts after
    /// `down`.
    pub(super) fn crash(&mut self, at: MemberPosition, down: Duration) {
        if self.members[at].running.is_none() {
            return;
        }
        self.members[at].crash();
        self.process_ended(at, "crashes", "loses its power", down);
    }

    /// Fails the open requests of a node whose process has ended, and schedules its restart after
    /// `down`. `mark` is the counter of the event, and `how` describes the event for the log.
    pub(super) fn process_ended(
        &mut self,
        at: MemberPosition,
        mark: &'static str,
        how: &str,
        down: Duration,
    ) {
        let node = self.members[at].id;
        let incarnation = self.members[at].incarnation;
        self.checkers.crashed(at);
        self.history
            .abandon_open((node, incarnation), self.queue.now());
        self.admin_requests.abandon_open((node, incarnation));
        self.count(mark);
        self.journal.log(self.queue.now(), Kind::Stop, node, || {
            format!("node {node} {how}")
        });
        self.queue.schedule_in(down, SimEvent::Restart { node });
        self.report_down(node);
    }

    /// With a probability of 1/2, reports to the other nodes that `peer` is down. A machine that
    /// has lost its power refuses no connection.
    fn report_down(&mut self, peer: NodeId) {
        if self.rngs.crash.one_in(2) {
            for node in self
                .members
                .iter()
                .map(|member| member.id)
                .filter(|node| *node != peer)
            {
                let delay = Resolution::Micros.below(&mut self.rngs.crash, DOWN_REPORT_DELAY_MAX);
                self.queue.schedule_in(delay, SimEvent::Down { node, peer });
            }
        }
    }

    pub(super) fn peer_down(&mut self, node: NodeId, peer: NodeId) -> Checked {
        self.count("peers reported down");
        self.arrival(position(node), TransportEvent::Down(peer))
    }

    /// Ends the process of a node that has stopped on a disk error, and schedules its restart.
    pub(super) fn stopped_by_disk(&mut self, at: MemberPosition, cause: &str) {
        self.members[at].end();
        let down = Resolution::Micros.below(&mut self.rngs.crash, RESTART_DELAY_MAX);
        self.process_ended(
            at,
            "nodes stopped by their disk",
            &format!("stops: {cause}"),
            down,
        );
    }

    /// Simulates an unknown peer. A transport rejects a node of another cluster, and reports the
    /// rejection. A non-member that knows the secret can connect; here it sends an invalid frame.
    /// Valid frames from non-members come from the removed members of the run.
    fn unknown_peer(&mut self, at: MemberPosition, rng: &mut crate::Random) -> Checked {
        let unknown_peer = NodeId(UNKNOWN_PEER_ID_MIN + rng.below(3));
        if rng.one_in(3) {
            self.count("nodes of other clusters refused");
            let reason = format!("node {unknown_peer} is of another cluster");
            return self.arrival(
                at,
                TransportEvent::Refused {
                    peer: Some(unknown_peer),
                    reason,
                },
            );
        }
        self.count("frames from unknown peers");
        let frame = garbage_frame(rng, 60);
        self.arrival(at, TransportEvent::Connected(unknown_peer))?;
        self.arrival(
            at,
            TransportEvent::Frame {
                from: unknown_peer,
                frame,
            },
        )?;
        self.arrival(at, TransportEvent::Unreachable(unknown_peer))
    }

    fn break_connection(&mut self, a: usize, b: usize, downtime: Duration) -> Checked {
        if a == b {
            return Ok(());
        }
        let a_id = self.members[a].id;
        let b_id = self.members[b].id;
        self.network.break_connection(a_id, b_id);
        self.count("connections broken");
        // The report is false, as with a firewall that refuses connections.
        self.report_down(a_id);
        let what = || format!("the connection of nodes {a_id} and {b_id} breaks");
        self.journal.log(self.queue.now(), Kind::Link, a_id, what);
        self.queue
            .schedule_in(downtime, SimEvent::Reconnect { a: a_id, b: b_id });
        self.arrival(a, TransportEvent::Unreachable(b_id))?;
        self.arrival(b, TransportEvent::Unreachable(a_id))
    }

    pub(super) fn reconnect(&mut self, a: NodeId, b: NodeId) -> Checked {
        if !self.network.connects(a, b) || !self.network.connects(b, a) {
            return Ok(());
        }
        self.arrival(position(a), TransportEvent::Connected(b))?;
        self.arrival(position(b), TransportEvent::Connected(a))
    }

    /// Passes a transport event to a node, unless the node is paused or down.
    pub(super) fn arrival(&mut self, at: MemberPosition, arrival: TransportEvent) -> Checked {
        let member = &mut self.members[at];
        let local = member.local(self.queue.now());
        let wall = member.wall(self.queue.now());
        if self.queue.now() < member.paused_until {
            return Ok(());
        }
        if let Some(running) = &mut member.running {
            running.replica.arrival(local, wall, arrival);
            return self.advance_replica(at);
        }
        Ok(())
    }

    pub(super) fn restart(&mut self, node: NodeId) -> Checked {
        let at = position(node);
        if self.members[at].running.is_some() || self.members[at].is_down_permanently {
            return Ok(());
        }
        if self.queue.now() > Time::ZERO
            && !self.is_recovering()
            && self.rngs.crash.one_in(self.faults.retime_one_in)
        {
            // The operator has changed the timeouts.
            let min = Duration::from_millis(self.rngs.crash.between(500, 1_500));
            let heartbeat = min / self.rngs.crash.between(4, 12) as u32;
            let config = &mut self.members[at].config;
            config.heartbeat = heartbeat;
            config.election_timeout_min = min;
            config.election_timeout_max = min * 2;
            self.count("restarts with other timeouts");
        }
        let damaged = self.members[at].disk.damaged;
        let started = self.members[at].start(self.queue.now(), self.workload.is_some());
        match (started, damaged) {
            (Ok(()), _) => {}
            (Err(StartFailure::Refused(error)), Some(fault)) => {
                self.members[at].is_down_permanently = true;
                self.count(disk_faults::refused(fault));
                self.journal.log(self.queue.now(), Kind::Fault, node, || {
                    format!("node {node} refuses to start: {error}")
                });
                return Ok(());
            }
            (
                Err(StartFailure::Refused(StorageError::Io { .. } | StorageError::Full { .. })),
                None,
            ) if !self.is_recovering() => {
                self.members[at].end();
                self.queue
                    .schedule_in(Duration::from_millis(100), SimEvent::Restart { node });
                return Ok(());
            }
            (Err(StartFailure::Refused(error)), None) => {
                return Err(Violation {
                    property: "a node can start from an undamaged disk",
                    what: error.to_string(),
                });
            }
            (Err(StartFailure::Wrong(what)), _) => {
                return Err(Violation {
                    property: "a disk holds what was acknowledged",
                    what: format!("node {node}: {what}"),
                });
            }
        }
        self.journal.log(self.queue.now(), Kind::Start, node, || {
            format!("node {node} starts")
        });
        if let Some(running) = &self.members[at].running {
            self.journal
                .record_status(self.queue.now(), node, running.status);
        }
        self.checkers.restarted(&self.members[at], at)?;
        self.check_retained_log(at)?;
        self.start_workload(at);
        self.advance_replica(at)
    }

    /// Starts the recovery phase: ends all faults, and starts every node that can start.
    pub(super) fn start_recovery(&mut self) -> Checked {
        self.schedule.stop(self.queue.elapsed());
        self.network.heal();
        self.network
            .set_model(self.faults.network.reliable_link_model());
        self.disk_latency.stall_one_in = 0;
        self.end_episode();
        self.journal.log(self.queue.now(), Kind::Heal, None, || {
            "faults stop".to_owned()
        });
        for at in 0..self.members.len() {
            self.members[at].paused_until = Time::ZERO;
            self.members[at].disk.cancel_faults();
            let node = self.members[at].id;
            self.restart(node)?;
        }
        self.accept_torn_writes();
        Ok(())
    }
}

/// Returns a frame of fewer than `bytes_end` random bytes. Each byte has its highest bit set, so
/// the frame does not begin with the kind of any message.
fn garbage_frame(rng: &mut crate::Random, bytes_end: u64) -> Frame {
    let bytes: Vec<u8> = (0..rng.below(bytes_end))
        .map(|_| rng.next() as u8 | 0x80)
        .collect();
    Frame {
        head: bytes.into(),
        body: Bytes::new(),
    }
}
