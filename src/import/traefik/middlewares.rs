//! Translates middlewares into the filters and limits of a rule.

use serde_json::json;

use super::configuration::Configuration;
use super::durations::duration;
use super::paths::PathEdit;
use super::redirects::UrlRedirect;
use super::rules::RouteBuilder;
use super::settings::TraefikSettings;
use super::{clients, headers};
use crate::missing::{Missing, Note};

/// Applies the middleware `name` to a route. A name without `@provider` is resolved in `provider`.
pub(super) fn apply(
    name: &str,
    provider: &str,
    configuration: &Configuration,
    route: &mut RouteBuilder,
    depth: usize,
) {
    if route.always_redirects() || !route.may_follow(depth) {
        return;
    }

    // Look up the middleware and its kind.
    let part = match configuration.middlewares.find("middleware", name, provider) {
        Ok(part) => part,
        Err(note) => return route.draft.note(note),
    };

    let kinds = TraefikSettings::of(part.settings.clone()).switched_on();
    let Ok([(kind, settings)]) = <[_; 1]>::try_from(kinds) else {
        let what = format!("middleware {name} must have exactly one type");
        return route.draft.note(Note::closing(what, "define a separate middleware for each type"));
    };

    // Apply each member of a chain, or else the middleware itself.
    let mut settings = TraefikSettings::of(settings);
    let location = format!("middleware {name}, {kind}");
    if kind.eq_ignore_ascii_case("chain") {
        for next in settings.texts("middlewares") {
            apply(&next, &part.provider, configuration, route, depth + 1);
        }
        return route.close_for_unknown(settings, &location);
    }

    match missing(&kind) {
        Some(missing) => route.draft.note(missing.note(&location)),
        None => apply_kind(&kind.to_ascii_lowercase(), settings, &location, route),
    }
}

/// Returns the feature that rules lack for this kind of middleware, if any.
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

/// Applies a single middleware. `kind` must be in lower case.
fn apply_kind(kind: &str, mut settings: TraefikSettings, location: &str, route: &mut RouteBuilder) {
    match kind {
        "addprefix" | "stripprefix" | "replacepath" | "replacepathregex" => {
            match path_edit(kind, &mut settings) {
                Some(edit) => route.edits.push(edit),
                None => route.draft.note(incomplete(location)),
            }
        }
        "redirectscheme" => redirect_scheme(&mut settings, location, route),
        "redirectregex" => redirect_regex(&mut settings, location, route),

        "headers" => return headers::apply(settings, location, route),
        "ratelimit" => return clients::rate_limit(settings, location, route),
        "basicauth" => return clients::basic_auth(settings, location, route),
        "forwardauth" => return clients::forward_auth(settings, location, route),
        "compress" => return clients::compression(settings, location, route),
        "ipallowlist" | "ipwhitelist" => allow(&mut settings, location, route),
        "inflightreq" => in_flight(&mut settings, location, route),
        "buffering" => buffering(&mut settings, location, route),
        "retry" => retry(&mut settings, location, route),

        // These need no filter. Nodes always eject failing targets, and never guess content types.
        "circuitbreaker" | "contenttype" => return,
        "stripprefixregex" => {
            let what = format!("{location}: only literal prefixes can be stripped");
            let instead = "use path.regex with a named group, together with rewrite.pathTemplate";
            route.draft.note(Note::closing(what, instead));
            return;
        }
        _ => {
            let what = format!(
                "{location}: this middleware is not supported and may restrict access to the router"
            );
            let instead =
                "see docs/guides/migrating.md#terms-of-other-proxies for the closest equivalent";
            route.draft.note(Note::closing(what, instead));
            return;
        }
    }

    route.close_for_unknown(settings, location);
}

fn incomplete(location: &str) -> Note {
    Note::closing(
        format!("{location}: a required setting is missing"),
        "add the missing setting and import again",
    )
}

fn path_edit(kind: &str, settings: &mut TraefikSettings) -> Option<PathEdit> {
    match kind {
        "addprefix" => settings.text("prefix").map(PathEdit::Add),
        "replacepath" => settings.text("path").map(PathEdit::Replace),
        "stripprefix" => {
            settings.ignore(&["forceSlash"]);
            Some(PathEdit::Move { prefixes: settings.texts("prefixes"), to: String::new() })
        }
        _ => {
            let replacement = settings.text("replacement").unwrap_or_default();
            Some(PathEdit::of_expression(&settings.text("regex")?, &replacement))
        }
    }
}

fn redirect_scheme(settings: &mut TraefikSettings, location: &str, route: &mut RouteBuilder) {
    let status = if settings.flag("permanent") { 308 } else { 307 };
    let port = settings.number("port").filter(|port| *port != 443 && *port != 80);
    let Some(scheme) = settings.text("scheme").map(|scheme| scheme.to_ascii_lowercase()) else {
        return route.draft.note(incomplete(location));
    };

    let mut redirect = json!({ "scheme": scheme, "status": status });
    if let Some(port) = port {
        redirect["port"] = json!(port);
    }

    if route.scheme.is_some_and(|own| own.name() != scheme) {
        route.draft.set("redirect", redirect);
    } else {
        route.draft.filters.add("redirect", redirect);
    }
}

fn redirect_regex(settings: &mut TraefikSettings, location: &str, route: &mut RouteBuilder) {
    match UrlRedirect::read(settings) {
        Ok(redirect) => match redirect.as_filter() {
            Some(when) => {
                route.draft.filters.add_when("redirect", redirect.settings().clone(), when);
            }
            None => route.redirects.push(redirect),
        },
        Err(why) => {
            let instead =
                "add a redirect rule; see docs/guides/recipes.md#moving-a-part-of-the-path";
            route.draft.note(Note::closing(format!("{location}: {why}"), instead));
        }
    }
}

fn allow(settings: &mut TraefikSettings, location: &str, route: &mut RouteBuilder) {
    let networks = settings.texts("sourceRange");
    let mut access = json!({ "allow": [{ "clientAddress": networks }] });
    if let Some(status) = settings.number("rejectStatusCode") {
        access["status"] = json!(status);
    }

    if networks.is_empty() {
        let what = format!("{location}: no networks are listed");
        return route.draft.note(Note::closing(
            what,
            "list the networks with `filters: [{ access: { allow: … } }]`",
        ));
    }
    route.draft.filters.add("access", access);

    // Close the route if Traefik took the client's address from a header. Nodes might check the
    // address of the proxy in front instead, which may itself be in an allowed network.
    if let Some(note) = clients::ip_strategy(settings, location, route) {
        let instead =
            "start nodes with --trusted-proxies, and use the `access` filter with clientAddress";
        route.draft.note(Note::closing(note.what, instead));
    }
}

fn in_flight(settings: &mut TraefikSettings, location: &str, route: &mut RouteBuilder) {
    let mut by_client = false;
    if let Some(mut criterion) = settings.section("sourceCriterion") {
        by_client = criterion.is_set("requestHeaderName");
        by_client |= criterion.section("ipStrategy").is_some();
        criterion.ignore(&["requestHost"]);
        route.close_for_unknown(criterion, location);
    }

    let amount = settings.number("amount");
    match amount {
        _ if by_client => route.draft.note(Missing::ClientShare.note(location)),
        Some(amount) => route.draft.set_in("limits", "maxInFlight", json!(amount)),
        None => {}
    }
}

fn buffering(settings: &mut TraefikSettings, location: &str, route: &mut RouteBuilder) {
    let size = |bytes: u64| json!(format!("{bytes}B"));
    if let Some(bytes) = settings.number("maxRequestBodyBytes").filter(|bytes| *bytes > 0) {
        route.draft.set_in("limits", "maxRequestBody", size(bytes));
    }
    for (key, field) in [("memRequestBodyBytes", "request"), ("memResponseBodyBytes", "response")] {
        if let Some(bytes) = settings.number(key).filter(|bytes| *bytes > 0) {
            route.draft.set_in("buffering", field, size(bytes));
        }
    }

    let others = [
        "maxResponseBodyBytes",
        "retryExpression",
        "disableRequestBuffer",
        "disableResponseBuffer",
    ];
    route.note_untranslated(settings, &others, location);
}

fn retry(settings: &mut TraefikSettings, location: &str, route: &mut RouteBuilder) {
    let attempts = settings.number("attempts").unwrap_or(1).clamp(1, 10);
    route.draft.set_in("retry", "attempts", json!(attempts));
    if let Some(time) = settings.text("timeout") {
        route.draft.set_in("timeouts", "perTry", json!(duration(&time)));
    }

    // Nodes choose the pause between attempts themselves.
    settings.ignore(&["initialInterval"]);
    route.note_untranslated(settings, &RETRY_CONDITIONS, location);
}

/// The settings of `retry` that choose which requests are retried.
const RETRY_CONDITIONS: [&str; 4] =
    ["maxRequestBodyBytes", "status", "disableRetryOnNetworkError", "retryNonIdempotentMethod"];
