//! [`ReadModifyWrite`]: commands that depend on the current value in a way that no [`Step`]
//! supports.
//!
//! They use optimistic concurrency control: read the key, propose the write on condition that the
//! version is unchanged, and retry on conflict.

use bytes::Bytes;
use quorate::machine::{Index, LogTime};
use quorate::{Error, Node};

use crate::clock::wall_time;
use crate::protocol::decimal::Decimal;
use crate::protocol::reply::Reply;
use crate::state::command::{Command, Condition, Lifetime, Query, Response, Set, SetAnswer, Step};
use crate::state::keyspace::Value;
use crate::state::store::Store;

/// Maximum number of attempts. Each conflict means that a competing client has succeeded.
const ATTEMPTS_MAX: usize = 1000;

/// A write to a key that depends on the current value of the key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ReadModifyWrite {
    pub key: Bytes,
    pub change: Change,
}

/// The modification that a [`ReadModifyWrite`] makes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Change {
    /// EXPIRE and its variants with conditions. All conditions must hold.
    Expire {
        millis: i64,
        conditions: Vec<ExpireIf>,
    },
    /// SETRANGE.
    Overwrite {
        offset: usize,
        part: Bytes,
        value_bytes_max: usize,
    },
    /// INCRBYFLOAT.
    Add(Decimal),
}

/// A condition of EXPIRE.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ExpireIf {
    /// NX: the key has no TTL.
    NoTtl,
    /// XX: the key has a TTL.
    HasTtl,
    /// GT: the new expiry time is later. A key without TTL counts as expiring last.
    Later,
    /// LT: the new expiry time is earlier.
    Earlier,
}

impl ExpireIf {
    /// Returns whether the condition permits changing the expiry time from `before` to `end`.
    fn holds(self, before: Option<LogTime>, end: LogTime) -> bool {
        match self {
            Self::NoTtl => before.is_none(),
            Self::HasTtl => before.is_some(),
            Self::Later => before.is_some_and(|before| end > before),
            Self::Earlier => before.is_none_or(|before| end < before),
        }
    }
}

impl ReadModifyWrite {
    /// Executes the command. Returns the log index of the write, which is 0 if nothing was written,
    /// and the reply.
    ///
    /// The caller must hold back later commands of the connection until this function returns.
    pub(crate) async fn execute(self, node: Node<Store>) -> Result<(Index, Reply), Error> {
        for _ in 0..ATTEMPTS_MAX {
            let current = read_values(&node, vec![self.key.clone()])
                .await?
                .pop()
                .and_then(|(_, value)| value);
            let (step, reply) = match self.decide(current.as_ref(), wall_time()) {
                (Some(step), reply) => (step, reply),
                (None, reply) => return Ok((Index::ZERO, reply)),
            };
            let watched = vec![(self.key.clone(), current.map(|value| value.version))];
            let command = Command::Transaction {
                watched,
                steps: vec![step],
            };
            let (index, response) = node.propose_indexed(command).await?;
            if response != Response::Aborted {
                return Ok((index, reply));
            }
        }
        let reply = "CLUSTERDOWN others changed the key each time before this could; it did not happen, send it again";
        Ok((Index::ZERO, Reply::Error(reply.into())))
    }

    /// Returns the write to propose, if any, and the reply, given the current value `current`.
    fn decide(&self, current: Option<&Value>, now: LogTime) -> (Option<Step>, Reply) {
        let decided = match &self.change {
            Change::Expire { millis, conditions } => {
                let end = LogTime(now.0.saturating_add_signed(*millis));
                let holds = |current: &Value| {
                    conditions
                        .iter()
                        .all(|condition| condition.holds(current.expires_at, end))
                };
                let applies = current.is_some_and(holds);
                let step = Step::Expire {
                    key: self.key.clone(),
                    millis: *millis,
                };
                Ok((applies.then_some(step), Reply::Integer(applies.into())))
            }
            Change::Overwrite {
                offset,
                part,
                value_bytes_max,
            } => overwritten(current, *offset, part, *value_bytes_max).map(|value| {
                let length = Reply::count(value.len());
                ((!part.is_empty()).then(|| self.replacement(value)), length)
            }),
            Change::Add(delta) => added(current, *delta).map(|sum| {
                let sum = Bytes::from(sum.to_string());
                (Some(self.replacement(sum.clone())), Reply::Bulk(sum))
            }),
        };
        decided.unwrap_or_else(|refusal| (None, refusal))
    }

    /// Returns a step that sets the key to `value` and keeps its TTL.
    fn replacement(&self, value: Bytes) -> Step {
        let condition = Condition::Always;
        let lifetime = Lifetime::Kept;
        let answer = SetAnswer::Done;
        Step::Set(Set {
            key: self.key.clone(),
            value,
            condition,
            lifetime,
            answer,
        })
    }
}

/// Returns the value after SETRANGE has written `part` at `offset`.
fn overwritten(
    current: Option<&Value>,
    offset: usize,
    part: &[u8],
    bytes_max: usize,
) -> Result<Bytes, Reply> {
    let before = current.map_or_else(Bytes::new, |current| current.bytes.clone());
    if part.is_empty() {
        return Ok(before);
    }
    let end = offset
        .checked_add(part.len())
        .filter(|end| *end <= bytes_max)
        .ok_or(Reply::TOO_LONG)?;
    let mut value = before.to_vec();
    value.resize(end.max(value.len()), 0);
    value[offset..end].copy_from_slice(part);
    Ok(value.into())
}

/// Returns the value after INCRBYFLOAT has added `delta`. A missing key counts as 0.
fn added(current: Option<&Value>, delta: Decimal) -> Result<Decimal, Reply> {
    let before = match current {
        Some(current) => Decimal::parse(&current.bytes).ok_or(Reply::NOT_A_FLOAT)?,
        None => Decimal::default(),
    };
    before.plus(delta).ok_or(Reply::NOT_A_FLOAT)
}

/// Reads `keys` linearizably. If a key has expired by the wall clock but not by log time, first
/// advances log time by proposing a query.
pub(crate) async fn read_values(
    node: &Node<Store>,
    keys: Vec<Bytes>,
) -> Result<Vec<(Bytes, Option<Value>)>, Error> {
    let requested = keys.clone();
    let current = node
        .read(move |store| store.get_many(requested, wall_time()))
        .await?;
    if let Ok(current) = current {
        return Ok(current);
    }
    node.propose_indexed(Step::Query(Query::Exists(keys.clone())).into())
        .await?;
    // If this member's clock is still ahead of the log, log time decides.
    let current = node
        .read(move |store| store.get_many(keys, LogTime::ZERO))
        .await?;
    Ok(current.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decided(
        change: Change,
        current: Option<(&'static str, Option<u64>)>,
    ) -> (Option<Step>, Reply) {
        let value = |(text, end): (&'static str, Option<u64>)| Value {
            bytes: text.into(),
            expires_at: end.map(LogTime),
            version: 1,
        };
        ReadModifyWrite {
            key: "k".into(),
            change,
        }
        .decide(current.map(value).as_ref(), LogTime(1000))
    }

    #[test]
    fn expire_with_conditions_applies_only_if_all_hold() {
        use ExpireIf::{Earlier, HasTtl, Later, NoTtl};
        let table: [(&[ExpireIf], Option<u64>, bool); 10] = [
            (&[NoTtl], None, true),
            (&[NoTtl], Some(5000), false),
            (&[HasTtl], None, false),
            (&[HasTtl], Some(5000), true),
            (&[Later], None, false),
            (&[Later], Some(1499), true),
            (&[Later], Some(1500), false),
            (&[Earlier], None, true),
            (&[Earlier], Some(1500), false),
            (&[HasTtl, Earlier], Some(1501), true),
        ];
        for (conditions, end, applies) in table {
            let change = Change::Expire {
                millis: 500,
                conditions: conditions.to_vec(),
            };
            let (step, reply) = decided(change, Some(("v", end)));
            assert_eq!(
                (step.is_some(), reply),
                (applies, Reply::Integer(applies.into())),
                "{conditions:?} {end:?}"
            );
        }
        assert_eq!(
            decided(
                Change::Expire {
                    millis: 500,
                    conditions: vec![Earlier]
                },
                None
            ),
            (None, Reply::Integer(0))
        );
    }
}
