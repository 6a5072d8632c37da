//! Splits SQL into tokens.
//!
//! Recorded queries come from any database, and can be cut off. So unlike the tokenizer of a SQL engine, this one accepts every text.

/// A token. Quotes and comment marks are not part of its text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Token<'a> {
    /// A keyword or a name.
    Word(&'a str),
    /// A number, without its sign.
    Number(&'a str),
    /// A string.
    Text(String),
    /// Text in double quotes: a name in standard SQL, and a string in some dialects.
    Quoted(String),
    /// A comment of either kind.
    Comment(&'a str),
    /// Any other character.
    Symbol(char),
}

/// What a backslash in a string means. Dialects differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Backslash {
    /// It stands for itself.
    Ordinary,
    /// It escapes the next character.
    Escape,
}

/// The tokens of a text.
#[derive(Debug, Clone)]
pub struct Tokens<'a> {
    rest: &'a str,
    backslash: Backslash,
}

impl<'a> Tokens<'a> {
    /// Begins at the start of a text.
    pub fn new(text: &'a str, backslash: Backslash) -> Self {
        Self { rest: text, backslash }
    }

    /// Takes the text up to `end`, and drops `end`. Takes everything if there is none.
    fn until(&mut self, end: &str) -> &'a str {
        let (taken, rest) = self.rest.split_once(end).unwrap_or((self.rest, ""));
        self.rest = rest;
        taken
    }

    /// Drops a prefix, and returns whether the rest had it.
    fn skip_prefix(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    /// Takes characters while `belongs` accepts them. It gets the one before, too.
    fn take_run(&mut self, belongs: impl Fn(char, char) -> bool) -> &'a str {
        let mut previous = ' ';
        let end = self.rest.find(|next: char| !belongs(std::mem::replace(&mut previous, next), next));
        let (taken, rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
        self.rest = rest;
        taken
    }

    /// Takes a string after its opening quote. Two quotes stand for one.
    fn quoted(&mut self, quote: char) -> String {
        let (mut chars, mut text) = (self.rest.chars(), String::new());
        while let Some(next) = chars.next() {
            if next == '\\' && self.backslash == Backslash::Escape {
                text.extend(chars.next().map(unescaped));
            } else if next != quote {
                text.push(next);
            } else if chars.as_str().starts_with(quote) {
                text.extend(chars.next());
            } else {
                break;
            }
        }
        self.rest = chars.as_str();
        text
    }

    /// The `$tag$` with which the rest begins, if it does.
    fn dollar_quote(&self) -> Option<&'a str> {
        let after = self.rest.strip_prefix('$')?;
        let tag = after.find(|next: char| !next.is_alphabetic() && next != '_')?;
        self.rest.get(..tag + 2).filter(|quote| quote.ends_with('$'))
    }
}

impl<'a> Iterator for Tokens<'a> {
    type Item = Token<'a>;

    fn next(&mut self) -> Option<Token<'a>> {
        self.rest = self.rest.trim_start();
        let mut chars = self.rest.chars();
        let first = chars.next()?;
        if self.skip_prefix("--") {
            return Some(Token::Comment(self.until("\n")));
        }
        if self.skip_prefix("/*") {
            return Some(Token::Comment(self.until("*/")));
        }
        if let Some(quote) = self.dollar_quote() {
            self.skip_prefix(quote);
            return Some(Token::Text(self.until(quote).to_owned()));
        }
        let is_digit = |next: char| next.is_ascii_digit();
        let is_word = |next: char| next.is_alphanumeric() || next == '_';
        if is_digit(first) || (first == '.' && chars.as_str().starts_with(is_digit)) {
            return Some(Token::Number(self.take_run(|previous, next| {
                is_word(next) || next == '.' || matches!((previous, next), ('e' | 'E', '+' | '-'))
            })));
        }
        if is_word(first) {
            return Some(Token::Word(self.take_run(|_, next| is_word(next))));
        }
        self.rest = chars.as_str();
        Some(match first {
            '\'' => Token::Text(self.quoted(first)),
            '"' => Token::Quoted(self.quoted(first)),
            '`' => Token::Word(self.until("`")),
            other => Token::Symbol(other),
        })
    }
}

fn unescaped(escaped: char) -> char {
    match escaped {
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        other => other,
    }
}
