//! Middlewares as filters and limits of a rule.

use serde_json::json;

use super::configuration::{Configuration, plain};
use super::paths::PathEdit;
use super::redirects::UrlRedirect;
use super::routers::Route;
use super::services::{duration, rest};
use super::{clients, headers};
use crate::import::fields::Fields;
use crate::import::missing::{Missing, Note};

/// Adds what a middleware does to a route.
pub(super) fn apply(name: &str, configuration: &Configuration, route: &mut Route, depth: usize) {
    let name = plain(name);
    let Some(part) = configuration.middlewares.get(&name).filter(|_| depth < DEPTH) else {
        let instead = "import its file together with this one";
        let what = format!("middleware {name}: it is not here, and may protect the router");
        return route.draft.note(Note::closing(what, instead));
    };
    for (kind, settings) in Fields::of(part.settings.clone()).switched_on() {
        let mut settings = Fields::of(settings);
        let place = format!("middleware {name}, {kind}");
        if kind.eq_ignore_ascii_case("chain") {
            for next in settings.texts("middlewares") {
                apply(&next, configuration, route, depth + 1);
            }
            continue;
        }
        if let Some(missing) = missing(&kind) {
            route.draft.note(missing.note(&place));
            continue;
        }
        one(&kind.to_ascii_lowercase(), settings, &place, route);
    }
}

/// Middlewares for which rules have nothing.
fn missing(kind: &str) -> Option<Missing> {
    Some(match &*kind.to_ascii_lowercase() {
        "digestauth" => Missing::Digest,
        "passtlsclientcert" => Missing::ClientCertificate,
        "errors" => Missing::ErrorService,
        "plugin" => Missing::Plugin,
        "grpcweb" => Missing::GrpcWeb,
        _ => return None,
    })
}

/// A middleware that rules have, by its name in lower case.
fn one(kind: &str, mut settings: Fields, place: &str, route: &mut Route) {
    match kind {
        "addprefix" => route.edits.extend(settings.text("prefix").map(PathEdit::Add)),
        "stripprefix" => {
            let prefixes = settings.texts("prefixes");
            route.edits.push(PathEdit::Move { prefixes, to: String::new() });
            settings.ignore(&["forceSlash"]);
        }
        "replacepath" => route.edits.extend(settings.text("path").map(PathEdit::Replace)),
        "replacepathregex" => {
            let (regex, replacement) = (settings.text("regex"), settings.text("replacement"));
            let pair = regex.zip(replacement);
            route.edits.extend(pair.map(|(regex, new)| PathEdit::of_expression(&regex, &new)));
        }
        "redirectscheme" => {
            let status = if settings.flag("permanent") { 308 } else { 307 };
            let mut redirect = json!({ "status": status });
            if let Some(scheme) = settings.text("scheme") {
                redirect["scheme"] = json!(scheme.to_ascii_lowercase());
            }
            if let Some(port) = settings.number("port").filter(|port| *port != 443 && *port != 80) {
                redirect["port"] = json!(port);
            }
            route.draft.filters.add("redirect", redirect);
        }
        "redirectregex" => match UrlRedirect::read(&mut settings) {
            Ok(redirect) => route.redirects.push(redirect),
            Err(why) => {
                let instead =
                    "write a rule with redirect: docs/guides/recipes.md#moving-a-part-of-the-path";
                route.draft.note(Note::new(format!("{place}: {why}"), instead));
            }
        },
        "headers" => return headers::apply(settings, place, route),
        "ratelimit" => return clients::rate_limit(settings, place, route),
        "basicauth" => return clients::basic_auth(settings, place, route),
        "forwardauth" => return clients::forward_auth(settings, place, route),
        "compress" => return clients::compression(settings, place, route),
        "ipallowlist" | "ipwhitelist" => allow(&mut settings, place, route),
        "inflightreq" => in_flight(&mut settings, place, route),
        "buffering" => buffering(&mut settings, route),
        "retry" => {
            let attempts = settings.number("attempts").unwrap_or(1).clamp(1, 10);
            route.draft.set_in("retry", "attempts", json!(attempts));
            if let Some(time) = settings.text("timeout") {
                route.draft.set_in("timeouts", "perTry", json!(duration(&time)));
            }
            // A pause between attempts belongs to every retry.
            settings.ignore(&["initialInterval"]);
        }
        // Failing targets are always ejected, and content types are never guessed.
        "circuitbreaker" | "contenttype" => return,
        "stripprefixregex" => {
            let what = format!("{place}: rules remove prefixes by their names");
            let instead = "path.regex with a named group, and rewrite.pathTemplate";
            route.draft.note(Note::new(what, instead));
            return;
        }
        _ => {
            let what = format!("{place}: rules have no such filter, and it may protect the router");
            let instead = "docs/guides/migrating.md#terms-of-other-proxies has what comes closest";
            route.draft.note(Note::closing(what, instead));
            return;
        }
    }
    rest(settings, place, route);
}

fn allow(settings: &mut Fields, place: &str, route: &mut Route) {
    let networks = settings.texts("sourceRange");
    let mut access = json!({ "allow": [{ "clientAddress": networks }] });
    if let Some(status) = settings.number("rejectStatusCode") {
        access["status"] = json!(status);
    }
    if networks.is_empty() {
        let what = format!("{place}: it lists no network");
        return route.draft.note(Note::closing(what, "filters: [{ access: { allow: … } }]"));
    }
    route.draft.filters.add("access", access);
    if settings.section("ipStrategy").is_some_and(|strategy| !strategy.is_empty()) {
        let what = format!("{place}, ipStrategy: nodes find the client's address themselves");
        route.draft.note(Note::new(what, "start nodes with --trusted-proxies"));
    }
}

fn in_flight(settings: &mut Fields, place: &str, route: &mut Route) {
    let by_client = settings.section("sourceCriterion").is_some_and(|mut criterion| {
        !criterion.flag("requestHost") && !criterion.rest().is_empty()
    });
    let amount = settings.number("amount");
    match amount {
        _ if by_client => route.draft.note(Missing::ClientShare.note(place)),
        Some(amount) => route.draft.set_in("limits", "maxInFlight", json!(amount)),
        None => {}
    }
}

fn buffering(settings: &mut Fields, route: &mut Route) {
    let size = |bytes: u64| json!(format!("{bytes}B"));
    if let Some(bytes) = settings.number("maxRequestBodyBytes").filter(|bytes| *bytes > 0) {
        route.draft.set_in("limits", "maxRequestBody", size(bytes));
    }
    for (key, field) in [("memRequestBodyBytes", "request"), ("memResponseBodyBytes", "response")] {
        if let Some(bytes) = settings.number(key).filter(|bytes| *bytes > 0) {
            route.draft.set_in("buffering", field, size(bytes));
        }
    }
}

/// Chains within each other.
const DEPTH: usize = 8;
