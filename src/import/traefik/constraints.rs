//! The expression in `constraints` of Traefik's Docker provider, which selects containers by label.

use std::collections::BTreeMap;
use std::sync::Arc;

use regex_automata::meta::Regex;
use tradewind_matching::expression::compile_unicode;
use tradewind_model::limits::CONDITIONS;

use super::rule_syntax::{Matcher, conjunctions};

/// A parsed `constraints` expression, as an OR of ANDs.
#[derive(Debug)]
pub(crate) struct Constraints(Vec<Vec<LabelCondition>>);

#[derive(Debug)]
struct LabelCondition {
    label: String,
    expected: ExpectedLabel,
    is_negated: bool,
}

#[derive(Debug)]
enum ExpectedLabel {
    Value(String),
    Regex(Arc<Regex>),
}

impl Constraints {
    pub(crate) fn parse(text: &str) -> Result<Constraints, String> {
        let mut compiled = BTreeMap::new();
        let alternatives = conjunctions(text)?.into_iter();
        let alternatives =
            alternatives.map(|all| all.iter().map(|it| condition(it, &mut compiled)).collect());
        Ok(Constraints(alternatives.collect::<Result<_, _>>()?))
    }

    /// Whether Traefik uses a container with these labels. A missing label has the empty value.
    pub(crate) fn select(&self, labels: &BTreeMap<String, String>) -> bool {
        let holds = |condition: &LabelCondition| {
            let value = labels.get(&condition.label).map_or("", String::as_str);
            let matches = match &condition.expected {
                ExpectedLabel::Value(expected) => value == expected,
                ExpectedLabel::Regex(regex) => regex.is_match(value),
            };
            matches != condition.is_negated
        };
        self.0.iter().any(|all| all.iter().all(holds))
    }

    pub(crate) fn uses(&self, label: &str) -> bool {
        self.0.iter().flatten().any(|condition| condition.label == label)
    }
}

fn condition(
    matcher: &Matcher,
    compiled: &mut BTreeMap<String, Arc<Regex>>,
) -> Result<LabelCondition, String> {
    let (label, expected) = match (matcher.name.as_str(), &matcher.arguments[..]) {
        ("Label", [label, value]) => (label, ExpectedLabel::Value(value.clone())),
        ("LabelRegex", [label, regex]) => (label, ExpectedLabel::Regex(compile(regex, compiled)?)),
        (name, _) => {
            return Err(format!(
                "invalid constraint {name}: expected Label or LabelRegex with two arguments"
            ));
        }
    };
    Ok(LabelCondition { label: label.clone(), expected, is_negated: matcher.is_negated })
}

/// Compiles each distinct expression once, because it may be part of many alternatives.
fn compile(text: &str, compiled: &mut BTreeMap<String, Arc<Regex>>) -> Result<Arc<Regex>, String> {
    if let Some(regex) = compiled.get(text) {
        return Ok(regex.clone());
    }
    if compiled.len() == CONDITIONS {
        return Err(format!("at most {CONDITIONS} different regular expressions are allowed"));
    }

    let regex = Arc::new(compile_unicode(text).map_err(|why| format!("{text}: {}", why.reason))?);
    compiled.insert(text.to_owned(), regex.clone());
    Ok(regex)
}
