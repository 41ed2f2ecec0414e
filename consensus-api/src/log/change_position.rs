//! [`ChangePosition`]: the position of a command in the log, and [`ChangeCursor`], which adds the
//! cluster of that log.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::{ApplyContext, ClusterId, Index};

/// The position of a command in the log, at which a change stream can start. It is the same on all
/// members.
///
/// The text form is `index.offset`, such as `17.2`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct ChangePosition {
    /// The index of the entry.
    pub index: Index,
    /// The position of the command within the entry, from 0.
    pub offset: u32,
}

impl ChangePosition {
    /// The position of the first command of a cluster.
    pub const START: Self = Self::after_entry(Index::ZERO);

    /// Returns the first position after the entry `index`.
    pub const fn after_entry(index: Index) -> Self {
        Self {
            index: index.next(),
            offset: 0,
        }
    }

    /// Returns the first position after this position.
    #[must_use]
    pub const fn next(self) -> Self {
        match self.offset.checked_add(1) {
            Some(offset) => Self {
                index: self.index,
                offset,
            },
            None => Self::after_entry(self.index),
        }
    }
}

impl From<ApplyContext> for ChangePosition {
    fn from(at: ApplyContext) -> Self {
        Self {
            index: at.index,
            offset: at.offset,
        }
    }
}

impl fmt::Display for ChangePosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.index, self.offset)
    }
}

/// The error for text that is not a [`ChangePosition`] or a [`ChangeCursor`].
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error(
    "invalid position {0:?}: use an index and an offset, such as 17.2; a cursor continues with @ and the 32 digits of the cluster ID"
)]
pub struct ParsePositionError(String);

impl FromStr for ChangePosition {
    type Err = ParsePositionError;

    fn from_str(text: &str) -> Result<Self, ParsePositionError> {
        let parse = |(index, offset): (&str, &str)| {
            Some(Self {
                index: Index(index.parse().ok()?),
                offset: offset.parse().ok()?,
            })
        };
        text.trim()
            .split_once('.')
            .and_then(parse)
            .ok_or_else(|| ParsePositionError(text.to_owned()))
    }
}

/// A position together with its cluster, for a consumer that stores the position outside the
/// cluster. A restored or recovered cluster uses the positions after its backup again, but has
/// another ID.
///
/// The text form is `index.offset@cluster`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct ChangeCursor {
    /// The ID of the cluster that the position comes from.
    pub cluster: ClusterId,
    /// The position.
    pub position: ChangePosition,
}

impl fmt::Display for ChangeCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.position, self.cluster)
    }
}

impl FromStr for ChangeCursor {
    type Err = ParsePositionError;

    fn from_str(text: &str) -> Result<Self, ParsePositionError> {
        let parse = |(position, digits): (&str, &str)| {
            if digits.len() != 32 {
                return None;
            }
            let id = u128::from_str_radix(digits, 16).ok()?;
            Some(Self {
                cluster: ClusterId(id.to_be_bytes()),
                position: position.parse().ok()?,
            })
        };
        text.trim()
            .split_once('@')
            .and_then(parse)
            .ok_or_else(|| ParsePositionError(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn position_as_text_parses_to_same_position(index: u64, offset: u32) {
            let position = ChangePosition { index: Index(index), offset };
            prop_assert_eq!(format!("{position}\n").parse(), Ok(position));
            prop_assert!(position.next() > position || index == u64::MAX);
        }

        #[test]
        fn cursor_as_text_parses_unless_cut_short(index: u64, offset: u32, id: [u8; 16], cut in 1..34_usize) {
            let cursor = ChangeCursor { cluster: ClusterId(id), position: ChangePosition { index: Index(index), offset } };
            let text = cursor.to_string();
            prop_assert_eq!(format!(" {}\r\n", text.to_uppercase()).parse(), Ok(cursor));
            prop_assert!(text[..text.len() - cut].parse::<ChangeCursor>().is_err());
        }
    }

    #[test]
    fn position_invalid_text_fails() {
        for text in ["", "17", "17.", ".2", "-1.0", "1.2.3", "1.4294967296"] {
            assert!(text.parse::<ChangePosition>().is_err(), "{text}");
        }
    }
}
