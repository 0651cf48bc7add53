//! Host patterns of drafts: exact names, wildcards such as `*.example.com`, and `ANY_HOST`.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tradewind_model::limits::REGEX_BYTES;

use super::draft::Draft;
use super::syntax::expression::literal;

/// The pattern of a rule without hosts, which matches every host.
pub(super) const ANY_HOST: &str = "";

/// The host patterns of a draft. An empty host, which an unset variable can produce, is skipped.
pub(super) fn of(draft: &Draft) -> impl Iterator<Item = &str> {
    let any = draft.hosts.is_empty().then_some(ANY_HOST);
    draft.hosts.iter().map(String::as_str).filter(|host| !host.is_empty()).chain(any)
}

/// All patterns that cover `pattern`, from the most specific (`pattern` itself) to `ANY_HOST`.
pub(super) fn covering(pattern: &str) -> Vec<String> {
    let mut patterns = vec![pattern.to_owned()];
    patterns.extend(pattern.match_indices('.').map(|(at, _)| format!("*{}", &pattern[at..])));
    patterns.push(ANY_HOST.to_owned());
    patterns.dedup();
    patterns
}

/// Whether this pattern is the name of one host.
pub(super) fn is_exact(pattern: &str) -> bool {
    pattern != ANY_HOST && !pattern.starts_with('*')
}

/// Builds `hostRegex` alternatives that together match all `patterns`, optionally for one scheme
/// only.
pub(super) fn conditions(patterns: &BTreeSet<String>, scheme: Option<&str>) -> Vec<Value> {
    let mut joined: Vec<String> = Vec::new();
    for one in patterns.iter().map(|pattern| expression(pattern)) {
        match joined.last_mut() {
            Some(last) if last.len() + one.len() < REGEX_BYTES / 2 => last.extend(["|", &one]),
            _ => joined.push(one),
        }
    }

    let condition = |regex| match scheme {
        Some(scheme) => json!({ "hostRegex": regex, "scheme": scheme }),
        None => json!({ "hostRegex": regex }),
    };
    joined.into_iter().map(condition).collect()
}

/// The pattern as a value of `hostRegex`.
pub(super) fn expression(pattern: &str) -> String {
    match pattern.strip_prefix('*') {
        Some(suffix) => format!(".+{}", literal(suffix)),
        None => literal(pattern),
    }
}
