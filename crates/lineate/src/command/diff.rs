//! `lineate diff`.

use clap::Args;
use console::style;
use lineate_client::{
    Client,
    v1::{
        DiffReply, Node,
        diff_reply::{Changed, DataRemarks, Difference, Remark},
    },
};
use serde_json::{Value, json};

use super::Outcome;
use crate::{
    error::Error,
    output::{Output, Page, Report, checkpoint, number, plain, progress},
};

const EXAMPLES: &str = "\
Examples:
  lineate diff model:late@v1 model:late@v2         why do two versions differ?
  lineate diff dataset:delays@v1 dataset:delays@v2";

/// Compares two nodes and everything they were made from
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// KIND:[PROJECT/]NAME[@vN] or b3:HEX
    #[arg(value_name = "NODE")]
    left: String,
    /// The node to compare it with
    #[arg(value_name = "NODE")]
    right: String,
}

pub(crate) async fn run(
    arguments: Arguments,
    client: &Client,
    output: &mut Output,
) -> Result<Outcome, Error> {
    let comparing = client.diff(&arguments.left, &arguments.right, progress::advance);
    let compared = progress::patiently("comparing", comparing).await?;
    output.report(&compared)?;
    Ok(Outcome::Done)
}

impl Report for DiffReply {
    fn text(&self, page: &mut Page) {
        let title = |node: &Option<Node>| node.as_ref().map_or(String::new(), |node| node.title.clone());
        let (left, right) = (title(&self.left), title(&self.right));
        let place = checkpoint::place(self.checkpoint.as_ref());
        let DataRemarks { caveats, withdrawals, incomplete } = self.data.clone().unwrap_or_default();
        if lists_nothing(self) && incomplete.is_empty() {
            page.verdict(true, &format!("{left} and {right} were made from the same inputs"), &place);
            remarks(page, "!", &withdrawals);
            return;
        }
        page.title(&format!("{left} → {right}"), &place);
        for change in &self.changed {
            let (left, right) = (title(&change.left), title(&change.right));
            page.styled(&format!("{} {}", style("~").yellow().bold(), plain(&format!("{left} → {right}"))));
            differences(page, change);
        }
        for node in &self.only_left {
            page.styled(&format!("{} {}", style("-").red().bold(), line(node)));
        }
        for node in &self.only_right {
            page.styled(&format!("{} {}", style("+").green().bold(), line(node)));
        }
        for node in &self.shared {
            page.styled(&format!("{} {}", style("=").dim(), line(node)));
        }
        remarks(page, "!", &withdrawals);
        remarks(page, "?", &caveats);
        if !incomplete.is_empty() {
            page.note(&format!("incomplete: {incomplete}"));
        }
    }

    fn json(&self) -> Value {
        let nodes = |nodes: &[Node]| -> Value { nodes.iter().map(node).collect() };
        let changed: Vec<Value> = self
            .changed
            .iter()
            .map(|change| {
                json!({
                    "left": change.left.as_ref().map(node),
                    "right": change.right.as_ref().map(node),
                    "differences": change.differences.iter().map(difference).collect::<Vec<_>>(),
                    "differences_left_out": change.differences_left_out,
                })
            })
            .collect();
        let remarks = |remarks: &[Remark]| -> Value {
            remarks.iter().map(|one| json!({"node": one.node.as_ref().map(node), "text": one.text})).collect()
        };
        let DataRemarks { caveats, withdrawals, incomplete } = self.data.clone().unwrap_or_default();
        let mut document = json!({
            "left": self.left.as_ref().map(node),
            "right": self.right.as_ref().map(node),
            "changed": changed,
            "only_left": nodes(&self.only_left),
            "only_right": nodes(&self.only_right),
            "shared": nodes(&self.shared),
            "caveats": remarks(&caveats),
            "withdrawals": remarks(&withdrawals),
            "incomplete": number::text_or_null(&incomplete),
        });
        checkpoint::put(&mut document, self.checkpoint.as_ref());
        document
    }
}

/// Differences of two versions, and remarks, that are listed before the rest is counted.
const LISTED: usize = 50;

fn lists_nothing(reply: &DiffReply) -> bool {
    reply.changed.is_empty() && reply.only_left.is_empty() && reply.only_right.is_empty()
}

fn remarks(page: &mut Page, sign: &str, remarks: &[Remark]) {
    for Remark { node, text } in remarks.iter().take(LISTED) {
        let about = node.as_ref().map_or("", |node| node.note.as_deref().unwrap_or(&node.title));
        page.styled(&format!("{} {}", style(sign).yellow().bold(), plain(&format!("{about}: {text}"))));
    }
    if remarks.len() > LISTED {
        page.note(&format!("and {} more, see --format json", number::count((remarks.len() - LISTED) as u64)));
    }
}

/// How two versions of a name differ.
fn differences(page: &mut Page, change: &Changed) {
    let or_none = |text: &str| if text.is_empty() { "(none)".to_owned() } else { text.to_owned() };
    page.facts(change.differences.iter().take(LISTED).map(|difference| {
        let Difference { what, of, left, right } = difference;
        (format!("{what} {of}").trim().to_owned(), format!("{} → {}", or_none(left), or_none(right)))
    }));
    let hidden = change.differences.len().saturating_sub(LISTED) as u64 + change.differences_left_out;
    if hidden > 0 {
        page.note(&format!("and {} more differences, see --format json", number::count(hidden)));
    }
}

fn difference(difference: &Difference) -> Value {
    json!({
        "what": difference.what,
        "of": number::text_or_null(&difference.of),
        "left": number::text_or_null(&difference.left),
        "right": number::text_or_null(&difference.right),
    })
}

fn line(node: &Node) -> String {
    let rows = node.rows.map_or(String::new(), |rows| format!("  {}", number::counted(rows, "row")));
    let note = node.note.as_deref().map_or(String::new(), |note| format!("  {note}"));
    let beside = format!("{rows}  {}{note}", number::short_hash(&node.id));
    format!("{}{}", plain(&node.title), style(plain(&beside)).dim())
}

/// A record as every command prints it.
pub(super) fn node(node: &Node) -> Value {
    json!({
        "id": node.id,
        "kind": node.kind,
        "title": node.title,
        "rows": node.rows,
        "note": node.note,
        "commit_time": number::time_or_null(node.commit_time_us),
        "seq": node.sequence,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    fn named(title: &str, rows: Option<u64>) -> Node {
        Node { id: "b3:6437b3ac38465133".into(), title: title.into(), rows, ..Default::default() }
    }

    #[test]
    fn differences_are_marked_like_those_of_a_text() {
        let remark = |title: &str, text: &str| Remark { node: Some(named(title, None)), text: text.into() };
        let reply = DiffReply {
            left: Some(named("model:f/late@v1", None)),
            right: Some(named("model:f/late@v2", None)),
            changed: vec![Changed {
                left: Some(named("dataset:f/d@v1", None)),
                right: Some(named("dataset:f/d@v2", None)),
                differences: vec![
                    Difference {
                        what: "rows".into(),
                        left: "1".into(),
                        right: "2".into(),
                        ..Default::default()
                    },
                    Difference {
                        what: "column".into(),
                        of: "temp".into(),
                        right: "float64".into(),
                        ..Default::default()
                    },
                ],
                differences_left_out: 0,
            }],
            only_left: vec![],
            only_right: vec![named("load:f/l4", Some(1_000))],
            shared: vec![named("view:f/weather@v1", None)],
            checkpoint: None,
            data: Some(DataRemarks {
                caveats: vec![remark("load:f/l1", "an erasure took 1 row from it")],
                withdrawals: vec![remark("load:f/l4", "withdrawn")],
                incomplete: String::new(),
            }),
        };
        let mut page = Page::default();
        reply.text(&mut page);
        expect![[r#"
            model:f/late@v1 → model:f/late@v2
            ~ dataset:f/d@v1 → dataset:f/d@v2
              rows         1 → 2
              column temp  (none) → float64
            + load:f/l4  1,000 rows  b3:6437b3ac3846
            = view:f/weather@v1  b3:6437b3ac3846
            ! load:f/l4: withdrawn
            ? load:f/l1: an erasure took 1 row from it
        "#]]
        .assert_eq(page.as_str());
    }
}
