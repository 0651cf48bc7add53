//! The path of an Ingress as conditions of a rule, with the rewrite that belongs to it.

use serde_json::{Map, Value, json};

use super::spec::PathEntry;
use crate::draft::Draft;
use crate::kubernetes::api::ingress::PathKind;
use crate::kubernetes::nginx::Annotations;
use crate::missing::Note;
use crate::sticky::allows_path;
use crate::syntax::expression::{literal, literal_start, template, whole, with_named_groups};

/// Characters that show that a path is meant as a regular expression.
const OPERATORS: [char; 10] = ['(', '[', '{', '*', '+', '?', '|', '^', '$', '\\'];

/// The number of capture groups that a rewrite can refer to. nginx has the variables `$1` to `$9`.
const MAX_GROUPS: usize = 9;

/// Whether this path makes nginx read all paths of its host as regular expressions.
pub(super) fn uses_expressions(entry: &PathEntry, annotations: &Annotations) -> bool {
    annotations.use_regex || rewrite_target(entry, annotations).is_some()
}

/// Sets the path conditions and the rewrite of a draft. Filters that restrict access must be added
/// first, because a protected path gets wider conditions.
pub(super) fn apply(
    entry: &PathEntry,
    annotations: &Annotations,
    host_has_expressions: bool,
    draft: &mut Draft,
) {
    let target = rewrite_target(entry, annotations);
    let is_expression = annotations.use_regex
        || target.is_some_and(|target| target.contains('$'))
        || host_has_expressions && entry.path.contains(OPERATORS);

    let mut groups = 0;
    let conditions = if is_expression && entry.path != "/" {
        let named = with_named_groups(entry.path.trim_start_matches('^'));
        groups = named.matches("(?<part").count();
        vec![regex_condition(&named, draft)]
    } else {
        if !annotations.has_cookie_path {
            limit_cookie(&entry.path, draft);
        }
        plain_conditions(entry, annotations, host_has_expressions, draft)
    };

    let alternative = |condition| Map::from_iter([("path".to_owned(), condition)]);
    draft.alternatives = conditions.into_iter().map(alternative).collect();
    if let Some(target) = target {
        rewrite(target, groups, draft);
    }
}

/// Limits a sticky cookie with a chosen name to the path, as ingress-nginx does. Otherwise the
/// services of one Ingress would overwrite each other's cookie.
fn limit_cookie(path: &str, draft: &mut Draft) {
    let path = path.trim_end_matches('/');
    let sticky = draft.data.get_mut("balance").and_then(|balance| balance.get_mut("sticky"));
    if let Some(sticky) = sticky
        && sticky["cookie"].as_str().is_some_and(|name| allows_path(Some(name), path))
    {
        sticky["path"] = json!(path);
    }
}

/// Returns the `rewrite-target`, unless it equals the path: ingress-nginx does not rewrite in that
/// case.
fn rewrite_target<'a>(entry: &PathEntry, annotations: &'a Annotations) -> Option<&'a str> {
    annotations.rewrite_target.as_deref().filter(|target| *target != entry.path)
}

/// Builds the condition for a path that is a regular expression. nginx matches from the start of
/// the path, ignores case, and accepts any suffix.
fn regex_condition(named: &str, draft: &mut Draft) -> Value {
    if regex_syntax::ast::parse::Parser::new().parse(named).is_ok() {
        return json!({ "regex": whole(&format!("(?i)^{named}")) });
    }

    let what = "path: the regular expression uses unsupported syntax, such as look-around";
    draft.note(Note::closing(
        what,
        "rewrite the path condition using `not`; see docs/reference/rules.md#match",
    ));
    json!({ "regex": format!("(?i){}.*", literal(&literal_start(named).0)) })
}

/// Builds the conditions for a path that is not a regular expression, as the Ingress API defines
/// them. A protected path also matches the additional requests that nginx would route to it, so
/// that no public rule receives them.
fn plain_conditions(
    entry: &PathEntry,
    annotations: &Annotations,
    host_has_expressions: bool,
    draft: &mut Draft,
) -> Vec<Value> {
    let is_specific = entry.kind == PathKind::ImplementationSpecific;
    let mut path = entry.path.as_str();
    // Drop a trailing `*`, because cloud load balancers write a prefix as `/api/*`.
    if is_specific && !annotations.is_for_nginx {
        path = path.trim_suffix('*');
        if path.contains(OPERATORS) {
            let what = "path: the meaning of this pattern depends on the ingress controller";
            draft.note(Note::closing(what, "express the pattern with path.regex"));
            let start = path.split(OPERATORS).next().unwrap_or_default();
            return vec![json!({ "regex": format!("{}.*", literal(start)) })];
        }
    }

    let key = if entry.kind == PathKind::Exact { "exact" } else { "prefix" };
    let mut conditions = vec![json!({ key: path })];

    let is_protected = draft.is_protected();
    if path != "/" && is_protected && host_has_expressions {
        conditions.push(json!({ "regex": format!("(?i){}.*", literal(path)) }));
    } else if is_specific && !path.ends_with('/') && (is_protected || annotations.is_for_nginx) {
        // nginx treats such a path as a string prefix, which can end inside a segment.
        conditions.push(json!({ "regex": format!("{}.*", literal(path)) }));
    }
    conditions
}

/// Adds `rewrite-target`, which replaces the whole path. nginx redirects if it is a URL.
fn rewrite(target: &str, groups: usize, draft: &mut Draft) {
    // Split off the scheme and host if the target is a URL.
    let url = target.split_once("://").filter(|(scheme, _)| matches!(*scheme, "http" | "https"));
    let (host, path) = match url {
        Some((_, rest)) => rest.split_at(rest.find(['/', '$']).unwrap_or(rest.len())),
        None => ("", target),
    };

    let Some(mut pattern) = template(path) else {
        let what = format!("rewrite-target {target}: nginx variables are not supported");
        let instead = "use rewrite.pathTemplate; see docs/reference/filters.md#templates";
        return draft.note(Note::closing(what, instead));
    };

    // A reference to a capture group that the path does not have expands to nothing.
    for missing in groups + 1..=MAX_GROUPS {
        pattern = pattern.replace(&format!("{{part{missing}}}"), "");
    }

    // Write a redirect for a URL, and a rewrite for a path.
    let mut settings = match pattern.as_str() {
        "" => json!({ "path": "/" }),
        fixed if !fixed.contains(['{', '}', '?']) => json!({ "path": fixed }),
        _ => json!({ "pathTemplate": pattern }),
    };
    match url {
        Some((scheme, _)) => {
            settings["scheme"] = json!(scheme);
            settings["host"] = json!(host);
            settings["status"] = json!(302);
            draft.set("redirect", settings);
        }
        None => draft.filters.add("rewrite", settings),
    }
}
