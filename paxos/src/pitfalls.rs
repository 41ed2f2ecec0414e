//! Bugs of other Paxos implementations, and the tests that rule them out here. The tests cite the
//! original reports. The last column names the seeded bug that reproduces the pitfall, if there is
//! any; `docs/dev/testing.md` explains the seeded bugs.
//!
//! | # | pitfall | the test, or why it cannot occur | seeded bug |
//! |---|---|---|---|
//! | 1 | a promise is sent before it is durable | `promise_is_sent_only_once_durable` | `paxos/promise-before-sync`, `paxos/promise-not-written` |
//! | 2 | an acceptance, or the leader's own vote, counts before it is durable | `acceptance_is_sent_only_once_durable_and_survives_restart`, `leader_vote_counts_only_once_durable` | `paxos/ack-before-sync`, `paxos/own-vote-before-sync` |
//! | 3 | a ballot below the promise is accepted | `ballot_below_promise_is_rejected_without_effect` | `paxos/accept-below-the-promise` |
//! | 4 | accepting a ballot does not promise it | `accept_at_higher_ballot_raises_promise` | `paxos/acceptance-promises-nothing` |
//! | 5 | the promised ballot is stored as the accepted one | `report_carries_accepted_ballot_not_promised_ballot`, `promise_carries_accepted_ballot_not_promised_ballot` | |
//! | 6 | the lowest or the first value is adopted | `value_of_higher_ballot_is_adopted_in_either_report_order` | `paxos/lowest-ballot-adopted`, `paxos/first-value-adopted`, `paxos/nothing-adopted`, `paxos/single-nothing-adopted` |
//! | 7 | values are chosen log by log | `values_are_adopted_per_slot_not_per_log` | |
//! | 8 | a ballot is used again after a restart | `ballot_after_restart_is_not_reused`, `own_ballot_is_sent_only_once_durable` | `paxos/ballot-before-sync` |
//! | 9 | ballots without a node, ties | `two_candidates_in_same_round_elect_higher_node_id`, `lower_ballot_of_same_round_is_rejected` | `paxos/ballots-tie` |
//! | 10 | a report leaves out what is chosen or compacted | `compacted_slots_are_reported_as_chosen_not_empty`, `prepare_for_chosen_slot_gets_no_promise` | `paxos/chosen-not-reported` |
//! | 11 | the next slot ignores what is chosen | `first_free_slot_after_compaction_is_above_commit_index`, `compacted_slots_are_reported_as_chosen_not_empty` | `paxos/next-slot-by-votes-alone` |
//! | 12 | a hole is never filled | `hole_from_lost_accept_is_filled_with_noop`, `value_of_crashed_proposer_is_finished_by_other_members` | `paxos/holes-left-open` |
//! | 13 | the window frees a slot that phase 1 did not cover | `client_proposals_wait_for_recovery_beyond_window` | `paxos/window-frees-slots` |
//! | 14 | a leader raises its ballot without phase 1 | `leader_seeing_higher_ballot_steps_down_and_reruns_phase_one` | `paxos/ballot-raised-while-leading` |
//! | 15 | stale or duplicate responses are counted | `duplicate_and_stale_promises_do_not_count`, `duplicate_and_stale_acknowledgements_do_not_count`, `duplicate_responses_do_not_form_quorum` | `paxos/promise-of-another-ballot`, `paxos/ack-of-another-ballot`, `paxos/votes-not-voters` |
//! | 16 | an announcement is applied to a value of another ballot | `follower_does_not_commit_value_of_earlier_ballot`, `announcement_does_not_commit_value_of_earlier_ballot` | `paxos/commit-of-another-ballot` |
//! | 17 | an acknowledgement covers a gap | `acknowledgement_does_not_cover_slots_below_gap` | `paxos/ack-over-a-gap` |
//! | 18 | quorums are taken across configurations | `voter_replacement_with_leader_crash_at_any_step_recovers`, `change_before_effective_slot_needs_old_voters`, `change_moves_quorum_to_new_voters_after_window`, `new_voters_are_sent_prepare_at_current_ballot`, `membership_waits_until_lower_slots_are_chosen`, `completed_change_survives_loss_of_removed_voters`; without a leader members are fixed | `paxos/change-in-force-at-once`, `paxos/new-voters-not-asked`, `paxos/membership-above-open-slots` |
//! | 19 | slots are proposed beyond the window | `proposals_beyond_window_are_queued`, `widest_hole_is_narrower_than_window`, `cluster_grows_to_five_voters_and_shrinks_to_one` with a window of one; `member_with_different_config_does_not_vote` | `paxos/beyond-the-window` |
//! | 20 | quorums that may not intersect | `startup_with_non_intersecting_quorums_fails`, `intersect_matches_exhaustive_search`; between members, or across a restart: `minority_with_different_quorums_stops_and_majority_continues`, `restart_with_different_quorums_fails` | `paxos/quorums-may-miss`, `paxos/any-quorum-sizes`, `quorum/one-short` |
//! | 21 | a wiped disk rejoins under its old node id | a member's messages count only from the disk that the membership records for it: `wiped_node_is_refused_and_rejoins_as_learner`, `wiped_member_is_refused_until_added_again`; `node_seeing_unknown_own_ballot_stops`; of registers: `majority_with_wiped_member_does_not_lose_value`, `member_recording_new_disk_restarts_attempts`, `proposed_state_survives_crash_of_proposer` | `node/any-disk-is-believed`, `node/another-disk-takes-part`, `paxos/register-any-disk-is-believed`, `paxos/register-attempts-outlive-a-return`, `paxos/register-proposed-before-accepted` |
//! | 22 | recovery from peers, without stable storage | an acceptor starts from its own disk and nothing else: `promise_is_sent_only_once_durable` | |
//! | 23 | a damaged slot counts as never accepted | the storage refuses the log: `bit_flip_at_any_byte_is_rejected_or_harmless` | |
//! | 24 | a suffix after a gap is truncated | `value_accepted_after_hole_is_kept`, `snapshot_keeps_values_accepted_above_its_index` | |
//! | 25 | an acceptor's state expires | nothing expires: only a snapshot removes slots, and registers keep their tombstones | |
//! | 26 | a read does not finish an unfinished write | `read_of_partially_accepted_slot_finishes_write`, `read_of_partially_accepted_state_finishes_write` | `paxos/single-read-of-what-is-known`, `paxos/register-read-from-one` |
//! | 27 | a failed condition is reported from a state that may not be chosen | `failed_condition_on_partially_accepted_state_finishes_write`, `random_schedules_keep_registers_linearizable` | `paxos/register-answered-unfinished` |
//! | 28 | proposers duel for ever | `duelling_candidates_elect_leader`, `duelling_proposers_all_commit`, `competing_proposers_do_not_starve`, `competing_register_members_do_not_starve` | |
//! | 29 | ballots that spread by gossip depose healthy leaders | `chain_topology_keeps_leader_and_far_end_catches_up`, `isolated_member_reconnecting_does_not_depose_leader` | |
//! | 30 | a leader without a quorum keeps leading | `read_on_partitioned_leader_is_refused`, `partitioned_member_rejects_read` | `paxos/read-without-a-quorum` |
//! | 31 | a read at the wrong barrier, or confirmed by a response to an earlier incarnation | `read_on_new_leader_waits_for_first_commit`, `read_ignores_responses_to_earlier_incarnation` | `paxos/read-below-the-barrier`, `reads/number-used-twice`, `node/response-to-earlier-incarnation` |
//! | 32 | leases that clocks or restarts break | `lease_of_paused_leader_expires`, `lease_grant_survives_restart`, `lease_after_late_response_is_not_extended`, `late_transfer_does_not_end_lease_of_other_ballot`, `election_by_removed_voters_does_not_end_lease`, `snapshot_of_higher_ballot_does_not_end_lease`; a lease promises nothing if clocks drift apart by more than the configured bound | `paxos/lease-not-granted`, `paxos/lease-forgotten-in-a-crash`, `paxos/any-hand-over-ends-a-lease`, `paxos/snapshot-ends-a-lease` |
//! | 33 | a proposal is lost, or applied twice | `value_adopted_by_other_proposer_is_not_proposed_again`, `own_value_after_snapshot_is_not_proposed_again`; when it is forwarded to the leader: `duplicated_forward_is_applied_once`, `lost_forward_after_retry_is_applied_once`, `forward_with_lost_response_is_applied_once` | `paxos/single-chosen-by-a-rival-unseen`, `node/forwarded-twice` |
//! | 34 | a stop-sign is lost, or something follows it | there are no stop-signs: a log never ends | |
//! | 35 | a snapshot with the wrong members or index | `restart_recovers_membership_from_snapshot`, `snapshot_during_pending_change_keeps_both_memberships` | |
//! | 36 | a whole log in one message | `long_report_is_sent_in_bounded_frames`, `restarted_member_catches_up_in_bounded_frames`, `noop_range_is_limited_to_entries_per_frame` | |
//! | 37 | a failed write is tried again, or memory is ahead of the disk | `failed_write_or_sync_is_reported_once_and_poisons_log`, `log_write_failure_stops_only_that_node` | `file/failed-sync-believed` |
//! | 38 | messages of another cluster are accepted | `other_cluster_is_refused`, `other_engine_is_refused`; within a cluster, messages from nodes that are not members are handled, because all members may have changed while this node was offline, but their votes never count: `message_with_foreign_ballot_or_invalid_entry_is_ignored` | |
//! | 39 | node ids used as positions in a list | `cluster_with_sparse_node_ids_commits` | |
//! | 40 | applying depends on clock or hash order | a state machine is given neither; states are compared at every index: `same_seed_gives_same_trace` | |
