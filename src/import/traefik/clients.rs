//! Translates the middlewares for rate limits, authentication and compression into filters.

use serde_json::{Value, json};
use tradewind_rules::filters::SignInUrl;
use tradewind_rules::filters::kinds::passwords;
use tradewind_rules::syntax::quantity::parse_duration;

use super::durations::duration;
use super::rules::RouteBuilder;
use super::services::split_url;
use super::settings::TraefikSettings;
use crate::missing::{Missing, Note};
use crate::omitted;
use crate::syntax::fields::text_of;

/// Translates `rateLimit`, which allows each client `average` requests per `period`.
pub(super) fn rate_limit(mut settings: TraefikSettings, location: &str, route: &mut RouteBuilder) {
    let average = settings.number("average").unwrap_or(0);
    let period = settings.read("period", |value| parse_duration(&duration(&text_of(value)?)).ok());
    let period = period.map_or(1.0, |period| period.as_secs_f64());
    let burst = settings.number("burst").unwrap_or(1).clamp(1, MAX_COUNT);
    let key =
        settings.section("sourceCriterion").and_then(|key| rate_limit_key(key, location, route));
    let is_shared = settings.section("redis").is_some();

    // An average or period of zero disables the limit.
    if average > 0 && period > 0.0 {
        let mut limit = json!({ "rate": rate(average, period), "burst": burst });
        if let Some(key) = key {
            limit["key"] = key;
        }
        if is_shared {
            limit["scope"] = json!("fleet");
        }
        route.draft.filters.add("rateLimit", limit);
    }

    route.close_for_unknown(settings, location);
}

/// Formats a rate such as `30/min`, in the shortest unit that yields a whole number. Otherwise the
/// rate per hour is rounded.
fn rate(average: u64, period: f64) -> String {
    let units = [("s", 1.0), ("min", 60.0), ("h", 3600.0)];
    let counts = units.map(|(unit, length)| (average as f64 * length / period, unit));
    let exact = counts.iter().find(|(count, _)| *count >= 1.0 && count.fract() == 0.0);
    let (count, unit) = exact.unwrap_or(&counts[2]);
    format!("{}/{unit}", (count.round() as u64).clamp(1, MAX_COUNT))
}

/// Translates `sourceCriterion` into the key of a rate limit. `None` means the client's address.
fn rate_limit_key(
    mut criterion: TraefikSettings,
    location: &str,
    route: &mut RouteBuilder,
) -> Option<Value> {
    let header = criterion.text("requestHeaderName").map(|name| json!({ "header": name }));
    let host = criterion.flag("requestHost").then(|| json!({ "template": "{host}" }));
    if let Some(note) = ip_strategy(&mut criterion, location, route) {
        route.draft.note(note);
    }
    route.close_for_unknown(criterion, location);
    header.or(host)
}

/// Takes `ipStrategy`. Returns a note if it reads the client's address from `X-Forwarded-For`.
pub(super) fn ip_strategy(
    settings: &mut TraefikSettings,
    location: &str,
    route: &mut RouteBuilder,
) -> Option<Note> {
    let mut strategy = settings.section("ipStrategy")?;
    let location = format!("{location}, ipStrategy");
    let reads_header = ["depth", "excludedIPs"].map(|key| strategy.is_set(key)).contains(&true);
    route.note_untranslated(&mut strategy, &["ipv6Subnet"], &location);
    route.close_for_unknown(strategy, &location);

    let what = format!(
        "{location} is ignored because client address detection is configured on the nodes"
    );
    let instead = "start nodes with --trusted-proxies, and remove ipStrategy";
    reads_header.then(|| Note::new(what, instead))
}

/// Translates `basicAuth`. Traefik forwards `Authorization` unless `removeHeader` is set.
pub(super) fn basic_auth(mut settings: TraefikSettings, location: &str, route: &mut RouteBuilder) {
    if settings.text("usersFile").is_some() {
        let what = format!("{location}, usersFile: the contents of the file are not imported");
        let instead = "use `filters: [{ basicAuth: { usersFile: … } }]`, and put the file in each node's \
             `logins` directory";
        return route.draft.note(Note::closing(what, instead));
    }

    let users = settings.texts("users");
    if let Some(invalid) = users.iter().find_map(|line| passwords::read_line(line).err()) {
        let instead = "generate an entry for the basicAuth filter with `tradewind password NAME`";
        return route.draft.note(Note::closing(format!("{location}: {}", invalid.detail), instead));
    }
    if users.is_empty() {
        let instead = "add users with `filters: [{ basicAuth: { users: … } }]`";
        return route
            .draft
            .note(Note::closing(format!("{location}: no users are defined"), instead));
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
    route.close_for_unknown(settings, location);
}

/// Translates `forwardAuth`. The URL of the auth service is later replaced by a rule of its own.
pub(super) fn forward_auth(
    mut settings: TraefikSettings,
    location: &str,
    route: &mut RouteBuilder,
) {
    let address = settings.text("address").unwrap_or_default();
    let (url, path) = split_url(&address);
    if url.is_empty() {
        return route.draft.note(Missing::LoginService.note(location));
    }

    // Translate the address, and the headers and cookies to copy from the response.
    let mut login = json!({ "rule": url });
    login["path"] = json!(if path.is_empty() { "/" } else { path });
    let copied = settings.texts("authResponseHeaders");
    if !copied.is_empty() {
        login["copyHeaders"] = json!(copied);
    }

    let cookies = settings.texts("addAuthCookiesToResponse");
    if settings.text("addAuthCookiesToResponseRegex").is_some_and(|regex| !regex.is_empty()) {
        let what = format!(
            "{location}: addAuthCookiesToResponseRegex is not supported, so all cookies are \
             sent to clients"
        );
        route.draft.note(Note::new(what, "list the cookie names in forwardAuth.copyCookies"));
    } else if !cookies.is_empty() {
        login["copyCookies"] = json!(cookies);
    }

    // Translate the sign-in URL, and report harmless differences.
    if settings.flag("preserveRequestMethod") {
        let what = format!(
            "{location}, preserveRequestMethod: the auth service always receives GET requests"
        );
        route.draft.note(Note::new(what, "configure the auth service to read X-Forwarded-Method"));
    }
    match settings.text("authSigninURL") {
        Some(url) if SignInUrl::parse(&url).is_ok() => login["signInUrl"] = json!(url),
        Some(_) => {
            route.draft.note(omitted::note(&format!("{location}, authSigninURL"), "authSigninURL"))
        }
        None => {}
    }
    route.note_untranslated(&mut settings, &["tls", "headerField"], location);

    // Close the route if leaving out a setting would weaken the check.
    if settings.is_set("authResponseHeadersRegex") {
        let what = format!(
            "{location}: authResponseHeadersRegex is not supported, so clients could forge \
                 these headers"
        );
        route.draft.note(Note::closing(what, "list the header names in authResponseHeaders"));
    }
    if settings.flag("forwardBody") {
        let what = format!(
            "{location}: forwardBody is not supported, so the auth service would not \
                 receive the request body"
        );
        route.draft.note(Note::closing(
            what,
            "remove forwardBody if the auth service only needs the headers",
        ));
    }

    // Ignore the settings for behaviour that is fixed. The auth service always gets all headers and
    // no body, and its `Location` is always preserved.
    settings.ignore(&[
        "trustForwardHeader",
        "authRequestHeaders",
        "maxBodySize",
        "maxResponseBodySize",
        "preserveLocationHeader",
    ]);

    route.draft.filters.add("forwardAuth", login);
    route.close_for_unknown(settings, location);
}

/// Translates the middleware `compress`.
pub(super) fn compression(mut settings: TraefikSettings, location: &str, route: &mut RouteBuilder) {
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
    route.note_untranslated(&mut settings, &["excludedContentTypes"], location);
    route.draft.filters.add("compression", compression);
    route.close_for_unknown(settings, location);
}

/// The highest rate or burst of a rate limit.
const MAX_COUNT: u64 = 1_000_000;
