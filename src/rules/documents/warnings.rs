//! Warnings about settings of a valid rule that have no effect, or a surprising one. They are
//! reported when the rule is written, and never cause it to be refused.
//!
//! Warnings concern what the rule states, not defaults that its author may not know. They are
//! computed only on demand, so nodes do not run these checks when they read rules.

mod authentication;
mod balance;

use std::time::Duration;

use prost::Message;
use tradewind_model::rule::{Retry, Timeouts};
use tradewind_proto::v1 as proto;

pub use self::authentication::lacks_audience;
use crate::documents::variables;
use crate::syntax::problems::{Problem, ProblemCode};
use crate::syntax::quantity::{parse_duration, show_duration};

/// Returns the warnings about an encoded `proto::RuleData`. Their pointers begin with `/data`.
pub fn warnings(data: &[u8]) -> Vec<Problem> {
    let mut warnings = variables::warnings(data);
    let Ok(data) = proto::RuleData::decode(data) else { return Vec::new() };

    balance::check(&data, &mut warnings);
    unused_hedge(&data, &mut warnings);
    unknown_groups(&data, &mut warnings);
    authentication::check(&data, &mut warnings);

    let timeouts = data.timeouts.unwrap_or_default();
    let retry = data.retry.unwrap_or_default();
    unreachable_limits(&timeouts, &mut warnings);
    unrepeated_tries(&timeouts, &retry, &mut warnings);

    for (index, alternative) in data.r#match.iter().flat_map(|it| &it.any).enumerate() {
        get_without_head(index, &alternative.methods, &mut warnings);
    }

    warnings
}

/// Warns about `GET` without `HEAD`. Health checks, caches and `curl -I` send `HEAD`, which would
/// match another rule or none.
fn get_without_head(index: usize, methods: &[String], warnings: &mut Vec<Problem>) {
    let has = |wanted: &str| methods.iter().any(|method| method == wanted);
    if has("GET") && !has("HEAD") {
        let at = format!("match/any/{index}/methods");
        let mut warning =
            warning(&at, "matching GET does not also match HEAD requests", Some("add HEAD"));
        warning.code = ProblemCode::NarrowMatch;
        warnings.push(warning);
    }
}

/// Warns about timeouts that never expire, because another timeout always expires first.
fn unreachable_limits(timeouts: &proto::Timeouts, warnings: &mut Vec<Problem>) {
    let [connect, per_try, request, idle, total] =
        [&timeouts.connect, &timeouts.per_try, &timeouts.request, &timeouts.idle, &timeouts.total]
            .map(|text| limit(text));

    // `request` defaults to the longer of its built-in value and `perTry`.
    let usual = Timeouts::default().request.max(per_try.unwrap_or_default());
    let by_default = if timeouts.request.is_empty() { Some(usual) } else { None };
    let requests = ("request", request);
    let total = ("total", total);

    for (name, inner, outer) in [
        ("connect", connect, &[("request", request.or(by_default)), total][..]),
        ("perTry", per_try, &[requests, total]),
        ("request", request, &[total]),
        ("idle", idle, &[total]),
    ] {
        let Some(inner) = inner else { continue };
        let ends = |(name, end): &(&'static str, Option<Duration>)| Some((*name, (*end)?));
        let first = outer.iter().filter_map(ends).min_by_key(|(_, end)| *end);
        if let Some((outer, end)) = first.filter(|(_, end)| *end <= inner) {
            let inner = show_duration(inner);
            let end = show_duration(end);
            let detail = format!("{inner} is never reached, because {outer} expires after {end}");
            warnings.push(warning(&format!("timeouts/{name}"), detail, None));
        }
    }
}

/// Warns about `perTry` without a retry after it expires, and about retries on 504 without
/// `perTry`.
fn unrepeated_tries(timeouts: &proto::Timeouts, retry: &proto::Retry, warnings: &mut Vec<Problem>) {
    let has_warning = warnings.iter().any(|warning| warning.pointer == "/data/timeouts/perTry");
    if has_warning {
        return;
    }

    let attempts = retry.attempts.unwrap_or(Retry::default().attempts);
    let repeats_silence = retry.on.iter().any(|on| on == "504");
    match (limit(&timeouts.per_try), attempts) {
        (Some(_), 1) => {
            let detail = "is equivalent to timeouts.request, because retry.attempts is 1";
            warnings.push(warning("timeouts/perTry", detail, Some("set timeouts.request instead")));
        }
        (Some(_), _) if !repeats_silence => {
            let detail = "ends the request without a retry, because retry.on does not include 504";
            let hint = "add \"504\" to retry.on, or set timeouts.request instead";
            warnings.push(warning("timeouts/perTry", detail, Some(hint)));
        }
        (None, 2..) if repeats_silence => {
            let detail = "an unresponsive target uses up the whole request timeout, leaving no \
                          time to retry on 504";
            warnings.push(warning("retry/on", detail, Some("set timeouts.perTry")));
        }
        _ => {}
    }
}

/// Warns about `retry.hedge` in a rule that can never send a hedged request.
fn unused_hedge(data: &proto::RuleData, warnings: &mut Vec<Problem>) {
    let Some(retry) = data.retry.as_ref().filter(|retry| retry.hedge == Some(true)) else { return };

    let policy = data.balance.as_ref().map(|balance| balance.policy.as_str());
    let (detail, hint) = if retry.attempts == Some(1) {
        ("a hedged request counts as an attempt, but retry.attempts is 1", "allow 2 attempts")
    } else if matches!(policy, Some("first" | "hash")) {
        (
            "balance.policy pins each request to one target",
            "use a different policy, or remove `hedge`",
        )
    } else if matches!(&data.targets[..], [only] if only.pool.is_empty()) {
        (
            "hedging requires at least two targets, but the rule has only one",
            "list each server as a separate target",
        )
    } else {
        return;
    };

    warnings.push(warning("retry/hedge", detail, Some(hint)));
}

/// Warns about `groupHeaders` for a group or pool that the rule does not have. Sites are exempt,
/// because they have no targets of their own.
fn unknown_groups(data: &proto::RuleData, warnings: &mut Vec<Problem>) {
    for (index, filter) in data.filters.iter().enumerate() {
        if let Some(proto::GroupHeaders { group, pool, .. }) = &filter.group_headers
            && data.site.is_none()
            && !data.targets.iter().any(|target| target.group == *group && target.pool == *pool)
        {
            let detail = format!("no target belongs to group or pool {group}{pool}");
            let at = format!("filters/{index}/groupHeaders");
            warnings.push(warning(&at, detail, Some("check the name")));
        }
    }
}

/// Parses a timeout. Returns `None` if it is missing or `0s`.
fn limit(text: &str) -> Option<Duration> {
    parse_duration(text).ok().filter(|limit| !limit.is_zero())
}

fn warning(at: &str, detail: impl Into<String>, hint: Option<&str>) -> Problem {
    Problem {
        pointer: format!("/data/{at}"),
        code: ProblemCode::NoEffect,
        detail: detail.into(),
        hint: hint.map(str::to_owned),
        meant: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::documents::document::{ParsedRule, rules_from_yaml_or_json};

    fn rule(more: &str) -> ParsedRule {
        let text = format!("id: a\ndata: {{ targets: [{{ url: 'http://a' }}], {more} }}\n");
        rules_from_yaml_or_json(&text).unwrap_or_else(|why| panic!("{more}: {why}")).remove(0)
    }

    fn timeouts(given: &str) -> Timeouts {
        rule(&format!("timeouts: {{ {given} }}")).rule.timeouts
    }

    #[test]
    fn warns_if_hedging_can_never_trigger() {
        for (given, cause) in [
            ("retry: { hedge: true, attempts: 1 }", "attempts"),
            ("retry: { hedge: true }, balance: { policy: first }", "policy"),
            ("retry: { hedge: true }", "two targets"),
        ] {
            assert!(warnings(&rule(given).data)[0].detail.contains(cause), "{given}");
        }
        let pooled = "{ id: a, data: { targets: [{ pool: web }], retry: { hedge: true } } }";
        assert!(warnings(&rules_from_yaml_or_json(pooled).unwrap()[0].data).is_empty());
    }

    #[test]
    fn warns_about_unreachable_timeout() {
        let twice = "retry: { attempts: 2, on: ['504'] }";

        for (given, at) in [
            ("timeouts: { perTry: 10s, request: 10s }", vec!["timeouts/perTry"]),
            ("timeouts: { perTry: 1m, request: 10s }", vec!["timeouts/perTry"]),
            ("timeouts: { perTry: 5s, request: 10s }", vec![]),
            ("timeouts: { perTry: 5m }", vec![]),
            ("timeouts: { perTry: 5m, total: 1h }", vec![]),
            ("timeouts: { perTry: 5m, total: 1m }", vec!["timeouts/perTry"]),
            ("timeouts: { perTry: 5s, request: 1m, total: 1m }", vec!["timeouts/request"]),
            ("timeouts: { perTry: 5s, connect: 1m }", vec!["timeouts/connect"]),
            ("timeouts: { perTry: 5s, connect: 0s, request: 0s, total: 1m }", vec![]),
            ("timeouts: { perTry: 5s, idle: 1h, total: 1m }", vec!["timeouts/idle"]),
            ("timeouts: { request: 10s }", vec!["retry/on"]),
        ] {
            let found = warnings(&rule(&format!("{given}, {twice}")).data);
            let found: Vec<&str> = found.iter().map(|it| &it.pointer["/data/".len()..]).collect();
            assert_eq!(found, at, "{given}");
        }
    }

    #[test]
    fn warns_if_methods_include_get_without_head() {
        let found = |methods: &str| {
            let data = format!("match: {{ any: [{{}}, {{ methods: [{methods}] }}] }}");
            warnings(&rule(&data).data)
        };
        let one = found("POST, GET").remove(0);
        assert_eq!(
            (one.pointer.as_str(), one.code),
            ("/data/match/any/1/methods", ProblemCode::NarrowMatch)
        );
        assert!(found("GET, HEAD").is_empty() && found("POST").is_empty());
    }

    #[test]
    fn warns_about_per_try_timeout_without_retry() {
        let told =
            |retry: &str| warnings(&rule(&format!("timeouts: {{ perTry: 5s }}{retry}")).data);
        assert!(told(", retry: { attempts: 1 }")[0].detail.contains("retry.attempts is 1"));
        assert!(told("")[0].detail.contains("does not include 504"));
        assert!(told(", retry: { on: ['504'] }").is_empty());
        assert!(warnings(&rule("").data).is_empty());
    }

    #[test]
    fn default_timeouts_never_shorten_explicit_ones() {
        let none = Timeouts::NO_LIMIT;
        assert_eq!(timeouts("request: 90s").per_try, none);
        assert_eq!(timeouts("request: 90s").grpc, Duration::from_secs(90));
        assert_eq!(timeouts("perTry: 90s").request, Duration::from_secs(90));
        assert_eq!(timeouts("perTry: 9s").request, Duration::from_mins(1));
        assert_eq!(timeouts("perTry: 90s").grpc, none, "a call as a whole is its caller's");
        let unlimited = timeouts("connect: 0s, perTry: 0s, request: 0s, idle: 0s, total: 0s");
        let all = Timeouts { connect: none, request: none, idle: none, ..Timeouts::default() };
        assert_eq!(unlimited, all);
    }
}
