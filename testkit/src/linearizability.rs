//! A linearizability checker for one register (Herlihy and Wing 1990): is there a total order of
//! all calls that is consistent with real time and explains every read?
//!
//! In general this needs a search. If all writes write different values, each read identifies its
//! write, and sorting is enough (Gibbons and Korach 1997, "Testing shared memories", section 4).
//! All calls with one value are adjacent in any valid order, so it is enough to compare the values
//! pairwise. Linearizability is local, so a history of many keys is checked key by key.
//!
//! ```
//! use quorate_testkit::linearizability::{Call, check};
//!
//! let write = Call::write(0, Some(10), 7); // from time 0 to time 10
//! assert!(check(&[write, Call::read(5, 6, None)]).is_ok()); // the write may take effect after the read
//! assert!(check(&[write, Call::read(11, 12, None)]).is_err()); // the read misses a completed write
//! ```

use std::collections::BTreeMap;
use std::fmt;

/// A call to a register, with the times of its invocation and its response. Events with equal times
/// are concurrent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Call {
    invoked: u64,
    /// `None` if the outcome is unknown.
    answered: Option<u64>,
    action: Action,
}

/// What a call did to the register, with the value that it wrote or read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Action {
    Write(u64),
    Read(Option<u64>),
}

impl Call {
    /// Returns a write. A write without a response may take effect at any time after its
    /// invocation, or never.
    pub const fn write(invoked: u64, answered: Option<u64>, value: u64) -> Self {
        Self {
            invoked,
            answered,
            action: Action::Write(value),
        }
    }

    /// Returns a read of the value `saw`. `None` is the register's value before the first write.
    pub const fn read(invoked: u64, answered: u64, saw: Option<u64>) -> Self {
        Self {
            invoked,
            answered: Some(answered),
            action: Action::Read(saw),
        }
    }

    const fn value(&self) -> Option<u64> {
        match self.action {
            Action::Write(value) => Some(value),
            Action::Read(saw) => saw,
        }
    }

    /// Returns the times of invocation and response, plus 1. Time 0 is reserved for the initial
    /// value.
    fn span(&self) -> (u64, u64) {
        (
            self.invoked.saturating_add(1),
            self.answered.unwrap_or(u64::MAX).saturating_add(1),
        )
    }
}

/// The reason why a history is not linearizable. The value `None` is the register's value before
/// the first write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NotLinearizable {
    /// A value was read before it was written, or was never written.
    FromNowhere {
        /// The value that was read.
        value: Option<u64>,
    },
    /// Two writes have the same value. The checker does not support such histories.
    WrittenTwice {
        /// The value of both writes.
        value: u64,
    },
    /// Each of two values must precede the other: a call with each value completed before a call
    /// with the other value began.
    BothFirst {
        /// The first of the two values.
        one: Option<u64>,
        /// The second of the two values.
        other: Option<u64>,
    },
}

impl fmt::Display for NotLinearizable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::FromNowhere { value } => write!(f, "{value:?} was seen before it was written"),
            Self::WrittenTwice { value } => write!(f, "{value} was written twice"),
            Self::BothFirst { one, other } => {
                write!(
                    f,
                    "{one:?} was seen or written before {other:?}, and {other:?} before {one:?}"
                )
            }
        }
    }
}

/// The zone of one value: the earliest response and the latest invocation among all calls with that
/// value.
#[derive(Clone, Copy, Debug)]
struct Zone {
    value: Option<u64>,
    earliest_response: u64,
    latest_invocation: u64,
    /// Invocation time of the write.
    written: Option<u64>,
    earliest_read_response: u64,
}

/// Checks that these calls to one register are linearizable.
///
/// # Errors
/// The reason why no valid order exists.
pub fn check(calls: &[Call]) -> Result<(), NotLinearizable> {
    let zones = zones(calls)?;
    // Forward zones: the register must hold the value from the earliest response to the latest
    // invocation, so they must not overlap.
    let (mut forward, backward): (Vec<Zone>, Vec<Zone>) = zones
        .into_values()
        .partition(|zone| zone.earliest_response < zone.latest_invocation);
    forward.sort_unstable_by_key(|zone| zone.earliest_response);
    for pair in forward.windows(2) {
        if pair[1].earliest_response < pair[0].latest_invocation {
            return Err(NotLinearizable::BothFirst {
                one: pair[0].value,
                other: pair[1].value,
            });
        }
    }
    // Backward zones: the register must hold the value at some instant in the zone, so no forward
    // zone may contain the zone.
    for zone in backward {
        let before =
            forward.partition_point(|other| other.earliest_response < zone.latest_invocation);
        let Some(other) = before.checked_sub(1).map(|at| forward[at]) else {
            continue;
        };
        if zone.earliest_response < other.latest_invocation {
            return Err(NotLinearizable::BothFirst {
                one: other.value,
                other: zone.value,
            });
        }
    }
    Ok(())
}

fn zones(calls: &[Call]) -> Result<BTreeMap<Option<u64>, Zone>, NotLinearizable> {
    let empty = |value| Zone {
        value,
        earliest_response: u64::MAX,
        latest_invocation: 0,
        written: None,
        earliest_read_response: u64::MAX,
    };
    let mut zones = BTreeMap::new();
    for call in calls {
        let value = call.value();
        let zone = zones.entry(value).or_insert_with(|| empty(value));
        let (begun, over) = call.span();
        zone.earliest_response = zone.earliest_response.min(over);
        zone.latest_invocation = zone.latest_invocation.max(begun);
        match call.action {
            Action::Write(value) if zone.written.is_some() => {
                return Err(NotLinearizable::WrittenTwice { value });
            }
            Action::Write(_) => zone.written = Some(begun),
            Action::Read(_) => zone.earliest_read_response = zone.earliest_read_response.min(over),
        }
    }
    // The initial value `None` is written at time 0, before all calls.
    if let Some(zone) = zones.get_mut(&None) {
        zone.earliest_response = 0;
        zone.written = Some(0);
    }
    let unwritten = |zone: &&Zone| {
        zone.written
            .is_none_or(|written| zone.earliest_read_response < written)
    };
    match zones.values().find(unwritten) {
        Some(zone) => Err(NotLinearizable::FromNowhere { value: zone.value }),
        None => Ok(zones),
    }
}

#[cfg(test)]
mod tests;
