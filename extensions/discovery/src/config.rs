//! [`DiscoveryConfig`]: the options of discovery.

use std::time::Duration;

use consensus_api::options;
use credentials::Secret;

options! {
    /// Options of [`Discovery`](crate::Discovery). `expected`, `voters_max`, `replace_after` and `secret` must be equal on all machines.
    ///
    /// ```
    /// # use std::time::Duration;
    /// use quorate_discovery::DiscoveryConfig;
    /// let config = DiscoveryConfig::default().expected(5).replace_after(Some(Duration::from_secs(600)));
    /// ```
    #[derive(Clone, Debug)]
    pub struct DiscoveryConfig {
        /// Number of machines that must be running at the same time to bootstrap a cluster. Also the target number of voters, up to `voters_max`.
        expected: usize = [3] in [1 ..= 1000],
        /// Maximum number of voters. Further machines replicate the data as standby learners.
        voters_max: usize = [7] in [1 ..= 15],
        /// Time after which a dead member is removed and a standby is promoted in its place. If not set, dead members stay. Choose a value above
        /// the restart time of a machine.
        #[doc(alias("autopilot", "dead server cleanup"))]
        replace_after: Option<Duration> = [None] in [10 s ..],
        /// Whether a new data directory gets mode 0700, and the state file mode 0600. If `false`, only the process's umask limits the modes.
        owner_only: bool = [true] in [any],
        /// Whether a member is dialled at a new address that gossip reports. A machine started from an older disk image of a member is
        /// indistinguishable from a moved member, and can cause the loss of acknowledged writes. If `false`, the cluster waits until an operator
        /// sets the address. Use the same value on each machine.
        follow_moves: bool = [true] in [any],
        /// The shared secret that encrypts the datagrams between machines. Without a secret, any host that reaches the port can join the cluster
        /// and spread wrong addresses.
        secret: Option<Secret> = [None] in [any],
        /// The `host:port` at which other machines reach this machine, if it differs from the listen address.
        #[doc(alias = "advertise")]
        advertised: Option<String> = [None] in [any],
    }
}
