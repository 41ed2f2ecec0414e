//! Regression tests with replicas that are driven step by step, without a runtime. Each test listed
//! here runs once per engine.

mod addresses;
mod admin_requests;
mod apply_ahead;
mod conflicts;
mod edge_cases;
mod forwarded;
mod full_disk;
#[cfg(feature = "paxos")]
mod leaderless;
mod leadership;
/// Only Raft removes entries from a log; a slot of Paxos is overwritten in place.
#[cfg(feature = "raft")]
mod overwritten;
mod placement;
mod restored;
mod retained_log;
mod rolled_back;
mod sessions;
mod slow_snapshots;
mod snapshots;
mod stepped;
mod succession;
mod trio;
mod versions;
mod wiped;

fn run(test: fn()) {
    test();
}

quorate_tests::on_every_engine! { quorate_tests::mount:
    addresses {
        new_node_requests_addresses_from_connected_member,
        announced_address_change_is_not_reverted,
        member_asks_for_address_of_peer_that_it_only_hears,
        shared_address_is_logged_for_one_member_only,
    }
    apply_ahead {
        apply_ahead_disabled_waits_for_local_disk,
        apply_ahead_with_stalled_disk_responds,
        snapshot_with_apply_ahead_waits_for_disk,
    }
    conflicts {
        node_with_replaced_entries_stops_and_keeps_its_log,
        node_that_meets_one_differing_voter_stops,
        voters_that_confirm_each_other_continue_after_conflict,
        follower_with_replaced_entries_installs_no_snapshot needs Leader,
        idle_node_knows_its_commit_index_after_a_crash,
        node_that_is_never_idle_records_its_commit_index,
        members_with_all_entries_get_no_snapshot_after_a_crash,
        peer_that_sends_no_checksums_is_followed,
    }
    slow_snapshots {
        follower_on_slow_link_catches_up_under_load,
        retained_log_is_released_on_catch_up_or_full_disk,
        compaction_of_retained_log_repeats_no_snapshot,
        compaction_frees_entries_from_before_restart,
    }
    retained_log {
        member_with_full_disk_holds_no_log,
        stalled_transfer_holds_no_log_and_catches_up_later,
        retained_log_is_released_before_disk_is_full,
        crash_before_log_records_own_snapshot_keeps_log,
        crash_before_log_records_received_snapshot_drops_stale_entries needs Leader,
    }
    admin_requests {
        lost_admin_request_is_retried needs Leader,
        lost_admin_response_is_resent needs Leader,
        overtaken_admin_request_is_still_executed needs Leader,
        lost_admin_refusal_is_resent needs Leader,
        admin_request_on_partitioned_member_times_out_early needs Leader,
        request_on_leader_that_cannot_commit_fails_without_effect needs Leader,
        request_on_member_that_missed_a_change_takes_effect,
        removal_of_voter_needed_for_quorum_is_refused,
        removal_just_after_a_follower_failed_is_refused,
        response_to_an_earlier_probe_confirms_no_quorum,
        removal_with_lost_probes_succeeds_on_retry,
        promotion_of_a_failed_learner_that_the_quorum_needs_is_refused,
    }
    forwarded {
        duplicated_forward_is_applied_once needs Leader,
        lost_forward_after_retry_is_applied_once needs Leader,
        forward_with_lost_response_is_applied_once needs Leader,
        refused_forward_is_applied_at_most_once needs Leader,
        unsent_proposal_waits_for_next_leader needs Leader,
        unsent_proposal_without_leader_fails_without_effect needs Leader,
        forwarding_resumes_on_message_from_leader needs Leader,
        writes_during_removal_end_with_known_outcome,
        write_after_leader_removal_completes_within_two_election_timeouts,
        forward_from_removed_member_is_refused needs Leader,
        proposal_that_overtakes_the_handshake_is_retried needs Leader,
    }
    leadership {
        stopping_leader_transfers_leadership needs LeadershipTransfer,
        leadership_transfer_delays_writes_by_few_round_trips needs LeadershipTransfer,
        leader_stepping_down_reports_disk_or_quorum needs Leader,
        suspended_leader_reports_higher_term needs Leader,
    }
    succession {
        stopping_leader_skips_impaired_voter needs LeadershipTransfer,
        transfer_without_target_skips_impaired_voter needs LeadershipTransfer,
        removed_leader_skips_impaired_voter needs LeadershipTransfer,
        leader_with_full_disk_skips_impaired_voter needs LeadershipTransfer,
        stopping_leader_without_ready_voter_picks_least_impaired needs LeadershipTransfer,
        leader_with_stuck_apply_hands_over_once needs LeadershipTransfer,
        equally_slow_members_keep_their_leader needs LeadershipTransfer,
        members_with_full_disks_keep_their_leader needs LeadershipTransfer,
        slowness_that_follows_leadership_does_not_move_it_back needs LeadershipTransfer,
        preferred_member_with_stuck_apply_leads_only_after_recovery needs LeadershipTransfer,
        leader_with_unreadable_snapshot_delegates_and_reports_it needs LeadershipTransfer,
        leader_with_unreadable_snapshot_hands_over_if_delegation_fails needs LeadershipTransfer,
        unreadable_snapshots_on_all_members_keep_their_leader needs LeadershipTransfer,
        member_that_receives_snapshot_answers_lagging_at_once,
        member_that_waits_long_for_its_state_answers_lagging,
        restoring_member_answers_lagging_at_once,
    }
    placement {
        preferred_member_with_full_disk_is_not_chosen needs LeadershipTransfer,
        stopping_preferred_member_is_not_chosen_again needs LeadershipTransfer,
        preferred_member_that_loses_leadership_backs_off needs LeadershipTransfer,
        failed_transfer_is_retried_with_growing_backoff needs LeadershipTransfer,
        placement_messages_need_options_and_a_leader,
    }
    edge_cases {
        snapshot_newer_than_log_is_installed_at_start,
        applied_index_ahead_of_engine_is_tolerated,
        response_to_earlier_incarnation_confirms_no_read needs Leader,
        received_entries_are_written_without_copy,
        refused_proposal_is_retried_with_backoff needs Leader,
        read_with_hung_state_machine_times_out,
        expired_proposal_is_not_appended,
        hung_state_machine_keeps_memory_within_budgets,
        leader_with_full_disk_refuses_all_proposals needs Leader,
        leader_with_full_disk_transfers_leadership needs LeadershipTransfer,
        deferred_commit_index_is_piggybacked_or_flushed needs Leader,
    }
    restored {
        new_disks_with_initial_ids_commit_nothing_after_restore,
        later_snapshot_without_stores_is_replaced_before_it_is_sent,
    }
    rolled_back {
        follower_that_lost_acknowledged_entries_stops_and_is_not_counted,
        follower_on_an_older_image_has_no_progress,
        leader_that_lost_committed_entries_stops,
        witness_that_returns_late_still_detects_the_rollback,
        restarts_and_replayed_reports_stop_no_node,
    }
    full_disk {
        follower_with_full_disk_refuses_entries_and_keeps_following needs Leader,
        member_with_full_disk_does_not_block_elections needs Leader,
    }
    sessions {
        ended_sessions_are_dropped_without_writes,
    }
    snapshots {
        snapshot_request_completes_when_earlier_entries_are_covered,
        failed_snapshot_is_reported_with_cause,
        snapshot_request_on_empty_state_or_full_queue_is_refused,
    }
    versions {
        member_before_0_1_3_is_refused_until_it_is_upgraded,
        removal_check_without_hello_is_not_refused,
    }
    wiped {
        wiped_node_cannot_vote_and_warns,
        late_frames_of_lost_disk_do_not_block_its_successor,
        disk_of_another_bootstrap_is_refused,
        refused_disk_has_no_progress_and_is_forgotten_at_removal,
        failed_learner_of_idle_cluster_is_not_promoted,
        initial_member_does_not_bootstrap_with_wiped_peer,
        bootstrap_waits_for_all_initial_members,
        initial_member_with_different_list_warns,
        message_from_new_node_does_not_affect_bootstrap,
        lagging_learner_follows_leader_with_new_disk,
        quarantined_node_is_readmitted_before_it_votes,
        emptied_node_is_readmitted_before_it_votes,
        emptied_majority_forms_no_cluster,
        emptied_node_rejoins_after_interruption_at_any_step,
        emptied_node_is_not_recorded_before_its_first_write,
        replaced_disk_is_not_readmitted,
        quarantined_node_retries_while_admin_queue_is_full,
        node_readmitted_by_deposed_leader_asks_next_leader,
        replacement_disks_do_not_bootstrap,
        two_nodes_commit_if_third_stops_right_after_bootstrap,
    }
}
