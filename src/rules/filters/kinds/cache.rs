//! `cache`: reads the settings of the response cache.
//!
//! The cache's decisions are in `proxy/cache/policy/`, and its store and request path in `proxy/cache/`.

use std::sync::Arc;
use std::time::Duration;

use tradewind_model::limits::{CLIENT_ADDRESSES, CONDITIONS};
use tradewind_model::rule::Filter;
use tradewind_model::rule::cache::{CacheFilter, MAX_UNCONFIRMED, ParentChoice};
use tradewind_model::rule::session_cookies::SessionCookies;

use crate::filters::active::Activation;
use crate::filters::{
    AllowedIn, FilterEffect, FilterKind, Inheritance, KeptBySync, ReadContext, WithPassthrough,
};
use crate::syntax::problems::{Findings, InvalidValue, ProblemCode, quoted};
use crate::syntax::quantity::{parse_duration_for, show_duration};
use crate::syntax::section::Section;
use crate::syntax::{conditions, text};

pub(crate) const KIND: FilterKind = FilterKind {
    name: "cache",
    effect: FilterEffect::Modifies,
    inheritance: Inheritance::MostSpecific,
    allowed_in: AllowedIn::RulesWithTargets,
    with_passthrough: WithPassthrough::Refused,
    in_annotation: false,
    kept_by_sync: KeptBySync::Nowhere,
    repeats: false,
    read,
    activate,
    describe,
};

/// The entry of `sessionCookies` which means that no cookie matters. It is needed because protobuf
/// cannot distinguish an empty list from a missing one.
const NO_COOKIE: &str = "none";

fn read(
    settings: &mut Section<'_>,
    _: &mut ReadContext<'_>,
    findings: &mut Findings,
) -> Option<Filter> {
    let ttl = settings.read("ttl", ttl, findings);
    let stale_if_error = settings.read("staleIfError", duration, findings);
    let ignore_query = settings.read_list("ignoreQuery", CONDITIONS, parameter_name, findings);

    let parent = match settings.read("parent", text::label, findings).as_deref() {
        None | Some("auto") => ParentChoice::Auto,
        Some("none") => ParentChoice::None,
        Some(region) => ParentChoice::Region(region.into()),
    };

    let session_cookies = session_cookies(settings, findings);
    let purge_from =
        settings.read_list("purgeFrom", CLIENT_ADDRESSES, conditions::network, findings);
    let stale_while_revalidate = settings.read("staleWhileRevalidate", duration, findings);
    let error_ttl = settings.read("errorTtl", duration, findings);

    let off = settings.flag("off", findings).unwrap_or(false);
    if off && let Some(key) = settings.other_keys(&["off"]).first() {
        let error = InvalidValue::new("has no effect with off: true").code(ProblemCode::Conflict);
        findings.add(
            &settings.pointer_to(key),
            error.hint("remove either `off` or all other settings"),
        );
    }

    let filter = CacheFilter {
        ttl,
        stale_if_error,
        ignore_query,
        parent,
        off,
        session_cookies,
        purge_from,
        stale_while_revalidate,
        error_ttl,
    };
    Some(Filter::Other(Arc::new(filter)))
}

fn activate(filter: &Filter, activation: &mut Activation<'_>) {
    if let Some(settings) = filter.settings::<CacheFilter>() {
        activation.cache(Arc::new(settings.clone()));
    }
}

fn describe(filter: &Filter) -> Option<String> {
    let settings = filter.settings::<CacheFilter>()?;
    let mut parts = vec![match settings.ttl {
        _ if settings.off => "turns the cache off".to_owned(),
        Some(ttl) => format!("caches responses, with a default TTL of {}", show_duration(ttl)),
        None => "caches responses".to_owned(),
    }];

    if let Some(SessionCookies(names)) = &settings.session_cookies {
        let names = if names.is_empty() { NO_COOKIE.to_owned() } else { names.join(", ") };
        parts.push(format!("session cookies: {names}"));
    }
    if let Some(time) = settings.stale_while_revalidate {
        parts.push(format!(
            "serves stale responses while revalidating for up to {}",
            show_duration(time)
        ));
    }
    if let Some(time) = settings.error_ttl {
        parts.push(format!("caches errors for at most {}", show_duration(time)));
    }
    if !settings.purge_from.is_empty() {
        let networks: Vec<String> = settings.purge_from.iter().map(ToString::to_string).collect();
        parts.push(format!("accepts PURGE from {}", networks.join(", ")));
    }

    Some(parts.join("; "))
}

fn session_cookies(settings: &mut Section<'_>, findings: &mut Findings) -> Option<SessionCookies> {
    let key = "sessionCookies";
    let names = settings.read_list(key, CONDITIONS, text::cookie_name, findings);
    if names == [NO_COOKIE] {
        return Some(SessionCookies(Vec::new()));
    }

    if names.iter().any(|name| name == NO_COOKIE) {
        let error = InvalidValue::new("`none` cannot be combined with other cookie names")
            .code(ProblemCode::Conflict);
        let hint = "list the cookies that the application reads, or use only [none]";
        findings.add(&settings.pointer_to(key), error.hint(hint));
    }

    (!names.is_empty()).then_some(SessionCookies(names))
}

fn ttl(text: &str) -> Result<Duration, InvalidValue> {
    let ttl = duration(text)?;
    if ttl.is_zero() {
        let hint = "omit `ttl` to cache only responses that specify their own lifetime";
        return Err(InvalidValue::new("must be greater than zero").hint(hint));
    }
    Ok(ttl)
}

fn duration(text: &str) -> Result<Duration, InvalidValue> {
    let time = parse_duration_for(text, |time| time <= MAX_UNCONFIRMED)?;
    if time > MAX_UNCONFIRMED {
        let error = InvalidValue::new("exceeds the maximum cache retention of 30 days");
        return Err(error.hint(format!("use at most {}", show_duration(MAX_UNCONFIRMED))));
    }
    Ok(time)
}

/// Reads the name of a query parameter, or a prefix followed by `*`.
fn parameter_name(text: &str) -> Result<String, InvalidValue> {
    let name = text::query_part(text)?;
    if name.is_empty() || name.trim_suffix('*').contains(['*', '=']) {
        let error =
            InvalidValue::new(format!("{} is not a valid query parameter name", quoted(text)));
        return Err(error.hint("use a name such as fbclid, or a prefix such as \"utm_*\""));
    }
    Ok(name)
}

#[cfg(test)]
mod tests {
    use crate::documents::document::rules_from_yaml_or_json;

    /// The problems of a rule with this filter and this action; empty if it is valid.
    fn problems(settings: &str, action: &str) -> String {
        let rule = format!("{{ id: a, data: {{ filters: [{{ cache: {settings} }}], {action} }} }}");
        rules_from_yaml_or_json(&rule).err().map(|all| all.to_string()).unwrap_or_default()
    }

    #[test]
    fn valid_cache_settings_are_accepted() {
        let targets = "targets: [{ url: 'http://10.0.0.1' }]";

        for valid in [
            "{}",
            "{ off: true }",
            "{ sessionCookies: [none], staleWhileRevalidate: 1m, errorTtl: 0s }",
            "{ sessionCookies: [id, '*_session'], purgeFrom: [10.0.0.0/8, '::1'] }",
            "{ off: false, ttl: 720h, staleIfError: 0s, ignoreQuery: ['*', a], parent: fra }",
        ] {
            assert_eq!(problems(valid, targets), "");
            assert_eq!(problems(valid, "site: {}, match: { hosts: [a.example] }"), "");
        }
    }

    #[test]
    fn invalid_cache_settings_are_rejected() {
        let targets = "targets: [{ url: 'http://10.0.0.1' }]";

        for (invalid, cause) in [
            ("{ ttl: 0s }", "greater than zero"),
            ("{ ttl: 721h }", "at most 720h"),
            ("{ staleIfError: soon }", "not a valid duration"),
            ("{ ignoreQuery: ['a*b'] }", "not a valid query parameter name"),
            ("{ ignoreQuery: ['a=1'] }", "not a valid query parameter name"),
            ("{ parent: 'a b' }", "letters, digits"),
            ("{ sessionCookies: [] }", "use [none]"),
            ("{ sessionCookies: [none, id] }", "with other cookie names"),
            ("{ sessionCookies: ['id=1'] }", "not a valid cookie name"),
            ("{ purgeFrom: [cms] }", "not a valid IP address or network"),
            ("{ off: true, errorTtl: 5m }", "has no effect with off"),
            ("{ off: true, ttl: 5m }", "has no effect with off"),
        ] {
            let found = problems(invalid, targets);
            assert!(found.contains(cause), "{invalid}: {found}");
        }

        assert!(problems("{}", "respond: { status: 200 }").contains("rules with targets"));
    }
}
