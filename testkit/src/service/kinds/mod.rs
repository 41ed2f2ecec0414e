//! [`KindCounts`]: how often each kind of command got each kind of response.
//!
//! The *kind* of a value is its enum variant, such as `Complete` or `Err(NotFound)`.

mod declared;
#[cfg(test)]
mod tests;
mod variant;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use quorate_consensus_api::{Payload, SerdePayload};
use quorate_lock::lock;

/// The kind of a value that has no variants.
const ANY: &str = "_";
/// Number of variants that postcard encodes in one byte.
const ONE_BYTE_VARIANTS: u8 = 128;

/// Tells the kinds of the encoded values of one type.
#[derive(Clone)]
struct Classifier {
    kind: Arc<KindFn>,
    /// All kinds of the type. Empty if they are unknown.
    declared: Vec<String>,
    has_names: bool,
}

type KindFn = dyn Fn(&Bytes) -> Option<String> + Send + Sync;

impl Classifier {
    /// Uses the names that serde has for the variants.
    fn by_serde<T: SerdePayload>() -> Self {
        let declared = declared::variants::<T::Value>();
        Self {
            declared: declared.iter().map(ToString::to_string).collect(),
            ..Self::by_function(|value: &T| variant::name(value.as_serde()))
        }
    }

    /// Uses the names that `kind` returns.
    fn by_function<T: Payload>(
        kind: impl Fn(&T) -> Option<String> + Send + Sync + 'static,
    ) -> Self {
        Self {
            kind: Arc::new(move |bytes| kind(&T::decode(bytes.clone()).ok()?)),
            declared: Vec::new(),
            has_names: true,
        }
    }

    /// Uses the numbers of the variants, if the schema of the encoding begins with an enum. A
    /// [`Payload`] alone does not tell their names.
    fn by_schema<T: Payload>() -> Self {
        let schema = T::schema();
        let count = (0..ONE_BYTE_VARIANTS).find(|variant| !schema.knows(&[*variant]));
        let name = |variant: u8| format!("variant {variant}");
        Self {
            kind: Arc::new(move |bytes| count.and(bytes.first().copied()).map(name)),
            declared: (0..count.unwrap_or(0)).map(name).collect(),
            has_names: false,
        }
    }

    fn kind(&self, bytes: &Bytes) -> String {
        (self.kind)(bytes).unwrap_or_else(|| ANY.to_owned())
    }
}

/// The classifiers of a program.
#[derive(Clone)]
pub struct Kinds {
    command: Classifier,
    response: Classifier,
}

impl Kinds {
    /// Uses the names that serde has for the variants of the commands `C` and the responses `R`.
    pub fn by_serde<C: SerdePayload, R: SerdePayload>() -> Self {
        Self {
            command: Classifier::by_serde::<C>(),
            response: Classifier::by_serde::<R>(),
        }
    }

    /// Uses the numbers of the variants.
    pub fn by_schema<C: Payload, R: Payload>() -> Self {
        Self {
            command: Classifier::by_schema::<C>(),
            response: Classifier::by_schema::<R>(),
        }
    }

    /// Uses the names that the functions return.
    pub fn by_functions<C: Payload, R: Payload>(
        command: fn(&C) -> &'static str,
        response: fn(&R) -> &'static str,
    ) -> Self {
        Self {
            command: Classifier::by_function(move |value| Some(command(value).to_owned())),
            response: Classifier::by_function(move |value| Some(response(value).to_owned())),
        }
    }

    /// Returns the kinds of an encoded command and of its response, as a line of the table has them.
    pub fn describe(&self, command: &Bytes, response: &Bytes) -> String {
        let command = self.command.kind(command);
        format!("{command} -> {}", self.response.kind(response))
    }

    /// Counts encoded commands with their responses.
    pub fn count<'a>(&self, applied: impl Iterator<Item = (&'a Bytes, &'a Bytes)>) -> KindCounts {
        let mut pairs = BTreeMap::new();
        for (command, response) in applied {
            let pair = (self.command.kind(command), self.response.kind(response));
            *pairs.entry(pair).or_default() += 1;
        }
        KindCounts {
            pairs,
            declared: self.command.declared.clone(),
            has_names: self.command.has_names,
        }
    }
}

/// The number of applied commands, by the kinds of the command and of its response. It includes the
/// commands of timers, of the outbox and of `members_changed`. `Display` prints a table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KindCounts {
    pairs: BTreeMap<(String, String), u64>,
    /// All kinds of commands. Empty if they are unknown.
    declared: Vec<String>,
    has_names: bool,
}

impl KindCounts {
    /// Adds the counts of another run of the same service.
    pub(super) fn add(&mut self, other: Self) {
        for (pair, count) in other.pairs {
            *self.pairs.entry(pair).or_default() += count;
        }
    }

    /// Adds the count of each command, of each response and of each pair to `counts`.
    pub(super) fn add_to(&self, counts: &mut BTreeMap<&'static str, u64>) {
        for ((command, response), count) in &self.pairs {
            for key in [
                format!("command {command}"),
                format!("response {response}"),
                format!("{command} -> {response}"),
            ] {
                *counts.entry(intern(key)).or_default() += count;
            }
        }
    }

    /// Returns the declared kinds of commands that were never applied.
    fn absent(&self) -> Vec<&str> {
        let applied: BTreeSet<_> = self.pairs.keys().map(|(command, _)| command).collect();
        // `Serialize` may use other names than `Deserialize` declares.
        if !applied.iter().all(|kind| self.declared.contains(kind)) {
            return Vec::new();
        }
        let absent = self.declared.iter().filter(|kind| !applied.contains(kind));
        absent.map(String::as_str).collect()
    }
}

impl fmt::Display for KindCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for ((command, response), count) in &self.pairs {
            writeln!(f, "{count:>9}  {command} -> {response}")?;
        }
        for command in self.absent() {
            writeln!(f, "{:>9}  {command}", "never")?;
        }
        if !self.has_names {
            writeln!(
                f,
                "to see names, use `Service::new_in_memory`, `new_on_disk` or `with_kinds`"
            )?;
        }
        Ok(())
    }
}

/// Returns `key` with the lifetime that the keys of counts have. Each distinct key is leaked once.
fn intern(key: String) -> &'static str {
    static KEYS: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
    let mut keys = lock(&KEYS);
    if let Some(known) = keys.get(key.as_str()) {
        return known;
    }
    let key: &'static str = key.leak();
    keys.insert(key);
    key
}
