//! The levels that the settings of monitors need.

use lineate_state::{
    catalog::authored::Definitions,
    command::{Command, Define, Reply},
    level::{Level, RaiseLevel},
};
use lineate_types::Hash;
use serde_json::json;

use crate::host::{Host, refusal};

#[test]
fn max_skew_needs_level_14() {
    let mut host = Host::new();
    let file = json!({"project": "p", "monitors": [{"model": "m@prod", "max_skew": 0.05}]});
    let file: Definitions = serde_json::from_value(file).expect("definitions");
    let mut define_at = |level: Level| {
        let nodes = [(1, level)].into();
        host.apply(Command::RaiseLevel(RaiseLevel { level, release: "test".into(), nodes }));
        let mut plan = host.store.meta.catalog().plan(&file).expect("plans");
        // The leader goes by this level. A node of an earlier release would drop the field, and accept the command.
        assert_eq!(plan.resolved.level(), Level::SKEW);
        plan.resolved.watches.as_mut().expect("a change")[0].note = Some(Hash::of(b"note"));
        let catalog_version = plan.catalog_version;
        host.apply(Command::Define(Define { catalog_version, resolved: plan.resolved, assertions: vec![] }))
    };
    let refused = refusal(define_at(Level::PARTS)).to_string();
    assert!(refused.contains("level"), "{refused}");
    assert_eq!(define_at(Level::SKEW), Reply::Done);
}
