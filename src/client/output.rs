//! What commands print: tables for people, JSON and YAML for programs.

use std::io::{IsTerminal, Write};

use clap::ValueEnum;
use comfy_table::presets::NOTHING;
use comfy_table::{ContentArrangement, Row, Table};
use serde_json::Value;
use tradewind_rules::documents::yaml::to_yaml;

use super::escape::{one_line, printable};
use super::failure::CommandFailure;

/// Prints a line to standard output, with control characters escaped. If the reader has closed the
/// pipe (`… | head`), the process ends.
#[macro_export]
macro_rules! say {
    ($($what:tt)*) => {
        $crate::output::line(format_args!($($what)*))
    };
}
pub use say;

/// The implementation of [`say`].
pub fn line(text: std::fmt::Arguments<'_>) {
    write(&printable(&text.to_string()));
}

/// Prints text that may be a YAML document. Control characters are only escaped on a terminal, so
/// that a redirected rule can be applied again unchanged.
fn document(text: &str) {
    let text = text.trim_end();
    if std::io::stdout().is_terminal() { write(&printable(text)) } else { write(text) }
}

fn write(text: &str) {
    let mut out = std::io::stdout().lock();
    let Err(error) = writeln!(out, "{text}").and_then(|()| out.flush()) else { return };

    if error.kind() == std::io::ErrorKind::BrokenPipe {
        std::process::exit(BROKEN_PIPE);
    }
    eprintln!("error: failed to write to standard output: {error}");
    std::process::exit(1);
}

/// The exit code that a shell reports for a program ended by SIGPIPE: 128 + 13.
const BROKEN_PIPE: i32 = 141;

/// How to print.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// A table with aligned columns.
    #[default]
    Table,
    /// A single JSON value.
    Json,
    /// A single YAML document.
    Yaml,
}

/// Formats aligned columns with a heading, and escapes control characters in cells. On a terminal,
/// long cells are truncated so that each row takes one line.
pub fn table(heading: &[&str], rows: Vec<Vec<String>>) -> String {
    fitted(heading, &rows, terminal().map(|(columns, _)| columns))
}

/// Formats a table for the given `width`. Omits columns whose cells are all empty or `-`.
fn fitted(heading: &[&str], rows: &[Vec<String>], width: Option<u16>) -> String {
    let says_nothing = |row: &Vec<String>, column: usize| {
        row.get(column).is_none_or(|cell| matches!(cell.as_str(), "" | "-"))
    };
    let is_shown =
        |column: &usize| rows.is_empty() || !rows.iter().all(|row| says_nothing(row, *column));
    let shown: Vec<usize> = (0..heading.len()).filter(is_shown).collect();

    let mut table = Table::new();
    table.load_style(NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    if let Some(width) = width {
        table.set_content_arrangement(ContentArrangement::Dynamic).set_width(width);
    }

    let line = |cells: Vec<String>| {
        let mut line = Row::from(cells);
        line.max_height(1);
        line
    };
    table.set_header(line(shown.iter().map(|column| heading[*column].to_owned()).collect()));
    for row in rows {
        let cell = |column: &usize| row.get(*column).map_or("", String::as_str);
        let cells = shown.iter().map(|column| one_line(cell(column)).into_owned());
        table.add_row(line(cells.collect()));
    }

    let text = table.to_string();
    text.lines().map(str::trim_end).collect::<Vec<_>>().join("\n")
}

/// The terminal's size as `(columns, rows)`, or `None` if standard output is not a terminal.
pub fn terminal() -> Option<(u16, u16)> {
    let size = rustix::termios::tcgetwinsize(std::io::stdout()).ok()?;
    (size.ws_col > 0).then_some((size.ws_col, size.ws_row))
}

/// Joins lines and escapes their control characters, so that text from a node cannot add lines.
pub fn lines<T: AsRef<str>>(lines: impl IntoIterator<Item = T>) -> String {
    let escaped = lines.into_iter().map(|line| one_line(line.as_ref()).into_owned());
    escaped.collect::<Vec<_>>().join("\n")
}

/// Prints a value in the requested format.
///
/// The `table` closure supplies the text for `Format::Table`, and is not called otherwise. That
/// text should come from [`table`] or [`lines`], or be YAML.
pub fn print(
    format: Format,
    value: &Value,
    table: impl FnOnce() -> String,
) -> Result<(), CommandFailure> {
    match format {
        Format::Table => document(&table()),
        Format::Json => say!("{value:#}"),
        Format::Yaml => {
            let text = to_yaml(value)
                .map_err(|error| CommandFailure::failed(format!("cannot print YAML: {error}")))?;
            document(&text);
        }
    }
    Ok(())
}

/// Prints one value of a stream. JSON takes one line, and YAML a document of its own.
pub fn print_event(
    format: Format,
    value: &Value,
    text: impl FnOnce() -> String,
) -> Result<(), CommandFailure> {
    match format {
        Format::Table => say!("{}", text()),
        Format::Json => say!("{value}"),
        Format::Yaml => {
            say!("---");
            print(format, value, text)?;
        }
    }
    Ok(())
}

/// Formats milliseconds since 1970, as in `2026-12-24T08:15:00Z`.
pub fn time(millis: u64) -> String {
    let seconds = i64::try_from(millis / 1_000).unwrap_or(i64::MAX);
    prost_types::Timestamp { seconds, nanos: 0 }.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_cells_escape_newlines() {
        let text = table(&["REGION"], vec![vec!["fra\nsin\u{1b}[2J".to_string()]]);
        assert_eq!(text.lines().count(), 2, "{text}");
        assert!(text.contains("fra\\u000asin\\u001b[2J"), "{text}");
    }

    #[test]
    fn table_rows_fit_terminal_width() {
        let target = "http://catalogue.internal.example.com:8080".to_owned();
        let row = [&target, "fra", "-", "ready", "many words about a target that fails"];
        let heading = ["TARGET", "REGION", "SET", "STATE", "DETAIL"];
        let rows = vec![row.map(str::to_owned).to_vec(); 2];
        let text = fitted(&heading, &rows, Some(80));
        assert_eq!(text.lines().count(), 3, "{text}");
        assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
        assert!(text.contains("fra") && text.contains("ready") && !text.contains("SET"), "{text}");
        assert!(fitted(&heading, &rows, None).contains(&target), "a file gets all of it");
    }
}
