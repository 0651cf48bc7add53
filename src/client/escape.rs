//! Escapes control characters in untrusted text, so that they cannot control a terminal.
//!
//! Names, regions and error texts come from nodes, targets and rules. The escape `\u001b` is also
//! valid in JSON, where these characters only occur in strings, so escaping JSON does not change
//! its value.

use std::borrow::Cow;
use std::fmt::Write;

use tradewind_model::text::invisible::is_invisible;

/// Escapes control characters, except line breaks and tabs.
pub(crate) fn printable(text: &str) -> Cow<'_, str> {
    escape(text, |c| is_invisible(c) && !matches!(c, '\n' | '\t'))
}

/// Escapes all control characters, so that the text stays on one line.
pub fn one_line(text: &str) -> Cow<'_, str> {
    escape(text, is_invisible)
}

fn escape(text: &str, is_escaped: impl Fn(char) -> bool) -> Cow<'_, str> {
    if !text.contains(&is_escaped) {
        return Cow::Borrowed(text);
    }

    let mut escaped = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        if !is_escaped(c) {
            escaped.push(c);
            continue;
        }
        for unit in c.encode_utf16(&mut [0; 2]) {
            // Writing to a string cannot fail.
            let _ = write!(escaped, "\\u{unit:04x}");
        }
    }

    Cow::Owned(escaped)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn escapes_terminal_control_characters() {
        let hostile = "a\u{1b}[2Jb\r\n\tc\u{202e}d\u{9b}e\u{e0041}";
        assert_eq!(printable(hostile), "a\\u001b[2Jb\\u000d\n\tc\\u202ed\\u009be\\udb40\\udc41");
        assert_eq!(one_line("a\nb\tc"), "a\\u000ab\\u0009c");
        let plain = "Zürich → 東京 👩‍🚀 \"\\";
        assert_matches!(one_line(plain), Cow::Borrowed(same) if same == plain);
    }

    #[test]
    fn escaping_preserves_json_value() {
        let value = serde_json::json!({ "region": "a\u{1b}\u{202e}\u{7f}\u{e0041}" });
        let text = format!("{value:#}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&printable(&text)).unwrap(), value);
    }
}
