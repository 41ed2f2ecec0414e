//! [`Ledger`]: the state machine of the simulations. It records every applied command, so that a
//! lost or duplicated command is detected.

use std::collections::BTreeMap;

use quorate_consensus_api::{ApplyContext, StateMachine, snapshot_with_serde};
use serde::{Deserialize, Serialize};

use super::sessions::IN_SESSION;

/// A state machine that stores the log position of every applied command, and a running digest.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Ledger {
    /// The entry index and the offset at which each command was applied.
    pub applied: BTreeMap<u64, (u64, u32)>,
    /// Commands applied more than once.
    pub doubled: Vec<u64>,
    /// The last command applied to each of the [`KEYS`] keys. Commands of sessions write no key.
    pub latest: BTreeMap<u64, u64>,
    /// An order-sensitive digest of all applied commands.
    pub digest: u64,
    /// The state machine version that the members have agreed on.
    pub version: u32,
    /// The state machine version that this member's program supports.
    #[serde(skip)]
    pub runs: u32,
}

/// Number of keys. Command `n` writes the value `n` to key `n % KEYS`.
pub const KEYS: u64 = 7;

impl StateMachine for Ledger {
    /// A unique number, and padding.
    type Command = (u64, Vec<u8>);
    /// The entry's index, the offset in the entry, and the number of earlier commands.
    type Response = (u64, u32, u64);

    fn apply(&mut self, at: ApplyContext, (command, padding): (u64, Vec<u8>)) -> (u64, u32, u64) {
        let before = self.applied.len() as u64;
        if self
            .applied
            .insert(command, (at.index.0, at.offset))
            .is_some()
        {
            self.doubled.push(command);
        }
        if command & IN_SESSION == 0 {
            self.latest.insert(command % KEYS, command);
        }
        [
            command,
            at.index.0,
            at.offset.into(),
            at.time.0,
            padding.len() as u64,
        ]
        .into_iter()
        .for_each(|part| self.digest(part));
        (at.index.0, at.offset, before)
    }

    fn machine_version(&self) -> u32 {
        self.runs
    }

    /// Adds the version to the digest, which detects members that switch versions at different log
    /// positions.
    fn version_agreed(&mut self, version: u32) {
        if version != self.version {
            self.version = version;
            self.digest(version.into());
        }
    }

    snapshot_with_serde!();
}

impl Ledger {
    /// Returns a non-empty initial state. It contains a single command that no client sends.
    pub(crate) fn initial(digest: u64) -> Self {
        Self {
            applied: BTreeMap::from([(IN_SESSION, (0, 0))]),
            digest,
            ..Self::default()
        }
    }

    /// Returns whether this state contains all commands of `earlier`, at the same positions.
    pub(crate) fn continues(&self, earlier: &Self) -> bool {
        earlier
            .applied
            .iter()
            .all(|(command, at)| self.applied.get(command) == Some(at))
    }

    fn digest(&mut self, part: u64) {
        self.digest = (self.digest ^ part)
            .wrapping_mul(0x0100_0000_01b3)
            .rotate_left(23);
    }
}
