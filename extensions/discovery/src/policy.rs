//! [`Policy`]: the settings by which a machine manages the membership.

use std::time::Duration;

/// The settings of the autopilot.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Policy {
    /// This machine's target number of voters.
    pub(crate) voters: usize,
    /// Time for which a member must be dead before it is removed. `None` disables removal.
    pub(crate) replace_after: Option<Duration>,
    /// Whether members are dialled at the addresses that gossip reports.
    pub(crate) follows_moves: bool,
    /// Whether this machine, while it is empty, takes the place of a dead member at its address.
    pub(crate) rejoins_if_empty: bool,
}
