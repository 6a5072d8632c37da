//! The tests that take too long for the gate. `cargo xtask long` runs them.

use std::path::Path;

use crate::{Error, python, rust_tests, tiers::Tier};

/// The names of Rust tests.
pub(crate) const RUST: &[&str] = &[
    "a_cluster_loses_nothing_when_it_is_broken_from_outside",
    "a_cluster_loses_nothing_when_it_is_operated",
    "a_cluster_loses_nothing_when_its_nodes_lose_each_other",
    "a_command_that_some_nodes_cannot_read_is_found",
    "a_damaged_file_is_replaced_and_a_state_that_differs_is_found",
    "a_node_that_gets_a_checkpoint_while_it_stops_ends_well",
    "a_node_that_is_left_alone_still_answers_lookups_that_may_be_old",
    "a_trial_cluster_starts_without_a_node_that_lost_its_disk",
    "all_nodes_are_restarted_in_turn_without_a_failed_request",
    "damage_in_a_ledger_file_is_named_until_the_file_is_back",
    "lookups_go_to_the_leader_once_it_is_known_and_to_others_when_it_dies",
    "one_two_and_three_nodes_make_the_same_set_and_resume_after_a_kill",
    "the_tasks_of_a_worker_that_dies_are_run_again",
    "three_of_four_nodes_have_each_entity_in_memory_and_all_of_them_find_it",
    "three_of_four_nodes_have_each_file_and_all_of_them_answer",
    "training_sets_are_the_same_from_any_number_of_nodes_and_when_one_dies",
];

/// The names of Python tests.
const PYTHON: &[&str] = &[
    "test_a_cluster_releases_fills_repairs_and_erases_through_a_follower",
    "test_a_follower_erases_rehashes_and_certifies",
    "test_an_erasure_ends_at_a_derived_view_only_if_no_other_key_changes",
    "test_any_node_of_a_cluster_answers_with_the_role_of_the_caller",
    "test_every_node_of_a_cluster_leaves_them_out_after_a_change_of_leader",
    "test_marquez_pages_list_events_behind_many_later_ones",
    "test_no_node_of_a_cluster_keeps_a_prediction_or_a_query",
    "test_null_vectors_are_counted_before_they_are_built",
    "test_only_one_of_two_copies_of_a_store_changes_its_bucket",
    "test_random_subqueries_have_the_answers_of_duckdb",
    "test_readers_start_from_the_checkpoint_of_a_table_in_place",
    "test_the_hashes_are_those_of_a_store_behind_a_server",
];

/// The arguments of nextest that leave them out.
pub(crate) fn rust_without() -> impl Iterator<Item = &'static str> {
    ["--"].into_iter().chain(RUST.iter().flat_map(|name| ["--skip", name]))
}

/// The arguments of pytest that leave them out.
pub(crate) fn python_without() -> [String; 2] {
    ["-k".to_owned(), format!("not ({})", PYTHON.join(" or "))]
}

/// Runs them all, also after a failure.
///
/// # Errors
/// One fails.
pub fn run(root: &Path) -> Result<(), Error> {
    python::prepare(root)?;
    let in_rust = rust_tests::run(root, &[Tier::Long]);
    let in_python = python::test(root, &["-k".to_owned(), PYTHON.join(" or ")]);
    in_rust.and(in_python).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::{self, Tree};

    #[test]
    fn each_name_is_that_of_one_test() {
        let tree = Tree::read(&tree::root()).expect("the checkout");
        for (names, ending, word) in [(RUST, ".rs", "fn"), (PYTHON, ".py", "def")] {
            for name in names {
                let found =
                    tree.ending(ending).map(|file| file.text.matches(&format!("{word} {name}")).count());
                assert_eq!(found.sum::<usize>(), 1, "{name}");
            }
        }
    }
}
