//! Generates the manual's field tables from the JSON Schema.
//!
//! A table stands between `<!-- generated: PATH -->` and `<!-- end -->`. `PATH` is `data`, or a
//! path inside it such as `targets[]` or `filters[].cors`. The table lists the fields at that path
//! and, unless they are listed elsewhere, the fields nested inside them. The tables of `data` and
//! `filters[]` are indexes, which link to the page's sections instead.

use std::collections::BTreeMap;

use serde_json::Value;

use super::schema_fields::{RULE_DATA, SchemaField};
use crate::syntax::tree::Tree;

const BEGIN: &str = "<!-- generated: ";
const END: &str = "<!-- end -->";
const INDEXES: [&str; 2] = ["data", "filters[]"];

/// The tables of a set of pages.
pub(super) struct FieldTables {
    /// The path under which the fields of each definition are listed.
    paths: BTreeMap<&'static str, String>,
}

impl FieldTables {
    pub(super) fn of(pages: &[String]) -> FieldTables {
        let tables = pages.iter().flat_map(|page| page.lines().filter_map(marked_path));
        let paths = tables.map(|path| (definition_at(path), shortened(path).to_owned()));
        FieldTables { paths: paths.collect() }
    }

    /// Returns the page with all of its tables regenerated.
    pub(super) fn fill_in(&mut self, page: &str) -> String {
        let mut filled = Vec::new();
        let mut lines = page.lines();
        while let Some(line) = lines.next() {
            filled.push(line.to_owned());
            let Some(path) = marked_path(line) else { continue };

            let after_table = lines.find(|line| !line.is_empty() && !line.starts_with('|'));
            assert_eq!(after_table, Some(END), "only a table may follow {line}");

            let rows = if INDEXES.contains(&path) { index(path, page) } else { self.table(path) };
            filled.push(format!("\n{}\n\n{END}", rows.join("\n")));
        }

        filled.join("\n") + "\n"
    }

    /// Whether a table lists the field. Nested fields count once their page has been filled in.
    pub(super) fn lists(&self, field: &SchemaField) -> bool {
        let listed = SchemaField::of(listed_as(&field.definition), &field.key);
        self.paths.contains_key(listed.definition.as_str())
    }

    fn table(&mut self, path: &str) -> Vec<String> {
        let mut rows = vec!["| field | values | meaning |".to_owned(), "|---|---|---|".to_owned()];
        self.add_rows(definition_at(path), shortened(path), &mut rows);
        rows
    }

    fn add_rows(&mut self, definition: &str, parent: &str, rows: &mut Vec<String>) {
        for field in SchemaField::all_of(definition) {
            let path = format!("{parent}.{}", field.key);
            let inner = field.inner_definition().map(listed_as);
            let listed_at = inner.and_then(|inner| self.paths.get(inner));

            let mut meaning = meaning(&field);
            if let Some(other) = listed_at {
                meaning += &format!(" See `{other}` for the fields.");
            }
            rows.push(row(&[&format!("`{path}`"), &values(&field), &meaning]));

            if let (Some(inner), None) = (inner, listed_at) {
                let path = if field.is_list() { format!("{path}[]") } else { path };
                self.paths.insert(inner, path.clone());
                self.add_rows(inner, &path, rows);
            }
        }
    }
}

/// A table without nested fields, in which each key links to the section of the same name.
fn index(path: &str, page: &str) -> Vec<String> {
    let mut rows = vec!["| field | meaning |".to_owned(), "|---|---|".to_owned()];
    for field in SchemaField::all_of(definition_at(path)) {
        let mut key = format!("`{}`", field.key);
        if page.contains(&format!("\n## {}\n", field.key)) {
            key = format!("[{key}](#{})", field.key.to_lowercase());
        }
        rows.push(row(&[&key, &meaning(&field)]));
    }
    rows
}

fn marked_path(line: &str) -> Option<&str> {
    line.strip_circumfix(BEGIN, " -->")
}

/// The path as the tables show it: the fields of a filter begin with the filter's name.
fn shortened(path: &str) -> &str {
    path.trim_prefix("filters[].")
}

fn definition_at(path: &str) -> &'static str {
    if path == "data" {
        return RULE_DATA;
    }

    path.split('.').fold(RULE_DATA, |definition, key| {
        let field = SchemaField::of(definition, key.trim_end_matches("[]"));
        field.inner_definition().unwrap_or_else(|| panic!("{path} has no fields"))
    })
}

/// The definition whose rows document this one. An entry of `not` is an alternative without `not`.
fn listed_as(definition: &str) -> &str {
    if definition == "Condition" { "Alternative" } else { definition }
}

/// The values that a field allows if they are few or form a range, and otherwise an example.
fn values(field: &SchemaField) -> String {
    let schema = field.value_schema();
    if field.inner_definition().is_some() {
        return if field.is_list() { "list" } else { "mapping" }.to_owned();
    }
    if schema["type"] == "boolean" {
        return schema.get("const").map_or("`true`, `false`".to_owned(), code);
    }
    if !field.is_list() && !field.choices().is_empty() {
        return Vec::from_iter(field.choices().iter().map(code)).join(", ");
    }
    if schema["type"] == "integer" && schema["maximum"] != u32::MAX {
        return format!("{} to {}", schema["minimum"], schema["maximum"]);
    }

    match field.keywords["examples"].get(0).map(code) {
        Some(example) if !example.contains('…') => format!("e.g. {example}"),
        _ if field.is_list() => "list".to_owned(),
        _ => "string".to_owned(),
    }
}

/// A value as YAML in a code span. A string has quotes unless it clearly needs none.
fn code(value: &Value) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./%".contains(c);
    match value.as_str() {
        Some(text) if text.chars().all(is_plain) => format!("`{text}`"),
        _ => format!("`{}`", Tree::from(value).inline()),
    }
}

/// A field's description in Markdown, with its quoted values as code.
fn meaning(field: &SchemaField) -> String {
    let description = field.keywords["description"].as_str().unwrap().replace("\n\n", " ");
    let parts = description.split('`').enumerate().map(|(index, part)| {
        let is_code = index % 2 == 1;
        if is_code { part.to_owned() } else { part.replace('"', "`") }
    });
    let markdown = Vec::from_iter(parts).join("`");

    // Markdown would take these for emphasis or HTML, and mdBook turns `--` into a dash.
    for prose in markdown.split('`').step_by(2) {
        for markup in ["*", "<", "--"] {
            assert!(!prose.contains(markup), "{}: put {markup} in backticks", field.name());
        }
    }

    if field.is_required() { format!("**Required.** {markdown}") } else { markdown }
}

fn row(cells: &[&str]) -> String {
    let cells = cells.iter().map(|cell| cell.replace('|', "\\|"));
    format!("| {} |", Vec::from_iter(cells).join(" | "))
}
