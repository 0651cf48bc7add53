//! Writes paragraphs and tables as HTML.
//!
//! Invariant: all text is escaped, and its invisible characters are made visible.

use tradewind_model::text::invisible::is_invisible;

/// A buffer to which HTML is appended.
pub(super) struct Markup(pub(super) String);

impl Markup {
    /// Appends escaped text.
    pub(super) fn text(&mut self, text: &str) {
        for c in text.chars() {
            match c {
                '&' => self.0.push_str("&amp;"),
                '<' => self.0.push_str("&lt;"),
                '>' => self.0.push_str("&gt;"),
                '"' => self.0.push_str("&quot;"),
                '\'' => self.0.push_str("&#39;"),
                c if is_invisible(c) => self.0.extend(c.escape_unicode()),
                c => self.0.push(c),
            }
        }
    }

    pub(super) fn paragraph(&mut self, text: &str) {
        self.0.push_str("<p>");
        self.text(text);
        self.0.push_str("</p>");
    }

    /// Appends a table with a title, unless there are no rows.
    pub(super) fn table(
        &mut self,
        title: &str,
        heads: &[&str],
        rows: impl Iterator<Item = Vec<String>>,
    ) {
        let mut rows = rows.peekable();
        if rows.peek().is_none() {
            return;
        }

        self.0.push_str("<h2>");
        self.text(title);
        self.0.push_str("</h2><div class=\"scroll\"><table><tr>");
        for head in heads {
            self.0.push_str("<th scope=\"col\">");
            self.text(head);
        }

        for row in rows {
            self.0.push_str("\n<tr>");
            for cell in row {
                self.0.push_str("<td><bdi>");
                self.text(&cell);
                self.0.push_str("</bdi>");
            }
        }

        self.0.push_str("</table></div>");
    }
}
