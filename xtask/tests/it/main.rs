//! Tests of the rules and the linters. `cargo xtask tidy layers` applies the rules to this repository.

mod lint;

use xtask::tidy;

#[test]
fn every_rule_has_a_name_of_its_own() {
    let names: std::collections::BTreeSet<_> = tidy::RULES.iter().map(|rule| rule.name).collect();
    assert_eq!(names.len(), tidy::RULES.len());
}
