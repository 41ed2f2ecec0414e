//! [`Ledger`]: the state machine of simulations. It remembers every command it applied, so that a lost or doubled one
//! shows.

use std::collections::BTreeMap;

use consensus_api::{ApplyContext, StateMachine, snapshot_with_serde};
use serde::{Deserialize, Serialize};

use super::sessions::IN_SESSION;

/// Every command ever applied, with its position; and a running digest of all of it.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Ledger {
    /// For each command, where it was applied, as (index, offset).
    pub applied: BTreeMap<u64, (u64, u32)>,
    /// Commands applied more than once.
    pub doubled: Vec<u64>,
    /// The last command applied to each of the [`KEYS`], except those in sessions.
    pub latest: BTreeMap<u64, u64>,
    /// A digest of everything applied, in order.
    pub digest: u64,
    /// The version that the members have agreed on.
    pub version: u32,
    /// The version that this member runs.
    #[serde(skip)]
    pub runs: u32,
}

/// A command writes its own number to one of so many keys: the remainder.
pub const KEYS: u64 = 7;

impl StateMachine for Ledger {
    /// A command is a number that no other command has, and padding.
    type Command = (u64, Vec<u8>);
    /// Where it was applied, and how many were before it.
    type Response = (u64, u32, u64);

    fn apply(&mut self, at: ApplyContext, (command, padding): (u64, Vec<u8>)) -> (u64, u32, u64) {
        let before = self.applied.len() as u64;
        if self.applied.insert(command, (at.index.0, at.offset)).is_some() {
            self.doubled.push(command);
        }
        if command & IN_SESSION == 0 {
            self.latest.insert(command % KEYS, command);
        }
        [command, at.index.0, at.offset.into(), at.time.0, padding.len() as u64]
            .into_iter()
            .for_each(|part| self.digest(part));
        (at.index.0, at.offset, before)
    }

    fn machine_version(&self) -> u32 {
        self.runs
    }

    /// Part of the digest: so it shows if members agree at different places.
    fn version_agreed(&mut self, version: u32) {
        if version != self.version {
            self.version = version;
            self.digest(version.into());
        }
    }

    snapshot_with_serde!();
}

impl Ledger {
    /// A state that is not blank, for a cluster to begin with. It holds 1 command that no client sends.
    pub(crate) fn initial(digest: u64) -> Self {
        Self { applied: BTreeMap::from([(IN_SESSION, (0, 0))]), digest, ..Self::default() }
    }

    /// Whether this state has all commands of an earlier state.
    pub(crate) fn continues(&self, earlier: &Self) -> bool {
        earlier.applied.iter().all(|(command, at)| self.applied.get(command) == Some(at))
    }

    fn digest(&mut self, part: u64) {
        self.digest = (self.digest ^ part).wrapping_mul(0x0100_0000_01b3).rotate_left(23);
    }
}
