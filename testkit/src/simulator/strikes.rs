//! The nemesis: injects crashes, partitions, pauses, and faults of clocks, connections and disks. A new kind of fault needs a variant of
//! [`Fault`], a rate in `Faults`, and a mark in `coverage`.

use std::time::Duration;

use bytes::Bytes;
use consensus_api::{Engine, Frame, NodeId, StorageError, Time, TransportEvent};

use super::run::Checked;
use super::{Happening, Simulation, Violation, disk_faults, position};
use crate::cluster::NoStart;
use crate::kernel::delay::Resolution;
use crate::kernel::partition;
use crate::kernel::schedule::draw_interval;
use crate::recording::Kind;

/// A kind of fault.
#[derive(Clone, Copy, Debug)]
pub(super) enum Strike {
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
    Nonsense,
    /// A non-member, or a node of another cluster, connects.
    Stranger,
    /// A wall clock jumps.
    Jump,
    /// One of the next operations of a disk fails.
    DiskError,
    /// A disk is corrupted while its node is down.
    DiskDamage,
    /// A disk is replaced by an empty disk.
    DiskWipe,
}

impl<E: Engine> Simulation<E> {
    pub(super) fn plan_strikes(&mut self) {
        use Strike::{
            Break, Crash, DiskDamage, DiskError, DiskWipe, Jump, Nonsense, Partition, Pause, Stranger,
        };
        for strike in
            [Crash, Partition, Pause, Break, Nonsense, Jump, DiskError, DiskDamage, Stranger, DiskWipe]
        {
            self.plan_strike(strike);
        }
    }

    /// Schedules the next fault of a kind, unless that kind is disabled.
    fn plan_strike(&mut self, strike: Strike) {
        let mean_ms = match strike {
            Strike::Crash => self.faults.crash_every_ms,
            Strike::Partition => self.faults.partition_every_ms,
            Strike::EarlyCrash | Strike::Flap => 0,
            Strike::Pause => self.faults.pause_every_ms,
            Strike::Break => self.faults.network.break_every_ms,
            Strike::Nonsense => self.faults.network.nonsense_every_ms,
            Strike::Stranger => self.faults.network.stranger_every_ms,
            Strike::Jump => self.faults.wall_jump_every_ms,
            Strike::DiskError => self.faults.disk_error_every_ms,
            Strike::DiskDamage => self.faults.disk_damage_every_ms,
            Strike::DiskWipe => self.faults.disk_wipe_every_ms,
        };
        if mean_ms > 0 {
            let wait =
                draw_interval(&mut self.chances.crash, Duration::from_millis(mean_ms), Resolution::Micros);
            self.queue.schedule_in(wait, Happening::Strike(strike));
        }
    }

    pub(super) fn strike(&mut self, strike: Strike) -> Checked {
        if self.is_calm() {
            return Ok(());
        }
        self.plan_strike(strike);
        let Some(mut chance) = self.schedule.admit_with_stream(&self.chances.crash) else { return Ok(()) };
        let count = self.members.len() as u64;
        let (chosen, other) = (chance.below(count) as usize, chance.below(count) as usize);
        match strike {
            Strike::Crash => {
                let blackout = chance.one_in(self.faults.blackout_one_in);
                if blackout {
                    self.count("blackouts");
                }
                for at in (0..self.members.len()).filter(|at| blackout || *at == chosen) {
                    let down = Duration::from_micros(chance.below(self.faults.down_max_ms * 1000));
                    self.crash(at, down);
                }
            }
            Strike::EarlyCrash => self.crash_early(chosen, &mut chance),
            Strike::Partition | Strike::Flap => {
                let ids: Vec<NodeId> = self.members.iter().map(|member| member.id).collect();
                let (shape, links) = partition::any_shape(&ids, &mut chance);
                self.network.partition(&links);
                self.count("partitions");
                let what =
                    || format!("network partition ({shape}); cut links: {}", partition::describe(&links));
                self.journal.log(self.queue.now(), Kind::Partition, None, what);
                let lasts = Duration::from_micros(chance.below(self.faults.partition_max_ms * 1000));
                let flaps = chance.one_in(4);
                let lasts = if flaps { lasts / 20 } else { lasts };
                self.queue.schedule_in(lasts, Happening::Heal);
                if flaps {
                    self.queue.schedule_in(lasts * 2, Happening::Strike(Strike::Flap));
                }
            }
            Strike::Pause => {
                let lasts = Duration::from_micros(chance.below(self.faults.pause_max_ms * 1000));
                self.members[chosen].paused_until = self.queue.now() + lasts;
                self.count("pauses");
                let node = self.members[chosen].id;
                self.journal.log(self.queue.now(), Kind::Pause, node, || {
                    format!("node {node} freezes for {lasts:?}")
                });
            }
            Strike::Break => {
                return self.break_connection(chosen, other, Duration::from_micros(chance.below(50_000)));
            }
            Strike::Nonsense => {
                let bytes: Vec<u8> = (0..chance.below(40)).map(|_| chance.next() as u8 | 0x80).collect();
                self.count("frames of nonsense");
                let frame = Frame { head: bytes.into(), body: Bytes::new() };
                return self.arrival(chosen, TransportEvent::Frame { from: NodeId(other as u64 + 1), frame });
            }
            Strike::Stranger => return self.stranger(chosen, &mut chance),
            Strike::Jump => self.jump(chosen, &mut chance),
            Strike::DiskError => self.disk_error(chosen, &mut chance),
            Strike::DiskDamage => self.damage(chosen, &mut chance),
            Strike::DiskWipe => self.wipe(chosen, &mut chance),
        }
        Ok(())
    }

    /// Offsets a wall clock by anything from seconds to years. Only a fixed minority of the nodes is affected, so most clocks stay correct.
    fn jump(&mut self, chosen: usize, chance: &mut crate::Random) {
        let wrong_max = (self.plan.nodes() as usize - 1) / 2;
        let at = chosen % wrong_max.max(1);
        let far = (chance.below(self.faults.wall_jump_max_ms) >> chance.below(25)).cast_signed();
        let by = if chance.one_in(2) { far } else { -far };
        self.members[at].wall_offset_ms = by;
        self.count("wall clocks jumped");
        let node = self.members[at].id;
        let what = || format!("the wall clock of node {node} jumps to {by} ms");
        self.journal.log(self.queue.now(), Kind::Fault, node, what);
    }

    /// Simulates a power loss: the node loses all data that is not durable, and restarts after `down`.
    pub(super) fn crash(&mut self, at: usize, down: Duration) {
        if self.members[at].running.is_none() {
            return;
        }
        self.members[at].crash();
        self.fell(at, "crashes", "loses its power", down);
    }

    /// Fails the open requests of a node whose process has ended, and schedules its restart.
    pub(super) fn fell(&mut self, at: usize, mark: &'static str, how: &str, down: Duration) {
        let (node, incarnation) = (self.members[at].id, self.members[at].incarnation);
        self.checkers.crashed(at);
        self.history.lose((node, incarnation), self.queue.now());
        self.admin_requests.lose((node, incarnation));
        self.count(mark);
        self.journal.log(self.queue.now(), Kind::Stop, node, || format!("node {node} {how}"));
        self.queue.schedule_in(down, Happening::Restart { node });
    }

    /// Ends the process of a node that has stopped on a disk error, and schedules its restart.
    pub(super) fn stopped_by_disk(&mut self, at: usize, cause: &str) {
        self.members[at].end();
        let down = Duration::from_micros(self.chances.crash.below(1_000_000));
        self.fell(at, "nodes stopped by their disk", &format!("stops: {cause}"), down);
    }

    /// Simulates an unknown peer. A transport rejects a node of another cluster, and reports the rejection. A non-member that knows the secret
    /// can connect; here it sends an invalid frame. Valid frames from non-members come from the removed members of the run.
    fn stranger(&mut self, at: usize, chance: &mut crate::Random) -> Checked {
        let stranger = NodeId(STRANGERS_FROM + chance.below(3));
        if chance.one_in(3) {
            self.count("nodes of other clusters refused");
            let reason = format!("node {stranger} is of another cluster");
            return self.arrival(at, TransportEvent::Refused { peer: Some(stranger), reason });
        }
        self.count("strangers' frames");
        let bytes: Vec<u8> = (0..chance.below(60)).map(|_| chance.next() as u8 | 0x80).collect();
        let frame = Frame { head: bytes.into(), body: Bytes::new() };
        self.arrival(at, TransportEvent::Connected(stranger))?;
        self.arrival(at, TransportEvent::Frame { from: stranger, frame })?;
        self.arrival(at, TransportEvent::Unreachable(stranger))
    }

    fn break_connection(&mut self, a: usize, b: usize, gone: Duration) -> Checked {
        if a == b {
            return Ok(());
        }
        let (a_id, b_id) = (self.members[a].id, self.members[b].id);
        self.network.break_connection(a_id, b_id);
        self.count("connections broken");
        let what = || format!("the connection of nodes {a_id} and {b_id} breaks");
        self.journal.log(self.queue.now(), Kind::Link, a_id, what);
        self.queue.schedule_in(gone, Happening::Reconnect { a: a_id, b: b_id });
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
    pub(super) fn arrival(&mut self, at: usize, arrival: TransportEvent) -> Checked {
        let member = &mut self.members[at];
        let (local, wall) = (member.local(self.queue.now()), member.wall(self.queue.now()));
        if self.queue.now() < member.paused_until {
            return Ok(());
        }
        if let Some(running) = &mut member.running {
            running.replica.arrival(local, wall, arrival);
            return self.settle(at);
        }
        Ok(())
    }

    pub(super) fn restart(&mut self, node: NodeId) -> Checked {
        let at = position(node);
        if self.members[at].running.is_some() || self.members[at].lost {
            return Ok(());
        }
        if self.queue.now() > Time::ZERO
            && !self.is_calm()
            && self.chances.crash.one_in(self.faults.retime_one_in)
        {
            let min = Duration::from_millis(self.chances.crash.between(500, 1_500));
            let heartbeat = min / self.chances.crash.between(4, 12) as u32;
            let config = &mut self.members[at].config;
            (config.heartbeat, config.election_timeout_min, config.election_timeout_max) =
                (heartbeat, min, min * 2);
            self.count("restarts with other timing");
        }
        let damaged = self.members[at].disk.damaged;
        match (self.members[at].start(self.queue.now(), self.workload.is_some()), damaged) {
            (Ok(()), _) => {}
            (Err(NoStart::Refused(error)), Some(fault)) => {
                self.members[at].lost = true;
                self.count(disk_faults::refused(fault));
                self.journal.log(self.queue.now(), Kind::Fault, node, || {
                    format!("node {node} refuses to start: {error}")
                });
                return Ok(());
            }
            (Err(NoStart::Refused(StorageError::Io { .. } | StorageError::Full { .. })), None)
                if !self.is_calm() =>
            {
                self.members[at].end();
                self.queue.schedule_in(Duration::from_millis(100), Happening::Restart { node });
                return Ok(());
            }
            (Err(NoStart::Refused(error)), None) => {
                return Err(Violation {
                    property: "a node starts on what its disk holds",
                    what: error.to_string(),
                });
            }
            (Err(NoStart::Wrong(what)), _) => {
                return Err(Violation {
                    property: "a disk holds what was acknowledged",
                    what: format!("node {node}: {what}"),
                });
            }
        }
        self.journal.log(self.queue.now(), Kind::Start, node, || format!("node {node} starts"));
        if let Some(running) = &self.members[at].running {
            self.journal.record_standing(self.queue.now(), node, running.standing);
        }
        self.checkers.restarted(&self.members[at], at)?;
        self.start_workload(at);
        self.settle(at)
    }

    /// Starts the recovery phase: ends all faults, and starts every node that can start.
    pub(super) fn be_calm(&mut self) -> Checked {
        self.schedule.stop(self.queue.elapsed());
        self.network.heal();
        self.network.set_model(self.faults.network.reliable_link_model());
        self.disk_latency.stall_one_in = 0;
        self.journal.log(self.queue.now(), Kind::Heal, None, || "faults stop".to_owned());
        for at in 0..self.members.len() {
            self.members[at].paused_until = Time::ZERO;
            self.members[at].disk.calm();
            let node = self.members[at].id;
            self.restart(node)?;
        }
        Ok(())
    }
}

/// The lowest node id of unknown peers.
const STRANGERS_FROM: u64 = 1000;
