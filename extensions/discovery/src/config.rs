//! [`DiscoveryConfig`]: the options of discovery.

use std::time::Duration;

use quorate_consensus_api::NodeId;
use quorate_net::Secret;
use quorate_options::options;

options! {
    /// Options of [`Discovery`](crate::Discovery). `expected`, `voters`, `voters_max`,
    /// `replace_after` and `secret` must be equal on all machines.
    ///
    /// ```
    /// # use std::time::Duration;
    /// use quorate_discovery::DiscoveryConfig;
    /// let config = DiscoveryConfig::default().expected(5).replace_after(Some(Duration::from_secs(600)));
    /// ```
    #[derive(Clone, Debug)]
    pub struct DiscoveryConfig {
        /// Number of machines that must be running at the same time to bootstrap a cluster. Unless
        /// `voters` is set, also the number of voters up to which the leader promotes learners.
        expected: usize = [3] in [1 ..= 1000],
        /// Maximum number of voters that follows from `expected`. Further machines replicate the
        /// data as standby learners.
        voters_max: usize = [7] in [1 ..= 15],
        /// The exact number of voters. The leader promotes learners up to the highest number of any
        /// running member. It demotes surplus voters only once all running members set this option.
        voters: Option<usize> = [None] in [1 ..= 15],
        /// Whether the machine takes part in the bootstrap of a new, empty cluster. If `false`, it
        /// only joins an existing cluster, and the machines that see it do not bootstrap either.
        /// Set it to `false` for a restore, so that the start order does not matter.
        bootstrap: bool = [true] in [any],
        /// The machine's zone. Voters are spread over the zones. The default is the node's label
        /// `zone`, which is known only after the bootstrap.
        zone: Option<String> = [None] in [any],
        /// Whether [`prepare_stop`](crate::Discovery::prepare_stop) also removes the machine from
        /// the membership, once it has no vote. Set it if stopped machines usually do not return,
        /// as under an autoscaler.
        leave_on_stop: bool = [false] in [any],
        /// Whether the machine is a permanent learner, which never gets a vote, and does not count
        /// for `expected`. If it is a voter already, it gives its vote to a standby.
        #[doc(alias = "read replica")]
        learner: bool = [false] in [any],
        /// Whether an empty machine that advertises the address of a dead member gets that member's
        /// node ID. Also set the node's option `rejoin_if_empty`. If `false`, the machine waits
        /// until that member is removed.
        rejoin_if_empty: bool = [false] in [any],
        /// The node ID of a log that the machine already has, such as a restored log. Not needed
        /// for a `FileLog` in discovery's directory, which discovery recognizes.
        existing_node: Option<NodeId> = [None] in [any],
        /// Time after which a dead member is removed and a standby is promoted in its place. If not
        /// set, dead members stay. Choose a value above the restart time of a machine.
        #[doc(alias("autopilot", "dead server cleanup"))]
        replace_after: Option<Duration> = [None] in [10 s ..],
        /// Whether a new data directory gets mode 0700, and the state file mode 0600. If `false`,
        /// only the process's umask limits the modes.
        owner_only: bool = [true] in [any],
        /// Whether a member is dialled at a new address that gossip reports. A machine started from
        /// an older disk image of a member is indistinguishable from a moved member, and can cause
        /// the loss of acknowledged writes. If `false`, the cluster waits until an operator sets
        /// the address. Enable it only if no disk is ever copied. Use the same value on each machine.
        follow_moves: bool = [false] in [any],
        /// The shared secret that encrypts the datagrams between machines. Without a secret,
        /// discovery starts only on a loopback address.
        secret: Option<Secret> = [None] in [any],
        /// Whether machines without a secret are accepted too, while a running cluster gains its first
        /// secret. An optional secret keeps nobody out.
        secret_optional: bool = [false] in [any],
        /// Whether discovery starts without a secret beyond loopback. Any host that reaches the port
        /// can then join the cluster and receive all data. The node reports the problem `insecure`.
        insecure: bool = [false] in [any],
        /// The `host:port` at which other machines reach this machine, if it differs from the
        /// listen address.
        #[doc(alias = "advertise")]
        advertised: Option<String> = [None] in [any],
    }
}
