//! Transcripts: golden files that contain a scripted scenario, with the effects of each line below
//! that line.
//!
//! ```text
//! # Two of three continue without the third.
//! > cluster 3
//! > timeout 1
//! > settle
//!   node 1 is leader of round 1, log [1], commit 1
//! ```
//!
//! Lines that begin with `>` are the script, and lines that begin with `#` are comments. [`play`]
//! writes all other lines. [`check_directory`] compares the files with new output, or rewrites them
//! if `QUORATE_BLESS=1` is set. A script that prepares disks needs the engine's encoding of a
//! round: [`HardState`].
//!
//! | line | effect |
//! |---|---|
//! | `window 3` | in clusters that start from now on, at most three frames are in flight to a peer |
//! | `cluster 3` | starts three members with empty disks |
//! | `disk 1 round 7 snapshot 10 log 4 4 5` | restarts node 1 on a disk in round 7, with a snapshot up to entry 10, followed by entries of these rounds |
//! | `disk 1 round 7` | crashes node 1, and restarts it on its own disk, but in round 7 |
//! | `timeout 1` | advances all clocks to the deadline of node 1, and fires only that node's timer |
//! | `tick` | advances all clocks by one heartbeat interval, and fires the timers that are due |
//! | `propose 1 x` | proposes `x` on node 1 |
//! | `read 1` | starts a read on node 1 |
//! | `deliver`, `deliver 1 2` | delivers the packets in flight (from 1 to 2), but not the packets that they cause |
//! | `lose`, `lose 1 2` | drops the packets in flight (from 1 to 2) |
//! | `unreachable 1 3` | reports to node 1 that node 3 is unreachable |
//! | `write 1`, `write 1 once` | makes all pending writes of node 1 durable; makes only its oldest write durable |
//! | `snapshot 1 2` | takes a snapshot at the applied index of node 1, and keeps the last two entries that it covers |
//! | `carry 1 3` | delivers the snapshot that node 1 needs to send to node 3 |
//! | `show 1 3` | prints the packets in flight from node 1 to node 3 |
//! | `crash 1` | crashes and restarts node 1 |
//! | `partition {1} {2 3}`, `heal` | drops packets between the groups from now on; ends the partition |
//! | `settle` | delivers packets and completes writes until none are left |
//! | `expect leader 1`, `expect no leader` | asserts the leader of the highest round |
//! | `expect commit 2 5`, `expect round 2 3` | asserts the commit index of node 2; asserts its round |
//! | `expect log 2 1 1 3`, `expect disk 2 1 1` | asserts the rounds of the entries in node 2's log; of its durable entries |
//! | `expect packets 1 3 1` | asserts the number of packets in flight from node 1 to node 3 |
//! | `expect progress 1 3 11 15` | asserts that node 1 has match index 11 and next index 15 for node 3 |

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::{Engine, FlowLimits, Index, NodeId, Op, Role};

use crate::cluster::Image;
use crate::protocol::Packet;
use crate::workbench::{Choice, LIMITS, Workbench};

/// An error in a script: an invalid line, or a failed expectation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Wrong {
    /// The line number, starting at 1.
    pub line: usize,
    /// A description of the error.
    pub what: String,
}

/// A function that returns the engine's encoded hard state for a member that is in `round` and has
/// not voted or promised in that round.
pub type HardState = fn(round: u64) -> Bytes;

/// An upper bound on the packets that `settle` delivers.
const PACKETS_MAX: usize = 100_000;
/// The heartbeat interval.
const TICK: Duration = Duration::from_millis(100);

/// Runs a script, and returns the script with the effects of each line.
///
/// # Errors
/// The first invalid line or failed expectation.
pub fn play<E: Engine>(
    script: &str,
    options: E::Options,
    hard_state: Option<HardState>,
) -> Result<String, Wrong> {
    let bench = Workbench::new(0, options.clone(), 1);
    let mut player = Player::<E> {
        bench,
        options,
        limits: LIMITS,
        hard_state,
        groups: BTreeMap::new(),
        shown: Vec::new(),
    };
    let mut out = String::new();
    for (number, line) in script.lines().enumerate() {
        let Some(command) = line.strip_prefix("> ") else {
            if line.starts_with('#') || line.is_empty() {
                let _ = writeln!(out, "{line}");
            }
            continue;
        };
        let before = player.statuses();
        player.execute(command).map_err(|what| Wrong {
            line: number + 1,
            what: format!("`{command}`: {what}"),
        })?;
        let _ = writeln!(out, "{line}");
        player.print_changes(&before, &mut out);
    }
    Ok(out)
}

/// Runs every `.txt` script in a directory, and compares the output with the file. With
/// `QUORATE_BLESS=1`, rewrites the files instead.
///
/// # Panics
/// If a script fails, or its output differs from the file.
pub fn check_directory<E: Engine>(
    directory: impl AsRef<Path>,
    options: &E::Options,
    hard_state: Option<HardState>,
) {
    let directory = directory.as_ref();
    let entries =
        fs::read_dir(directory).unwrap_or_else(|error| panic!("{}: {error}", directory.display()));
    let mut paths: Vec<_> = entries
        .filter_map(|entry| Some(entry.ok()?.path()))
        .collect();
    paths.retain(|path| path.extension().is_some_and(|kind| kind == "txt"));
    paths.sort();
    assert!(
        !paths.is_empty(),
        "{} holds no transcript",
        directory.display()
    );
    for path in paths {
        let name = path.display();
        let golden = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{name}: {error}"));
        let played = play::<E>(&golden, options.clone(), hard_state)
            .unwrap_or_else(|Wrong { line, what }| panic!("{name}:{line}: {what}"));
        if std::env::var("QUORATE_BLESS").is_ok() {
            fs::write(&path, played).unwrap_or_else(|error| panic!("{name}: {error}"));
        } else {
            let differs = golden
                .lines()
                .zip(played.lines())
                .position(|(one, other)| one != other);
            let at = differs.unwrap_or(golden.lines().count().min(played.lines().count())) + 1;
            assert!(
                golden == played,
                "{name}:{at}: the output differs; if the new output is correct, run again with QUORATE_BLESS=1\n{played}"
            );
        }
    }
}

/// The state of a running script: the cluster and its partition.
struct Player<E: Engine> {
    bench: Workbench<E>,
    options: E::Options,
    limits: FlowLimits,
    hard_state: Option<HardState>,
    /// The side of the partition that each node is on. Empty without a partition.
    groups: BTreeMap<NodeId, usize>,
    /// The output of the last `show` line.
    shown: Vec<String>,
}

/// The printed state of a member.
#[derive(PartialEq)]
struct MemberState {
    role: Role,
    round: u64,
    /// The round of each entry.
    log: Vec<u64>,
    commit: u64,
}

impl<E: Engine> Player<E> {
    fn execute(&mut self, command: &str) -> Result<(), String> {
        let words: Vec<&str> = command.split_whitespace().collect();
        match words[..] {
            ["window", frames] => self.limits.inflight_frames_max = number(frames)? as usize,
            ["cluster", count] => {
                let options = self.options.clone();
                self.bench = Workbench::with_limits(number(count)?, options, 1, self.limits);
            }
            [
                "disk",
                node,
                "round",
                round,
                "snapshot",
                snapshot,
                "log",
                ref rounds @ ..,
            ] => {
                let node = self.node(node)?;
                let snapshot = Index(number(snapshot)?);
                self.bench
                    .start_on(node, self.in_round(round)?, snapshot, &numbers(rounds)?);
            }
            ["disk", node, "round", round] => {
                let node = self.node(node)?;
                self.bench.start_with(node, self.in_round(round)?);
            }
            ["timeout", node] => self.choose(Choice::Timeout(self.node(node)?))?,
            ["tick"] => self.bench.pass(TICK),
            ["propose", node, command] => {
                let node = self.node(node)?;
                self.bench.propose(node, command.as_bytes());
            }
            ["read", node] => self.choose(Choice::Read(self.node(node)?))?,
            ["deliver"] => self.move_packets(None, true),
            ["deliver", from, to] => {
                self.move_packets(Some((self.node(from)?, self.node(to)?)), true);
            }
            ["lose"] => self.move_packets(None, false),
            ["lose", from, to] => {
                self.move_packets(Some((self.node(from)?, self.node(to)?)), false);
            }
            ["unreachable", node, peer] => {
                let node = self.node(node)?;
                let peer = self.node(peer)?;
                self.bench.report_unreachable(node, peer);
            }
            ["write", node] => {
                let node = self.node(node)?;
                while self.bench.choose(&Choice::Write(node)) {}
            }
            ["write", node, "once"] => self.choose(Choice::Write(self.node(node)?))?,
            ["snapshot", node, kept] => {
                let node = self.node(node)?;
                let kept = number(kept)?;
                return possible(self.bench.snapshot(node, kept));
            }
            ["carry", from, to] => {
                let from = self.node(from)?;
                let to = self.node(to)?;
                return possible(self.bench.carry_snapshot(from, to));
            }
            ["show", from, to] => self.show(self.node(from)?, self.node(to)?),
            ["crash", node] => self.choose(Choice::Crash(self.node(node)?))?,
            ["partition", ..] => self.groups = self.parse_groups(command)?,
            ["heal"] => self.groups.clear(),
            ["settle"] => {
                let groups = self.groups.clone();
                self.bench
                    .settle_without(|from, to| groups.get(&from) != groups.get(&to), PACKETS_MAX);
            }
            ["expect", ..] => return self.expect(&words[1..]),
            _ => return Err("is no line of this language".to_owned()),
        }
        Ok(())
    }

    fn expect(&self, words: &[&str]) -> Result<(), String> {
        let found = match words {
            ["leader", node] => (self.bench.leader(), Some(self.node(node)?)).mismatch(),
            ["no", "leader"] => (self.bench.leader(), None).mismatch(),
            ["commit", node, index] => {
                (self.state_of(self.node(node)?).commit, number(index)?).mismatch()
            }
            ["round", node, round] => {
                (self.state_of(self.node(node)?).round, number(round)?).mismatch()
            }
            ["log", node, rounds @ ..] => {
                (self.state_of(self.node(node)?).log, numbers(rounds)?).mismatch()
            }
            ["disk", node, found @ ..] => (
                rounds(self.bench.member(self.node(node)?).disk.durable()),
                numbers(found)?,
            )
                .mismatch(),
            ["packets", from, to, count] => {
                let from = self.node(from)?;
                let to = self.node(to)?;
                (self.in_flight(from, to).count() as u64, number(count)?).mismatch()
            }
            ["progress", node, peer, matched, next] => {
                let expected = (number(matched)?, number(next)?);
                (
                    self.progress(self.node(node)?, self.node(peer)?),
                    Some(expected),
                )
                    .mismatch()
            }
            _ => Some("is not a known expectation".to_owned()),
        };
        found.map_or(Ok(()), Err)
    }

    /// Returns the operation that writes the hard state of a member in `round`.
    fn in_round(&self, round: &str) -> Result<Op, String> {
        let hard_state = self
            .hard_state
            .ok_or("this test does not say how to make up a disk")?;
        Ok(Op::HardState(hard_state(number(round)?)))
    }

    fn choose(&mut self, choice: Choice) -> Result<(), String> {
        possible(self.bench.choose(&choice))
    }

    fn in_flight(&self, from: NodeId, to: NodeId) -> impl Iterator<Item = &Packet<E::Message>> {
        self.bench
            .packets()
            .iter()
            .filter(move |packet| (packet.from, packet.to) == (from.0, to.0))
    }

    fn show(&mut self, from: NodeId, to: NodeId) {
        let describe = |packet: &Packet<E::Message>| {
            let rounds: Vec<u64> = packet
                .entries
                .iter()
                .map(|entry| entry.generation.round)
                .collect();
            format!("{from} to {to}: {:?}, entries {rounds:?}", packet.message)
        };
        self.shown = self.in_flight(from, to).map(describe).collect();
    }

    /// Returns a leader's match index and next index for `peer`.
    fn progress(&self, node: NodeId, peer: NodeId) -> Option<(u64, u64)> {
        let engine = self.bench.member(node).engine.as_ref()?;
        let mut reports = Vec::new();
        engine.progress(&mut reports);
        let report = reports.into_iter().find(|report| report.peer == peer)?;
        Some((report.matched.0, report.next.0))
    }

    /// Delivers or drops the packets that are in flight now: all of them, or those from one node to
    /// another.
    fn move_packets(&mut self, link: Option<(NodeId, NodeId)>, arrive: bool) {
        let groups = self.groups.clone();
        self.bench
            .lose(|packet| groups.get(&NodeId(packet.from)) != groups.get(&NodeId(packet.to)));
        let is_selected = |packet: &Packet<E::Message>| {
            link.is_none_or(|(from, to)| (from.0, to.0) == (packet.from, packet.to))
        };
        let count = self.bench.packets().len();
        let mut position = 0;
        for _ in 0..count {
            if self.bench.packets().get(position).is_some_and(is_selected) {
                self.bench.choose(&if arrive {
                    Choice::Deliver(position)
                } else {
                    Choice::Lose(position)
                });
            } else {
                position += 1;
            }
        }
    }

    fn parse_groups(&self, command: &str) -> Result<BTreeMap<NodeId, usize>, String> {
        let mut groups = BTreeMap::new();
        for (group, members) in command.split('{').skip(1).enumerate() {
            let members = members.split('}').next().unwrap_or_default();
            for word in members.split_whitespace() {
                groups.insert(self.node(word)?, group);
            }
        }
        let missing = self
            .bench
            .nodes()
            .into_iter()
            .find(|node| !groups.contains_key(node));
        missing.map_or(Ok(groups), |node| {
            Err(format!("node {node} is in no group"))
        })
    }

    fn node(&self, word: &str) -> Result<NodeId, String> {
        let node = NodeId(number(word)?);
        self.bench
            .nodes()
            .contains(&node)
            .then_some(node)
            .ok_or_else(|| format!("there is no node {node}"))
    }

    fn state_of(&self, node: NodeId) -> MemberState {
        let member = self.bench.member(node);
        let Some(status) = member.engine.as_ref().map(Engine::standing) else {
            return MemberState {
                role: Role::Follower,
                round: 0,
                log: Vec::new(),
                commit: 0,
            };
        };
        MemberState {
            role: status.role,
            round: status.generation.round,
            log: rounds(member.disk.view()),
            commit: status.commit.0,
        }
    }

    fn statuses(&self) -> BTreeMap<NodeId, MemberState> {
        self.bench
            .nodes()
            .into_iter()
            .map(|node| (node, self.state_of(node)))
            .collect()
    }

    /// Prints the output of `show`, and the state of each member that has changed.
    fn print_changes(&mut self, before: &BTreeMap<NodeId, MemberState>, out: &mut String) {
        for line in self.shown.drain(..) {
            let _ = writeln!(out, "  {line}");
        }
        for (node, state) in self.statuses() {
            let MemberState {
                role,
                round,
                log,
                commit,
            } = &state;
            let now = format!(
                "{} of round {round}, log {log:?}, commit {commit}",
                role.as_str()
            );
            let was = before.get(&node);
            if was.is_some_and(|was| *was != state) {
                let _ = writeln!(out, "  node {node} is {now}");
            }
        }
    }
}

/// Compares a found value with an expected value, and describes a mismatch.
trait Mismatch {
    fn mismatch(self) -> Option<String>;
}

impl<T: PartialEq + std::fmt::Debug> Mismatch for (T, T) {
    fn mismatch(self) -> Option<String> {
        (self.0 != self.1).then(|| format!("it is {:?}", self.0))
    }
}

fn number(word: &str) -> Result<u64, String> {
    word.parse()
        .map_err(|_| format!("`{word}` is not a number"))
}

fn numbers(words: &[&str]) -> Result<Vec<u64>, String> {
    words.iter().map(|word| number(word)).collect()
}

fn rounds(log: &Image) -> Vec<u64> {
    log.entries()
        .values()
        .map(|entry| entry.generation.round)
        .collect()
}

fn possible(happened: bool) -> Result<(), String> {
    if happened {
        Ok(())
    } else {
        Err("cannot happen now".to_owned())
    }
}
