//! Tests that span several modules: the manual's examples, hints, and selection by written rules.

pub(crate) mod any_rule;
mod levels;
pub(crate) mod manual_examples;
mod rule_hints;
pub(crate) mod rules_manual;
mod sticky;
