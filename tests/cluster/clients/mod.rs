//! Remote clients: exactly-once execution under restarts, partitions and lost responses, and client
//! listeners with invalid input. Each test listed here runs once per engine.

mod abandoned_queries;
mod access;
mod backups;
mod closing;
#[cfg(feature = "tls")]
mod encrypted;
mod exactly_once;
mod following;
mod listeners;
mod overload;
mod pipelining;
mod served;
#[cfg(unix)]
mod streams;

fn run(test: impl AsyncFnOnce()) {
    quorate_tests::in_time(240 + exactly_once::duration().as_secs(), test());
}

quorate_tests::on_every_engine! { quorate_tests::mount:
    abandoned_queries {
        dropped_remote_query_does_not_run,
        query_of_closed_connection_at_request_limit_does_not_run,
        dropped_extension_read_ends_and_write_continues,
    }
    access {
        client_with_secret_is_limited_to_its_permission,
        admin_client_changes_membership_through_any_member,
    }
    backups {
        slow_backup_blocks_no_request_and_restores,
        backup_over_broken_connection_fails,
    }
    exactly_once {
        commands_under_faults_apply_exactly_once,
        key_is_shared_by_nodes_and_all_clients,
        client_reads_own_writes_on_every_member,
        expired_session_without_pending_effect_is_replaced,
        client_continues_while_all_members_are_replaced,
    }
    following {
        busy_and_idle_clients_outlive_all_original_members,
        archiver_outlives_its_only_given_member,
        wrong_advertised_addresses_get_no_request,
        other_cluster_at_given_address_gets_no_command,
        only_rejection_of_new_client_ends_request_at_once,
        clients_share_health_checks,
        client_of_group_finds_its_hosts_until_it_gets_list,
    }
    listeners {
        invalid_input_is_refused_and_listener_stays_open,
        incomplete_request_delays_no_other_client,
        unread_responses_are_dropped_and_can_be_retried,
        unreachable_member_delays_no_read,
        clients_beyond_the_limit_are_refused_with_a_reason,
        listener_with_extreme_options_serves_or_fails_to_open,
        idle_connection_has_keepalive,
        silent_unauthenticated_connections_block_no_client,
        client_awaiting_response_is_not_idle,
        member_errors_reach_client,
    }
}

#[cfg(unix)]
mod on_streams {
    use super::*;

    quorate_tests::on_every_engine! { quorate_tests::mount:
        streams {
            member_is_added_and_moved_by_url,
            hosts_serve_groups_on_in_memory_streams,
            backup_and_restore_work_on_in_memory_streams,
            unix_socket_admits_only_secret_and_tls,
            client_retries_dialer_that_fails_hangs_or_panics,
            errors_and_end_of_incoming_disconnect_no_client,
            silent_streams_beyond_limit_are_closed,
        }
    }
}
