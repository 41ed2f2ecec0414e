//! [`WriteSet`]: a set of writes, which as a state machine records each applied write.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut};
use quorate::machine::Raw;
use quorate::{ApplyContext, StateMachine, snapshot_with_serde};
use serde::{Deserialize, Serialize};

/// The identity of a write.
#[derive(Clone, Copy)]
pub struct WriteId {
    /// The member at which the write entered.
    pub member: u64,
    /// The number of earlier writes at that member.
    pub number: u64,
}

impl WriteId {
    /// Returns a command of `bytes` bytes, at least 16, that begins with this identity.
    pub fn command(self, bytes: usize) -> Raw {
        let mut command = Vec::with_capacity(bytes);
        command.put_u64(self.member);
        command.put_u64(self.number);
        command.resize(bytes, 7);
        Raw(command.into())
    }
}

/// A set of writes: a bitmap of the numbers of each member.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct WriteSet(BTreeMap<u64, Vec<u64>>);

impl WriteSet {
    /// Adds `write` to the set.
    pub fn insert(&mut self, write: WriteId) {
        let words = self.0.entry(write.member).or_default();
        let at = (write.number / 64) as usize;
        words.resize(words.len().max(at + 1), 0);
        words[at] |= 1 << (write.number % 64);
    }

    /// Returns the number of this set's writes that `other` lacks.
    pub fn count_missing_from(&self, other: &Self) -> u32 {
        let mut missing = 0;
        for (member, words) in &self.0 {
            for (at, word) in words.iter().enumerate() {
                let present = other.0.get(member).and_then(|words| words.get(at));
                missing += (word & !present.unwrap_or(&0)).count_ones();
            }
        }
        missing
    }
}

impl StateMachine for WriteSet {
    type Command = Raw;
    type Response = ();

    fn apply(&mut self, _at: ApplyContext, Raw(mut command): Raw) {
        let member = command.get_u64();
        let number = command.get_u64();
        self.insert(WriteId { member, number });
    }

    snapshot_with_serde!(nonblocking);
}
