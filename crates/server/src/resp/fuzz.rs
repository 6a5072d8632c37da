//! The fuzz target of the parser: it agrees with a simple one, however the input is cut into pieces.

use lineate_harness::fuzz::Target;
use lineate_types::limits;

use super::{
    keys,
    parser::{Command, Malformed, Parser},
};

type Words = Vec<Vec<u8>>;

#[test]
fn fuzz_resp() {
    let seeds: [&[u8]; 4] = [
        b"*3\r\n$4\r\nHGET\r\n$9\r\nshelf:a:7\r\n$1\r\nf\r\n*1\r\n$4\r\nPING\r\n",
        b"*2\r\n$7\r\nHGETALL\r\n$0\r\n\r\n*0\r\n",
        b"PING\r\n  hget  a:b\tf \n\r\n*1\r\n$2\r\n\r\n\r\n",
        b"*02\r\n$0000000000004\r\nAUTH\r\n$3\r\n*$\xff\r\n",
    ];
    let dictionary: &[&[u8]] = &[
        b"*",
        b"$",
        b"\r\n",
        b"\r",
        b"\n",
        b" ",
        b":",
        b"-1",
        b"*1\r\n",
        b"$1\r\nx\r\n",
        b"4194304",
        b"9999999999999",
    ];
    Target { name: "resp", seeds: seeds.map(Vec::from).into(), dictionary, short_run: 4_000, check: &check }
        .run();
}

fn check(input: &[u8]) -> String {
    let (commands, error) = read(input, usize::MAX);
    let mut rest = input;
    let expected: Vec<Words> = std::iter::from_fn(|| simple_command(&mut rest)).collect();
    assert_eq!(commands, expected);
    for piece_bytes in [1, 2 + input.len() % 29] {
        let (in_pieces, other_error) = read(input, piece_bytes);
        assert_eq!(in_pieces, commands, "in pieces of {piece_bytes}");
        // An error quotes as much as has arrived.
        assert_eq!(other_error.is_some(), error.is_some(), "in pieces of {piece_bytes}");
    }
    if let Some(error) = &error {
        assert!(error.len() < 200 && !error.contains(['\r', '\n']), "not one short line: {error}");
    }
    let shape: String = commands.iter().take(3).map(|words| "w".repeat(words.len().min(4)) + ",").collect();
    format!("{shape} {} {}", rest.is_empty(), error.unwrap_or_default())
}

/// Reads commands as a connection does, up to the first error.
fn read(input: &[u8], piece_bytes: usize) -> (Vec<Words>, Option<String>) {
    let (mut parser, mut start, mut end, mut commands) = (Parser::default(), 0, 0_usize, Vec::new());
    loop {
        match parser.read(&input[start..end]) {
            Ok(Some(command)) => {
                assert!((1..=end - start).contains(&command.bytes()));
                check_key(&command);
                start += command.bytes();
                commands.push(command.words_from(0).map(Vec::from).collect());
            }
            Ok(None) if end == input.len() => return (commands, None),
            Ok(None) => end = end.saturating_add(piece_bytes).min(input.len()),
            Err(Malformed(why)) => return (commands, Some(why)),
        }
    }
}

/// Repeated lookups are recognized by what surrounds their key. With another key in between, that is the same command.
fn check_key(command: &Command<'_>) {
    if let Ok((service, key)) = keys::split(command.word(1)) {
        assert_eq!(format!("{service}:{key}").as_bytes(), command.word(1));
    }
    let Some((before, after)) = command.around(1).filter(|_| !command.is_line()) else { return };
    let mut expected: Words = command.words_from(0).map(Vec::from).collect();
    expected[1] = b"s:k".to_vec();
    assert_eq!(simple_command(&mut [before, b"$3\r\ns:k\r\n", after].concat().as_slice()), Some(expected));
}

/// Takes the first command of the input, if it is complete and valid.
fn simple_command(input: &mut &[u8]) -> Option<Words> {
    let mut rest = *input;
    let words: Words = if rest.starts_with(b"*") {
        let word = |rest: &mut &[u8]| {
            let length = simple_length(rest, "$")?;
            let (word, later) = rest.split_at_checked(length)?;
            *rest = later.strip_prefix(b"\r\n")?;
            Some(word.to_vec())
        };
        (0..simple_length(&mut rest, "*")?).map(|_| word(&mut rest)).collect::<Option<_>>()?
    } else {
        let words = simple_line(&mut rest)?.split(u8::is_ascii_whitespace);
        words.filter(|word| !word.is_empty()).map(Vec::from).collect()
    };
    (words.len() <= limits::RESP_WORDS).then(|| {
        *input = rest;
        words
    })
}

fn simple_length(input: &mut &[u8], kind: &str) -> Option<usize> {
    let digits = str::from_utf8(simple_line(input)?).ok()?.strip_prefix(kind)?.strip_suffix('\r')?;
    digits.parse().ok().filter(|_| digits.len() <= 13 && !digits.starts_with('+'))
}

fn simple_line<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (line, rest) = input.split_at(input.iter().position(|byte| *byte == b'\n')?);
    *input = &rest[1..];
    Some(line)
}
