//! Regression tests with replicas that are driven step by step, without a runtime. Each test listed here runs once per engine.

#![allow(clippy::unwrap_used, reason = "a test that cannot continue panics")]

mod addresses;
mod admin_requests;
mod ahead;
mod carried;
mod forwarded;
mod leadership;
mod moments;
/// Only Raft removes entries from a log; a slot of Paxos is overwritten in place.
#[cfg(feature = "raft")]
mod overwritten;
mod pair;
mod rolled_back;
mod room;
mod sessions;
mod snapshots;
mod stepped;
mod trio;
mod wiped;

fn run(test: fn()) {
    test();
}

tests::on_every_engine! { tests::mount:
    addresses {
        a_new_node_asks_members_of_its_version_for_the_others needs MembershipChange,
        a_move_that_was_announced_is_not_undone needs MembershipChange,
        nothing_is_written_of_addresses_while_a_member_tells_no_version needs MembershipChange,
        an_address_is_written_down_for_one_member_alone needs MembershipChange,
    }
    ahead {
        nothing_is_applied_before_it_is_durable_here,
        a_state_machine_may_run_ahead_of_a_disk_that_does_nothing,
        no_snapshot_runs_ahead_of_the_disk,
    }
    carried {
        a_follower_with_a_slow_link_catches_up_under_load,
        what_is_kept_for_one_that_is_behind_goes_once_it_is_not_or_the_disk_is_full,
    }
    admin_requests {
        an_admin_request_that_is_lost_on_its_way_to_the_leader_is_carried_out_in_good_time needs MembershipChange,
        a_lost_answer_is_sent_again needs MembershipChange,
        an_admin_request_that_was_overtaken_is_still_carried_out needs MembershipChange,
        a_lost_refusal_is_sent_again needs MembershipChange,
        a_member_that_is_cut_off_does_not_wait_for_the_end_of_a_change needs MembershipChange,
        who_is_needed_for_a_majority_is_not_removed needs MembershipChange,
        removal_just_after_a_follower_failed_is_refused needs MembershipChange,
        response_to_an_earlier_probe_confirms_no_quorum needs MembershipChange,
        removal_whose_probes_are_lost_at_first_is_carried_out needs MembershipChange,
        promotion_of_a_failed_learner_that_the_quorum_needs_is_refused needs MembershipChange,
    }
    forwarded {
        what_is_forwarded_and_comes_twice_is_taken_once needs Leader,
        what_is_forwarded_and_lost_has_one_effect_once_asked_again needs Leader,
        a_forwarded_command_whose_answer_is_lost_has_one_effect needs Leader,
        a_refused_command_has_one_effect_at_most needs Leader,
        what_is_proposed_without_a_way_to_the_leader_waits_for_the_next needs Leader,
        what_never_left_for_the_leader_did_not_happen needs Leader,
        a_leader_that_is_heard_again_is_forwarded_to needs Leader,
        what_is_written_on_a_member_that_is_removed_ends_soon needs MembershipChange,
        what_a_removed_member_forwards_is_refused needs MembershipChange,
        proposal_that_overtakes_the_handshake_is_retried needs MembershipChange,
    }
    leadership {
        a_leader_hands_over_before_it_stops needs LeadershipTransfer,
        a_planned_hand_over_costs_writes_a_few_round_trips needs LeadershipTransfer,
        a_leader_that_gives_up_says_whether_its_disk_or_its_quorum_is_to_blame needs Leader,
        a_leader_that_was_suspended_says_that_others_have_gone_on needs Leader,
    }
    moments {
        a_snapshot_newer_than_the_log_is_taken_up_at_start,
        applied_further_than_the_engine_knows_is_no_harm,
        a_late_answer_to_an_earlier_incarnation_confirms_no_read needs Leader,
        what_arrives_goes_to_the_log_without_a_copy,
        a_refused_proposal_goes_again_after_a_pause needs Leader,
        a_read_ends_at_its_deadline_though_the_state_machine_hangs,
        what_is_overdue_is_not_proposed,
        a_hanging_state_machine_costs_no_memory_beyond_the_budgets,
        a_leader_whose_disk_is_full_refuses_its_own_and_others_proposals_until_there_is_room needs Leader,
        a_leader_whose_disk_is_full_hands_leadership_on needs LeadershipTransfer,
        how_far_the_log_is_committed_goes_with_the_next_entry_or_alone needs Leader,
    }
    rolled_back {
        follower_that_lost_acknowledged_entries_stops_and_is_not_counted,
        leader_that_lost_committed_entries_stops,
        witness_that_returns_late_still_detects_the_rollback,
        restarts_and_replayed_reports_stop_no_node,
    }
    room {
        a_follower_without_disk_space_refuses_commands_and_keeps_following needs Leader,
        a_member_without_disk_space_does_not_keep_the_others_from_leading needs Leader,
    }
    sessions {
        ended_sessions_are_dropped_without_writes,
    }
    snapshots {
        a_snapshot_request_is_answered_once_all_earlier_entries_are_in_it,
        a_snapshot_that_cannot_be_taken_is_reported_with_the_cause,
        without_anything_applied_there_is_nothing_to_take_and_too_many_are_refused,
    }
    wiped {
        a_wiped_disk_cannot_vote_and_reports_it,
        a_disk_of_another_bootstrap_is_refused,
        an_initial_member_does_not_bootstrap_with_a_wiped_one,
        nothing_is_decided_until_all_initial_members_have_met,
        an_initial_member_with_another_list_reports_it,
        a_message_of_a_new_node_does_not_stop_the_bootstrap,
        who_was_away_follows_a_leader_whose_disk_is_new needs MembershipChange,
        a_disk_in_quarantine_is_admitted_again_and_votes_last needs MembershipChange,
        a_disk_in_quarantine_waits_for_room_among_the_requests_of_the_leader needs MembershipChange,
        a_disk_admitted_by_a_deposed_leader_asks_the_next_one needs MembershipChange,
        no_cluster_is_bootstrapped_on_disks_that_took_the_place_of_others,
        two_decide_if_the_third_stops_as_soon_as_one_can_vote,
    }
}
