//! End-to-end tests of clusters of real nodes. Each test listed here runs once per engine.

#![allow(clippy::unwrap_used, reason = "a test that cannot continue panics")]

mod addresses;
mod backups;
mod encodings;
mod endings;
mod faults;
mod hosts;
mod identity;
mod initial_states;
mod leadership;
mod ledger;
mod machines;
mod membership;
#[cfg(all(feature = "long", feature = "raft"))]
mod moved_machines;
#[cfg(all(feature = "raft", feature = "multi-paxos"))]
mod moving;
mod newcomers;
mod parts;
mod placement;
mod reads;
#[cfg(feature = "paxos")]
mod registers;
mod relays;
mod restarts;
mod rollbacks;
mod room;
mod sessions;
mod status;
mod submission;
mod survivors;
#[cfg(feature = "long")]
mod upgrades;
mod writes;

fn run(test: impl AsyncFnOnce()) {
    tests::in_time(180, test());
}

tests::on_every_engine! { tests::mount:
    room {
        a_full_disk_refuses_requests_and_takes_them_again_once_there_is_room,
        a_full_disk_of_one_member_leaves_the_others_at_work,
        a_member_whose_disk_is_full_still_votes needs Leader,
    }
    rollbacks {
        hosted_group_on_an_older_image_stops_with_the_cause,
    }
    hosts {
        groups_on_one_port_and_one_log_keep_apart_and_outlast_a_restart,
        idle_groups_rest_and_wake_for_a_request needs Leader,
        removal_from_a_resting_group_just_after_a_replica_failed_is_refused needs MembershipChange,
        the_pulses_of_a_host_do_not_answer_for_its_dead_replica needs MembershipChange,
        a_host_whose_log_was_damaged_founds_no_group_alone,
        a_group_starts_once_and_again_after_it_has_stopped_or_was_removed,
        a_node_without_a_host_is_a_member_of_group_0,
        a_state_machine_that_hangs_stops_no_other_group,
        requests_of_all_groups_share_the_budget_of_their_host,
        a_host_refuses_with_the_remedy,
        a_host_ends_with_its_groups_and_frees_its_folder,
    }
    identity {
        cluster_id_is_equal_on_all_members_and_differs_between_clusters,
        directory_of_an_earlier_cluster_is_refused_with_both_ids needs MembershipChange,
        replica_of_a_deleted_group_is_refused_when_its_number_is_reused needs MembershipChange,
        removed_member_with_its_own_directory_is_added_again needs MembershipChange,
        restored_directory_added_to_another_cluster_is_refused needs MembershipChange,
        session_opened_after_a_backup_is_unknown_to_the_restored_cluster,
        unsafe_recovery_keeps_the_commands_of_sessions_and_draws_a_new_id,
    }
    initial_states {
        given_state_without_automatic_snapshots_reaches_a_new_member needs MembershipChange,
        existing_database_reaches_a_new_member needs MembershipChange,
        database_on_one_initial_member_only_prevents_the_bootstrap,
        states_with_the_same_bytes_in_another_order_prevent_the_bootstrap,
        equal_states_in_another_hash_order_bootstrap,
        different_backups_prevent_the_bootstrap,
        new_member_with_a_state_in_a_cluster_that_began_empty_stops needs MembershipChange,
        new_disk_of_a_listed_member_gets_nothing_until_it_is_added_again needs MembershipChange,
        database_of_another_cluster_is_refused_with_both_ids,
    }
    writes {
        a_member_with_short_frames_takes_the_long_commands_of_others,
        writes_of_one_handle_keep_their_order,
        dropping_the_future_does_not_take_the_write_back,
        a_command_over_the_limit_is_refused_and_did_not_happen,
        a_batch_stays_together,
        a_batch_over_a_limit_is_refused_and_none_of_it_happened,
        a_full_budget_is_busy_and_waiting_gets_through,
        requests_leave_all_their_room_however_they_end,
        a_write_that_waits_for_room_and_is_left_alone_keeps_nobody_back,
        a_write_under_way_takes_little_room,
        without_a_majority_nothing_is_acknowledged,
        shutting_down_answers_everyone,
        a_request_that_waits_for_room_fails_when_the_runtime_stops,
        a_write_that_none_follows_reaches_every_node_without_a_heartbeat needs Leader,
    }
    reads {
        a_read_waits_for_no_write_that_came_after_it,
        reads_of_every_level_see_what_they_promise,
        a_read_of_an_entry_that_does_not_come_ends_at_its_deadline,
        a_node_cut_off_answers_stale_reads_until_its_state_is_too_old,
        a_leader_that_is_cut_off_answers_from_its_lease needs Leader,
    }
    membership {
        one_node_grows_to_five_and_back_under_load needs MembershipChange,
        all_three_nodes_are_replaced_one_by_one_under_load needs MembershipChange,
        a_removed_node_stops_disturbing needs MembershipChange,
        a_removed_node_says_so needs MembershipChange,
        a_wiped_node_is_refused_and_comes_back_as_a_learner,
        the_leader_itself_is_removed_and_hands_over needs MembershipChange,
        what_cannot_be_is_refused_and_did_not_happen needs MembershipChange,
        without_the_capability_the_request_is_refused,
        a_change_whose_leader_is_lost_ends_in_moments needs MembershipChange,
        members_that_no_entry_has_room_for_are_refused needs MembershipChange,
    }
    addresses {
        an_address_that_leads_nowhere_is_refused,
    }
    newcomers {
        a_new_node_that_knows_one_member_finds_the_others needs MembershipChange,
    }
    leadership {
        it_moves_on_request_and_before_a_shutdown needs LeadershipTransfer,
    }
    faults {
        a_slow_state_machine_causes_no_election,
        a_panicking_state_machine_stops_its_node_with_the_cause,
        a_failed_node_is_shut_down_once_its_folder_is_free,
        a_panicking_read_fails_alone,
        a_failed_write_stops_the_node_and_the_others_go_on,
        a_node_runs_until_it_is_stopped_or_fails,
        a_leader_whose_disk_hangs_gives_way needs Leader,
    }
    endings {
        a_part_that_panics_ends_its_node_with_the_cause,
        a_node_that_panicked_leaves_neither_a_lock_nor_a_thread,
        a_snapshot_storage_that_panics_ends_its_node_with_the_cause,
        a_node_whose_runtime_goes_says_so_and_answers_everyone,
        a_snapshot_storage_that_panics_in_a_transfer_ends_its_node_with_the_cause,
        a_snapshot_storage_may_need_the_nodes_only_thread,
        a_snapshot_that_is_sent_may_need_its_receivers_only_thread,
        a_snapshot_without_receivers_is_closed,
        a_supervised_task_that_panics_ends_its_node_with_the_cause,
    }
    placement {
        nonblocking_machine_slow_batch_moves_to_thread_permanently,
        a_state_machine_stays_on_its_thread_if_that_is_set,
        nonblocking_machine_may_block_moves_to_thread_permanently,
        a_snapshot_takes_no_command_along_to_its_thread,
    }
    submission {
        writes_of_several_turns_share_an_entry,
    }
    status {
        the_last_change_shows_at_once,
        an_idle_leader_shows_that_all_hold_its_log needs Leader,
    }
    sessions {
        commands_in_and_outside_sessions_keep_their_order,
        an_idle_session_expires_through_the_log_and_says_so,
        answers_outlive_snapshots_and_restarts,
    }
    relays {
        a_follower_a_little_behind_gets_no_snapshot,
        a_follower_sends_a_snapshot_and_the_leader_none needs Leader,
        the_leader_sends_when_its_follower_is_gone_midway needs Leader,
        a_restarted_receiver_resumes_where_it_was needs Leader,
    }
    survivors {
        a_cluster_bootstrapped_from_a_survivor_holds_all_its_data,
        a_survivor_grows_back_to_three_and_refuses_former_members needs MembershipChange,
        the_survivor_that_lacks_less_is_found,
    }
    backups {
        a_backup_under_load_lacks_nothing_on_any_engine,
        newer_snapshots_and_a_stop_do_not_break_a_slow_backup,
        without_a_leader_a_member_backs_up_what_it_has,
        a_backup_that_does_not_fit_is_refused_by_name,
        a_restore_that_is_given_up_leaves_the_log_empty,
        what_an_interrupted_restore_left_is_not_begun_with,
    }
    encodings {
        value_that_would_change_is_refused_on_every_path,
        state_that_cannot_be_restored_is_a_problem_until_a_snapshot_succeeds,
    }
    machines {
        a_machine_that_keeps_its_state_is_not_replayed,
        a_machine_that_is_ahead_of_its_log_does_not_start,
        a_machine_whose_snapshot_cannot_be_read_back_keeps_its_log,
        a_replica_whose_state_differs_stops_and_names_the_entry,
    }
    restarts {
        a_node_that_was_away_catches_up,
        a_node_that_was_away_too_long_gets_a_snapshot,
        the_log_is_trimmed_behind_snapshots,
        a_snapshot_is_taken_when_it_is_asked_for,
        other_members_than_the_log_says_are_reported,
    }
}
