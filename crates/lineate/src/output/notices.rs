//! What was done with data that was not taken as it is.

use std::collections::BTreeMap;

use console::style;
use lineate_client::v1::{
    Notice,
    notice::{Kind, Severity},
};
use serde_json::{Value, json};

use super::{Page, number, plain};

/// Adds a line for each notice. The same notice about several files is one line, and notices of one cause explain it once.
pub(crate) fn text(page: &mut Page, notices: &[Notice]) {
    let mut same: BTreeMap<(&str, &str), (&Notice, Vec<&str>, u64)> = BTreeMap::new();
    for notice in notices {
        let (_, files, rows) =
            same.entry((&notice.column, &notice.message)).or_insert((notice, Vec::new(), 0));
        files.push(&notice.file);
        *rows += notice.rows;
    }
    if !same.is_empty() {
        page.gap();
    }
    let mut explained: Vec<&Notice> = Vec::new();
    for ((column, _), (notice, files, rows)) in same {
        let message = match explained.iter().find_map(|earlier| without_explanation(notice, earlier)) {
            Some(start) => format!("likewise {start}"),
            None => {
                explained.push(notice);
                notice.message.clone()
            }
        };
        let column =
            if column.is_empty() { String::new() } else { format!("{}: ", style(plain(column)).bold()) };
        let place = match files.as_slice() {
            [""] => String::new(),
            [file] => plain(file),
            files => number::counted(files.len() as u64, "file"),
        };
        let place = match rows {
            0 => place,
            _ if place.is_empty() => number::counted(rows, "row"),
            _ => format!("{} of {place}", number::counted(rows, "row")),
        };
        page.styled(&format!(
            "  {} {column}{}  {}",
            style("!").yellow(),
            plain(&message),
            style(place).dim()
        ));
    }
}

/// The start of a notice whose advice, after its last semicolon, an earlier notice with the same code has given already.
fn without_explanation<'n>(notice: &'n Notice, earlier: &Notice) -> Option<&'n str> {
    let ((start, advice), (_, earlier_advice)) =
        notice.message.rsplit_once("; ").zip(earlier.message.rsplit_once("; "))?;
    (notice.code == earlier.code && advice == earlier_advice).then_some(start)
}

/// The notices for programs.
pub(crate) fn documents(notices: &[Notice]) -> Vec<Value> {
    let document = |notice: &Notice| {
        json!({
            "code": notice.code,
            "severity": if notice.severity() == Severity::Note { "note" } else { "warning" },
            "kind": word(notice.kind()),
            "file": number::text_or_null(&notice.file),
            "column": notice.column,
            "message": notice.message,
            "rows": (notice.rows > 0).then_some(notice.rows),
        })
    };
    notices.iter().map(document).collect()
}

fn word(kind: Kind) -> &'static str {
    match kind {
        Kind::Unspecified => "unknown",
        Kind::Ignored => "ignored",
        Kind::Renamed => "renamed",
        Kind::Converted => "converted",
        Kind::Empty => "empty",
        Kind::Replaced => "replaced",
        Kind::Removed => "removed",
        Kind::Broken => "broken",
        Kind::Held => "held",
        Kind::Redefined => "redefined",
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use lineate_types::NoticeCode;

    use super::*;

    #[test]
    fn a_notice_about_several_files_is_one_line() {
        let notice = |file: &str, column: &str, message: &str| Notice {
            kind: Kind::Converted.into(),
            file: file.into(),
            column: column.into(),
            message: message.into(),
            ..Notice::default()
        };
        let notices = [
            notice("a.csv", "amount", "whole numbers read as float64"),
            notice("b.csv", "amount", "whole numbers read as float64"),
            notice("b.csv", "note", "not in view `spend@v1`, and left out"),
            notice("c.csv", "", "there are no rows in the file"),
            Notice { rows: 7, ..notice("a.csv", "", "rows were left out") },
            Notice { rows: 1_000, ..notice("b.csv", "", "rows were left out") },
        ];
        let mut page = Page::default();
        page.line("4 rows");
        text(&mut page, &notices);
        expect![[r#"
            4 rows

              ! rows were left out  1,007 rows of 2 files
              ! there are no rows in the file  c.csv
              ! amount: whole numbers read as float64  2 files
              ! note: not in view `spend@v1`, and left out  b.csv
        "#]]
        .assert_eq(page.as_str());
        assert_eq!(documents(&notices)[0]["kind"], "converted");
    }

    #[test]
    fn warnings_of_one_cause_give_their_advice_once() {
        let warning = |code, message: &str| Notice::from(lineate_types::Notice::new(code, message));
        let notices = [
            warning(NoticeCode::NoMatch, "view a has no rows; load some"),
            warning(NoticeCode::NoMatch, "view b has no rows; load some"),
            warning(NoticeCode::DoubtfulTarget, "view c has no rows; load some"),
            Notice {
                column: "x".into(),
                ..warning(NoticeCode::KeptAsText, "`07` stays text; declare a type")
            },
            Notice {
                column: "y".into(),
                ..warning(NoticeCode::KeptAsText, "`08` stays text; declare a type")
            },
        ];
        let mut page = Page::default();
        text(&mut page, &notices);
        let lines: Vec<&str> = page.as_str().lines().map(str::trim).filter(|line| !line.is_empty()).collect();
        assert_eq!(
            lines,
            [
                "! view a has no rows; load some",
                "! likewise view b has no rows",
                "! view c has no rows; load some",
                "! x: `07` stays text; declare a type",
                "! y: likewise `08` stays text"
            ]
        );
    }
}
