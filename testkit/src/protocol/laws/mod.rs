//! Tests that all engines share. Most need an engine with a leader: each of these functions is a test, and
//! [`leader_tests`](crate::leader_tests) declares them all. [`messages`] works with any message type, and [`schedules`] with any engine.

pub mod changes;
pub mod elections;
pub mod leases;
pub mod messages;
pub mod partitions;
pub mod reads;
pub mod schedules;
pub mod transfers;

use consensus_api::Engine;

use super::{Cluster, Packet};

/// The description of an engine with a leader that the shared tests need.
pub trait Subject {
    /// The engine under test.
    type Engine: Engine;

    /// Returns options that enable leases, for clocks that drift apart by at most `drift_ppm_max` parts per million.
    fn with_leases(drift_ppm_max: u32) -> <Self::Engine as Engine>::Options;

    /// Returns the variants of options that affect membership changes. The tests of membership changes run with each variant.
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

/// Declares a `#[test]` for every shared test of engines with a leader, for one [`Subject`](crate::protocol::properties::Subject).
#[macro_export]
macro_rules! laws_of_leaders {
    ($subject:ty) => {
        $crate::laws_of_leaders! { $subject:
            changes {
                nothing_known_of_a_member_holds_on_another_disk,
                a_newcomer_that_never_catches_up_does_not_become_a_voter,
                a_leader_is_removed_only_once_another_stands_for_election,
                what_cannot_be_changed_is_refused_in_its_own_words,
            }
            elections {
                a_cluster_that_starts_elects_a_leader_within_a_heartbeat,
                a_leader_whose_disk_hangs_is_succeeded,
                members_that_all_start_elect_a_leader_at_once,
                members_that_restart_together_leave_the_leader_in_office,
            }
            leases {
                a_lease_answers_at_once_and_without_a_message,
                a_lease_ends_an_election_timeout_less_drift_after_its_round_began,
                a_late_answer_does_not_prolong_a_lease,
                a_paused_leader_finds_its_lease_ended,
            }
            partitions {
                the_hub_comes_to_lead_when_everyone_reaches_only_it,
                in_a_chain_somebody_leads_and_leadership_does_not_bounce,
            }
            reads {
                a_read_is_answered_once_a_quorum_has_answered_after_it_began,
                without_a_lease_a_lease_read_is_a_read,
                reads_share_rounds,
                a_new_leader_answers_reads_once_its_first_entry_is_committed,
                a_leader_that_was_cut_off_answers_nothing,
            }
            transfers {
                leadership_moves_in_one_election_and_no_time,
                a_transfer_that_fails_ends_within_an_election_timeout,
                a_hundred_transfers_under_load_lose_nothing,
                what_cannot_be_handed_over_is_refused_in_its_own_words,
                leadership_is_not_handed_to_a_learner,
                the_successor_is_brought_up_to_date_first,
                a_request_to_take_over_that_is_lost_is_repeated,
                the_best_placed_voter_takes_over_when_none_is_named,
            }
        }
    };
    ($subject:ty: $($chapter:ident { $($law:ident,)+ })+) => {
        $(mod $chapter {
            $(#[test]
            fn $law() {
                $crate::protocol::laws::$chapter::$law::<$subject>();
            })+
        })+
    };
}
