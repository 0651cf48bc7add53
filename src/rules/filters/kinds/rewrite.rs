//! `rewrite`: changes the path or `Host` that the target receives.

use std::sync::Arc;

use http::Uri;
use tradewind_matching::path_prefix;
use tradewind_model::rule::{Filter, PathRewrite, Rewrite};

use super::url_templates;
use crate::filters::active::Activation;
use crate::filters::{
    AllowedIn, FilterEffect, FilterKind, Inheritance, KeptBySync, ReadContext, RuleMatch,
    WithPassthrough,
};
use crate::syntax::problems::{Findings, ProblemCode};
use crate::syntax::section::Section;
use crate::syntax::text;

pub(crate) const KIND: FilterKind = FilterKind {
    name: "rewrite",
    effect: FilterEffect::Modifies,
    inheritance: Inheritance::MostSpecific,
    allowed_in: AllowedIn::RulesWithTargets,
    with_passthrough: WithPassthrough::Refused,
    in_annotation: true,
    kept_by_sync: KeptBySync::Nowhere,
    repeats: false,
    read,
    activate,
    describe,
};

fn read(
    settings: &mut Section<'_>,
    reading: &mut ReadContext<'_>,
    findings: &mut Findings,
) -> Option<Filter> {
    settings.require_any(findings);
    check_url_conflicts(settings, reading.matching, findings);

    let templates = url_templates::read(settings, reading.matching, findings);
    let host = settings.read("host", url_templates::fixed_host, findings);
    let whole = settings.read("path", text::path, findings).map(PathRewrite::Whole);
    let prefix = settings.read("prefix", text::prefix, findings).map(PathRewrite::Prefix);

    let map_paths = settings.flag("mapPaths", findings).unwrap_or_default();
    if map_paths && !settings.has("prefix") {
        let detail = "requires `prefix` to be set";
        findings.note(&settings.pointer_to("mapPaths"), ProblemCode::Conflict, detail);
    }

    Some(Filter::Rewrite(Rewrite { host, path: whole.or(prefix), map_paths, templates }))
}

fn activate(filter: &Filter, activation: &mut Activation<'_>) {
    if let Filter::Rewrite(rewrite) = filter {
        activation.rewrite(Arc::new(rewrite.clone()));
        activation.vary_by_templates(filter);
    }
}

fn describe(filter: &Filter) -> Option<String> {
    matches!(filter, Filter::Rewrite(_)).then(|| "rewrites the URL".to_owned())
}

/// Refuses more than one setting for the path or for the host. Also refuses `prefix` unless every
/// alternative of the rule matches a path prefix.
pub(crate) fn check_url_conflicts(
    section: &Section<'_>,
    matching: &RuleMatch,
    findings: &mut Findings,
) {
    for keys in [&["path", "prefix", "pathTemplate"][..], &["host", "hostTemplate"]] {
        let given: Vec<&str> = keys.iter().copied().filter(|key| section.has(key)).collect();
        if given.len() > 1 {
            let detail = format!("only one of {} may be set", given.join(", "));
            findings.note(&section.at, ProblemCode::Conflict, detail);
        }
    }

    if section.has("prefix") && !matching.only_prefixes {
        let detail = "requires a path prefix in every alternative of `match`";
        findings.note(&section.pointer_to("prefix"), ProblemCode::Conflict, detail);
    }
}

/// Returns the rewritten path and query, or `None` if the rewrite leaves the path alone. `taken` is
/// the part of the normalised path that the rule's prefix matched.
pub fn path_for(rewrite: &Rewrite, sent: &Uri, taken: &str) -> Option<String> {
    let mut path = match rewrite.path.as_ref()? {
        PathRewrite::Whole(whole) => whole.clone(),
        // `OPTIONS *` has no prefix to replace.
        PathRewrite::Prefix(_) if sent.path() == "*" => "*".to_string(),
        PathRewrite::Prefix(new) => path_prefix::replace(sent.path(), taken, new),
    };

    if path.contains('?') {
        // A path from a template may have its own query, which replaces that of the request.
        path.truncate(path.trim_end_matches('?').len());
    } else if let Some(query) = sent.query() {
        path.push('?');
        path.push_str(query);
    }
    Some(path)
}

/// Whether the rewrite sets the Host for the target.
pub fn changes_host(rewrite: &Rewrite) -> bool {
    rewrite.host.is_some() || rewrite.templates.as_ref().is_some_and(|it| it.host.is_some())
}

/// Whether the rewrite removes the matched prefix from the path. The target then receives the
/// prefix in `X-Forwarded-Prefix`.
pub fn removes_prefix(rewrite: &Rewrite) -> bool {
    matches!(rewrite.path, Some(PathRewrite::Prefix(_)))
}
