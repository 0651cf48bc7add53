//! Middlewares that limit clients, or ask who they are, as filters.

use serde_json::{Value, json};

use super::routers::Route;
use super::services::{duration, rest, split_url};
use crate::filters::kinds::passwords;
use crate::import::fields::Fields;
use crate::import::missing::{Missing, Note};
use crate::schema::quantity::parse_duration;

/// `rateLimit`: so many requests per `period`, of each client.
pub(super) fn rate_limit(mut settings: Fields, place: &str, route: &mut Route) {
    let average = settings.number("average").unwrap_or(0);
    let period = settings.text("period").and_then(|text| parse_duration(&duration(&text)).ok());
    let period = period.map_or(1.0, |period| period.as_secs_f64());
    let burst = settings.number("burst").unwrap_or(1).clamp(1, MOST);
    // Zero is no limit.
    if average > 0 && period > 0.0 {
        let mut limit = json!({ "rate": rate(average, period), "burst": burst });
        if let Some(key) =
            settings.section("sourceCriterion").and_then(|key| client(key, place, route))
        {
            limit["key"] = key;
        }
        if settings.section("redis").is_some() {
            limit["scope"] = json!("fleet");
        }
        route.draft.filters.add("rateLimit", limit);
    }
    rest(settings, place, route);
}

/// In the largest unit that keeps the number whole.
fn rate(average: u64, period: f64) -> String {
    let units = [("s", 1.0), ("min", 60.0), ("h", 3600.0)];
    let counts = units.map(|(unit, length)| (average as f64 * length / period, unit));
    let exact = counts.iter().find(|(count, _)| *count >= 1.0 && count.fract() == 0.0);
    let (count, unit) = exact.unwrap_or(&counts[2]);
    format!("{}/{unit}", (count.round() as u64).clamp(1, MOST))
}

/// What counts as one client, unless it is the address.
fn client(mut criterion: Fields, place: &str, route: &mut Route) -> Option<Value> {
    let header = criterion.text("requestHeaderName").map(|name| json!({ "header": name }));
    let host = criterion.flag("requestHost").then(|| json!({ "template": "{host}" }));
    if criterion.section("ipStrategy").is_some_and(|strategy| !strategy.is_empty()) {
        let what = format!("{place}, ipStrategy: nodes find the client's address themselves");
        route.draft.note(Note::new(what, "start nodes with --trusted-proxies"));
    }
    header.or(host)
}

/// `basicAuth`. Traefik passes `Authorization` on unless told not to.
pub(super) fn basic_auth(mut settings: Fields, place: &str, route: &mut Route) {
    if settings.text("usersFile").is_some() {
        let what = format!("{place}, usersFile: its lines are not here");
        let instead = "filters: [{ basicAuth: { usersFile: … } }], with the file in the directory `logins` of each node";
        return route.draft.note(Note::closing(what, instead));
    }
    let users = settings.texts("users");
    if let Some(flaw) = users.iter().find_map(|line| passwords::read_line(line).err()) {
        let instead = "make a line for the filter basicAuth with: tradewind password NAME";
        return route.draft.note(Note::closing(format!("{place}: {}", flaw.detail), instead));
    }
    if users.is_empty() {
        let instead = "filters: [{ basicAuth: { users: … } }]";
        return route.draft.note(Note::closing(format!("{place}: it has no users"), instead));
    }
    let mut login = json!({ "users": users });
    for (key, field) in [("realm", "realm"), ("headerField", "userHeader")] {
        if let Some(text) = settings.text(key) {
            login[field] = json!(text);
        }
    }
    if !settings.flag("removeHeader") {
        login["forward"] = json!(true);
    }
    route.draft.filters.add("basicAuth", login);
    rest(settings, place, route);
}

/// `forwardAuth`: the auth service becomes a rule of its own, for a host that nobody asks for.
pub(super) fn forward_auth(mut settings: Fields, place: &str, route: &mut Route) {
    let address = settings.text("address").unwrap_or_default();
    let (url, path) = split_url(&address);
    if url.is_empty() {
        return route.draft.note(Missing::LoginService.note(place));
    }
    let mut login = json!({ "rule": url });
    login["path"] = json!(if path.is_empty() { "/" } else { path });
    let copied = settings.texts("authResponseHeaders");
    if !copied.is_empty() {
        login["copyHeaders"] = json!(copied);
    }
    let cookies = settings.texts("addAuthCookiesToResponse");
    if settings.text("addAuthCookiesToResponseRegex").is_some_and(|regex| !regex.is_empty()) {
        let what = format!("{place}, addAuthCookiesToResponseRegex: clients get all cookies");
        route.draft.note(Note::new(what, "list their names in copyCookies of forwardAuth"));
    } else if !cookies.is_empty() {
        login["copyCookies"] = json!(cookies);
    }
    if settings.flag("preserveRequestMethod") {
        let what = format!("{place}, preserveRequestMethod: the auth service always gets a GET");
        route.draft.note(Note::new(what, "let the service read X-Forwarded-Method"));
    }
    for key in ["tls", "authResponseHeadersRegex", "forwardBody", "headerField"] {
        if settings.take(key).is_some_and(|value| value != json!(false)) {
            let what = format!("{place}, {key}: rules have no such setting");
            route.draft.note(Note::new(what, "docs/reference/filters.md#forwardauth"));
        }
    }
    // The service gets all headers and no body, and its `Location` is always preserved.
    settings.ignore(&[
        "trustForwardHeader",
        "authRequestHeaders",
        "maxBodySize",
        "maxResponseBodySize",
        "preserveLocationHeader",
    ]);
    route.draft.filters.add("forwardAuth", login);
    rest(settings, place, route);
}

/// `compress`.
pub(super) fn compression(mut settings: Fields, place: &str, route: &mut Route) {
    let mut compression = json!({});
    let types = settings.texts("includedContentTypes");
    if !types.is_empty() {
        compression["types"] = json!(types);
    }
    if let Some(bytes) = settings.number("minResponseBodyBytes") {
        compression["minSize"] = json!(format!("{bytes}B"));
    }
    let mut codings = settings.texts("encodings");
    codings.retain(|coding| ["zstd", "br", "gzip"].contains(&&**coding));
    if !codings.is_empty() {
        compression["codings"] = json!(codings);
    }
    settings.ignore(&["defaultEncoding"]);
    route.draft.filters.add("compression", compression);
    rest(settings, place, route);
}

/// The largest number in a limit.
const MOST: u64 = 1_000_000;
