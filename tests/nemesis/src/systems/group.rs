//! [`Group`]: operates a single consensus group with the program `quorate`, as the manual describes
//! it.

use anyhow::{Result, bail, ensure};
use quorate_testkit::Random;

use super::{
    CHANGE_TIMEOUT, Change, LEADER_TIMEOUT, Operator, oldest_and_successor, random_member,
};
use crate::cluster::{CommandLine, NemesisCluster, PEER_PORT, address};
use crate::options::Engine;

/// Returns the command line of a member, given its engine, its ID, whether it joins a running
/// cluster, and all current members.
pub(super) type Program = fn(Engine, u64, bool, &[u64]) -> String;

pub(super) struct Group<'a> {
    cluster: &'a NemesisCluster,
    engine: Engine,
    program: Program,
}

impl<'a> Group<'a> {
    /// Starts three members.
    pub(super) fn start(
        cluster: &'a NemesisCluster,
        engine: Engine,
        program: Program,
    ) -> Result<Self> {
        let group = Self {
            cluster,
            engine,
            program,
        };
        cluster.install(1..=3, |id| group.command_line(id, false))?;
        Ok(group)
    }

    fn command_line(&self, id: u64, joins: bool) -> CommandLine {
        let program = self.program;
        let engine = self.engine;
        Box::new(move |members| program(engine, id, joins, members))
    }

    fn start_joining(&self, id: u64) -> Result<()> {
        self.cluster.install([id], |id| self.command_line(id, true))
    }

    fn add(&self, id: u64) -> Result<()> {
        self.change_member(
            id,
            &format!("add {id} {}", address(id, PEER_PORT)),
            "is a voter already",
        )
    }

    fn remove(&self, id: u64) -> Result<()> {
        self.change_member(id, &format!("remove {id}"), "there is nothing to remove")
    }

    /// Repeats a change of the member `id` until it succeeds. An error that contains `is_done`
    /// shows that an earlier attempt with an unknown outcome has made the change.
    fn change_member(&self, id: u64, arguments: &str, is_done: &str) -> Result<()> {
        let mut via = self.cluster.others(id);
        self.cluster.retry(arguments, || {
            via.rotate_left(1);
            match self.cluster.quorate(&via, arguments, CHANGE_TIMEOUT) {
                Err(error) if error.to_string().contains(is_done) => Ok(()),
                result => result.map(drop),
            }
        })
    }

    /// Repeats a command until it succeeds. Each attempt begins at another member.
    fn run(&self, mut via: Vec<u64>, arguments: &str) -> Result<()> {
        self.cluster.retry(arguments, || {
            via.rotate_left(1);
            self.cluster
                .quorate(&via, arguments, CHANGE_TIMEOUT)
                .map(drop)
        })
    }
}

impl Operator for Group<'_> {
    fn leader(&self) -> Option<u64> {
        let statuses = self
            .cluster
            .quorate(&self.cluster.members(), "status", LEADER_TIMEOUT)
            .ok()?;
        statuses
            .as_array()?
            .iter()
            .find_map(|it| it["status"]["leader"].as_str()?.parse().ok())
    }

    fn changes(&self) -> &'static [Change] {
        match self.engine {
            Engine::Paxos => &[Change::Snapshot, Change::ReplaceMember, Change::LoseDisk],
            _ => &[
                Change::Snapshot,
                Change::TransferLeadership,
                Change::ReplaceMember,
                Change::LoseDisk,
            ],
        }
    }

    fn change(&self, change: Change, random: &mut Random) -> Result<bool> {
        let cluster = self.cluster;
        let member = random_member(self.cluster, random)?;
        match change {
            Change::Snapshot => self.run(vec![member], "snapshot")?,
            Change::TransferLeadership => self.run(cluster.members(), "transfer")?,
            Change::ReplaceMember => {
                let (oldest, successor) = oldest_and_successor(cluster)?;
                self.start_joining(successor)?;
                self.add(successor)?;
                self.remove(oldest)?;
                cluster.retire(oldest)?;
            }
            Change::LoseDisk => cluster.degraded(|| {
                cluster.announce(format_args!("member {member} loses its disk"));
                cluster.retire(member)?;
                // The other members must refuse an empty disk until the member has been removed.
                if random.one_in(2) {
                    self.start_joining(member)?;
                    self.remove(member)?;
                } else {
                    self.remove(member)?;
                    self.start_joining(member)?;
                }
                self.add(member)
            })?,
            _ => bail!("a single group does not support this change"),
        }
        Ok(true)
    }

    fn wait_until_healthy(&self) -> Result<()> {
        let expected = self.cluster.members();
        self.run(expected.clone(), "wait --timeout 5")?;
        self.cluster.retry("all members to be voters", || {
            let members = self.cluster.quorate(&expected, "members", CHANGE_TIMEOUT)?;
            let listed = members.as_array().map_or(&[][..], Vec::as_slice);
            let is_complete =
                listed.len() == expected.len() && listed.iter().all(|it| it["votes"] == true);
            ensure!(is_complete, "expected {expected:?}, and found {members}");
            Ok(())
        })
    }
}
