//! The bytes of shares. `python/tests/test_shares.py` tests what they do.

use lineate_state::{
    access::{AccessChange, ShareChange},
    catalog::Share,
    codec,
    command::Command,
};
use lineate_types::Name;

fn name(text: &str) -> Name {
    Name::new(text).expect("a name")
}

#[test]
fn the_bytes_of_shares_are_pinned() {
    let change =
        ShareChange { project: name("p"), view: name("v"), with: name("q"), features: [name("x")].into() };
    let bytes = |change| hex::encode(codec::encode(&Command::ChangeAccess(change)));
    assert_eq!(bytes(AccessChange::Share(change.clone())), "0482178182068184617061766171816178");
    assert_eq!(bytes(AccessChange::Unshare(change)), "0482178182078184617061766171816178");
    let stored = hex::decode("04846170617661718182617802").expect("hex");
    let share: Share = codec::decode("share", &stored).expect("decodes");
    assert_eq!((&share.view, &share.with), (&name("v"), &name("q")));
    assert_eq!(codec::encode(&share), stored);
}
