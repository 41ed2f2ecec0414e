//! Remote clients: exactly-once execution under restarts, partitions and lost responses, and client listeners with invalid input.
//! Each test listed here runs once per engine.

#![allow(clippy::unwrap_used, reason = "a test that cannot continue panics")]

mod access;
mod backups;
mod cluster;
#[cfg(feature = "tls")]
mod encrypted;
mod exactly_once;
mod ports;

fn run(test: impl AsyncFnOnce()) {
    tests::in_time(240 + exactly_once::duration().as_secs(), test());
}

tests::on_every_engine! { tests::mount:
    access {
        a_client_does_what_its_secret_allows,
        operators_change_the_members_through_any_of_them needs MembershipChange,
    }
    backups {
        a_slow_backup_holds_up_nobody_and_begins_a_new_cluster,
        a_backup_whose_connection_breaks_is_none,
    }
    exactly_once {
        a_counter_is_incremented_exactly_once_for_each_command,
        a_client_reads_its_own_writes_on_every_member,
        an_expired_session_is_replaced_when_nothing_can_have_happened,
        a_client_continues_while_all_members_are_replaced needs MembershipChange,
    }
    ports {
        garbage_is_refused_and_the_port_stays_open,
        an_announced_request_that_never_comes_delays_no_client,
        answers_that_nobody_reads_are_dropped_and_can_be_asked_for_again,
        a_member_that_is_gone_delays_no_read,
        clients_beyond_the_limit_are_refused_with_a_reason,
        a_port_serves_with_extreme_options_or_does_not_open,
        a_quiet_client_is_looked_after,
        silent_strangers_keep_no_client_out,
        who_waits_for_an_answer_is_not_idle,
        what_members_refuse_reaches_the_client,
    }
}
