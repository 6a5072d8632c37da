//! What takes too long for the gate. `cargo xtask long` runs it. A Python test says so itself, with the mark `long`.

/// The names of Rust tests.
pub(crate) const RUST: &[&str] = &[
    "a_cluster_is_backed_up_by_any_node_and_grows_again_from_a_restored_one",
    "a_cluster_loses_nothing_when_it_is_broken_from_outside",
    "a_cluster_loses_nothing_when_it_is_operated",
    "a_cluster_loses_nothing_when_its_nodes_lose_each_other",
    "a_command_that_some_nodes_cannot_read_is_found",
    "a_damaged_file_is_replaced_and_a_state_that_differs_is_found",
    "a_full_disk_refuses_writes_answers_reads_and_recovers_without_a_restart",
    "a_leader_that_hangs_holds_up_no_push_for_long",
    "a_lost_voter_that_returns_is_found",
    "a_new_leader_runs_the_checks_and_sends_the_alerts_that_are_left",
    "a_node_is_taken_out_and_the_leader_hands_over_first",
    "a_node_that_gets_a_checkpoint_while_it_stops_ends_well",
    "a_node_that_is_left_alone_still_answers_lookups_that_may_be_old",
    "a_node_without_a_majority_says_so_and_stops_although_the_others_hang",
    "a_query_is_cancelled_through_any_node",
    "a_single_server_grows_into_a_cluster_and_keeps_its_id",
    "a_size_has_one_signed_root_although_leaders_are_killed",
    "a_small_file_that_unpacks_beyond_the_limit_is_refused",
    "a_stream_with_a_flipped_byte_decodes_or_fails",
    "a_trial_cluster_starts_without_a_node_that_lost_its_disk",
    "all_nodes_are_restarted_in_turn_without_a_failed_request",
    "all_nodes_share_the_load_and_a_node_in_trouble_fails_no_lookup",
    "among_five_nodes_an_entity_goes_to_one_that_has_it",
    "an_asof_join_spills_and_finds_the_closest_rows",
    "an_erasure_is_complete_however_the_server_ends",
    "any_number_of_files_can_wait_while_another_one_is_read",
    "certificates_warn_before_they_expire_and_are_renewed_while_the_cluster_runs",
    "collections_of_a_long_stream_are_nested_and_shared",
    "damage_in_a_ledger_file_is_named_until_the_file_is_back",
    "downloads_go_on_where_their_connection_broke",
    "erasures_and_backups_do_not_copy_damage_and_a_node_without_a_copy_reads_an_intact_one",
    "etcd_keeps_what_was_written_when_its_leader_is_killed",
    "every_node_answers_redis_clients_with_what_was_just_written",
    "every_node_can_copy_the_files_that_others_have_kept",
    "flights_training_set_does_not_depend_on_the_loads",
    "large_blobs_that_are_synced_in_parts_survive",
    "lookups_equal_the_brute_force_if_keys_do_not_fit",
    "lookups_go_to_the_leader_once_it_is_known_and_to_others_when_it_dies",
    "lookups_of_ranking_features_equal_the_brute_force",
    "many_rows_at_one_time_are_many_events_or_many_versions",
    "nodes_without_a_vote_answer_and_a_leader_is_chosen_among_the_others",
    "one_two_and_three_nodes_make_the_same_set_and_resume_after_a_kill",
    "outputs_are_reused_only_for_the_same_rows_and_never_to_verify",
    "reads_without_a_quorum_are_found",
    "rows_of_other_nodes_are_kept_until_they_change",
    "short_runs_find_nothing_and_reach_everything",
    "sled_without_power_keeps_what_was_synced_and_a_first_part_of_the_rest",
    "sorts_of_several_queries_share_the_memory",
    "the_advice_for_a_disk_that_forgot_and_for_two_empty_ones_works",
    "the_demo_shows_itself_in_a_new_directory_that_it_names",
    "the_events_of_a_large_key_are_sliced",
    "the_first_read_of_a_damaged_file_has_the_right_answer",
    "the_labels_of_a_large_key_are_split",
    "the_last_node_goes_on_when_the_others_are_lost_for_good",
    "the_lifetimes_of_a_large_key_are_sliced",
    "the_parts_of_a_large_training_set_come_in_order",
    "the_peers_make_the_same_training_set",
    "the_tasks_of_a_worker_that_dies_are_run_again",
    "three_of_four_nodes_have_each_entity_in_memory_and_all_of_them_find_it",
    "three_of_four_nodes_have_each_file_and_all_of_them_answer",
    "training_sets_are_the_same_from_any_number_of_nodes_and_when_one_dies",
    "voters_change_without_losing_a_command_or_electing_two_leaders",
    "votes_move_without_losing_a_command_or_electing_two_leaders",
    "without_a_majority_commands_say_so_and_the_node_stops",
];

/// The arguments of pytest that select the long tests.
pub(crate) const PYTHON: [&str; 2] = ["-m", "long"];
/// The arguments of pytest that leave them out.
pub(crate) const PYTHON_WITHOUT: [&str; 2] = ["-m", "not long"];

/// The arguments of the benchmarks' smoke test that leave out the slower workloads, and those that start clusters.
pub(crate) const BENCH_WITHOUT: [&str; 2] = ["--only", "w1,lookup,sql,windows,ingest,push"];

/// The arguments of nextest that leave out the long tests.
pub(crate) fn rust_without() -> impl Iterator<Item = &'static str> {
    ["--"].into_iter().chain(RUST.iter().flat_map(|name| ["--skip", name]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::{self, Tree};

    #[test]
    fn each_name_is_that_of_one_test() {
        let tree = Tree::read(&tree::root()).expect("the checkout");
        for name in RUST {
            let found = tree.ending(".rs").map(|file| file.text.matches(&format!("fn {name}")).count());
            assert_eq!(found.sum::<usize>(), 1, "{name}");
        }
    }
}
