//! What `explain`, `--effective` and the dashboard show of a rule and its sites is what nodes run.

use std::collections::BTreeSet;
use std::sync::Arc;

use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use tradewind_matching::matcher::MatchInput;
use tradewind_model::ids::RuleId;
use tradewind_model::moment::WallTime;
use tradewind_model::rule::{Action, Retry};
use tradewind_rules::documents::combined_settings::{SettingsLevel, combined};
use tradewind_rules::documents::document::rule_data_from_json;
use tradewind_rules::filters::applied::Extent;
use tradewind_rules::filters::{self, ActiveFilters, FilterInput, FilterSource, FilterStage};
use tradewind_test_support::seeds;

use crate::routes::policy::RulePolicy;
use crate::routes::table::{RouteChange, RoutesState};

const LEVELS: usize = 4;
const FILTERS_PER_LEVEL: usize = 8;

/// A filter as its level, its kind and its `when`, and one header that it edits.
type Effect = (String, &'static str, String, String);

fn example(kind: &str, rng: &mut ChaCha8Rng) -> Value {
    let mut header = || ["x-a", "x-b", "x-real-ip"].choose(rng).unwrap();
    match kind {
        "access" => json!({ "allow": [{ "clientAddress": ["127.0.0.1"] }] }),
        "redirect" => json!({ "scheme": "https" }),
        "cors" => json!({ "origins": ["*"] }),
        "rateLimit" => json!({ "rate": "1/s", "dryRun": rng.random_bool(0.5) }),
        "clientCertificate" => {
            json!({ "ca": "-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----" })
        }
        "basicAuth" => json!({ "usersFile": "staff" }),
        "forwardAuth" => json!({ "rule": "auth", "path": "/" }),
        "jwt" => json!({ "keysFile": "keys", "issuer": "a", "audience": ["a"] }),
        "mirror" => json!({ "rule": "copy" }),
        "tenant" => json!({ "host": true }),
        "dispatch" => json!({ "by": { "header": "x-cell" }, "rules": { "eu": "cell" } }),
        "abort" => json!({ "percent": "1%" }),
        "groupHeaders" => json!({ "group": "canary", "remove": [header()] }),
        "rewrite" => json!({ "path": "/a" }),
        "requestHeaders" | "responseHeaders" => {
            json!({ "set": [{ "name": header(), "value": "1" }], "remove": [header()] })
        }
        "cache" | "accessLog" => json!({ "off": rng.random_bool(0.5) }),
        "targetTls" => json!({ "insecureSkipVerify": true }),
        "errors" => json!({ "pages": [{ "statuses": ["502"], "html": "a" }] }),
        _ => json!({}),
    }
}

fn level(number: usize, data: &Value) -> Option<SettingsLevel> {
    let parsed = rule_data_from_json(&format!("level{number}"), data).ok()?;
    SettingsLevel::of(&parsed.id, &parsed.data)
}

fn with_field(mut data: Value, path: &str, value: Value) -> Value {
    *path.split('.').fold(&mut data, |data, key| &mut data[key]) = value;
    data
}

/// Adds those of some random filters and fields that are valid. Each `when` has a path of its own.
fn random_level(number: usize, mut data: Value, rng: &mut ChaCha8Rng) -> SettingsLevel {
    data["match"]["hosts"] = json!(["a.example"]);
    let mut best = level(number, &data).unwrap();
    for index in 0..FILTERS_PER_LEVEL {
        let kind = filters::KINDS.choose(rng).unwrap().name;
        let mut entry = json!({ kind: example(kind, rng) });
        if rng.random_bool(0.4) {
            entry["when"] = json!([{ "path": { "exact": format!("/{number}/{index}") } }]);
        }
        let all = best.data["filters"].as_array().into_iter().flatten().cloned().chain([entry]);
        best =
            level(number, &with_field(best.data.clone(), "filters", all.collect())).unwrap_or(best);
    }
    let seconds = |base: usize| json!(format!("{}s", base + number));
    let fields = [
        ("timeouts.connect", seconds(1)),
        ("timeouts.perTry", seconds(10)),
        ("timeouts.request", seconds(20)),
        ("timeouts.idle", seconds(30)),
        ("timeouts.total", seconds(100)),
        ("retry.attempts", json!(2 + number)),
        ("retry.on", json!([(502 + number % 3).to_string()])),
        ("retry.hedge", json!(rng.random_bool(0.5))),
        ("retry.methods", json!([(["POST", "PATCH"].choose(rng))])),
        ("retry.grpcStatuses", json!([(["UNAVAILABLE", "ABORTED"].choose(rng))])),
        ("retry.budget.percent", json!(1 + number)),
        ("retry.budget.minPerSecond", json!(1 + number)),
        ("retry.budget.window", seconds(1)),
        ("limits.maxRequestBody", json!(format!("{}MiB", 1 + number))),
        ("limits.maxInFlight", json!(1 + number)),
    ];
    for (path, value) in fields.sample(rng, 5).cloned() {
        best = level(number, &with_field(best.data.clone(), path, value)).unwrap_or(best);
    }
    best
}

/// A rule, two sites, and a site of which only the protection applies.
fn random_levels(rng: &mut ChaCha8Rng) -> Vec<SettingsLevel> {
    let rules = [
        forwarding(),
        forwarding(),
        with_field(forwarding(), "filters", json!([{ "passthrough": {} }])),
        json!({ "filters": [{ "tcp": { "terminateTls": true } }], "targets": ["tcp://a:22"] }),
        json!({ "respond": {} }),
        json!({ "maintenance": {} }),
        json!({ "ready": {}, "match": { "any": [{ "path": { "exact": "/ready" } }] } }),
    ];
    let mut levels = vec![random_level(0, rules.choose(rng).unwrap().clone(), rng)];
    levels.extend((1..LEVELS).map(|number| random_level(number, json!({ "site": {} }), rng)));
    levels[LEVELS - 1].extent = Extent::Protection;
    levels
}

fn forwarding() -> Value {
    json!({ "match": { "hosts": ["a.example"] }, "targets": [{ "url": "https://127.0.0.1:1" }] })
}

fn policy_at_a_node(levels: &[SettingsLevel]) -> RulePolicy {
    let mut state = RoutesState::new(Arc::default());
    let id = |level: &SettingsLevel| RuleId::parse(&level.id).unwrap();
    let change = |level: &SettingsLevel| RouteChange {
        id: id(level),
        version: None,
        rule: Some(level.rule.clone()),
        created: WallTime(1),
    };
    assert!(state.apply(levels.iter().map(change).collect()).is_empty());
    state.publish();
    let routes = state.published().load_full();
    let route = |level: &SettingsLevel| routes.route(&id(level)).unwrap();
    let sites = |extent| -> Vec<_> {
        levels[1..].iter().filter(|it| it.extent == extent).map(route).collect()
    };
    let mut protecting = sites(Extent::Protection);
    protecting.retain(|site| site.rule.protects());
    RulePolicy::within(&sites(Extent::Whole), &protecting, Some(route(&levels[0])))
}

fn effect(from: &str, entry: &Value, header: &str) -> Effect {
    let kind = filters::names().find(|name| entry.get(name).is_some()).unwrap();
    let header = if kind == "clientHeaders" { "" } else { header };
    (from.to_owned(), kind, entry["when"].to_string(), header.to_owned())
}

fn applying<'s, T: ?Sized>(
    stage: &'s FilterStage<T>,
    input: &'s FilterInput,
) -> impl Iterator<Item = FilterSource> {
    stage.sourced(input).filter(|step| step.applies).map(|step| step.source)
}

/// What the phases of a request with this path can run.
fn running(filters: &ActiveFilters, levels: &[SettingsLevel], path: &str) -> Vec<Effect> {
    let input = &filters.input(&MatchInput { path, ..MatchInput::default() }, None);
    let entry = |source: &FilterSource| &levels[source.level].data["filters"][source.index];
    let effect = |source: FilterSource, header: &str| {
        effect(&levels[source.level].id, entry(&source), header)
    };
    // The first `cors` filter answers every preflight.
    let mut sources: Vec<_> =
        applying(&filters.answer, input).filter(|it| entry(it)["cors"].is_null()).collect();
    sources.extend(applying(&filters.limits, input));
    sources.extend(applying(&filters.auth, input));
    sources.extend(applying(&filters.tenant, input).next());
    sources.extend(applying(&filters.errors, input));
    sources.extend(applying(&filters.cors, input).next());
    sources.extend(applying(&filters.compression, input).next());
    sources.extend(applying(&filters.access_log, input).next());
    let mut edits: Vec<_> = filters.response.sourced(input).collect();
    if matches!(levels[0].rule.action, Action::Forward(_)) {
        sources.extend(applying(&filters.rewrite, input).next());
        sources.extend(applying(&filters.cache, input).next());
        sources.extend(applying(&filters.abort, input).next());
        sources.extend(applying(&filters.mirrors, input));
        let for_groups = |it: &FilterSource| entry(it)["groupHeaders"].is_object();
        sources.extend(applying(&filters.request, input).filter(for_groups));
        edits.extend(filters.request.sourced(input));
    }
    let mut effects: Vec<Effect> = sources.into_iter().map(|source| effect(source, "")).collect();
    if filters.delegation.is_some() {
        let own = levels[0].data["filters"].as_array().unwrap().iter();
        let delegating = own.filter(|it| it["dispatch"].is_object() || it["replay"].is_object());
        effects.extend(delegating.map(|entry| self::effect(&levels[0].id, entry, "")));
    }
    for step in edits.iter().filter(|step| step.applies) {
        effects.extend(step.does.names().iter().map(|name| effect(step.source, name.as_str())));
    }
    effects
}

fn shown_effects(levels: &[SettingsLevel]) -> BTreeSet<Effect> {
    let mut effects = BTreeSet::new();
    for one in combined(levels).iter().filter(|setting| setting.name == "filters") {
        let Some(edits) = one.value.get("requestHeaders").or(one.value.get("responseHeaders"))
        else {
            effects.insert(effect(&one.from, &one.value, ""));
            continue;
        };
        let names = [edits["set"][0]["name"].as_str(), edits["remove"][0].as_str()];
        assert_ne!(names, [None, None], "a filter without edits is shown");
        effects.extend(names.iter().flatten().map(|name| effect(&one.from, &one.value, name)));
    }
    effects
}

#[test]
#[ignore = "slow"]
fn effective_config_lists_exactly_the_active_filters() {
    let mut unseen: BTreeSet<&str> = filters::names().collect();
    for seed in seeds(200, 3_000) {
        let levels = random_levels(&mut ChaCha8Rng::seed_from_u64(seed));
        let policy = policy_at_a_node(&levels);
        let mut run = BTreeSet::new();
        for level in 0..LEVELS {
            // The last path meets no condition.
            for index in 0..=FILTERS_PER_LEVEL {
                run.extend(running(&policy.filters, &levels, &format!("/{level}/{index}")));
            }
        }
        let mut shown = shown_effects(&levels);
        unseen.retain(|name| shown.iter().all(|(_, kind, ..)| kind != name));
        // These have no stage.
        shown.retain(|(_, kind, ..)| !matches!(*kind, "targetTls" | "passthrough" | "tcp"));
        assert_eq!(shown, run, "seed {seed}: {}", levels[0].data);
    }
    assert!(unseen.is_empty(), "these filters need a valid example: {unseen:?}");
}

#[test]
fn effective_config_reproduces_timeouts_retries_and_limits() {
    for seed in seeds(100, 3_000) {
        let levels = random_levels(&mut ChaCha8Rng::seed_from_u64(seed));
        let mut flat = forwarding();
        let mut shown_limits = Vec::new();
        for setting in combined(&levels) {
            match setting.name.as_str() {
                // These filters change the default timeouts.
                "filters"
                    if ["passthrough", "tcp"].iter().any(|it| setting.value[it].is_object()) =>
                {
                    flat["filters"] = json!([{ "passthrough": {} }])
                }
                "filters" => {}
                "limits.maxInFlight" => shown_limits.push(setting.value),
                path => flat = with_field(flat, path, setting.value),
            }
        }

        let shown = policy_at_a_node(&[level(0, &flat).unwrap()]);
        let run = policy_at_a_node(&levels);

        let limits =
            run.limits.max_in_flight.iter().chain(run.site_limits.iter().map(|it| &it.most));
        assert_eq!(shown_limits, Vec::from_iter(limits.copied()), "seed {seed}");
        assert_eq!(shown.timeouts, run.timeouts, "seed {seed}");
        let common = |it: &Retry| (it.attempts, it.on.clone(), it.budget.clone(), it.hedge);
        assert_eq!(common(&shown.retry), common(&run.retry), "seed {seed}");
        if run.passthrough.is_none() {
            assert_eq!(shown.retry.methods, run.retry.methods, "seed {seed}");
            assert_eq!(shown.retry.grpc_statuses, run.retry.grpc_statuses, "seed {seed}");
            assert_eq!(shown.limits.max_request_body, run.limits.max_request_body, "seed {seed}");
        }
    }
}
