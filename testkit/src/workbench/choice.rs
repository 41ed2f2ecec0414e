//! [`Choice`]: the possible next events of a [`Workbench`], and their execution.

use quorate_consensus_api::{Engine, Event, NodeId, Role, Time};

use super::Workbench;
use crate::Random;

/// One event of a [`Workbench`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Choice {
    /// Delivers the packet at this position in [`Workbench::packets`].
    Deliver(usize),
    /// Delivers the packet at this position, and keeps a duplicate in flight.
    Repeat(usize),
    /// Drops the packet at this position.
    Lose(usize),
    /// Makes the oldest pending write of this member durable.
    Write(NodeId),
    /// Crashes and restarts this member. It loses all writes that are not durable.
    Crash(NodeId),
    /// Advances all clocks to this member's deadline, and sends a tick to this member only.
    Timeout(NodeId),
    /// Proposes a command on this member.
    Propose(NodeId),
    /// Starts a read on this member.
    Read(NodeId),
}

/// The limits of a search, or of random choices.
#[derive(Clone, Debug)]
pub struct Bounds {
    /// The members whose timers may expire. The other members only respond.
    pub timeouts: Vec<NodeId>,
    /// The round from which a member starts no further election.
    pub rounds_max: u64,
    /// Maximum number of proposals.
    pub proposals_max: u64,
    /// Maximum number of reads.
    pub reads_max: u64,
    /// Maximum number of crashes.
    pub crashes_max: u64,
    /// Whether packets may be duplicated.
    pub repeats: bool,
    /// Maximum number of packets in flight. The oldest packets are dropped beyond it.
    pub packets_max: usize,
}

impl<E: Engine> Workbench<E> {
    /// Returns the choices that are possible now, within `bounds`.
    pub fn choices(&self, bounds: &Bounds) -> Vec<Choice> {
        let in_flight = self.packets().len();
        let mut choices: Vec<Choice> = (0..in_flight).map(Choice::Deliver).collect();
        if bounds.repeats {
            choices.extend((0..in_flight).map(Choice::Repeat));
        }
        for (node, member) in self
            .cluster
            .members
            .iter()
            .map(|(id, member)| (NodeId(*id), member))
        {
            let Some(engine) = &member.engine else {
                continue;
            };
            let status = engine.standing();
            if member.disk.writes_pending() > 0 {
                choices.push(Choice::Write(node));
            }
            if self.crashes < bounds.crashes_max {
                choices.push(Choice::Crash(node));
            }
            let leads = status.role == Role::Leader || !E::CAPABILITIES.leader;
            if bounds.timeouts.contains(&node)
                && (leads || status.generation.round < bounds.rounds_max)
            {
                choices.push(Choice::Timeout(node));
            }
            if leads && self.proposals < bounds.proposals_max {
                choices.push(Choice::Propose(node));
            }
            if leads && self.reads < bounds.reads_max {
                choices.push(Choice::Read(node));
            }
        }
        choices
    }

    /// Executes a choice, checks all invariants of the engines, and checks that committed entries
    /// never change and that reads are linearizable. Returns false if the choice is not possible.
    ///
    /// # Panics
    /// If an invariant is violated.
    pub fn choose(&mut self, choice: &Choice) -> bool {
        let in_flight = self.packets().len();
        match choice {
            Choice::Deliver(at) if *at < in_flight => {
                let packet = self.cluster.packets.remove(*at);
                self.cluster.deliver(&packet);
            }
            Choice::Repeat(at) if *at < in_flight => {
                let packet = self.packets()[*at].clone();
                self.cluster.deliver(&packet);
            }
            Choice::Lose(at) if *at < in_flight => drop(self.cluster.packets.remove(*at)),
            Choice::Write(node) if self.cluster.complete_write(node.0) => {}
            Choice::Crash(node) => {
                self.crashes += 1;
                self.cluster.restart(node.0);
            }
            Choice::Timeout(node) if self.time_out(*node) => {}
            Choice::Propose(node) => {
                let command = (self.proposals + 1).to_le_bytes();
                self.propose(*node, &command);
            }
            Choice::Read(node) => {
                self.reads += 1;
                let floor = self.committed().keys().next_back().copied();
                self.read_floors
                    .insert(self.reads, floor.unwrap_or_default());
                self.cluster.read(node.0, self.reads);
            }
            _ => return false,
        }
        if self.sync_at_once {
            self.cluster.complete_all_writes();
        }
        let stuck = self
            .cluster
            .members
            .values()
            .find_map(|member| member.fatal.as_ref());
        assert!(stuck.is_none(), "a node is stuck: {stuck:?}");
        self.check_reads();
        true
    }

    /// Checks the index of each read that has completed since the last call.
    fn check_reads(&mut self) {
        for member in self.cluster.members.values() {
            for (read, response) in &member.reads {
                if let (Some(floor), Ok(index)) = (self.read_floors.remove(&read.0), response) {
                    assert!(
                        *index >= floor,
                        "a read sees what was committed before it: {index} is below {floor}"
                    );
                }
            }
        }
    }

    /// Proposes `command` on `node`.
    pub fn propose(&mut self, node: NodeId, command: &[u8]) {
        let entry = self.entry(node, command);
        self.cluster.step(node.0, Event::Propose(entry));
    }

    /// Reports to `node` that `peer` is unreachable, so that messages in flight to `peer` may be
    /// lost.
    pub fn report_unreachable(&mut self, node: NodeId, peer: NodeId) {
        self.cluster.step(node.0, Event::Unreachable(peer));
    }

    /// Draws a random choice within `bounds`. Returns `None` if no choice is possible.
    pub fn chance(&self, random: &mut Random, bounds: &Bounds) -> Option<Choice> {
        let choices = self.choices(bounds);
        // Crashes, timeouts and duplicates must be rare, or the cluster would never make progress.
        let rare = |choice: &&Choice| {
            matches!(
                choice,
                Choice::Crash(_) | Choice::Timeout(_) | Choice::Repeat(_)
            )
        };
        let common: Vec<&Choice> = choices.iter().filter(|choice| !rare(choice)).collect();
        let choice = if common.is_empty() || random.one_in(8) {
            random.pick(&choices)
        } else {
            random.pick(&common).copied()
        };
        match choice.cloned() {
            Some(Choice::Deliver(at)) if random.one_in(12) => Some(Choice::Lose(at)),
            choice => choice,
        }
    }

    fn time_out(&mut self, node: NodeId) -> bool {
        self.cluster.pass_early_election(node.0);
        let deadline = self
            .member(node)
            .engine
            .as_ref()
            .map_or(Time::MAX, Engine::deadline);
        if deadline == Time::MAX {
            return false;
        }
        // The clocks of all members advance, but the others handle their timers later.
        for member in self.cluster.members.values_mut() {
            member.now = member.now.max(deadline);
        }
        self.cluster.step(node.0, Event::Tick);
        true
    }
}
