//! [`Revision`]: a command whose outcome depends on the current value, in a way that no command of the log supports. The key is read, and the change is proposed on the condition that the value is still the same; if not, it is retried.

use bytes::Bytes;
use quorate::{Error, Index, LogTime, Node};

use crate::clock::wall_time;
use crate::command::{Command, Condition, Lifetime, Query, Response, Set, SetAnswer, Step};
use crate::decimal::Decimal;
use crate::keyspace::Value;
use crate::reply::Reply;
use crate::store::Store;

/// How often others may change the key between the read and the change. Each time one of the competing clients
/// succeeds.
const ATTEMPTS_MAX: usize = 1000;

/// A change of one key that depends on what it holds.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Revision {
    pub key: Bytes,
    pub change: Change,
}

/// What is to become of it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    /// EXPIRE and its relatives with conditions, all of which have to hold.
    Expire { millis: i64, conditions: Vec<ExpireIf> },
    /// SETRANGE.
    Overwrite { offset: usize, part: Bytes, value_bytes_max: usize },
    /// INCRBYFLOAT.
    Add(Decimal),
}

/// A condition for a new end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ExpireIf {
    /// NX: there is none yet.
    Endless,
    /// XX: there is one.
    Ending,
    /// GT: the new one is later. No end is later than every other.
    Later,
    /// LT: the new one is sooner.
    Sooner,
}

impl ExpireIf {
    fn holds(self, before: Option<LogTime>, end: LogTime) -> bool {
        match self {
            Self::Endless => before.is_none(),
            Self::Ending => before.is_some(),
            Self::Later => before.is_some_and(|before| end > before),
            Self::Sooner => before.is_none_or(|before| end < before),
        }
    }
}

impl Revision {
    /// Carries it out. Nothing that its connection sends later may overtake it.
    ///
    /// # Errors
    /// The node's error. The index is that of the change in the log.
    pub async fn carry_out(self, node: Node<Store>) -> Result<(Index, Reply), Error> {
        for _ in 0..ATTEMPTS_MAX {
            let found = look(&node, vec![self.key.clone()]).await?.pop().and_then(|(_, value)| value);
            let (step, reply) = match self.decide(found.as_ref(), wall_time()) {
                (Some(step), reply) => (step, reply),
                (None, reply) => return Ok((Index::ZERO, reply)),
            };
            let watched = vec![(self.key.clone(), found.map(|value| value.version))];
            let command = Command::Transaction { watched, steps: vec![step] };
            let (index, response) = node.propose_indexed(command).await?;
            if response != Response::Aborted {
                return Ok((index, reply));
            }
        }
        let reply = "CLUSTERDOWN others changed the key each time before this could; it did not happen, send it again";
        Ok((Index::ZERO, Reply::Error(reply.into())))
    }

    /// The change, if there is to be one, and the reply to the client.
    fn decide(&self, found: Option<&Value>, now: LogTime) -> (Option<Step>, Reply) {
        let decided = match &self.change {
            Change::Expire { millis, conditions } => {
                let end = LogTime(now.0.saturating_add_signed(*millis));
                let holds =
                    |found: &Value| conditions.iter().all(|condition| condition.holds(found.end, end));
                let happens = found.is_some_and(holds);
                let step = Step::Expire { key: self.key.clone(), millis: *millis };
                Ok((happens.then_some(step), Reply::Integer(happens.into())))
            }
            Change::Overwrite { offset, part, value_bytes_max } => {
                overwritten(found, *offset, part, *value_bytes_max).map(|value| {
                    let length = Reply::count(value.len());
                    ((!part.is_empty()).then(|| self.replacement(value)), length)
                })
            }
            Change::Add(delta) => added(found, *delta).map(|sum| {
                let sum = Bytes::from(sum.to_string());
                (Some(self.replacement(sum.clone())), Reply::Bulk(sum))
            }),
        };
        decided.unwrap_or_else(|refusal| (None, refusal))
    }

    /// Another value under the key, for as long as the one before.
    fn replacement(&self, value: Bytes) -> Step {
        let (condition, lifetime, answer) = (Condition::Always, Lifetime::Kept, SetAnswer::Done);
        Step::Set(Set { key: self.key.clone(), value, condition, lifetime, answer })
    }
}

fn overwritten(found: Option<&Value>, offset: usize, part: &[u8], bytes_max: usize) -> Result<Bytes, Reply> {
    let before = found.map_or_else(Bytes::new, |found| found.bytes.clone());
    if part.is_empty() {
        return Ok(before);
    }
    let end = offset.checked_add(part.len()).filter(|end| *end <= bytes_max).ok_or(Reply::TOO_LONG)?;
    let mut value = before.to_vec();
    value.resize(end.max(value.len()), 0);
    value[offset..end].copy_from_slice(part);
    Ok(value.into())
}

fn added(found: Option<&Value>, delta: Decimal) -> Result<Decimal, Reply> {
    let before = found.map_or(Some(Decimal::default()), |found| Decimal::parse(&found.bytes));
    before.ok_or(Reply::NOT_A_FLOAT)?.plus(delta).ok_or(Reply::NOT_A_FLOAT)
}

/// The values of these keys. If only log time decides whether one has expired, the query goes through the log.
///
/// # Errors
/// What the node says.
pub async fn look(node: &Node<Store>, keys: Vec<Bytes>) -> Result<Vec<(Bytes, Option<Value>)>, Error> {
    let asked = keys.clone();
    let found = node.read(move |store| store.found(asked, wall_time())).await?;
    if let Ok(found) = found {
        return Ok(found);
    }
    node.propose_indexed(Step::Query(Query::Exists(keys.clone())).into()).await?;
    // Should this member's clock run ahead of the log even now, the log counts.
    let found = node.read(move |store| store.found(keys, LogTime::ZERO)).await?;
    Ok(found.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decided(change: Change, found: Option<(&'static str, Option<u64>)>) -> (Option<Step>, Reply) {
        let value = |(text, end): (&'static str, Option<u64>)| Value {
            bytes: text.into(),
            end: end.map(LogTime),
            version: 1,
        };
        Revision { key: "k".into(), change }.decide(found.map(value).as_ref(), LogTime(1000))
    }

    #[test]
    fn an_end_replaces_another_as_its_conditions_say() {
        use ExpireIf::{Ending, Endless, Later, Sooner};
        let table: [(&[ExpireIf], Option<u64>, bool); 10] = [
            (&[Endless], None, true),
            (&[Endless], Some(5000), false),
            (&[Ending], None, false),
            (&[Ending], Some(5000), true),
            (&[Later], None, false),
            (&[Later], Some(1499), true),
            (&[Later], Some(1500), false),
            (&[Sooner], None, true),
            (&[Sooner], Some(1500), false),
            (&[Ending, Sooner], Some(1501), true),
        ];
        for (conditions, end, happens) in table {
            let change = Change::Expire { millis: 500, conditions: conditions.to_vec() };
            let (step, reply) = decided(change, Some(("v", end)));
            assert_eq!(
                (step.is_some(), reply),
                (happens, Reply::Integer(happens.into())),
                "{conditions:?} {end:?}"
            );
        }
        assert_eq!(
            decided(Change::Expire { millis: 500, conditions: vec![Sooner] }, None),
            (None, Reply::Integer(0))
        );
    }
}
