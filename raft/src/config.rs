//! [`RaftConfig`]: the Raft-specific configuration.

use std::time::Duration;

use quorate_options::options;

options! {
    /// The Raft-specific configuration. Settings that all engines share, such as timeouts, belong
    /// to the node's configuration.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct RaftConfig {
        /// The time that new voters have to catch up before the membership change is rolled back.
        /// The default allows for a large snapshot. A new voter that does not respond for five
        /// times the maximum election timeout aborts the change sooner. A value below the maximum
        /// election timeout is raised to that timeout.
        catch_up_timeout: Duration = [10 min] in [100 ms ..],
        /// The leadership priority of this member. A leader transfers leadership to a voter with a
        /// higher priority once that voter has caught up.
        priority: u8 = [0] in [0 ..= 255],
        /// The maximum clock drift between any two members, in parts per million. Setting it
        /// enables leader leases, which serve lease reads without contacting other members. Without
        /// it, lease reads use the read index protocol. A value of 1000 is more than ordinary
        /// clocks need.
        ///
        /// All nodes must have the same value and the same election timeouts, because a lease
        /// depends on how long the other nodes wait. A clock that stops, as on a machine that is
        /// suspended or live-migrated, makes leases unsafe. A paused process does not
        /// (`docs/deployment.md`).
        lease_drift_ppm_max: Option<u32> = [None] in [0 ..= 499_999],
    }
}
