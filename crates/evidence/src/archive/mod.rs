//! The archive for an auditor: evidence, a page that shows and checks it, and a script that checks it again. With the data of a training
//! set beside them, [`LEAK_SCRIPTS`] check its join, by the times that the rows state.
//!
//! The same evidence makes the same archive, byte for byte.
//!
//! Deliberately absent:
//! - a report in PDF or plain HTML, which can be read but not checked;
//! - columns with the times of the row behind each value. They would only be what the server says, and prove nothing without the rows.

mod zip;

use base64::{Engine, engine::general_purpose::STANDARD};

pub use self::zip::zipped;

/// A file of an archive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct File {
    /// The name.
    pub name: String,
    /// The content.
    pub content: Vec<u8>,
}

/// The name of the file with the evidence itself.
pub const EVIDENCE: &str = "evidence.cbor";
/// The name of the file with the explanation of a prediction.
pub const EXPLANATION: &str = "explanation.json";
/// The name of the file with the salt of its hash.
pub const EXPLANATION_SALT: &str = "explanation.salt";

const README: &str = include_str!("README.txt");
const VERIFIER: &str = include_str!("verify.py");
/// Scripts that check a training set against the rows that it was made from, by their names.
pub const LEAK_SCRIPTS: [(&str, &str); 2] =
    [("leaks.py", include_str!("leaks.py")), ("hashes.py", include_str!("hashes.py"))];
/// What these scripts also need for a training set with aggregates.
pub const WINDOWS_SCRIPT: (&str, &str) = ("windows.py", include_str!("windows.py"));
/// What they need for expressions.
pub const SQL_SCRIPT: (&str, &str) = ("added_sql.py", include_str!("added_sql.py"));
const PAGE: &str = include_str!("page/page.html");
const STYLE: &str = include_str!("page/page.css");
const SCRIPTS: [&str; 10] = [
    include_str!("page/hash.js"),
    include_str!("page/cbor.js"),
    include_str!("page/evidence.js"),
    include_str!("page/check.js"),
    include_str!("page/record.js"),
    include_str!("page/definition.js"),
    include_str!("page/signature.js"),
    include_str!("page/graph.js"),
    include_str!("page/decision.js"),
    include_str!("page/page.js"),
];

/// Adds what belongs to every archive. If one of the files is the evidence, these are also the page and the script that check it.
pub fn complete(files: Vec<File>) -> Vec<File> {
    let own = |name: &str, content: String| File { name: name.to_owned(), content: content.into_bytes() };
    let mut all = vec![own("README.txt", README.to_owned())];
    if let Some(evidence) = files.iter().find(|file| file.name == EVIDENCE) {
        all.push(own("index.html", page(&evidence.content, &files)));
        all.push(own("verify.py", VERIFIER.to_owned()));
    }
    all.extend(files);
    all
}

/// The page with the evidence and any explanation inside, so that it is complete as one file.
fn page(evidence: &[u8], files: &[File]) -> String {
    let [explanation, salt] = [EXPLANATION, EXPLANATION_SALT].map(|name| {
        files
            .iter()
            .find(|file| file.name == name)
            .map_or_else(String::new, |file| STANDARD.encode(&file.content))
    });
    let (encoded, script) = (STANDARD.encode(evidence), SCRIPTS.join("\n"));
    let parts = [
        ("{STYLE}", STYLE),
        ("{EVIDENCE}", encoded.as_str()),
        ("{EXPLANATION}", explanation.as_str()),
        ("{SALT}", salt.as_str()),
        ("{SCRIPT}", script.as_str()),
    ];
    let (mut page, mut rest) = (String::with_capacity(evidence.len() * 4 / 3 + 65_536), PAGE);
    for (mark, part) in parts {
        let (before, after) =
            rest.split_once(mark).expect("invariant: the page has each mark once, in this order");
        page += before;
        page += part;
        rest = after;
    }
    page + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_has_the_evidence_and_loads_nothing() {
        let page = page(b"evidence", &[]);
        assert!(page.contains(">ZXZpZGVuY2U=</script>") && !page.contains("{SCRIPT}"));
        for link in ["src=", "http-equiv=\"refresh\"", "@import", "url(", "fetch(", "XMLHttpRequest"] {
            assert!(!page.contains(link), "{link}");
        }
        // A script ends at the first of these, wherever it stands.
        assert!(SCRIPTS.iter().all(|script| !script.contains("</script")));
    }

    #[test]
    fn equal_evidence_makes_equal_archives() {
        let archive = || {
            let files = complete(vec![File { name: EVIDENCE.to_owned(), content: vec![1, 2, 3] }]);
            zipped(&files).expect("fits")
        };
        assert_eq!(archive(), archive());
    }
}
