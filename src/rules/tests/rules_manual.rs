//! The manual against the schema: the field tables of the reference are current and complete, and
//! `tradewind validate` accepts the examples of all pages without a warning.
//!
//! `UPDATE_EXPECT=1 cargo test -p tradewind-rules rules_manual` rewrites the tables.

use std::collections::BTreeSet;

use tradewind_test_support::repository_path;

use super::field_tables::FieldTables;
use super::manual_examples::EXAMPLES;
use super::schema_fields::SchemaField;
use crate::documents::document::rules_from_yaml_or_json;
use crate::documents::warnings::warnings;

const PAGES: [&str; 2] = ["docs/reference/rules.md", "docs/reference/filters.md"];
const UPDATE_COMMAND: &str = "UPDATE_EXPECT=1 cargo test -p tradewind-rules rules_manual";

#[test]
fn field_tables_are_current_and_list_every_field() {
    let stored = PAGES.map(|page| std::fs::read_to_string(repository_path(page)).unwrap());
    let mut tables = FieldTables::of(&stored);

    for (page, stored) in PAGES.iter().zip(&stored) {
        let generated = tables.fill_in(stored);
        if std::env::var_os("UPDATE_EXPECT").is_some() {
            std::fs::write(repository_path(page), generated).unwrap();
            continue;
        }

        let difference = stored.lines().zip(generated.lines()).find(|(old, new)| old != new);
        assert!(*stored == generated, "{page} is stale; run `{UPDATE_COMMAND}`: {difference:#?}");
    }

    let missing: BTreeSet<String> =
        SchemaField::all().filter(|field| !tables.lists(field)).map(|it| it.name()).collect();
    assert!(missing.is_empty(), "no table lists {missing:#?}; add one to {PAGES:?}");
}

#[test]
fn manual_examples_validate_without_warnings() {
    for example in EXAMPLES.iter() {
        let rules = rules_from_yaml_or_json(&example.text)
            .unwrap_or_else(|problems| panic!("{}: {problems}", example.source));

        for rule in rules {
            let found = warnings(&rule.data);
            assert!(found.is_empty(), "{}, {}: {found:?}", example.source, rule.id);
        }
    }
}
