//! The expression in `constraints` of Traefik's Docker provider, which selects containers by label.

use std::collections::BTreeMap;

use regex_automata::meta::Regex;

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
    Regex(Regex),
}

impl Constraints {
    pub(crate) fn parse(text: &str) -> Result<Constraints, String> {
        let alternatives = conjunctions(text)?.into_iter();
        let alternatives = alternatives.map(|all| all.iter().map(condition).collect());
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

fn condition(matcher: &Matcher) -> Result<LabelCondition, String> {
    let (label, expected) = match (matcher.name.as_str(), &matcher.arguments[..]) {
        ("Label", [label, value]) => (label, ExpectedLabel::Value(value.clone())),
        ("LabelRegex", [label, regex]) => {
            let regex = Regex::new(regex).map_err(|error| format!("{regex}: {error}"))?;
            (label, ExpectedLabel::Regex(regex))
        }
        (name, _) => {
            return Err(format!(
                "invalid constraint {name}: expected Label or LabelRegex with two arguments"
            ));
        }
    };
    Ok(LabelCondition { label: label.clone(), expected, is_negated: matcher.is_negated })
}
