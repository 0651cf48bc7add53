//! Compares the alternatives of `match.any`, which drafts hold as JSON objects.
//!
//! Invariant: unless it can be proven otherwise, two alternatives are assumed to overlap, and
//! neither is assumed to imply the other.

use serde_json::{Map, Value};

use super::syntax::expression::literal_start;

/// One entry of `match.any`: the conditions that a request must all meet.
pub(super) type Alternative = Map<String, Value>;

/// A condition on the path of a request. The variants are listed from lowest to highest precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PathCondition<'a> {
    Any,
    Regex(&'a str),
    /// A prefix without a trailing slash.
    Prefix(&'a str),
    Exact(&'a str),
}

impl<'a> PathCondition<'a> {
    pub(super) fn of(alternative: &'a Alternative) -> PathCondition<'a> {
        let text = |key: &str| alternative.get("path")?.get(key)?.as_str();
        let prefix = text("prefix").map(|it| it.trim_end_matches('/')).filter(|it| !it.is_empty());
        let path =
            text("regex").map(PathCondition::Regex).or(text("exact").map(PathCondition::Exact));
        path.or(prefix.map(PathCondition::Prefix)).unwrap_or(PathCondition::Any)
    }

    /// The text that every matching path begins with, ignoring case.
    pub(super) fn start(self) -> String {
        match self {
            PathCondition::Any => String::new(),
            PathCondition::Regex(regex) => literal_start(regex.trim_prefix("(?i)")).0,
            PathCondition::Prefix(text) | PathCondition::Exact(text) => text.to_owned(),
        }
    }

    /// The precedence of this condition. Among rules for the same host, the highest rank wins.
    pub(super) fn rank(self) -> (u8, usize) {
        match self {
            PathCondition::Any => (0, 0),
            PathCondition::Regex(_) => (1, 0),
            PathCondition::Prefix(prefix) => (2, prefix.len()),
            PathCondition::Exact(_) => (3, 0),
        }
    }

    /// Whether this condition holds for every path for which `other` holds.
    pub(super) fn includes(self, other: PathCondition<'_>) -> bool {
        match (self, other) {
            (PathCondition::Any, _) => true,
            (
                PathCondition::Prefix(prefix),
                PathCondition::Prefix(path) | PathCondition::Exact(path),
            ) => path
                .strip_prefix(prefix)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('/')),
            _ => self == other,
        }
    }

    fn overlaps(self, other: PathCondition<'_>) -> bool {
        if !matches!(self, PathCondition::Regex(_)) && !matches!(other, PathCondition::Regex(_)) {
            return self.includes(other) || other.includes(self);
        }

        let [one, other] = [self, other].map(|path| path.start().to_lowercase());
        one.starts_with(&other) || other.starts_with(&one)
    }
}

/// Whether one request can match both alternatives.
pub(super) fn overlap(one: &Alternative, other: &Alternative) -> bool {
    let schemes_differ =
        matches!((one.get("scheme"), other.get("scheme")), (Some(a), Some(b)) if a != b);

    let methods = list(one, "methods");
    let other_methods = list(other, "methods");
    let methods_differ = !methods.is_empty()
        && !other_methods.is_empty()
        && !methods.iter().any(|method| other_methods.contains(method));

    let values_differ = ["headers", "query"].into_iter().any(|key| {
        let mut values = one.get(key).and_then(Value::as_object).into_iter().flatten();
        values.any(|(name, value)| {
            other.get(key).and_then(|it| it.get(name)).is_some_and(|it| it != value)
        })
    });

    !schemes_differ
        && !methods_differ
        && !values_differ
        && PathCondition::of(one).overlaps(PathCondition::of(other))
        && !negations(one).any(|not| unmet(not, other).is_empty())
        && !negations(other).any(|not| unmet(not, one).is_empty())
}

/// Returns the `conditions` that a request may still fail although it matches `given`. The key
/// `not` is never returned.
pub(super) fn unmet(conditions: &Alternative, given: &Alternative) -> Alternative {
    let follows = |key: &str, value: &Value| match key {
        "not" => true,
        "path" => PathCondition::of(conditions).includes(PathCondition::of(given)),
        _ => given.get(key) == Some(value),
    };

    let unmet = conditions.iter().filter(|(key, value)| !follows(key, value));
    unmet.map(|(key, value)| (key.clone(), value.clone())).collect()
}

/// The entries of the alternative's `not` list, which a request must not match.
pub(super) fn negations(alternative: &Alternative) -> impl Iterator<Item = &Alternative> {
    list(alternative, "not").iter().filter_map(Value::as_object)
}

/// The rank that decides between rules with the same host and path, like
/// `matching::matcher::Rank`. The higher rank wins.
///
/// The second element is the number of further conditions, including each entry of `not`.
pub(super) fn condition_rank(alternative: &Alternative) -> ((bool, bool, usize, usize), usize) {
    let count = |key: &str| match alternative.get(key) {
        Some(Value::Array(items)) => items.len(),
        Some(Value::Object(entries)) => entries.len(),
        other => usize::from(other.is_some()),
    };

    let further = count("clientAddress").min(1)
        + count("peerAddress").min(1)
        + ["hostRegex", "headerText", "queryText", "not"].into_iter().map(count).sum::<usize>();

    ((count("methods") > 0, count("scheme") > 0, count("headers"), count("query")), further)
}

fn list<'a>(alternative: &'a Alternative, key: &str) -> &'a [Value] {
    alternative.get(key).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}
