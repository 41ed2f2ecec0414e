//! The snapshot format of version 0, which a tablet writes until all members of its group support version 1.

use serde::{Deserialize, Serialize};

use crate::tablet::Tablet;
use crate::tablet::locks::Locks;
use crate::tablet::outcomes::Outcomes;
use crate::tablet::versions::Versions;
use crate::time::HybridClock;

/// A [`Tablet`] without the fields that only commands of version 1 fill.
#[derive(Serialize, Deserialize)]
pub(super) struct Tablet0 {
    versions: Versions,
    locks: Locks,
    outcomes: Outcomes,
    clock: HybridClock,
    now_ms: u64,
}

impl From<Tablet> for Tablet0 {
    fn from(Tablet { versions, locks, outcomes, clock, now_ms, .. }: Tablet) -> Self {
        Self { versions, locks, outcomes, clock, now_ms }
    }
}

impl From<Tablet0> for Tablet {
    fn from(Tablet0 { versions, locks, outcomes, clock, now_ms }: Tablet0) -> Self {
        Self { versions, locks, outcomes, clock, now_ms, ..Self::default() }
    }
}
