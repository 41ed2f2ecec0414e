//! End-to-end tests of clusters of real nodes. Each test listed here runs once per engine.

#![allow(clippy::unwrap_used, reason = "a test that cannot continue panics")]

/// Defines a `#[test]` on one engine for each listed function, with a timeout of 3 minutes.
macro_rules! on_engine {
    ($name:ident, $engine:ty, $($test:ident,)+) => {
        mod $name {
            $(#[test]
            fn $test() {
                quorate_tests::in_time(180, super::$test::<$engine>());
            })+
        }
    };
}

#[cfg(feature = "client")]
mod clients;
mod failures;
mod harness;
mod hosts;
mod members;
mod options;
mod recovery;
#[cfg(feature = "paxos")]
mod registers;
mod requests;
mod services;
mod state_machines;
mod status;
#[cfg(feature = "tls")]
mod tls_move;
mod upgrades;

use failures::{
    conflicts, failover, faults, full_disk, last_write, restarts, rollbacks, termination,
};
use members::{addresses, joining, leadership, membership};
use recovery::{backups, identity, initial_states, scrub, snapshot_transfer, unsafe_recovery};
use requests::{batching, distance, encodings, reads, sessions, writes};
use services::{
    abandoned_reads, change_times, disk, disk_recovery, disk_reserve, events, export_costs, keys,
    rehearsal, replay, restored_numbers, retention, shutdown, slow_apply, undo,
};
use state_machines::{machines, placement};

fn run(test: impl AsyncFnOnce()) {
    quorate_tests::in_time(180, test());
}

quorate_tests::on_every_engine! { quorate_tests::mount:
    full_disk {
        full_disk_refuses_writes_until_space_is_freed,
        full_disk_on_follower_does_not_stop_cluster,
        member_with_full_disk_still_votes needs Leader,
    }
    last_write {
        cluster_waits_for_the_only_intact_copy,
        majority_with_an_intact_copy_serves,
        accepted_tail_is_no_rollback,
        hosted_group_waits_for_the_only_intact_copy,
    }
    conflicts {
        hosted_group_with_replaced_entries_stops_at_each_start,
    }
    rollbacks {
        restarted_witness_still_finds_the_rollback,
        hosted_group_on_an_older_image_stops_with_the_cause,
        node_on_an_older_image_is_reported_by_its_peer,
    }
    hosts {
        groups_sharing_port_and_log_stay_isolated_across_restart,
        idle_groups_quiesce_and_wake_on_request needs Leader,
        quiescent_group_removal_after_replica_failure_is_refused needs Leader,
        host_heartbeat_does_not_confirm_stopped_replica needs Leader,
        stopped_learner_on_running_host_is_not_promoted needs Leader,
        group_0_started_after_connections_records_addresses,
        host_with_damaged_log_does_not_bootstrap_group,
        group_restarts_only_after_stop_or_removal,
        standalone_node_is_member_of_group_0,
        hung_state_machine_blocks_no_other_group,
        groups_share_request_budget_of_host,
        host_invalid_call_fails_with_remedy,
        host_after_last_group_dropped_unlocks_directory,
    }
    identity {
        cluster_id_is_equal_on_all_members_and_differs_between_clusters,
        directory_of_an_earlier_cluster_is_refused_with_both_ids,
        replica_of_a_deleted_group_is_refused_when_its_number_is_reused,
        removed_member_with_its_own_directory_is_added_again,
        restored_directory_added_to_another_cluster_is_refused,
        session_opened_after_a_backup_is_unknown_to_the_restored_cluster,
        unsafe_recovery_keeps_the_commands_of_sessions_and_draws_a_new_id,
    }
    initial_states {
        given_state_without_automatic_snapshots_reaches_a_new_member,
        existing_database_reaches_a_new_member,
        database_on_one_initial_member_only_prevents_the_bootstrap,
        states_with_the_same_bytes_in_another_order_prevent_the_bootstrap,
        equal_states_in_another_hash_order_bootstrap,
        different_backups_prevent_the_bootstrap,
        new_member_with_a_state_in_a_cluster_that_began_empty_stops,
        new_disk_of_a_listed_member_gets_nothing_until_it_is_added_again,
        database_of_another_cluster_is_refused_with_both_ids,
    }
    writes {
        member_with_small_frame_limit_receives_large_commands,
        writes_of_one_handle_keep_their_order,
        dropped_future_does_not_cancel_write,
        oversized_command_is_refused_without_effect,
        batch_under_concurrent_writes_stays_contiguous,
        oversized_batch_is_refused_without_effect,
        full_budget_fails_try_propose_and_delays_propose,
        finished_requests_release_their_budget,
        unpolled_write_waiting_for_budget_blocks_no_other,
        write_future_is_small,
        write_without_majority_is_not_acknowledged,
        shutdown_completes_all_requests,
        request_waiting_for_budget_fails_on_runtime_shutdown,
        last_write_is_applied_everywhere_without_heartbeat needs Leader,
    }
    reads {
        read_does_not_wait_for_later_writes,
        reads_at_every_level_meet_their_guarantee,
        read_of_unreached_index_times_out,
        partitioned_node_serves_stale_reads_until_max_lag,
        partitioned_leader_serves_lease_reads needs Leader,
    }
    distance {
        overlapping_writes_wait_for_no_earlier_round_trip needs Leader,
        overlapping_reads_wait_for_no_earlier_round_trip,
        entries_beside_reads_are_sent_once needs Leader,
        writers_on_all_members_with_round_trip_above_heartbeat_succeed,
    }
    failover {
        leader_reported_down_is_replaced_without_timeout needs Leader,
        silent_leader_is_replaced_just_after_minimum_timeout needs Leader,
        reset_links_and_minority_of_false_reports_cause_no_election needs Leader,
    }
    membership {
        cluster_under_load_grows_to_five_and_shrinks_back,
        replacing_all_members_under_load_loses_no_write,
        removed_node_causes_no_election,
        removed_node_reports_removal,
        wiped_node_is_refused_and_rejoins_as_learner,
        removed_leader_transfers_leadership,
        invalid_change_is_refused_without_effect,
        request_without_engine_capability_is_refused,
        change_after_leader_loss_ends_with_unknown_outcome needs Leader,
        membership_larger_than_entry_is_refused,
    }
    addresses {
        admin_request_with_invalid_address_is_refused,
    }
    joining {
        new_node_with_one_address_discovers_other_members,
        new_node_with_outdated_addresses_discovers_current_ones,
    }
    leadership {
        leadership_transfers_on_request_and_before_shutdown needs LeadershipTransfer,
    }
    faults {
        slow_state_machine_causes_no_election,
        state_machine_panic_stops_node_with_cause,
        failed_node_shutdown_unlocks_directory,
        read_panic_fails_only_that_read,
        log_write_failure_stops_only_that_node,
        run_until_returns_on_signal_or_failure,
        leader_with_hung_disk_steps_down needs Leader,
    }
    termination {
        component_panic_stops_node_with_cause,
        panicked_node_releases_lock_and_thread,
        snapshot_storage_panic_stops_node_with_cause,
        runtime_dropped_stops_node_and_completes_requests,
        snapshot_transfer_panic_stops_node_with_cause,
        snapshot_storage_on_single_thread_does_not_deadlock,
        snapshot_install_on_single_thread_does_not_deadlock,
        snapshot_without_receivers_is_closed,
        supervised_task_panic_stops_node_with_cause,
    }
    placement {
        nonblocking_machine_slow_batch_moves_to_thread,
        nonblocking_machine_after_one_slow_batch_returns_inline,
        machine_with_apply_on_thread_stays_on_thread,
        nonblocking_machine_may_block_moves_to_thread_permanently,
        inline_machine_during_snapshot_applies_inline,
    }
    batching {
        writes_across_several_polls_share_an_entry,
        callers_on_multi_thread_runtime_share_entries,
    }
    status {
        status_shows_last_change_without_timer,
        idle_leader_status_shows_all_peers_matched needs Leader,
    }
    sessions {
        commands_in_and_outside_sessions_keep_their_order,
        idle_session_expires_with_error,
        session_responses_survive_snapshots_and_restarts,
    }
    scrub {
        damaged_files_of_idle_groups_are_replaced,
        damaged_checkpoint_at_start_is_replaced_from_database,
        damaged_checkpoint_without_database_comes_from_peer,
        quarantined_node_with_database_rejoins,
        readmitted_voter_with_log_behind_database_is_refused,
        node_with_damaged_log_and_snapshot_rejoins,
    }
    snapshot_transfer {
        slightly_lagging_follower_gets_no_snapshot,
        snapshot_before_first_commit_waits_for_that_commit needs Leader,
        delegated_snapshot_is_sent_only_by_follower needs Leader,
        follower_with_old_snapshot_sends_new_snapshot needs Leader,
        delegate_failure_makes_leader_send_snapshot needs Leader,
        restarted_receiver_resumes_transfer needs Leader,
    }
    unsafe_recovery {
        cluster_bootstrapped_from_survivor_keeps_its_data,
        recovered_cluster_grows_and_refuses_former_members,
        survivor_with_longer_log_compares_greater,
    }
    backups {
        backup_under_load_restores_completely_on_any_engine,
        slow_backup_survives_newer_snapshot_and_shutdown,
        local_backup_without_leader_succeeds,
        restore_of_mismatched_backup_fails_with_reason,
        restore_cancelled_leaves_log_empty,
        restore_over_interrupted_restore_is_refused,
    }
    encodings {
        value_with_lossy_encoding_is_refused_on_every_path,
        timer_with_refused_command_only_warns,
        unrestorable_state_is_reported_until_snapshot_succeeds,
    }
    machines {
        persistent_machine_after_restart_is_not_replayed,
        persistent_machine_ahead_of_log_fails_to_start,
        unreadable_snapshot_prevents_log_compaction,
    }
    disk {
        backlog_of_entries_shares_a_transaction,
        checkpoint_copies_nothing_and_restart_restores_nothing,
        session_after_restart_keeps_its_responses,
        session_journal_under_many_commands_stays_small,
        reads_run_beside_apply_and_each_other,
        database_error_stops_node_and_keeps_its_type,
        lagging_member_gets_files_and_keeps_no_copy,
        install_interrupted_completes_at_next_start,
        initial_database_reaches_a_new_member,
        initial_files_changed_after_first_command_are_ignored,
        initial_databases_that_differ_prevent_the_bootstrap,
    }
    disk_reserve {
        export_without_room_is_refused_with_backoff_until_room_returns,
        receiver_without_room_refuses_copy_and_reports_it,
        export_is_abandoned_once_only_reserve_is_left,
        failed_restore_stops_node_and_serves_no_freed_state,
    }
    export_costs {
        linking_export_succeeds_and_ends_the_warning,
        copying_export_is_removed_at_reserve_and_not_repeated,
        export_that_fills_disk_delays_commits_and_stops_no_node,
        shutdown_ends_uncancellable_export_at_its_next_file,
    }
    restored_numbers {
        restored_state_in_memory_issues_nothing_again,
        restored_state_on_disk_issues_nothing_again,
        restored_database_behind_first_checkpoint_is_kept,
        restore_without_state_machine_refuses_other_service,
        failed_restore_into_any_storage_is_no_first_start,
    }
    disk_recovery {
        backup_restores_data_and_sessions,
        restore_beside_damaged_database_replaces_database,
        unsafe_recovery_from_copy_of_database_keeps_data,
        installed_copy_gets_version_of_its_content,
        unsafe_recovery_keeps_entries_that_only_database_has,
        database_lost_or_older_than_checkpoint_comes_from_peer,
        database_whose_files_are_lost_is_set_aside_and_fetched,
        service_in_memory_moves_to_disk_by_import,
        database_lost_or_foreign_is_refused_with_remedy,
    }
    events {
        timers_across_failover_fire_once_in_order,
        timers_overdue_are_proposed_by_one_member,
        timer_on_disk_fires_after_restart,
        host_groups_on_disk_send_database_and_fire_timers,
        timer_wakes_quiescent_group needs Leader,
        members_and_labels_reach_all_replicas_alike,
        unsafe_recovery_replays_same_members,
        new_member_replaying_log_gets_same_members,
        changes_omit_retries_and_resume_on_any_member,
        changes_at_compacted_position_fail_with_first_position,
        changes_after_last_command_survive_compaction_and_restore,
        changes_at_cursor_from_before_restore_are_refused,
        changes_from_start_follow_the_initial_state,
        outbox_with_slow_receiver_acknowledges_before_batch_ends,
        outbox_across_failures_delivers_in_order_with_tokens,
    }
    change_times {
        changes_in_memory_resume_with_time_of_apply,
        changes_on_disk_resume_with_time_of_apply,
    }
    keys {
        retries_on_all_members_apply_once_and_share_response,
        keys_on_disk_survive_transfer_power_failure_and_restore,
        changes_replay_and_recovery_omit_retries_of_keys,
        first_key_needs_neither_all_members_nor_finalize needs Leader,
        first_key_keeps_order_of_calls,
        keys_of_quiescent_groups_are_separate,
        key_for_persistent_machine_is_refused,
    }
    replay {
        replay_in_memory_yields_what_the_cluster_applied,
        replay_on_disk_yields_what_the_cluster_applied,
        replay_of_hosted_group_yields_only_its_commands,
        replay_after_checkpoint_begins_at_copy_of_database,
        replay_of_panicking_command_names_it,
    }
    rehearsal {
        rehearsal_finds_first_different_response,
        rehearsal_runs_migration_and_its_timers,
        rehearsal_on_disk_finds_panicking_migration,
    }
    retention {
        many_retries_leave_change_stream_its_history,
        keep_bytes_across_restarts_retains_and_bounds_log,
        keep_bytes_on_restarted_host_retains_log_and_quiesces,
        keep_duration_across_restarts_combines_with_keep_bytes,
        keep_duration_without_restart_expires_at_later_snapshot,
        keep_duration_on_low_or_full_disk_retains_only_keep_bytes,
        base_on_low_or_full_disk_is_released_with_its_log,
        keep_duration_holds_when_shared_log_requests_compaction,
    }
    undo {
        undo_after_backups_and_restarts_reaches_every_position,
        undo_after_change_of_members_begins_with_initial_members,
        undo_of_hosted_group_survives_snapshots_and_restarts,
        undo_after_received_snapshot_begins_at_that_snapshot,
        undo_within_moving_history_needs_few_snapshots,
        node_without_history_keeps_one_snapshot,
        clean_stop_records_commit_index_on_every_member,
    }
    slow_apply {
        requests_during_slow_apply_time_out_with_that_cause,
        read_behind_slow_read_times_out_without_running,
        learner_with_slow_state_machine_is_not_promoted,
    }
    abandoned_reads {
        read_abandoned_behind_slow_read_does_not_run,
        read_of_database_abandoned_at_once_does_not_run,
    }
    shutdown {
        shutdown_during_command_fails_requests_and_skips_backlog,
        last_handle_dropped_during_command_skips_backlog,
        removal_and_host_shutdown_during_command_skip_backlog,
        failure_during_command_fails_waiting_read_with_cause,
        shutdown_completes_accepted_requests_and_refuses_others,
        shutdown_of_persistent_machine_finishes_running_entry,
        shutdown_during_snapshot_cancels_and_discards_snapshot,
        shutdown_during_restore_cancels_it_until_next_start,
        shutdown_during_import_installs_no_partial_database,
        stop_during_transaction_commits_up_to_running_entry,
        shutdown_during_export_cancels_backup_and_closes_database,
        shutdown_during_digest_cancels_it_in_memory_and_on_disk,
    }
    restarts {
        node_after_short_downtime_catches_up_from_log,
        node_after_long_downtime_gets_snapshot,
        log_is_compacted_after_snapshots,
        snapshot_on_request_is_taken_on_that_node_only,
        initial_members_differing_from_log_cause_warning,
    }
}
