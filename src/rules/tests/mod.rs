//! Tests that span several modules: the manual, defaults and hints.

pub(crate) mod any_rule;
mod empty_lists;
mod expression_limits;
mod field_tables;
pub(crate) mod manual_examples;
mod rule_defaults;
mod rule_hints;
mod rules_manual;
mod schema_fields;
