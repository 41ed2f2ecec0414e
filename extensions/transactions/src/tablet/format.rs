//! The earlier snapshot formats. A tablet writes such a format until all members of its group
//! support the next version.
//!
//! | format | fixture |
//! |---|---|
//! | 0 | `tests/released/data/0896e3d/transactions.tar.xz` |
//! | 1 | `tests/released/data/15e0f06/tables.tar.xz`, and `data/1b52a1fe` beside this file |

use std::collections::BTreeMap;

use imbl::OrdMap;
use quorate_consensus_api::NodeId;
use quorate_partitions::KeyRange;
use serde::{Deserialize, Serialize};

use crate::name::TransactionName;
use crate::protocol::Lease;
use crate::tablet::holds::{Hold, Holds};
use crate::tablet::load::Load;
use crate::tablet::locks::Locks;
use crate::tablet::outcomes::Outcomes;
use crate::tablet::queues::Queues;
use crate::tablet::range_locks::RangeLocks;
use crate::tablet::versions::Versions;
use crate::tablet::{Tablet, ord_map};
use crate::time::{HybridClock, HybridTime};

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
    fn from(tablet: Tablet) -> Self {
        Self {
            versions: tablet.versions,
            locks: tablet.locks,
            outcomes: tablet.outcomes,
            clock: tablet.clock,
            now_ms: tablet.now_ms,
        }
    }
}

impl From<Tablet0> for Tablet {
    fn from(old: Tablet0) -> Self {
        Self {
            versions: old.versions,
            locks: old.locks,
            outcomes: old.outcomes,
            clock: old.clock,
            now_ms: old.now_ms,
            ..Self::default()
        }
    }
}

/// A [`Tablet`] whose holds have no scopes.
#[derive(Serialize, Deserialize)]
pub(super) struct Tablet1 {
    base: Tablet0,
    range_locks: RangeLocks,
    #[serde(deserialize_with = "ord_map::deserialize")]
    prepared_ranges: OrdMap<TransactionName, Vec<KeyRange>>,
    queues: Queues,
    holds: Holds1,
    alarms: BTreeMap<NodeId, Lease>,
    load: Option<Load>,
}

impl From<Tablet> for Tablet1 {
    fn from(tablet: Tablet) -> Self {
        let Tablet {
            versions,
            locks,
            outcomes,
            clock,
            now_ms,
            range_locks,
            prepared_ranges,
            queues,
            holds,
            alarms,
            load,
        } = tablet;
        let base = Tablet0 {
            versions,
            locks,
            outcomes,
            clock,
            now_ms,
        };
        Self {
            base,
            range_locks,
            prepared_ranges,
            queues,
            holds: holds.into(),
            alarms,
            load,
        }
    }
}

impl From<Tablet1> for Tablet {
    fn from(old: Tablet1) -> Self {
        Self {
            range_locks: old.range_locks,
            prepared_ranges: old.prepared_ranges,
            queues: old.queues,
            holds: old.holds.into(),
            alarms: old.alarms,
            load: old.load,
            ..old.base.into()
        }
    }
}

/// The [`Holds`] in a snapshot of version 1, which has no scopes.
#[derive(Serialize, Deserialize)]
struct Holds1(BTreeMap<HybridTime, Hold>);

impl From<Holds> for Holds1 {
    fn from(holds: Holds) -> Self {
        Self(holds.by_timestamp)
    }
}

impl From<Holds1> for Holds {
    fn from(Holds1(by_timestamp): Holds1) -> Self {
        Self {
            by_timestamp,
            scopes: BTreeMap::new(),
        }
    }
}
