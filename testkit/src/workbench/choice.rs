//! [`Choice`]: what may happen next, and how it happens.

use consensus_api::{Engine, Event, NodeId, Role, Time};

use super::Workbench;
use crate::Random;

/// One thing that happens.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Choice {
    /// The packet at this place arrives.
    Deliver(usize),
    /// It arrives, and stays on its way: it will come again.
    Repeat(usize),
    /// It is lost.
    Lose(usize),
    /// The oldest write of this member becomes durable.
    Write(NodeId),
    /// This member loses its power, and with it all that is not durable, and starts again.
    Crash(NodeId),
    /// Time passes for all until this member has waited long enough for whatever it waits for.
    Timeout(NodeId),
    /// A client proposes something.
    Propose(NodeId),
    /// A client reads.
    Read(NodeId),
}

/// The limits of a search, or of random choices.
#[derive(Clone, Debug)]
pub struct Bounds {
    /// The members whose timers expire; others only answer.
    pub timeouts: Vec<NodeId>,
    /// No member goes beyond this round.
    pub rounds_max: u64,
    /// So many proposals.
    pub proposals_max: u64,
    /// So many reads.
    pub reads_max: u64,
    /// So many crashes.
    pub crashes_max: u64,
    /// Packets may come again.
    pub repeats: bool,
    /// So many packets on their way at most: what comes on top is lost, the oldest first.
    pub packets_max: usize,
}

impl<E: Engine> Workbench<E> {
    /// What may happen now, within these bounds.
    pub fn choices(&self, bounds: &Bounds) -> Vec<Choice> {
        let under_way = self.packets().len();
        let mut choices: Vec<Choice> = (0..under_way).map(Choice::Deliver).collect();
        if bounds.repeats {
            choices.extend((0..under_way).map(Choice::Repeat));
        }
        for (node, member) in self.cluster.members.iter().map(|(id, member)| (NodeId(*id), member)) {
            let Some(engine) = &member.engine else { continue };
            let standing = engine.standing();
            if member.disk.writes_pending() > 0 {
                choices.push(Choice::Write(node));
            }
            if self.crashes < bounds.crashes_max {
                choices.push(Choice::Crash(node));
            }
            let leads = standing.role == Role::Leader || !E::CAPABILITIES.leader;
            if bounds.timeouts.contains(&node) && (leads || standing.generation.round < bounds.rounds_max) {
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

    /// Lets it happen, checks every invariant of the engines, and that what is committed never changes. `false` if it
    /// cannot happen.
    ///
    /// # Panics
    /// When an invariant does not hold.
    pub fn choose(&mut self, choice: &Choice) -> bool {
        let under_way = self.packets().len();
        match choice {
            Choice::Deliver(at) if *at < under_way => {
                let packet = self.cluster.packets.remove(*at);
                self.cluster.deliver(&packet);
            }
            Choice::Repeat(at) if *at < under_way => {
                let packet = self.packets()[*at].clone();
                self.cluster.deliver(&packet);
            }
            Choice::Lose(at) if *at < under_way => drop(self.cluster.packets.remove(*at)),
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
                self.cluster.read(node.0, self.reads);
            }
            _ => return false,
        }
        if self.sync_at_once {
            self.cluster.complete_all_writes();
        }
        let stuck = self.cluster.members.values().find_map(|member| member.fatal.as_ref());
        assert!(stuck.is_none(), "a node is stuck: {stuck:?}");
        true
    }

    /// A client of this node proposes a command.
    pub fn propose(&mut self, node: NodeId, command: &[u8]) {
        let entry = self.entry(node, command);
        self.cluster.step(node.0, Event::Propose(entry));
    }

    /// The transport reports to this node that it cannot reach that peer: messages on their way there may be lost.
    pub fn report_unreachable(&mut self, node: NodeId, peer: NodeId) {
        self.cluster.step(node.0, Event::Unreachable(peer));
    }

    /// A random choice, if there is any within these bounds.
    pub fn chance(&self, random: &mut Random, bounds: &Bounds) -> Option<Choice> {
        let choices = self.choices(bounds);
        // Packets are many and crashes few, or nothing would ever come to an end.
        let rare =
            |choice: &&Choice| matches!(choice, Choice::Crash(_) | Choice::Timeout(_) | Choice::Repeat(_));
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
        let deadline = self.member(node).engine.as_ref().map_or(Time::MAX, Engine::deadline);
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
