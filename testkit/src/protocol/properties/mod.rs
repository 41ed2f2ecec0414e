//! Tests that all engines share. Most need an engine with a leader: each of these functions is a
//! test, and [`leader_tests`](crate::leader_tests) declares all but the optional [`heartbeats`].
//! [`messages`] works with any message type, and [`schedules`] with any engine.

pub mod changes;
pub mod elections;
pub mod heartbeats;
pub mod leases;
pub mod messages;
pub mod partitions;
pub mod reads;
pub mod schedules;
pub mod transfers;

use quorate_consensus_api::Engine;

use super::{Cluster, Packet};

/// The description of an engine with a leader that the shared tests need.
pub trait Subject {
    /// The engine under test.
    type Engine: Engine;

    /// Returns options that enable leases, for clocks that drift apart by at most `drift_ppm_max`
    /// parts per million.
    fn with_leases(drift_ppm_max: u32) -> <Self::Engine as Engine>::Options;

    /// Returns the variants of options that affect membership changes. The tests of membership
    /// changes run with each variant.
    fn options_for_changes() -> Vec<<Self::Engine as Engine>::Options> {
        vec![<Self::Engine as Engine>::Options::default()]
    }

    /// Classifies a message.
    fn kind(message: &<Self::Engine as Engine>::Message) -> Kind;
}

/// The purpose of a message between a leader and another member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// Replicates entries.
    Entries,
    /// A leader's heartbeat.
    Heartbeat,
    /// The response to a heartbeat.
    Heard,
    /// Asks the receiver to start an election, for a leadership transfer (Raft's `TimeoutNow`).
    TakeOver,
    /// Any other message.
    Other,
}

/// A cluster of the subject's engine.
type Members<S> = Cluster<<S as Subject>::Engine>;

/// Returns a filter for packets of this kind.
fn is<S: Subject>(kind: Kind) -> impl Fn(&Packet<<S::Engine as Engine>::Message>) -> bool {
    move |packet| S::kind(&packet.message) == kind
}

/// Declares a `#[test]` for every shared test of engines with a leader, for one
/// [`Subject`](crate::protocol::properties::Subject).
#[macro_export]
macro_rules! leader_tests {
    ($subject:ty) => {
        $crate::leader_tests! { $subject:
            changes {
                member_with_new_disk_has_its_progress_reset,
                new_member_never_catching_up_is_not_promoted,
                leader_removal_completes_after_successor_campaigns,
                invalid_change_is_refused_with_reason,
            }
            elections {
                cluster_after_start_elects_within_a_heartbeat,
                leader_with_hung_disk_is_replaced,
                cluster_after_full_restart_elects_without_timeout,
                restarted_majority_keeps_live_leader,
            }
            leases {
                lease_read_on_leader_needs_no_message,
                lease_expires_after_election_timeout_minus_drift,
                lease_after_late_response_is_not_extended,
                lease_of_paused_leader_expires,
                lease_of_leader_reported_down_delays_election,
            }
            partitions {
                star_topology_has_stable_leader,
                chain_topology_has_stable_leader,
            }
            reads {
                read_waits_for_quorum_contacted_after_it_began,
                lease_read_without_leases_asks_a_quorum,
                reads_share_rounds,
                read_on_new_leader_waits_for_first_commit,
                read_on_partitioned_leader_is_refused,
            }
            transfers {
                transfer_takes_one_election_and_no_timeout,
                transfer_to_dead_target_ends_within_election_timeout,
                transfers_under_load_lose_no_write,
                invalid_transfer_is_refused_with_reason,
                transfer_to_learner_is_refused,
                transfer_to_lagging_target_replicates_first,
                transfer_with_lost_request_is_retried,
                transfer_without_target_picks_longest_log,
            }
        }
    };
    ($subject:ty: $($module:ident { $($test:ident,)+ })+) => {
        $(mod $module {
            $(#[test]
            fn $test() {
                $crate::protocol::properties::$module::$test::<$subject>();
            })+
        })+
    };
}
