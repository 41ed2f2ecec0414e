//! The versions of the programs that the simulated hosts run.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use quorate_consensus_api::NodeId;

/// The version whose values are euros.
pub(super) const EUROS: u32 = 1;
/// The version whose values are cents.
pub(super) const CENTS: u32 = 2;

thread_local! {
    static VERSIONS: RefCell<BTreeMap<u64, u32>> = RefCell::default();
    /// Whether the hosts that start on this thread have `manual_finalize`.
    pub(super) static IS_MANUAL: Cell<bool> = const { Cell::new(false) };
    /// The version that the pages of a table on disk need.
    pub(super) static PAGE_VERSION: Cell<u32> = const { Cell::new(0) };
}

/// Makes `hosts` run `version` from their next start on, in every simulation of this thread.
pub(super) fn install(version: u32, hosts: impl IntoIterator<Item = u64>) {
    VERSIONS.with_borrow_mut(|all| all.extend(hosts.into_iter().map(|host| (host, version))));
}

/// Returns the version with which `host` starts.
pub(super) fn program_version(host: NodeId) -> u32 {
    VERSIONS.with_borrow(|all| all.get(&host.0).copied().unwrap_or(EUROS))
}
