//! A rule gives the same results through the released API as in the product.

use std::sync::Arc;
use std::time::Duration;

use tradewind::engine::protection::scope::Scope;
use tradewind::model::given::{Given, GivenRetry};
use tradewind::model::moment::WallTime;
use tradewind::model::pool::{Pool, PoolEntry, PoolName, UsedPools};
use tradewind::model::rule::{
    Action, ActiveHealth, Alternative, Filter, Health, HostPattern, PathMatch, Probe, Redirect,
    Rule, Scheme, Target, TargetAddress, TemplatePart, UrlTemplates,
};
use tradewind::routing::levels::{Level, Levels, weights};
use tradewind::routing::matcher::MatchInput;
use tradewind::routing::pools::Pools;
use tradewind::routing::rejected::{Mismatch, is_for_host, rejected};
use tradewind::routing::shadowing::Shadowing;
use tradewind::routing::table::{Route, Table};
use tradewind::routing::{regex_sizes, sets};
use tradewind_model::samples::id;
use tradewind_routing as product;
use tradewind_rules::wire::document::rules_from_yaml_or_json;

const SHOP: &str = "
match: { hosts: [shop.example], any: [{ path: { regex: '/items/(?<item>[0-9]+)' } }] }
targets:
  - { url: 'http://a', weight: 3, region: fra }
  - { url: 'http://b', region: fra }
  - { url: 'http://c', region: iad, priority: 1 }
retry: { attempts: 3 }
health: { active: { path: /up, interval: 5s, timeout: 1s } }
";

/// Parses the data of a rule as the product does.
fn parse(data: &str) -> tradewind_model::rule::Rule {
    let document = format!("id: a\ndata:{}", data.replace('\n', "\n  "));
    rules_from_yaml_or_json(&document).unwrap().remove(0).rule
}

fn target(host: &str, region: &str) -> Target {
    Target {
        address: TargetAddress { scheme: Scheme::Http, host: host.into(), port: 80, via: None },
        server_name: None,
        weight: 1,
        region: region.into(),
        latency_hint: None,
        group: None,
        http1_only: false,
        idle_timeout: None,
        priority: 0,
        leaving: false,
    }
}

fn rule(action: Action) -> Rule {
    Rule {
        hosts: Vec::new(),
        alternatives: vec![Alternative::default()],
        filters: Vec::new(),
        action,
        balance: Default::default(),
        balance_options: None,
        timeouts: Default::default(),
        retry: Default::default(),
        health: Default::default(),
        limits: Default::default(),
        buffering: Default::default(),
        nodes: Default::default(),
        home: None,
        pools: None,
        given: None,
    }
}

/// `SHOP` in the released types.
fn shop() -> Rule {
    let targets = vec![
        Target { weight: 3, ..target("a", "fra") },
        target("b", "fra"),
        Target { priority: 1, ..target("c", "iad") },
    ];
    let path = Some(PathMatch::Regex("/items/(?<item>[0-9]+)".into()));
    let retry = GivenRetry { attempts: Some(3), ..GivenRetry::default() };
    let check = ActiveHealth {
        probe: Probe::Http("/up".into()),
        interval: Duration::from_secs(5),
        timeout: Duration::from_secs(1),
        host: None,
    };

    Rule {
        hosts: vec![HostPattern::Exact("shop.example".into())],
        alternatives: vec![Alternative { path, ..Alternative::default() }],
        retry: retry.complete(),
        health: Health { active: Some(check), ..Health::default() },
        given: Some(Box::new(Given { retry, ..Given::default() })),
        ..rule(Action::Forward(targets))
    }
}

fn redirect() -> Redirect {
    let scheme = Some("https".into());
    Redirect { scheme, host: None, port: None, path: None, status: 302, templates: None }
}

fn route(name: &str, rule: Rule, created: u64) -> Route<()> {
    Route::compile(id(name), Arc::new(rule), WallTime(created), |_| ()).unwrap()
}

fn request(path: &str) -> MatchInput<'_> {
    MatchInput { scheme: "https", host: "shop.example", method: "GET", path, ..Default::default() }
}

#[test]
fn released_rule_type_converts_to_internal_rule() {
    assert_eq!(shop().current(), parse(SHOP));
}

#[test]
fn redirect_with_port_zero_preserves_request_port() {
    let released = rule(Action::Redirect(Redirect { port: Some(0), ..redirect() }));

    assert_eq!(
        released.current(),
        parse("\nredirect: { scheme: https, keepPort: true, status: 302 }")
    );
}

#[test]
fn released_api_balances_like_internal_api() {
    let released = shop();
    let parsed = parse(SHOP);

    let levels = Level::of_targets(&released, "fra");

    assert_eq!(levels, Level::of_rule(&parsed, "fra"));
    assert_eq!(Levels::compile(&released, &levels), Levels::new(&parsed, &levels));
    assert!(Levels::compile(&released, &levels).unwrap().is_standby(2));
    assert_eq!(weights(&released, &levels), product::balance::levels::weights(&parsed, &levels));
    assert_eq!(sets::number(released.targets()), product::balance::sets::number(parsed.targets()));
}

#[test]
fn released_api_matches_requests_like_internal_api() {
    let parsed = Arc::new(parse(SHOP));
    let mut current = product::matching::table::Table::new(1);
    let compiled =
        product::matching::table::Route::compile(id("shop"), parsed.clone(), WallTime(0), |_| ());
    current.insert(Arc::new(compiled.unwrap()));
    let mut released = Table::new(1);
    released.try_insert(Arc::new(route("shop", shop(), 0))).unwrap();

    for (path, matches) in [("/items/7", true), ("/items/x", false)] {
        let input = product::matching::matcher::MatchInput {
            scheme: "https",
            host: "shop.example",
            method: "GET",
            path,
            ..Default::default()
        };
        assert_eq!(current.first_match(&input).is_some(), matches, "{path}");
        assert_eq!(released.find(&request(path), &|_| None).is_some(), matches, "{path}");
    }
    assert_eq!(Scope::of(&shop()), Scope::of_rule(&parsed));
    assert_eq!(
        regex_sizes::of_rule(&shop()).unwrap(),
        product::matching::regex_sizes::of_rule(&parsed).unwrap()
    );
    assert!(is_for_host(&shop(), "shop.example") && !is_for_host(&shop(), "blog.example"));
}

#[test]
fn routing_table_returns_inserted_routes() {
    let older = Arc::new(route("older", shop(), 1));
    let mut renamed = route("draft", shop(), 0);
    renamed.id = id("newer");
    renamed.created = WallTime(2);
    let mut table = Table::new(1);
    table.insert(older.clone());
    table.insert(Arc::new(renamed));

    let found = table.find(&request("/items/7"), &|_| None).unwrap();
    let others = rejected(table.routes(), &request("/items/7"), &|_| None, Some(&older.id), 5);

    assert!(Arc::ptr_eq(found.route, &older));
    assert_eq!((&others[0].rule, &others[0].why), (&id("newer"), &Mismatch::Precedence));
    assert_eq!(table.conflicts().len(), 1);
    assert!(Arc::ptr_eq(&table.remove(&older.id).unwrap(), &older));
    assert_eq!(table.len(), 1);
}

#[test]
fn redirect_filter_can_use_captures() {
    let path = Some(vec![TemplatePart::Captured("item".into())]);
    let templates = Some(Box::new(UrlTemplates { host: None, path }));
    let filters = vec![Filter::Other(Arc::new(Redirect { templates, ..redirect() }))];

    let route = route("shop", Rule { filters, ..shop() }, 0);

    assert!(route.rule.uses_captures());
    assert_eq!(route.captured(0, &request("/items/7")).unwrap().get("item"), "7");
}

#[test]
fn newer_duplicate_rule_is_shadowed() {
    let mut shadowing = Shadowing::default();

    shadowing.set(&id("older"), &shop(), WallTime(1));
    shadowing.set(&id("newer"), &shop(), WallTime(2));

    assert_eq!(shadowing.all(), [(id("newer"), id("older"))]);
}

#[test]
fn released_api_resolves_pools_like_internal_api() {
    let name = PoolName::parse("web").unwrap();
    let pool = Pool { name: name.clone(), targets: vec![target("a", "fra"), target("b", "iad")] };
    let entries = vec![PoolEntry { name: name.clone(), weight: 1, priority: 0, position: 0 }];
    let used = Some(Box::new(UsedPools { entries, ..UsedPools::default() }));
    let user = Rule { pools: used, ..rule(Action::Forward(Vec::new())) };
    let mut released = Pools::default();
    released.set(&id("servers"), Some(&pool));
    let mut current = product::pools::Pools::default();
    current.set(&id("servers"), Some(&pool.current()));

    let joined = released.join(&user, "fra").unwrap();

    assert_eq!(Some(joined.current()), current.join(&parse("\ntargets: [{ pool: web }]"), "fra"));
    assert_eq!(joined.target_at(joined.place_of(1)), Some(&joined.targets()[1]));
    assert!(joined.targets()[1].is_from_pool());
    assert!(released.sources(&name).eq([(&id("servers"), &pool.targets[..])]));
}
