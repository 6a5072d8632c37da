//! Renders walks as a text tree, JSON, DOT, PROV-JSON, events of OpenLineage or a CycloneDX document, and single records as JSON.
//!
//! Every format says if a page is not the last one, and contains the cursor. Rows without a record are shown next to
//! their view. Titles consist of names, numbers and hashes. Sealed text is shown only if the caller provides it, and
//! control characters are escaped.

mod branches;
mod context;
mod cyclonedx;
mod dot;
mod json;
mod openlineage;
mod prov;
mod record;
mod runs;
mod totals;
mod tree;

pub use context::{Note, RenderContext, Unsealed};
pub use cyclonedx::cyclonedx;
pub use dot::dot;
pub use json::json;
pub use openlineage::{DetailsOf, RunDetails, openlineage, openlineage_name, uuid_like};
pub use prov::prov_json;
pub use record::{RecordContext, record, sealed_text};
pub use totals::totals;
pub use tree::{FoldedTree, folded_tree, tree};

use std::fmt::Write;

/// Escapes control characters, so that a terminal shows the text on one line and does not interpret it.
pub fn on_one_line(text: &str) -> String {
    let mut line = String::with_capacity(text.len());
    for character in text.chars() {
        if is_display_control(character) {
            // Writing to a `String` cannot fail.
            let _ = write!(line, "\\u{{{:x}}}", u32::from(character));
        } else {
            line.push(character);
        }
    }
    line
}

/// Joins the lines of a text, such as a query, with single spaces. Other control characters stay.
pub fn joined_lines(text: &str) -> String {
    if !text.contains('\n') {
        return text.to_owned();
    }
    text.lines().map(str::trim).filter(|line| !line.is_empty()).collect::<Vec<_>>().join(" ")
}

/// Whether a terminal or an editor interprets a character: a control character, a line separator, or a change of direction.
pub fn is_display_control(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}' | '\u{2029}') || is_direction_override(character)
}

/// Returns true for characters that change the direction of the surrounding text.
const fn is_direction_override(character: char) -> bool {
    matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}
