//! [`State`]: the size of the key-value state that all members hold, and the commands that build
//! it.

use std::fmt;
use std::str::FromStr;

use benches::Failure;
use bytes::Bytes;
use quorate_kv::internal::{Command, Condition, Lifetime, Set, SetAnswer, Step};

/// The number of keys in the state, and the size of each value.
#[derive(Clone, Copy)]
pub(crate) struct State {
    pub(crate) keys: u64,
    pub(crate) value_bytes: u64,
}

/// Bytes that a key takes in a snapshot of the store, excluding its value.
const KEY_BYTES: u64 = 12 + 24;
/// Number of keys that one command sets while the state is filled.
const KEYS_PER_COMMAND: u64 = 500;

impl State {
    /// Returns a state whose snapshot has about `bytes` bytes.
    pub(crate) fn of_bytes(bytes: u64, value_bytes: u64) -> Self {
        Self {
            keys: (bytes / (value_bytes + KEY_BYTES)).max(1),
            value_bytes,
        }
    }

    /// Returns the size of the state's snapshot, in bytes.
    pub(crate) const fn bytes(&self) -> u64 {
        self.keys * (self.value_bytes + KEY_BYTES)
    }

    fn pair(&self, number: u64) -> (Bytes, Bytes) {
        let value = vec![number as u8; self.value_bytes as usize];
        (
            format!("key:{:08}", number % self.keys).into(),
            value.into(),
        )
    }

    /// Returns the commands that build the state.
    pub(crate) fn commands(self) -> impl Iterator<Item = Command> {
        let firsts = (0..self.keys).step_by(KEYS_PER_COMMAND as usize);
        firsts.map(move |first| {
            let numbers = first..(first + KEYS_PER_COMMAND).min(self.keys);
            Step::SetMany(numbers.map(|number| self.pair(number)).collect()).into()
        })
    }

    /// Returns a command that overwrites the value of one key.
    pub(crate) fn overwrite(&self, number: u64) -> Command {
        let (key, value) = self.pair(number);
        let condition = Condition::Always;
        let lifetime = Lifetime::Unlimited;
        let answer = SetAnswer::Done;
        Step::Set(Set {
            key,
            value,
            condition,
            lifetime,
            answer,
        })
        .into()
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}x{}", self.keys, self.value_bytes)
    }
}

impl FromStr for State {
    type Err = Failure;

    fn from_str(text: &str) -> Result<Self, Failure> {
        let (keys, value_bytes) = text
            .split_once('x')
            .ok_or("a state must have the form KEYSxBYTES")?;
        Ok(Self {
            keys: keys.parse()?,
            value_bytes: value_bytes.parse()?,
        })
    }
}
