//! Names for runs and logged models that were given none, in the form that MLflow's have: `brisk-heron-417`.

use lineate_types::Hash;

// Names are not stored. Any change of these lists renames existing runs.
const ADJECTIVES: [&str; 32] = [
    "able", "airy", "bold", "brisk", "calm", "clear", "crisp", "deft", "eager", "fair", "fleet", "frank",
    "glad", "hardy", "jolly", "keen", "kind", "lively", "lucid", "merry", "mild", "neat", "nimble", "plain",
    "proud", "quick", "quiet", "spry", "steady", "sunny", "tidy", "warm",
];
const BIRDS: [&str; 32] = [
    "auk", "avocet", "crane", "crow", "curlew", "dove", "eagle", "egret", "falcon", "finch", "goose",
    "grebe", "gull", "heron", "ibis", "jay", "kite", "lark", "loon", "magpie", "owl", "petrel", "plover",
    "puffin", "quail", "raven", "robin", "stork", "swan", "swift", "tern", "wren",
];

/// The name that follows from an id.
pub(super) fn made_up_name(id: &str) -> String {
    let [first, second, high, low, ..] = *Hash::of(id.as_bytes()).as_bytes();
    let word =
        |words: [&'static str; 32], byte: u8| words.get(usize::from(byte % 32)).copied().unwrap_or_default();
    format!("{}-{}-{}", word(ADJECTIVES, first), word(BIRDS, second), u16::from_be_bytes([high, low]) % 1_000)
}
