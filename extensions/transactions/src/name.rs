//! [`TransactionName`]: the idempotency key of a transaction.

use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::time::HybridTime;

/// The idempotency key of a transaction. At most one transaction commits under a name, however
/// often and on whichever hosts it is run.
///
/// A name comes from [`Table::name`](crate::Table::name) or
/// [`Error::OutcomeUnknown`](crate::Error::OutcomeUnknown), and is valid for
/// [`outcome_retention`](crate::TableConfig::outcome_retention). It is a serde type, so a client
/// can store it, and send it to another host. It also [parses](FromStr) from the text that it
/// prints.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TransactionName {
    /// Creation timestamp. The first field, so that names sort by age.
    #[serde(rename = "born")]
    pub(crate) created_at: HybridTime,
    /// A random number that tells apart names with the same timestamp.
    pub(crate) nonce: u64,
    /// The primary key: its partition decides the outcome. A key rather than a group, because
    /// partitions split.
    #[serde(rename = "home")]
    pub(crate) primary: Bytes,
}

impl fmt::Display for TransactionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}/{:016x}@{}",
            self.created_at,
            self.nonce,
            self.primary.escape_ascii()
        )
    }
}

/// The error for a text that is not a printed [`TransactionName`].
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error(
    "invalid transaction name: use the whole text that was printed, such as 1767225600000+0/0123456789abcdef@account/7"
)]
#[non_exhaustive]
pub struct ParseNameError;

impl FromStr for TransactionName {
    type Err = ParseNameError;

    fn from_str(text: &str) -> Result<Self, ParseNameError> {
        let parse = || {
            let (created_at, rest) = text.split_once('/')?;
            let (nonce, primary) = rest.split_once('@')?;
            let (millis, counter) = created_at.split_once('+')?;
            let created_at = HybridTime::from_parts(millis.parse().ok()?, counter.parse().ok()?);
            Some(Self {
                created_at,
                nonce: u64::from_str_radix(nonce, 16).ok()?,
                primary: unescape(primary)?,
            })
        };
        // A text that prints differently, such as a truncated nonce, would silently be another
        // name.
        parse()
            .filter(|name| name.to_string() == text)
            .ok_or(ParseNameError)
    }
}

/// Reverses [`escape_ascii`](slice::escape_ascii).
fn unescape(text: &str) -> Option<Bytes> {
    let mut bytes = text.bytes();
    let mut key = Vec::new();
    let digit = |byte: Option<u8>| char::from(byte?).to_digit(16).map(|digit| digit as u8);
    while let Some(byte) = bytes.next() {
        if byte != b'\\' {
            key.push(byte);
            continue;
        }
        key.push(match bytes.next()? {
            b'n' => b'\n',
            b'r' => b'\r',
            b't' => b'\t',
            b'x' => digit(bytes.next())? << 4 | digit(bytes.next())?,
            escaped => escaped,
        });
    }
    Some(key.into())
}

impl fmt::Debug for TransactionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// One attempt to commit a transaction. Locks and aborts belong to an attempt, so that a later
/// attempt can still commit.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Attempt {
    pub(crate) name: TransactionName,
    /// Random, because two hosts may run the same name concurrently.
    pub(crate) number: u64,
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::Prng;

    use super::*;

    fn random_name(random: &mut Prng) -> TransactionName {
        let created_at = HybridTime::from_parts(random.roll() >> 16, random.roll() as u16);
        let primary: Vec<u8> = (0..random.below(12)).map(|_| random.roll() as u8).collect();
        TransactionName {
            created_at,
            nonce: random.roll() >> random.below(64),
            primary: primary.into(),
        }
    }

    #[test]
    fn name_parses_as_it_prints() {
        let mut random = Prng(1);
        for _ in 0..2000 {
            let name = random_name(&mut random);
            assert_eq!(name.to_string().parse(), Ok(name));
        }
    }

    #[test]
    fn name_with_changed_text_never_parses_as_original() {
        let mut random = Prng(2);
        for _ in 0..2000 {
            let name = random_name(&mut random);
            let mut text: Vec<char> = name.to_string().chars().collect();
            let at = random.below(text.len() as u64) as usize;
            match random.below(3) {
                0 => _ = text.remove(at),
                1 => text.truncate(at),
                _ => text.insert(
                    at,
                    ['\\', 'x', '0', '+', '/', '@', 'é'][random.below(7) as usize],
                ),
            }
            assert_ne!(text.into_iter().collect::<String>().parse(), Ok(name));
        }
        for text in [
            "",
            "1+0/1@a",
            "281474976710656+0/0000000000000001@a",
            "1+0/0000000000000001@\\x4",
        ] {
            assert_eq!(
                text.parse::<TransactionName>(),
                Err(ParseNameError),
                "{text}"
            );
        }
    }
}
