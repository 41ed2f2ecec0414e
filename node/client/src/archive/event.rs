//! [`ArchiverEvent`]: the progress and the faults of an archiver.

use std::fmt;
use std::time::Duration;

use quorate_consensus_api::{Index, LogTime};
use quorate_net::printable;
use quorate_node::internal::{Utc, byte_size};
use tokio::time::Instant;

/// The least time between two [`ArchiverEvent::Retrying`] without progress between them.
const RETRYING_INTERVAL: Duration = Duration::from_secs(10);

/// The progress or a fault of an [`Archiver`](crate::Archiver). Its `Display` output is a line for
/// operators.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum ArchiverEvent {
    /// The archiver has begun to read from a member.
    Following {
        /// The address of the member's client port.
        address: String,
    },
    /// Further entries are durable, and can be restored.
    Archived {
        /// The last entry.
        index: Index,
        /// The wall time of that entry.
        time: LogTime,
    },
    /// A base is being written.
    TakingBase {
        /// The bytes that are written.
        written_bytes: u64,
        /// The size of the state in bytes.
        state_bytes: u64,
    },
    /// A base is durable.
    BaseTaken {
        /// The last entry that the base includes.
        index: Index,
        /// The size of the state in bytes.
        state_bytes: u64,
    },
    /// No reachable member has the next entry any more, so the archive continues at a new base.
    Gap {
        /// The last entry before the gap.
        after: Index,
    },
    /// Old bases and their entries were removed.
    Pruned {
        /// The number of bases.
        bases: usize,
    },
    /// Some work has failed, and is retried. A lasting fault is reported every 10 s.
    Retrying {
        /// The fault.
        cause: String,
    },
    /// No member supplies entries, and some member refuses the archiver. It is reported and retried
    /// like [`Retrying`](Self::Retrying). After a rotation, start the archiver with the new
    /// credentials.
    Refused {
        /// The fault.
        cause: String,
    },
}

impl ArchiverEvent {
    /// Returns whether the event only shows progress, and occurs several times per second.
    pub const fn is_progress(&self) -> bool {
        matches!(self, Self::Archived { .. } | Self::TakingBase { .. })
    }

    /// Logs the event with `tracing`.
    pub fn log(&self) {
        match self {
            Self::Gap { .. } | Self::Retrying { .. } | Self::Refused { .. } => {
                tracing::warn!("archiver: {self}");
            }
            _ if self.is_progress() => tracing::debug!("archiver: {self}"),
            _ => tracing::info!("archiver: {self}"),
        }
    }
}

impl fmt::Display for ArchiverEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Following { address } => {
                write!(f, "following the member at {}", printable(address))
            }
            Self::Archived { index, time } => {
                write!(f, "archived up to entry {index}, of {}", Utc(*time))
            }
            Self::TakingBase {
                written_bytes,
                state_bytes,
            } => {
                let written = byte_size(*written_bytes.min(state_bytes));
                write!(f, "taking a base: {written} of {}", byte_size(*state_bytes))
            }
            Self::BaseTaken { index, state_bytes } => {
                let size = byte_size(*state_bytes);
                write!(f, "took a base of {size} at entry {index}")
            }
            Self::Gap { after } => write!(
                f,
                "no reachable member has the entries after entry {after} any more, so the archive has a gap up to its next base; the members retain `keep_bytes` for an archiver that is down, and `keep_bytes_max` for a slow archiver"
            ),
            Self::Pruned { bases } => write!(f, "pruned old bases with their entries: {bases}"),
            Self::Retrying { cause } | Self::Refused { cause } => {
                write!(f, "retrying: {}", printable(cause))
            }
        }
    }
}

/// Passes events to the user's function.
pub(super) struct Events<'a> {
    on_event: &'a mut (dyn FnMut(ArchiverEvent) + Send),
    /// The time of the last fault that `lasting` has sent, unless progress followed.
    fault_at: Option<Instant>,
}

impl<'a> Events<'a> {
    pub(super) const fn new(on_event: &'a mut (dyn FnMut(ArchiverEvent) + Send)) -> Self {
        Self {
            on_event,
            fault_at: None,
        }
    }

    pub(super) fn send(&mut self, event: ArchiverEvent) {
        if matches!(event, ArchiverEvent::Archived { .. }) {
            self.fault_at = None;
        }
        (self.on_event)(event);
    }

    /// Reports a fault that recurs several times per second while it lasts.
    pub(super) fn lasting(&mut self, fault: ArchiverEvent) {
        if self
            .fault_at
            .is_none_or(|at| at.elapsed() >= RETRYING_INTERVAL)
        {
            self.fault_at = Some(Instant::now());
            self.send(fault);
        }
    }
}
