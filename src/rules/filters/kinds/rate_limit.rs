//! `rateLimit`: limits the request rate or the concurrent requests of each client.
//!
//! This module reads the settings. `active_limit` maps each request to its bucket, and
//! `proxy/phases/rate_limit` stores the buckets.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tradewind_model::limits::CONDITIONS;
use tradewind_model::rule::outline::ProtectionKind;
use tradewind_model::rule::rate_limit::RateLimit;
use tradewind_model::rule::{Filter, FilterSettings, TemplatePart, same};

use crate::filters::active::Activation;
use crate::filters::active_limit::{ActiveLimit, Allowance, ClientKey};
use crate::filters::auth::non_blank_text;
use crate::filters::{
    AllowedIn, FilterEffect, FilterKind, Inheritance, KeptBySync, ReadContext, RuleMatch,
    WithPassthrough, template,
};
use crate::syntax::problems::{Findings, InvalidValue, ProblemCode, quoted};
use crate::syntax::section::{Normal, Parser, Section};
use crate::syntax::text;

pub(crate) const KIND: FilterKind = FilterKind {
    name: "rateLimit",
    effect: FilterEffect::Protects(ProtectionKind::RateLimit, "rate limit"),
    inheritance: Inheritance::All,
    allowed_in: AllowedIn::AllButReady,
    with_passthrough: WithPassthrough::ByAddress,
    in_annotation: true,
    kept_by_sync: KeptBySync::Nowhere,
    repeats: true,
    read,
    activate,
    describe,
};

/// The settings of the `rateLimit` filter.
#[derive(Clone, Debug, PartialEq)]
struct LimitSettings {
    /// The allowance as reports show it, such as `5/min`.
    text: String,
    allowance: Allowance,
    key: ClientKey,
    is_shared: bool,
    is_dry_run: bool,
}

/// A number of requests per unit of time.
#[derive(Clone, Copy, Debug, PartialEq)]
struct RequestRate {
    count: u32,
    unit: &'static (&'static str, u64),
}

fn read(
    settings: &mut Section<'_>,
    reading: &mut ReadContext<'_>,
    findings: &mut Findings,
) -> Option<Filter> {
    let allowance = read_allowance(settings, findings);
    let parsers: (Parser, Parser) = (text::header_name, non_blank_text);
    let only_for = settings.read_pairs("onlyFor", CONDITIONS, "header", parsers, findings);
    if !only_for.is_empty() && settings.tree("key").and_then(|key| key.get("identity")).is_none() {
        let error = InvalidValue::new("requires key.identity").code(ProblemCode::Conflict);
        let hint = "to limit only some requests regardless of authentication, use `when`";
        findings.add(&settings.pointer_to("onlyFor"), error.hint(hint));
    }

    let key = settings.section("key", findings).map_or(ClientKey::Address, |mut section| {
        read_key(&mut section, reading.matching, only_for, findings).unwrap_or(ClientKey::Address)
    });
    let scope = settings.read("scope", scope, findings);
    let is_dry_run = settings.flag("dryRun", findings).unwrap_or_default();

    let (text, allowance) = allowance?;
    let is_shared = scope == Some(LimitScope::Fleet);
    if is_shared && matches!(allowance, Allowance::InFlight(_)) {
        let error =
            InvalidValue::new("cannot be fleet with inFlight, which each node counts alone");
        findings.add(
            &settings.pointer_to("scope"),
            error.code(ProblemCode::Conflict).hint("remove it"),
        );
    }
    Some(Filter::Other(Arc::new(LimitSettings { text, allowance, key, is_shared, is_dry_run })))
}

/// Reads `rate` and `burst`, or `inFlight`. Also returns the text that reports show.
fn read_allowance(
    settings: &mut Section<'_>,
    findings: &mut Findings,
) -> Option<(String, Allowance)> {
    let burst = settings.whole("burst", 1..=MAX_COUNT, findings);
    if !settings.has("inFlight") {
        settings.require("rate", findings);
        let rate = settings.read("rate", rate, findings)?;
        let window = Duration::from_secs(rate.unit.1);
        let limit = RateLimit { count: rate.count, window, burst: burst.unwrap_or(rate.count) };
        return Some((rate.normal().into_owned(), Allowance::Rate(limit)));
    }

    for key in ["rate", "burst"].into_iter().filter(|key| settings.has(key)) {
        let error =
            InvalidValue::new("cannot be combined with inFlight").code(ProblemCode::Conflict);
        findings.add(&settings.pointer_to(key), error.hint("use a second rateLimit for the rate"));
    }
    let most = settings.whole("inFlight", 1..=MAX_COUNT, findings)?;
    Some((format!("{most} in flight"), Allowance::InFlight(most)))
}

fn read_key(
    section: &mut Section<'_>,
    matching: &RuleMatch,
    only_for: BTreeMap<String, String>,
    findings: &mut Findings,
) -> Option<ClientKey> {
    match section.choice(&["header", "cookie", "template", "identity"], findings)? {
        "identity" => {
            let header = section.read("identity", text::header_name, findings)?;
            Some(ClientKey::Identity { header, only_for })
        }
        "header" => section.read("header", text::header_name, findings).map(ClientKey::Header),
        "cookie" => section.read("cookie", text::cookie_name, findings).map(ClientKey::Cookie),
        _ => {
            let parse = |text: &str| template::parse(text, matching);
            section.read("template", parse, findings).map(ClientKey::Template)
        }
    }
}

fn activate(filter: &Filter, activation: &mut Activation<'_>) {
    let Some(settings) = filter.settings::<LimitSettings>() else { return };
    let LimitSettings { text, allowance, key, is_shared, is_dry_run } = settings;

    let limit = (text.clone(), *allowance);
    let rule = activation.rule.clone();
    let flags = (*is_shared, *is_dry_run);
    activation.limit(|index| ActiveLimit::new((rule, index), limit, key.clone(), flags));
}

fn describe(filter: &Filter) -> Option<String> {
    let LimitSettings { text, key, is_shared, is_dry_run, .. } = filter.settings()?;
    let key = match key {
        ClientKey::Address => "client".to_owned(),
        ClientKey::Header(name) => format!("header {name}"),
        ClientKey::Cookie(name) => format!("cookie {name}"),
        ClientKey::Template(parts) => template::show(parts),
        ClientKey::Identity { header, only_for } => {
            let values = only_for.iter().map(|(name, value)| format!(" with {name} {value}"));
            format!("authenticated {header}{}", values.collect::<String>())
        }
    };

    let scope = if *is_shared { " across the fleet" } else { "" };
    let dry_run = if *is_dry_run { " (dry run)" } else { "" };
    Some(format!("{text} per {key}{scope}{dry_run}"))
}

/// Whether the filter is a rate limit that identifies clients by their address.
pub(crate) fn is_by_address(filter: &Filter) -> bool {
    filter.settings::<LimitSettings>().is_some_and(|settings| settings.key == ClientKey::Address)
}

impl FilterSettings for LimitSettings {
    fn template_parts(&self) -> &[TemplatePart] {
        if let ClientKey::Template(parts) = &self.key { parts } else { &[] }
    }

    fn equals(&self, other: &dyn FilterSettings) -> bool {
        same(self, other)
    }

    fn protects(&self) -> bool {
        !self.is_dry_run
    }

    fn remembers(&self) -> bool {
        true
    }
}

/// Whether requests are counted on each node or across the fleet.
#[derive(Clone, Copy, Debug, PartialEq)]
enum LimitScope {
    Node,
    Fleet,
}

fn scope(text: &str) -> Result<LimitScope, InvalidValue> {
    match text {
        "node" => Ok(LimitScope::Node),
        "fleet" => Ok(LimitScope::Fleet),
        _ => {
            let others = [("global", "fleet"), ("cluster", "fleet"), ("local", "node")];
            let error = InvalidValue::new(format!(
                "invalid scope {}: expected node or fleet",
                quoted(text)
            ));
            Err(error.suggest(text, &["node", "fleet"], &others))
        }
    }
}

impl Normal for LimitScope {
    fn normal(&self) -> Cow<'_, str> {
        Cow::Borrowed(if *self == LimitScope::Fleet { "fleet" } else { "node" })
    }
}

/// Reads a rate such as `10/s`.
fn rate(text: &str) -> Result<RequestRate, InvalidValue> {
    let wrong = || InvalidValue::new(format!("{} is not a valid rate", quoted(text)));
    let usage = "use a rate such as 10/s, 100/min, 1000/h or 5000/day";

    let Some((count, unit)) = text.split_once('/') else { return Err(wrong().hint(usage)) };
    let count = count.trim();
    let unit = unit.trim();

    let known = UNITS.iter().find(|(name, _)| *name == unit);
    if let Some(unit) = known
        && let Some(count) = count.parse().ok().filter(|count| (1..=MAX_COUNT).contains(count))
    {
        return Ok(RequestRate { count, unit });
    }

    // The rate may be in another notation, such as nginx's `5r/m`, so suggest the equivalent.
    let digits =
        count.trim_end_matches(|letter: char| letter.is_ascii_alphabetic() || letter == ' ');
    let meant = OTHER_UNITS.iter().find(|(name, _)| *name == unit).map(|(_, meant)| *meant);
    let meant = meant.or(known.map(|(name, _)| *name)).map(|unit| format!("{digits}/{unit}"));

    Err(match meant.filter(|meant| meant != text && rate(meant).is_ok()) {
        Some(meant) => wrong().did_you_mean(&meant),
        None => wrong().hint(usage),
    })
}

impl Normal for RequestRate {
    fn normal(&self) -> Cow<'_, str> {
        Cow::Owned(format!("{}/{}", self.count, self.unit.0))
    }
}

const UNITS: [(&str, u64); 4] = [("s", 1), ("min", 60), ("h", 3_600), ("day", 86_400)];
/// Invalid spellings of units, each with the unit to suggest.
const OTHER_UNITS: [(&str, &str); 12] = [
    ("sec", "s"),
    ("second", "s"),
    ("m", "min"),
    ("minute", "min"),
    ("hour", "h"),
    ("1s", "s"),
    ("1m", "min"),
    ("60s", "min"),
    ("1h", "h"),
    ("d", "day"),
    ("1d", "day"),
    ("24h", "day"),
];
/// The largest count and burst.
const MAX_COUNT: u32 = 1_000_000;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::documents::document::rules_from_yaml_or_json;

    #[test]
    fn settings_that_would_limit_nothing_are_refused() {
        let full = "targets: [{ url: 'http://a', capacity: 4 }]";
        let limit =
            |more: &str| format!("{full}, filters: [{{ rateLimit: {{ inFlight: 4, {more} }} }}]");
        let queue = |more: &str| format!("limits: {{ queue: 5s }}, {more}");
        let refused = |data: &str| {
            let problems = rules_from_yaml_or_json(&format!("id: a\ndata: {{ {data} }}")).err()?;
            problems.list()[0].pointer.rsplit('/').next().map(str::to_owned)
        };

        for (data, field) in [
            (limit("scope: node"), None),
            (limit("rate: 1/s"), Some("rate")),
            (limit("burst: 9"), Some("burst")),
            (limit("scope: fleet"), Some("scope")),
            (queue(full), None),
            (queue("targets: [{ pool: web }]"), None),
            (queue("targets: [{ url: 'http://a', capacity: 4 }, 'http://b']"), Some("queue")),
            (queue("site: {}"), Some("queue")),
        ] {
            assert_eq!(refused(&data).as_deref(), field, "{data}");
        }
    }

    #[test]
    fn rate_parser_suggests_fix_for_invalid_rates() {
        for text in ["10/s", "5/min", "1000/h", "5000/day"] {
            assert_eq!(rate(text).unwrap().normal(), text);
        }
        let hint = |text: &str| rate(text).unwrap_err().hint.unwrap_or_default();
        for (text, meant) in [("5r/m", "5/min"), ("10r/s", "10/s"), ("100/minute", "100/min")] {
            assert!(hint(text).contains(meant), "{text}: {}", hint(text));
        }
        for text in ["10", "0/s", "-1/s", "10/week", "ten/s", "2000000/s", "/s"] {
            assert!(hint(text).contains("such as 10/s"), "{text}: {}", hint(text));
        }
    }
}
