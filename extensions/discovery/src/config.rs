//! [`DiscoveryConfig`]: what can be set.

use std::time::Duration;

use consensus_api::options;
use credentials::Secret;

options! {
    /// Options of [`Discovery`](crate::Discovery). `expected`, `voters_max`, `replace_after` and the secret are to be the same on each machine.
    ///
    /// ```
    /// # use std::time::Duration;
    /// use quorate_discovery::DiscoveryConfig;
    /// let config = DiscoveryConfig::default().expected(5).replace_after(Some(Duration::from_secs(600)));
    /// ```
    #[derive(Clone, Debug)]
    pub struct DiscoveryConfig {
        /// A cluster begins once so many machines are there, at one moment. It keeps as many voters, up to `voters_max`.
        expected: usize = [3] in [1 ..= 1000],
        /// The most members that vote. Further machines hold the data as standbys.
        voters_max: usize = [7] in [1 ..= 15],
        /// A member that has been dead for so long is removed, and a standby machine takes its vote. Not set: never. Choose more
        /// than a restart of a machine takes.
        #[doc(alias("autopilot", "dead server cleanup"))]
        replace_after: Option<Duration> = [None] in [10 s ..],
        /// A new data directory gets mode 0700, and the state file 0600. If `false`, the umask of the process alone limits their modes.
        owner_only: bool = [true] in [any],
        /// Whether a member is followed to the new address that gossip reports. A machine that was started from an older disk image of a
        /// member looks the same, and can cost acknowledged writes. If not set, the cluster waits until an operator sets the address. Use the
        /// same value on each machine.
        follow_moves: bool = [true] in [any],
        /// The secret that the members share. It encrypts what the machines send each other. Without it, any host that reaches the port can
        /// join the cluster, and send it wrong addresses.
        secret: Option<Secret> = [None] in [any],
        /// Where the other machines reach this one, as `host:port`, if that is not the address that it listens on.
        #[doc(alias = "advertise")]
        advertised: Option<String> = [None] in [any],
    }
}
