//! Writes replies.

/// Longer errors are truncated. They may quote what the client sent.
const ERROR_CHARACTERS: usize = 1_000;

/// The version of the protocol, which the client chooses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Protocol {
    /// The default.
    #[default]
    Resp2,
    /// It also has maps, and one way to write nil.
    Resp3,
}

impl Protocol {
    /// Parses a protocol version: `2` or `3`.
    pub(super) fn from_number(number: &[u8]) -> Option<Self> {
        match number {
            b"2" => Some(Self::Resp2),
            b"3" => Some(Self::Resp3),
            _ => None,
        }
    }

    pub(super) fn number(self) -> i64 {
        match self {
            Self::Resp2 => 2,
            Self::Resp3 => 3,
        }
    }

    /// No value.
    pub(super) fn nil(self, out: &mut Vec<u8>) {
        out.extend_from_slice(match self {
            Self::Resp2 => b"$-1\r\n".as_slice(),
            Self::Resp3 => b"_\r\n",
        });
    }

    /// The beginning of a map. Its keys and values follow.
    pub(super) fn map(self, out: &mut Vec<u8>, members: usize) {
        match self {
            Self::Resp2 => header(out, b'*', 2 * members),
            Self::Resp3 => header(out, b'%', members),
        }
    }
}

/// The beginning of an array. Its elements follow.
pub(super) fn array(out: &mut Vec<u8>, elements: usize) {
    header(out, b'*', elements);
}

/// A string of any bytes.
pub(super) fn string(out: &mut Vec<u8>, bytes: impl AsRef<[u8]>) {
    let bytes = bytes.as_ref();
    header(out, b'$', bytes.len());
    out.extend_from_slice(bytes);
    out.extend_from_slice(b"\r\n");
}

pub(super) fn integer(out: &mut Vec<u8>, number: i64) {
    out.push(b':');
    out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
    out.extend_from_slice(b"\r\n");
}

pub(super) fn ok(out: &mut Vec<u8>) {
    status(out, "OK");
}

/// A word that says what happened.
pub(super) fn status(out: &mut Vec<u8>, word: &str) {
    out.push(b'+');
    out.extend_from_slice(word.as_bytes());
    out.extend_from_slice(b"\r\n");
}

/// An error. Clients choose the type of their exception by the code.
pub(super) fn error(out: &mut Vec<u8>, code: &str, message: &str) {
    // It must be one line.
    let printable = |character: char| if character.is_control() { ' ' } else { character };
    let message: String = message.chars().take(ERROR_CHARACTERS).map(printable).collect();
    for part in ["-", code, " ", &message, "\r\n"] {
        out.extend_from_slice(part.as_bytes());
    }
}

/// Puts a header before what was written since `start`, because its count is only known now.
pub(super) fn insert_before(out: &mut Vec<u8>, start: usize, header: impl FnOnce(&mut Vec<u8>)) {
    let end = out.len();
    header(out);
    let bytes = out.len() - end;
    out.get_mut(start..).unwrap_or_default().rotate_right(bytes);
}

/// A string whose length is known once it is written.
pub(super) fn written(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    write(out);
    let length = out.len() - start;
    insert_before(out, start, |out| header(out, b'$', length));
    out.extend_from_slice(b"\r\n");
}

fn header(out: &mut Vec<u8>, kind: u8, number: usize) {
    if number < 10 {
        // Most strings are short, and this is written before each of them.
        out.extend_from_slice(&[kind, b'0' + number as u8, b'\r', b'\n']);
        return;
    }
    if number < 100 {
        out.extend_from_slice(&[kind, b'0' + (number / 10) as u8, b'0' + (number % 10) as u8, b'\r', b'\n']);
        return;
    }
    out.push(kind);
    out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
    out.extend_from_slice(b"\r\n");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(write: impl FnOnce(&mut Vec<u8>)) -> String {
        let mut out = b"+before\r\n".to_vec();
        write(&mut out);
        String::from_utf8(out).expect("text").split_off("+before\r\n".len())
    }

    #[test]
    fn replies_are_written_as_the_protocol_says() {
        assert_eq!(text(|out| string(out, "a\r\nb")), "$4\r\na\r\nb\r\n");
        assert_eq!(
            text(|out| written(out, |out| out.extend_from_slice(b"0123456789"))),
            "$10\r\n0123456789\r\n"
        );
        assert_eq!(text(|out| written(out, |_| ())), "$0\r\n\r\n");
        assert_eq!(text(|out| integer(out, -7)), ":-7\r\n");
        assert_eq!(text(|out| error(out, "ERR", "two\r\nlines")), "-ERR two  lines\r\n");
        assert_eq!(text(|out| Protocol::Resp2.map(out, 2)), "*4\r\n");
        assert_eq!(text(|out| Protocol::Resp3.map(out, 2)), "%2\r\n");
        assert_eq!(text(|out| Protocol::Resp2.nil(out)), "$-1\r\n");
        assert_eq!(text(|out| Protocol::Resp3.nil(out)), "_\r\n");
    }
}
