//! A router with its service and its middlewares as one rule, or several where paths change
//! differently.

use serde_json::{Value, json};

use super::conditions::{Conditions, conditions};
use super::configuration::{Configuration, Part, plain};
use super::paths::{PathEdit, variants};
use super::precedence::{Ranked, differences};
use super::redirects::{UrlRedirect, exclude};
use super::{middlewares, services};
use crate::import::draft::Draft;
use crate::import::fields::Fields;
use crate::import::missing::Note;
use crate::import::translation::Translation;

/// A rule as middlewares and services add to it.
#[derive(Debug, Default)]
pub(super) struct Route {
    pub(super) draft: Draft,
    pub(super) edits: Vec<PathEdit>,
    pub(super) redirects: Vec<UrlRedirect>,
    /// `host` or `hostTemplate` of `rewrite`.
    host: Option<(&'static str, String)>,
}

impl Route {
    pub(super) fn rewrite_host(&mut self, key: &'static str, host: &str) {
        self.host = Some((key, host.to_owned()));
    }
}

/// Adds the rules of all routers.
pub(crate) fn translate(configuration: &Configuration, all: &mut Translation) {
    let mut routers = Vec::new();
    for (name, part) in &configuration.routers {
        let source = format!("router {name} of {}", part.source);
        let settings = Fields::of(part.settings.clone());
        match router(name, &source, settings, configuration, all) {
            Ok(router) => routers.push(router),
            Err(why) => {
                let instead = "write this rule by hand: docs/reference/rules.md#match";
                all.note(&source, Note::new(format!("rule: {why}"), instead));
            }
        }
    }
    compare(&routers, all);
    used_by_nobody(configuration, all);
}

fn router(
    name: &str,
    source: &str,
    mut settings: Fields,
    configuration: &Configuration,
    all: &mut Translation,
) -> Result<Ranked, String> {
    let rule = settings.text("rule").ok_or("it is missing")?;
    let mut groups = conditions(&rule)?;
    let mut route = Route::default();
    route.draft.name = name.to_owned();
    route.draft.source = source.to_owned();
    for middleware in settings.texts("middlewares") {
        middlewares::apply(&middleware, configuration, &mut route, 0);
    }
    let service = settings.text("service").unwrap_or_default();
    match &*service {
        "" => return Err("the router names no service".to_owned()),
        internal if internal.ends_with("@internal") => answer_of_proxy(internal, &mut route)?,
        name => services::answer(name, configuration, &mut route),
    }
    let tls = settings.section("tls");
    let has_tls = tls.is_some();
    if let Some(mut tls) = tls {
        for alternative in groups.iter_mut().flat_map(|group| &mut group.alternatives) {
            alternative.insert("scheme".to_owned(), json!("https"));
        }
        certificates(&mut tls, &groups, &mut route.draft);
    }
    entry_points(&settings.texts("entryPoints"), &mut route.draft);
    let priority = settings.number("priority").filter(|priority| *priority > 0);
    let ranked = Ranked {
        name: name.to_owned(),
        source: source.to_owned(),
        priority: priority.unwrap_or(rule.len() as u64),
        has_tls,
        conditions: groups.clone(),
    };
    settings.ignore(&["ruleSyntax", "observability"]);
    services::rest(settings, "router", &mut route);
    finish(route, groups, all);
    Ok(ranked)
}

/// Says where another rule takes a request than the router that Traefik would have asked.
fn compare(routers: &[Ranked], all: &mut Translation) {
    for (first, later) in differences(routers) {
        let what = format!(
            "priority: requests that match the router {}, too, go there in Traefik, and come here now",
            first.name
        );
        let instead =
            "add its conditions to this rule in `not`; tradewind explain URL names the rule";
        let drafts = all.drafts.iter_mut().filter(|draft| draft.source == later.source);
        drafts.for_each(|draft| draft.note(Note::new(&what, instead)));
    }
}

/// Makes the rules: one for each redirect, and one for each way in which the path changes.
fn finish(mut route: Route, groups: Vec<Conditions>, all: &mut Translation) {
    let mut drafts = Vec::new();
    for mut group in groups {
        for redirect in &route.redirects {
            match redirect.rule(&group) {
                Ok((conditions, condition)) => {
                    exclude(&mut group, &conditions, &condition);
                    let mut draft = Draft { notes: Vec::new(), ..route.draft.clone() };
                    draft.data.clear();
                    draft.set("redirect", redirect.settings().clone());
                    (draft.hosts, draft.alternatives) = (conditions.hosts, conditions.alternatives);
                    drafts.push((true, draft));
                }
                Err(why) => {
                    let instead = "write a rule with redirect: docs/reference/rules.md#redirect";
                    route.draft.note(Note::new(format!("redirectRegex: {why}"), instead));
                }
            }
        }
        let variants = variants(&group.alternatives, &route.edits).unwrap_or_else(|why| {
            route.draft.note(Note::new(
                format!("path for the target: {why}"),
                "docs/reference/filters.md#rewrite",
            ));
            vec![(group.alternatives.clone(), None)]
        });
        for (alternatives, rewrite) in variants {
            let mut draft = route.draft.clone();
            (draft.hosts, draft.alternatives) = (group.hosts.clone(), alternatives);
            let mut rewrite = rewrite.unwrap_or_else(|| json!({}));
            if let Some((key, host)) = &route.host {
                rewrite[key] = json!(host);
            }
            if rewrite != json!({}) {
                draft.filters.add("rewrite", rewrite);
            }
            drafts.push((false, draft));
        }
    }
    // The last ones are the most general: the plain id is theirs.
    let rules = drafts.iter().filter(|(is_redirect, _)| !is_redirect).count();
    let (mut redirect, mut rule) = (0, 0);
    for (is_redirect, mut draft) in drafts {
        let number = if is_redirect { &mut redirect } else { &mut rule };
        *number += 1;
        draft.name.push_str(&match (is_redirect, *number) {
            (true, 1) => "-redirect".to_owned(),
            (true, number) => format!("-redirect-{number}"),
            (false, number) if number == rules => String::new(),
            (false, number) => format!("-{number}"),
        });
        all.drafts.push(draft);
    }
}

/// Services of Traefik itself.
fn answer_of_proxy(service: &str, route: &mut Route) -> Result<(), String> {
    let redirect = route.draft.filters.0.iter().position(|one| one.contains_key("redirect"));
    if let Some(index) = redirect {
        let redirect = route.draft.filters.0.remove(index);
        route.draft.set("redirect", redirect["redirect"].clone());
        return Ok(());
    }
    if !route.redirects.is_empty() {
        route.draft.set("respond", json!({ "status": 404 }));
        return Ok(());
    }
    Err(format!(
        "{service} is a part of Traefik; the dashboard of Tradewind is at the orchestrator's HTTP port"
    ))
}

fn certificates(tls: &mut Fields, groups: &[Conditions], draft: &mut Draft) {
    if tls.text("certResolver").is_some() {
        let names =
            groups.iter().flat_map(|group| &group.hosts).cloned().collect::<Vec<_>>().join(" ");
        let instead = format!("tradewind certificate add {names}");
        draft.note(Note::new("tls.certResolver: the orchestrator orders certificates", instead));
    }
    if tls.text("options").is_some_and(|options| plain(&options) != "default") {
        let what = "tls.options: nodes have the same TLS settings for all rules";
        draft.note(Note::closing(
            what,
            "see the flags of `tradewind node`; access has conditions for clients",
        ));
    }
}

/// Entry points of other names are ports of their own, often ones that are not open to everybody.
fn entry_points(names: &[String], draft: &mut Draft) {
    let usual = |name: &str| {
        let name = name.to_ascii_lowercase();
        name.contains("web") || name.contains("http") || name == "https" || name == "default"
    };
    if names.is_empty() || names.iter().any(|name| usual(name)) {
        return;
    }
    let what = format!("entryPoints {}: rules apply at every port of a node", names.join(", "));
    let instead = "give nodes with this port a label, and the rule nodes: { labels: … }, or access";
    draft.note(Note::closing(what, instead));
}

fn used_by_nobody(configuration: &Configuration, all: &mut Translation) {
    if !configuration.routers.is_empty() {
        return;
    }
    let parts = configuration.services.values().chain(configuration.middlewares.values());
    for Part { source, .. } in parts {
        let what = "there are services or middlewares, and no router that uses them";
        all.note(source, Note::new(what, "import the file with the routers, too"));
    }
}

/// A section that sites can have, from a middleware of an entry point.
pub(super) fn site(
    name: &str,
    source: &str,
    middlewares: &[String],
    configuration: &Configuration,
) -> Draft {
    let mut route = Route::default();
    for middleware in middlewares {
        middlewares::apply(middleware, configuration, &mut route, 0);
    }
    if !route.edits.is_empty() || !route.redirects.is_empty() || route.host.is_some() {
        let what = "middlewares of an entry point that change the URL: a site cannot";
        route.draft.note(Note::new(what, "write rewrite or redirect into the rules"));
    }
    route.draft.set("site", Value::Object(Default::default()));
    Draft { name: name.to_owned(), source: source.to_owned(), ..route.draft }
}
