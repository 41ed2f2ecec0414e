//! [`ServiceVersions`]: the state of one host during an [upgrade](crate::upgrade).

use std::collections::BTreeMap;
use std::sync::{Mutex, OnceLock};

use quorate_consensus_api::GroupId;

/// What a host knows about the versions of the service's state machine.
pub(crate) struct ServiceVersions {
    /// The host's option `manual_finalize`.
    pub(crate) is_manual: bool,
    /// The version that this host runs. On disk, it is unknown until a database is open.
    pub(crate) program: OnceLock<u32>,
    pub(crate) limits: Mutex<Limits>,
}

/// The versions that a host allows.
#[derive(Default)]
pub(crate) struct Limits {
    /// The highest version that is known to be finalized. It never falls.
    pub(crate) cluster: u32,
    /// The transfers of pages that this host has begun, by the group that receives them.
    pub(crate) pins: BTreeMap<GroupId, Pin>,
}

/// A version that the two groups of a transfer keep until the new group has opened. A database
/// would not migrate an older page that arrives after its version has risen.
pub(crate) struct Pin {
    pub(crate) source: GroupId,
    pub(crate) version: u32,
}

impl ServiceVersions {
    pub(crate) fn new(is_manual: bool, program: Option<u32>) -> Self {
        Self {
            is_manual,
            program: program.map_or_default(OnceLock::from),
            limits: Mutex::default(),
        }
    }
}
