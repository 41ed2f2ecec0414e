//! The typed causes behind released errors that can carry only a string.
//!
//! Programs of earlier releases create these strings, and peers send them, so they must never
//! change. Each cause is converted to its text and back here, and nowhere else.
//!
//! A *store* is a node's disk, identified by a random ID.

use std::fmt;

use crate::StoreId;
use crate::program_name::program_name;

/// The meaning of the `cause` of an [`Error::Stopped`](crate::Error::Stopped).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Unavailability<'a> {
    /// The node has stopped.
    Stopped { cause: &'a str },
    /// A client has reached no member at `address`.
    Unreachable { address: &'a str, problem: &'a str },
    /// A process at `address` has accepted the connection, but the handshake has failed.
    HandshakeFailed { address: &'a str, problem: &'a str },
}

impl<'a> Unavailability<'a> {
    const UNREACHABLE: &'static str = "no member answers at ";
    const HANDSHAKE: &'static str = "the handshake with ";

    pub(crate) fn from_text(text: &'a str) -> Self {
        if let Some(rest) = text.strip_prefix(Self::UNREACHABLE)
            && let Some((address, problem)) = rest.split_once(": ")
        {
            return Self::Unreachable { address, problem };
        }
        if let Some(rest) = text.strip_prefix(Self::HANDSHAKE)
            && let Some((address, problem)) = rest.split_once(" failed: ")
        {
            return Self::HandshakeFailed { address, problem };
        }
        Self::Stopped { cause: text }
    }

    pub(crate) fn to_text(self) -> String {
        match self {
            Self::Stopped { cause } => cause.to_owned(),
            Self::Unreachable { address, problem } => {
                format!("{}{address}: {problem}", Self::UNREACHABLE)
            }
            Self::HandshakeFailed { address, problem } => {
                format!("{}{address} failed: {problem}", Self::HANDSHAKE)
            }
        }
    }
}

/// Why the response of an applied command is lost. The `reason` of an
/// [`Error::OutcomeUnknown`](crate::Error::OutcomeUnknown) carries it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LostResponse {
    /// The members could not encode or keep the response.
    Unavailable,
    /// The client could not decode the response.
    Undecodable,
    /// A cause that the author of another client has described.
    Other(&'static str),
}

impl LostResponse {
    /// Returns `None` for the reason of a command that may not have been applied.
    pub(crate) fn from_text(reason: &'static str) -> Option<Self> {
        if !reason.starts_with("the command was applied, but ") {
            return None;
        }
        let known = [Self::Unavailable, Self::Undecodable]
            .into_iter()
            .find(|lost| lost.to_text() == reason);
        Some(known.unwrap_or(Self::Other(reason)))
    }

    /// Returns the `reason` of the error.
    pub const fn to_text(self) -> &'static str {
        match self {
            Self::Unavailable => {
                "the command was applied, but its response is too large or cannot be encoded; make the \
                 response smaller, or see the members' warning `a response cannot be encoded` for the \
                 type, the attribute and the remedy"
            }
            Self::Undecodable => {
                "the command was applied, but its response does not decode; build the client and the \
                 members with the same types"
            }
            Self::Other(reason) => reason,
        }
    }
}

/// The meaning of the `problem` of a [`StorageError::Corrupt`](crate::StorageError::Corrupt).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Corruption<'a> {
    /// What is wrong with the file.
    pub fault: &'a str,
    /// How the data comes back. `None` if the storage names none of the known remedies.
    pub remedy: Option<CorruptionRemedy>,
}

/// The way in which a node gets back the data of a damaged file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CorruptionRemedy {
    /// The operator sets the log aside, or truncates it.
    Quarantine {
        /// The store of the log, which a truncation must name. `None` if it is unreadable.
        store: Option<StoreId>,
    },
    /// The node replaces its snapshot without the operator.
    ReplaceSnapshot,
}

impl<'a> Corruption<'a> {
    /// Decodes the `problem` of the error.
    pub fn from_text(problem: &'a str) -> Self {
        let quarantine = CorruptionRemedy::Quarantine {
            store: named_store(problem),
        };
        for remedy in [quarantine, CorruptionRemedy::ReplaceSnapshot] {
            if let Some(fault) = problem.strip_suffix(&format!("; {remedy}")) {
                return Self {
                    fault,
                    remedy: Some(remedy),
                };
            }
        }
        Self {
            fault: problem,
            remedy: None,
        }
    }

    /// Returns the `problem` of the error.
    pub fn to_text(self) -> String {
        match self.remedy {
            Some(remedy) => format!("{}; {remedy}", self.fault),
            None => self.fault.to_owned(),
        }
    }
}

/// The words before the store ID, at the end of the remedy for a damaged log.
const STORE: &str = " (this is store ";

/// Returns the store ID at the end of the `problem` of a damaged log.
fn named_store(problem: &str) -> Option<StoreId> {
    let (_, digits) = problem.strip_suffix(')')?.rsplit_once(STORE)?;
    u128::from_str_radix(digits, 16).ok().map(StoreId)
}

impl fmt::Display for CorruptionRemedy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Quarantine { store } => {
                let program = program_name();
                write!(
                    f,
                    "to rejoin the cluster without this log, run `{program} log quarantine` on its \
                     directory (the recovery mode Quarantine); if no majority is left to readmit it, \
                     keep the directory: `{program} log truncate` saves the data before the damage",
                )?;
                match store {
                    Some(store) => write!(f, "{STORE}{store})"),
                    None => Ok(()),
                }
            }
            Self::ReplaceSnapshot => f.write_str(
                "a node replaces this file automatically: from its state while it runs, or from \
                 another member when it starts",
            ),
        }
    }
}

/// Returns whether `message` is serde's error for an enum variant with the attribute `skip`. serde
/// passes nothing but this text to a serializer.
pub(crate) fn is_skipped_variant(message: &str) -> bool {
    message.starts_with("the enum variant ") && message.ends_with(" cannot be serialized")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unavailability_round_trips_through_released_text() {
        let address = "[::1]:6400";
        let problem = "it failed: twice";
        for (cause, text) in [
            (
                Unavailability::Stopped {
                    cause: "it was shut down",
                },
                "it was shut down",
            ),
            (
                Unavailability::Unreachable { address, problem },
                "no member answers at [::1]:6400: it failed: twice",
            ),
            (
                Unavailability::HandshakeFailed { address, problem },
                "the handshake with [::1]:6400 failed: it failed: twice",
            ),
        ] {
            assert_eq!(cause.to_text(), text);
            assert_eq!(Unavailability::from_text(text), cause);
        }
    }

    #[test]
    fn lost_response_round_trips_through_released_text() {
        let other = "the command was applied, but the proxy lost its response";
        for (lost, text) in [
            (
                LostResponse::Unavailable,
                "the command was applied, but its response is too large or cannot be encoded; make the response \
                 smaller, or see the members' warning `a response cannot be encoded` for the type, the attribute \
                 and the remedy",
            ),
            (
                LostResponse::Undecodable,
                "the command was applied, but its response does not decode; build the client and the members \
                 with the same types",
            ),
            (LostResponse::Other(other), other),
        ] {
            assert_eq!(lost.to_text(), text);
            assert_eq!(LostResponse::from_text(text), Some(lost));
        }
        assert_eq!(LostResponse::from_text("the leader changed"), None);
    }

    #[test]
    fn corruption_round_trips_through_released_text() {
        let quarantine = "a; b; to rejoin the cluster without this log, run `quorate log quarantine` on its \
                          directory (the recovery mode Quarantine); if no majority is left to readmit it, keep \
                          the directory: `quorate log truncate` saves the data before the damage";
        let with_store = format!("{quarantine} (this is store 000000000000000000000000000000ab)");
        let snapshot = "a; b; a node replaces this file automatically: from its state while it runs, or from \
                        another member when it starts";
        for (remedy, text) in [
            (None, "a; b"),
            (
                Some(CorruptionRemedy::Quarantine { store: None }),
                quarantine,
            ),
            (
                Some(CorruptionRemedy::Quarantine {
                    store: Some(StoreId(0xab)),
                }),
                with_store.as_str(),
            ),
            (Some(CorruptionRemedy::ReplaceSnapshot), snapshot),
        ] {
            let corruption = Corruption {
                fault: "a; b",
                remedy,
            };
            assert_eq!(corruption.to_text(), text);
            assert_eq!(Corruption::from_text(text), corruption);
        }
    }
}
