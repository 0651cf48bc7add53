//! Combines a sequence of path-changing middlewares into one `rewrite` filter.
//!
//! A middleware changes only the paths that it matches. If a rule also matches other paths, it is
//! split into several rules. Invariant: together, these rules match the same requests as before.

use serde_json::{Value, json};

use super::conditions::{Alternative, encoded, starts_with, text_prefix};
use crate::syntax::expression::{
    branches, literal, literal_start, template, whole, with_named_groups,
};

/// How a middleware changes the path.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum PathEdit {
    /// Replaces the first matching prefix by `to`. A prefix may end within a segment.
    Move { prefixes: Vec<String>, to: String },
    /// Puts a prefix in front.
    Add(String),
    /// Replaces the path.
    Replace(String),
    /// Replaces the match of a regular expression. `replacement` refers to groups as `$1`.
    Expression { expression: String, replacement: String },
}

/// The path that is sent to the target.
#[derive(Clone, Debug, PartialEq)]
enum RewrittenPath {
    AsReceived,
    /// The replacement for the matched prefix.
    Prefix(String),
    Whole(String),
    Template(String),
}

/// A group of alternatives, and the `rewrite` settings that they share.
pub(crate) type Variant = (Vec<Alternative>, Option<Value>);

/// Applies the edits to each alternative, and groups the resulting alternatives by their `rewrite`.
pub(crate) fn variants(
    alternatives: &[Alternative],
    edits: &[PathEdit],
) -> Result<Vec<Variant>, String> {
    let mut found: Vec<(RewrittenPath, Vec<Alternative>)> = Vec::new();
    for alternative in alternatives {
        let mut parts = vec![(alternative.clone(), RewrittenPath::AsReceived)];
        for edit in edits {
            let edited = parts.into_iter().map(|(alternative, path)| edit.apply(alternative, path));
            parts = edited.collect::<Result<Vec<_>, _>>()?.concat();
        }

        for (alternative, path) in parts {
            match found.iter_mut().find(|(known, _)| *known == path) {
                Some((_, all)) => all.push(alternative),
                None => found.push((path, vec![alternative])),
            }
        }
    }

    Ok(found.into_iter().map(|(path, alternatives)| (alternatives, path.settings())).collect())
}

type Edited = Vec<(Alternative, RewrittenPath)>;

impl PathEdit {
    fn apply(&self, alternative: Alternative, path: RewrittenPath) -> Result<Edited, String> {
        match (self, path) {
            (PathEdit::Replace(new), _) => {
                Ok(vec![(alternative, RewrittenPath::Whole(new.clone()))])
            }
            (PathEdit::Add(prefix), path) => {
                let prefix = prefix.trim_end_matches('/');
                let path = match path {
                    RewrittenPath::AsReceived => {
                        let prefix = prefix.replace('{', "{{").replace('}', "}}");
                        RewrittenPath::Template(format!("{prefix}{{path}}"))
                    }
                    RewrittenPath::Prefix(new) => RewrittenPath::Prefix(format!("{prefix}{new}")),
                    RewrittenPath::Whole(new) => RewrittenPath::Whole(format!("{prefix}{new}")),
                    RewrittenPath::Template(new) => {
                        RewrittenPath::Template(format!("{prefix}{new}"))
                    }
                };
                Ok(vec![(alternative, path)])
            }
            (PathEdit::Move { prefixes, to }, RewrittenPath::AsReceived) => {
                apply_move(alternative, prefixes, to.trim_end_matches('/'))
            }
            (PathEdit::Expression { expression, replacement }, RewrittenPath::AsReceived) => {
                apply_expression(alternative, expression, replacement)
            }
            _ => {
                Err("cannot rewrite a path that another middleware has already rewritten"
                    .to_owned())
            }
        }
    }

    /// Builds the edit for a regex replacement. An expression that only replaces a prefix becomes
    /// the simpler `Move`.
    pub(crate) fn of_expression(expression: &str, replacement: &str) -> PathEdit {
        let (start, rest) = literal_start(expression.trim_prefix('^'));
        let to = ["/$1", "/${1}"].iter().find_map(|end| replacement.strip_suffix(end));

        match (start.strip_suffix('/'), to) {
            (Some(prefix), Some(to))
                if expression.starts_with('^')
                    && matches!(rest, "(.*)" | "(.*)$")
                    && !to.contains('$')
                    && !prefix.is_empty() =>
            {
                PathEdit::Move { prefixes: vec![start.clone()], to: to.to_owned() }
            }
            _ => PathEdit::Expression {
                expression: expression.to_owned(),
                replacement: replacement.to_owned(),
            },
        }
    }
}

impl RewrittenPath {
    fn settings(self) -> Option<Value> {
        match self {
            RewrittenPath::AsReceived => None,
            RewrittenPath::Prefix(new) if new.is_empty() => Some(json!({ "prefix": "/" })),
            RewrittenPath::Prefix(new) => Some(json!({ "prefix": new })),
            RewrittenPath::Whole(new) => Some(json!({ "path": new })),
            RewrittenPath::Template(new) => Some(json!({ "pathTemplate": new })),
        }
    }
}

fn apply_move(alternative: Alternative, prefixes: &[String], to: &str) -> Result<Edited, String> {
    // Ignore `/` and all later prefixes. Traefik stops at the first prefix that fits, and `/` fits
    // every path without changing it.
    let prefixes = prefixes.iter().take_while(|prefix| *prefix != "/");
    let prefixes: Vec<String> = prefixes.map(|prefix| encoded(prefix)).collect();
    let Some(taken) = text_prefix(alternative.get("path")) else {
        return moved_in_pattern(alternative, &prefixes, to).map(|edited| vec![edited]);
    };

    // Split off the paths of each prefix, except those that an earlier prefix has taken.
    let mut found = Vec::new();
    let mut earlier: Vec<&String> = Vec::new();
    let except_earlier = |start: &str, earlier: &[&String]| {
        let below = earlier.iter().filter(|prefix| prefix.starts_with(start));
        below.fold(alternative.clone(), |rest, prefix| {
            without(rest, json!({ "path": starts_with(prefix) }))
        })
    };

    for prefix in &prefixes {
        if taken.starts_with(prefix) {
            let new = replace_start(&taken, prefix, to);
            found.extend(moved_start(except_earlier(&taken, &earlier), &taken, &new));
            return Ok(found);
        }
        if prefix.starts_with(&taken) && !earlier.iter().any(|one| prefix.starts_with(*one)) {
            found.extend(moved_start(except_earlier(prefix, &earlier), prefix, &format!("{to}/")));
            earlier.push(prefix);
        }
    }

    // Leave the remaining paths unchanged. A rule for `/` need not exclude the prefixes, because
    // their rules take precedence over it anyway.
    let rest = if taken == "/" { alternative.clone() } else { except_earlier(&taken, &earlier) };
    found.push((rest, RewrittenPath::AsReceived));
    Ok(found)
}

/// Replaces the prefix of a path, and keeps a slash between the new prefix and the rest.
fn replace_start(path: &str, prefix: &str, to: &str) -> String {
    let rest = &path[prefix.len()..];
    format!("{to}/{}", rest.trim_prefix('/'))
}

/// Builds the alternatives that replace the prefix `start` by `new`. Whole segments use
/// `rewrite.prefix`, because no other rewrite sends `X-Forwarded-Prefix`.
fn moved_start(alternative: Alternative, start: &str, new: &str) -> Edited {
    let with = |path: Value| {
        let mut alternative = alternative.clone();
        alternative.insert("path".to_owned(), path);
        alternative
    };

    let prefix = start.trim_end_matches('/');
    let segments = with(json!({ "prefix": prefix }));
    let new_prefix = RewrittenPath::Prefix(new.trim_end_matches('/').to_owned());
    if prefix != start {
        return vec![(without(segments, json!({ "path": { "exact": prefix } })), new_prefix)];
    }

    let within = with(json!({ "regex": format!("{}(?<rest>[^/].*)", literal(start)) }));
    vec![(within, RewrittenPath::Template(format!("{new}{{rest}}"))), (segments, new_prefix)]
}

/// Replaces a prefix for an alternative whose path condition is an exact path or an expression.
fn moved_in_pattern(
    mut alternative: Alternative,
    prefixes: &[String],
    to: &str,
) -> Result<(Alternative, RewrittenPath), String> {
    let condition = alternative.get("path").cloned().unwrap_or_default();
    if let Some(exact) = condition["exact"].as_str() {
        let prefix = prefixes.iter().find(|prefix| exact.starts_with(*prefix));
        let path = prefix.map(|prefix| RewrittenPath::Whole(replace_start(exact, prefix, to)));
        return Ok((alternative, path.unwrap_or(RewrittenPath::AsReceived)));
    }

    let (start, rest) = literal_start(condition["regex"].as_str().unwrap_or_default());
    let overlaps = |prefix: &&String| start.starts_with(*prefix) || prefix.starts_with(&start);
    let Some(prefix) = prefixes.iter().find(overlaps) else {
        return Ok((alternative, RewrittenPath::AsReceived));
    };

    if start == *prefix && rest == "(/.*)?" {
        alternative.insert("path".to_owned(), json!({ "prefix": prefix }));
        return Ok((alternative, RewrittenPath::Prefix(to.to_owned())));
    }

    let segments = format!("{}/", prefix.trim_end_matches('/'));
    let Some(below) = start.strip_prefix(&segments) else {
        return Err(format!(
            "cannot strip {prefix} from a path that is matched by a regular expression"
        ));
    };
    let regex = format!("{}(?<below>{}{rest})", literal(&segments), literal(below));
    alternative.insert("path".to_owned(), json!({ "regex": regex }));
    Ok((alternative, RewrittenPath::Template(format!("{to}/{{below}}"))))
}

fn apply_expression(
    alternative: Alternative,
    expression: &str,
    replacement: &str,
) -> Result<Edited, String> {
    let unclear = || "use a rule with path.regex, named groups and rewrite.pathTemplate".to_owned();
    let is_anchored = expression.starts_with('^') || expression.starts_with('/');
    if branches(expression).len() > 1 || !is_anchored {
        return Err(unclear());
    }

    // Convert the expression into one for the whole path, and the replacement into a template.
    let named = with_named_groups(expression.trim_prefix('^'));
    let mut path = template(replacement).ok_or_else(unclear)?;
    let is_open = !named.ends_with('$') && !named.ends_with(".*)") && !named.ends_with(".*");
    let mut regex = if is_open {
        path.push_str("{after}");
        format!("{named}(?<after>.*)")
    } else {
        whole(&format!("^{named}"))
    };

    // The template must begin with a slash, so a leading slash is moved out of its first group.
    if let Some((group, rest)) = path.strip_prefix("{part").and_then(|rest| rest.split_once('}')) {
        let with = format!("(?<part{group}>/");
        let without = format!("/(?<part{group}>");
        if !regex.contains(&with) || regex.ends_with(")?") {
            return Err(unclear());
        }
        regex = regex.replacen(&with, &without, 1);
        path = format!("/{{part{group}}}{rest}");
    }
    if !path.starts_with('/') {
        return Err(unclear());
    }

    // Check that the expression lies entirely inside, or entirely outside, the router's prefix.
    let start = literal_start(&regex).0;
    let taken = text_prefix(alternative.get("path")).ok_or_else(unclear)?;
    if !start.starts_with(&taken) && taken != "/" {
        let is_disjoint = expression.starts_with('^') && !taken.starts_with(&start);
        return if is_disjoint {
            Ok(vec![(alternative, RewrittenPath::AsReceived)])
        } else {
            Err(unclear())
        };
    }

    // Split the alternative into the paths that are rewritten, and all others.
    let condition = json!({ "regex": regex });
    let mut changed = alternative.clone();
    changed.insert("path".to_owned(), condition.clone());
    let others = without(alternative, json!({ "path": condition }));
    Ok(vec![(changed, RewrittenPath::Template(path)), (others, RewrittenPath::AsReceived)])
}

/// Adds `condition` to the `not` of an alternative.
pub(crate) fn without(mut alternative: Alternative, condition: Value) -> Alternative {
    let list = alternative.entry("not").or_insert_with(|| json!([]));
    if let Some(list) = list.as_array_mut() {
        list.push(condition);
    }
    alternative
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(path: Value, edits: &[PathEdit]) -> Value {
        let alternative = match path {
            Value::Null => Alternative::new(),
            path => Alternative::from_iter([("path".to_owned(), path)]),
        };
        match variants(&[alternative], edits) {
            Ok(found) => found.iter().map(|(any, rewrite)| json!([any, rewrite])).collect(),
            Err(why) => json!(why),
        }
    }

    #[test]
    fn path_middlewares_combine_into_single_rewrite() {
        let strip =
            |prefix: &str| PathEdit::Move { prefixes: vec![prefix.to_owned()], to: String::new() };
        let api = || starts_with("/api");
        let one = json!([{ "path": { "prefix": "/api" } }]);
        let within = json!([[{ "path": { "regex": "/api(?<rest>[^/].*)" } }], { "pathTemplate": "/{rest}" }]);
        let below =
            json!([{ "path": { "prefix": "/api" }, "not": [{ "path": { "exact": "/api" } }] }]);
        let add = PathEdit::Add("/v2".to_owned());
        let item = "/api/(?<part1>[0-9]+)/(?<part2>.*)";

        for (path, edits, expected) in [
            (api(), vec![strip("/api")], json!([within, [one, { "prefix": "/" }]])),
            (
                starts_with("/api/"),
                vec![strip("/api"), add.clone()],
                json!([[below, { "prefix": "/v2" }]]),
            ),
            (api(), vec![add], json!([[[{ "path": api() }], { "pathTemplate": "/v2{path}" }]])),
            (
                json!({ "exact": "/api/v1" }),
                vec![strip("/api")],
                json!([[[{ "path": { "exact": "/api/v1" } }], { "path": "/v1" }]]),
            ),
            (
                Value::Null,
                vec![strip("/api")],
                json!([within, [one, { "prefix": "/" }], [[{}], null]]),
            ),
            (
                starts_with("/x"),
                vec![strip("/api")],
                json!([[[{ "path": starts_with("/x") }], null]]),
            ),
            (
                api(),
                vec![PathEdit::of_expression("^/api/(.*)", "/v3/$1")],
                json!([
                    [below, { "prefix": "/v3" }],
                    [[{ "path": api(), "not": [{ "path": starts_with("/api/") }] }], null],
                ]),
            ),
            (
                api(),
                vec![PathEdit::of_expression("^/api/([0-9]+)/(.*)$", "/item/${2}/$1")],
                json!([
                    [[{ "path": { "regex": item } }], { "pathTemplate": "/item/{part2}/{part1}" }],
                    [[{ "path": api(), "not": [{ "path": { "regex": item } }] }], null],
                ]),
            ),
        ] {
            assert_eq!(shown(path, &edits), expected, "{edits:?}");
        }
    }
}
