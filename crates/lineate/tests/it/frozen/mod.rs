//! Rust programs that were written against released levels keep compiling and working. If one breaks, change the library.

// Later lints and styles must not ask for edits.
#[rustfmt::skip]
#[allow(warnings, clippy::all, reason = "frozen")]
mod level_6;
#[rustfmt::skip]
#[allow(warnings, clippy::all, reason = "frozen")]
mod level_7;
#[rustfmt::skip]
#[allow(warnings, clippy::all, reason = "frozen")]
mod level_8;
#[rustfmt::skip]
#[allow(warnings, clippy::all, reason = "frozen")]
mod level_9;
#[rustfmt::skip]
#[allow(warnings, clippy::all, reason = "frozen")]
mod level_10;
#[rustfmt::skip]
#[allow(warnings, clippy::all, reason = "frozen")]
mod level_11;
#[rustfmt::skip]
#[allow(warnings, clippy::all, reason = "frozen")]
mod level_12;
#[rustfmt::skip]
#[allow(warnings, clippy::all, reason = "frozen")]
mod level_13;
#[rustfmt::skip]
#[allow(warnings, clippy::all, reason = "frozen")]
mod level_14;
#[rustfmt::skip]
#[allow(warnings, clippy::all, reason = "frozen")]
mod level_15;
#[rustfmt::skip]
#[allow(warnings, clippy::all, reason = "frozen")]
mod level_16;
#[rustfmt::skip]
#[allow(warnings, clippy::all, reason = "frozen")]
mod level_17;
#[rustfmt::skip]
#[allow(warnings, clippy::all, reason = "frozen")]
mod level_18;
#[rustfmt::skip]
#[allow(warnings, clippy::all, reason = "frozen")]
mod level_19;

use lineate_server::Release;
use lineate_types::Hash;

/// The level, the source and its hash.
const PROGRAMS: [(u32, &str, &str); 14] = [
    (6, include_str!("level_6.rs"), "27476f4a08e2f63440b2d58edfc09a9a95bafa900ddf21532228522bdcb2f540"),
    (7, include_str!("level_7.rs"), "d61192ed87ddebb8189dc5885a587bb909e2a3f39b7b315239a5b1a7cd86f085"),
    (8, include_str!("level_8.rs"), "d57e82ecd480ac0d625d9d800aa8e7a4a38f66790e1ea655012cfdb3c6de18ca"),
    (9, include_str!("level_9.rs"), "5fb18f781f702b370bdcf6d893f0bd76e2e699063c501e970cf8d729cd6ea951"),
    (10, include_str!("level_10.rs"), "86a1ea757444187c18bd30780679116af2323aa44f0057d7c9fb46be380141d1"),
    (11, include_str!("level_11.rs"), "2fcf927391e6913e8b1cab0adb24218996bc17a8da0ed2deb7b486fad53c5105"),
    (12, include_str!("level_12.rs"), "31f3c9e0bffaba2d6e0d20e5a2672b45231b2bebc7cc4976fad4a5b7fa92bdff"),
    (13, include_str!("level_13.rs"), "0c0ca58c05cb17da9652cf016c8b9b19350033cb4c9c664bf3fd7254f2ece370"),
    (14, include_str!("level_14.rs"), "ab3c9df0d30ba39e767deb4d6e48c192a5ab02c8a0b697fd6463915f831778d1"),
    (15, include_str!("level_15.rs"), "94ba055865abc5e90c1833f87ef0834bb8007808557ce0dba6ffe57a9082ddef"),
    (16, include_str!("level_16.rs"), "9a5d6c445f3fe484c7982bffbc187203766f98d7c529546db9c4ed0940b20c36"),
    (17, include_str!("level_17.rs"), "a136c766a8b365098ab2c6ce89b8297f7b1d3157cea605ddc1f3e9b7300d76fd"),
    (18, include_str!("level_18.rs"), "511b0a78f8e2782b6c68fb227c76bb638f2420a2b9fde77a3542690a1622582d"),
    (19, include_str!("level_19.rs"), "542d1b307da8b563372d478486c4be504bdd3521c0f8d48184c5a3d843ab10e2"),
];

#[tokio::test(flavor = "multi_thread")]
async fn the_program_of_level_6_works() {
    let directory = tempfile::tempdir().expect("a directory");
    Box::pin(level_6::main(directory.path())).await.expect("works");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_program_of_level_7_works() {
    let directory = tempfile::tempdir().expect("a directory");
    Box::pin(level_7::main(directory.path())).await.expect("works");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_program_of_level_8_works() {
    let directory = tempfile::tempdir().expect("a directory");
    Box::pin(level_8::main(directory.path())).await.expect("works");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_program_of_level_9_works() {
    let directory = tempfile::tempdir().expect("a directory");
    Box::pin(level_9::main(directory.path())).await.expect("works");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_program_of_level_10_works() {
    let directory = tempfile::tempdir().expect("a directory");
    Box::pin(level_10::main(directory.path())).await.expect("works");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_program_of_level_11_works() {
    let directory = tempfile::tempdir().expect("a directory");
    Box::pin(level_11::main(directory.path())).await.expect("works");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_program_of_level_12_works() {
    let directory = tempfile::tempdir().expect("a directory");
    Box::pin(level_12::main(directory.path())).await.expect("works");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_program_of_level_13_works() {
    let directory = tempfile::tempdir().expect("a directory");
    Box::pin(level_13::main(directory.path())).await.expect("works");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_program_of_level_14_works() {
    let directory = tempfile::tempdir().expect("a directory");
    Box::pin(level_14::main(directory.path())).await.expect("works");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_program_of_level_15_works() {
    let directory = tempfile::tempdir().expect("a directory");
    Box::pin(level_15::main(directory.path())).await.expect("works");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_program_of_level_16_works() {
    let directory = tempfile::tempdir().expect("a directory");
    Box::pin(level_16::main(directory.path())).await.expect("works");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_program_of_level_17_works() {
    let directory = tempfile::tempdir().expect("a directory");
    Box::pin(level_17::main(directory.path())).await.expect("works");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_program_of_level_18_works() {
    let directory = tempfile::tempdir().expect("a directory");
    Box::pin(level_18::main(directory.path())).await.expect("works");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_program_of_level_19_works() {
    let directory = tempfile::tempdir().expect("a directory");
    Box::pin(level_19::main(directory.path())).await.expect("works");
}

#[test]
fn each_level_has_a_program_that_was_not_edited() {
    let levels: Vec<u32> = (6..=Release::THIS.supported.0).collect();
    assert_eq!(levels, PROGRAMS.map(|(level, ..)| level), "add a program that uses what the level brings");
    for (level, source, hash) in PROGRAMS {
        let found = Hash::of(source.replace("\r\n", "\n").as_bytes()).to_hex();
        assert_eq!(found, hash, "restore level_{level}.rs, and change the library instead");
    }
}
