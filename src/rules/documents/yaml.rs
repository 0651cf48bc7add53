//! Writes YAML with invisible characters escaped, so that the displayed text represents the exact
//! value.

use serde_json::Value;
use tradewind_model::text::invisible::is_invisible;

use crate::syntax::tree::Tree;

pub fn to_yaml(value: &Value) -> Result<String, serde_saphyr::ser::Error> {
    document_to_yaml(&Tree::from(value))
}

pub(crate) fn document_to_yaml(document: &Tree) -> Result<String, serde_saphyr::ser::Error> {
    let text = serde_saphyr::to_string(&marked(document))?;
    Ok(text.replace(ESCAPED_MARK, "\\U"))
}

/// Copies a document, replacing each invisible character with two `MARK`s and its code point.
///
/// This forces an escape, because the YAML library leaves most invisible characters unescaped. It
/// does escape `MARK`, and therefore puts the text in double quotes. `document_to_yaml` then turns
/// the two escaped marks into `\U`, which gives an escape such as `\U0000200B`.
fn marked(tree: &Tree) -> Tree {
    match tree {
        Tree::Text(text) => Tree::Text(marked_text(text)),
        Tree::List(items) => Tree::List(items.iter().map(marked).collect()),
        Tree::Map(entries) => {
            let entry = |(key, value): &(String, Tree)| (marked_text(key), marked(value));
            Tree::Map(entries.iter().map(entry).collect())
        }
        other => other.clone(),
    }
}

fn marked_text(text: &str) -> String {
    // The library handles ASCII control characters itself, by escapes or a multi-line string.
    let is_marked = |c: char| is_invisible(c) && !c.is_ascii() || c == MARK;
    if !text.contains(is_marked) {
        return text.to_owned();
    }

    let mut marked = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        if is_marked(c) {
            marked.push_str(&format!("{MARK}{MARK}{:08X}", u32::from(c)));
        } else {
            marked.push(c);
        }
    }
    marked
}

/// The marker for invisible characters that must be escaped. It is a Unicode noncharacter, so it
/// does not occur in ordinary text.
const MARK: char = '\u{fffe}';
const ESCAPED_MARK: &str = "\\uFFFE\\uFFFE";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn yaml_output_escapes_invisible_characters() {
        for text in [
            "a\u{202e}b",
            "two\nlines \u{2066}here\n",
            "\u{fffe}\\uFFFE",
            "\u{e0001}",
            "\u{85}\u{1b}[1m\u{7f}",
            "plain",
            "\"quoted\" \u{200f}'twice'",
        ] {
            let document = Tree::Map(vec![(text.to_owned(), Tree::text(text))]);
            let yaml = document_to_yaml(&document).unwrap();
            let is_hidden = |c: char| is_invisible(c) && c != '\n';
            assert!(!yaml.contains(is_hidden), "{text:?}: {yaml:?}");
            assert_eq!(serde_saphyr::from_str::<Tree>(&yaml).unwrap(), document, "{yaml}");
        }
    }
}
