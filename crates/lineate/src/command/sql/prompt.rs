//! The prompt of `lineate sql`: one statement after the other, with their history and the names of tables.

use std::{env, fs, io, path::PathBuf, thread};

use arrow::array::AsArray;
use futures::StreamExt;
use lineate_client::Client;
use rustyline::{
    CompletionType, Config, Context, Editor, Helper,
    completion::Completer,
    error::ReadlineError,
    highlight::Highlighter,
    hint::Hinter,
    history::DefaultHistory,
    validate::{ValidationContext, ValidationResult, Validator},
};
use tokio::sync::mpsc;

use super::answer;
use crate::{
    command::{Outcome, signals},
    error::Error,
    output::{Output, failure},
};

const PROMPT: &str = "lineate> ";
const WELCOME: &str =
    "  End a statement with `;`. Tab completes names, Ctrl-C stops a query, and Ctrl-D ends the prompt.\n";
/// The names of tables and of most columns.
const NAMES: &str = "SELECT table_name FROM information_schema.tables
    UNION SELECT name FROM system.features
    UNION SELECT event_time FROM system.views
    ORDER BY 1";
const KEYWORDS: [&str; 20] = [
    "SELECT",
    "FROM",
    "WHERE",
    "GROUP BY",
    "ORDER BY",
    "HAVING",
    "LIMIT",
    "JOIN",
    "ON",
    "WITH",
    "UNION",
    "DISTINCT",
    "BETWEEN",
    "EXPLAIN",
    "DESCRIBE",
    "SHOW TABLES",
    "FOR SYSTEM_TIME AS OF",
    "latest_at(",
    "training_set(",
    "system.",
];

/// Answers statements until the input ends. An interrupt stops a query, but not the prompt.
pub(crate) async fn run(client: &Client, output: &mut Output) -> Result<Outcome, Error> {
    let mut interrupts = signals::interrupts()?;
    let words = Words::known(client).await;
    output.text(WELCOME)?;
    // Reading a line blocks, and an editor stays on its thread.
    let (sender, mut statements) = mpsc::channel(1);
    let (answered, waiting) = mpsc::channel(1);
    let reading = thread::Builder::new().spawn(move || read(words, &sender, waiting))?;
    while let Some(statement) = statements.recv().await {
        let result = tokio::select! {
            result = answer(&statement, client, output) => result,
            _ = interrupts.recv() => {
                Err(Error::Abandoned { at: String::new(), outcome: "the query was stopped" })
            }
        };
        if let Err(error) = result {
            failure::print(&error, output.format());
        }
        // If the thread has ended, so have the statements.
        let _ = answered.send(()).await;
    }
    let read = reading.join().unwrap_or_else(|_| Err(io::Error::other("the prompt panicked").into()));
    let unreadable =
        |cause| Error::File { action: "read", path: "the terminal".into(), source: io::Error::other(cause) };
    read.map_err(unreadable)?;
    Ok(Outcome::Done)
}

/// Reads statements. Each is answered before the next one is read.
fn read(
    words: Words,
    statements: &mpsc::Sender<String>,
    mut answered: mpsc::Receiver<()>,
) -> Result<(), ReadlineError> {
    let config = Config::builder().completion_type(CompletionType::List).build();
    let mut editor: Editor<Words, DefaultHistory> = Editor::with_config(config)?;
    editor.set_helper(Some(words));
    // Without a history, the prompt still works.
    let history = history_file();
    if let Some(file) = &history {
        let _ = editor.load_history(file);
    }
    loop {
        let statement = match editor.readline(PROMPT) {
            Ok(statement) => statement,
            Err(ReadlineError::Interrupted) => continue,
            Err(ReadlineError::Eof) => return Ok(()),
            Err(error) => return Err(error),
        };
        match statement.trim().trim_end_matches(';') {
            "" => continue,
            "exit" | "quit" => return Ok(()),
            _ => {}
        }
        editor.add_history_entry(statement.as_str())?;
        if let Some(file) = &history {
            let _ = editor.save_history(file);
        }
        if statements.blocking_send(statement).is_err() || answered.blocking_recv().is_none() {
            return Ok(());
        }
    }
}

/// Where the statements are kept for the next time. Only the user can read it.
fn history_file() -> Option<PathBuf> {
    let state = env::var_os("XDG_STATE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    let state = state.or_else(|| Some(PathBuf::from(env::var_os("HOME")?).join(".local/state")))?;
    let directory = state.join("lineate");
    fs::create_dir_all(&directory).ok()?;
    Some(directory.join("sql_history"))
}

/// What the prompt completes.
struct Words(Vec<String>);

impl Words {
    /// Keywords, and the names in the store if it returns them.
    async fn known(client: &Client) -> Self {
        let mut words: Vec<String> = KEYWORDS.map(ToOwned::to_owned).into();
        if let Ok(mut rows) = client.sql(NAMES).await {
            while let Some(Ok(batch)) = rows.next().await {
                let names = batch.column(0).as_string_opt::<i32>();
                words.extend(names.into_iter().flatten().flatten().map(ToOwned::to_owned));
            }
        }
        Self(words)
    }

    /// Where the word before a position begins, and the words that begin with it.
    fn beginning_with(&self, line: &str, position: usize) -> (usize, Vec<String>) {
        let before = line.get(..position).unwrap_or(line);
        let start =
            before.trim_end_matches(|character: char| character.is_alphanumeric() || character == '_').len();
        let begun = before.get(start..).unwrap_or_default().to_lowercase();
        let is_wanted = |word: &&String| !begun.is_empty() && word.to_lowercase().starts_with(&begun);
        (start, self.0.iter().filter(is_wanted).cloned().collect())
    }
}

/// Whether a statement ends here. Otherwise it goes on with the next line.
fn is_complete(text: &str) -> bool {
    let text = text.trim();
    text.ends_with(';') || ["", "exit", "quit"].contains(&text)
}

impl Completer for Words {
    type Candidate = String;

    fn complete(
        &self,
        line: &str,
        position: usize,
        _: &Context<'_>,
    ) -> Result<(usize, Vec<String>), ReadlineError> {
        Ok(self.beginning_with(line, position))
    }
}

impl Validator for Words {
    fn validate(&self, context: &mut ValidationContext<'_>) -> Result<ValidationResult, ReadlineError> {
        Ok(match is_complete(context.input()) {
            true => ValidationResult::Valid(None),
            false => ValidationResult::Incomplete,
        })
    }
}

impl Hinter for Words {
    type Hint = String;
}

impl Highlighter for Words {}

impl Helper for Words {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_completed_where_they_begin() {
        let words = Words(["SELECT", "weather", "weather__history", "wind"].map(ToOwned::to_owned).into());
        let line = "select temp from flights.wea where";
        let found = ["weather", "weather__history"].map(ToOwned::to_owned).to_vec();
        assert_eq!(words.beginning_with(line, 28), (25, found));
        assert_eq!(words.beginning_with(line, 3), (0, vec!["SELECT".to_owned()]));
        assert_eq!(words.beginning_with(line, 7), (7, Vec::new()));
    }

    #[test]
    fn a_statement_ends_with_a_semicolon() {
        assert!(["SELECT 1;", "SELECT\n1; ", " exit", ""].into_iter().all(is_complete));
        assert!(!is_complete("SELECT 1"));
    }
}
