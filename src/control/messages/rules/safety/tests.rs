//! Which rules are unsafe together, and which writes are refused for that.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use proptest::prelude::*;
use serde_json::{Value, json};
use tradewind_model::ids::RuleId;
use tradewind_model::moment::WallTime;
use tradewind_replication::protection::host_index::HostIndex;
use tradewind_rules::documents::document::rule_data_from_json;

use super::facts::{Purpose, SafetyFacts};
use super::hazard::{HazardKind, hazards};
use super::upgrade::{ChangeKind, upgrade_changes};
use super::write_check::{ExistingRules, Hosts, Sort, check_write};

type Rules<'r> = &'r [(&'r str, Value)];

/// Stored rules, the oldest first. Like an orchestrator, it returns only the rules that were asked
/// for.
struct Stored(Vec<(RuleId, Bytes)>);

impl Stored {
    fn of(rules: Rules<'_>) -> Stored {
        let read = |(id, data): &(&str, Value)| {
            let parsed = rule_data_from_json(id, data).unwrap_or_else(|why| panic!("{id}: {why}"));
            (parsed.id, parsed.data)
        };
        Stored(rules.iter().filter(|(_, data)| !data.is_null()).map(read).collect())
    }

    fn facts(&self) -> Vec<SafetyFacts> {
        let aged = (0..).zip(&self.0);
        aged.filter_map(|(age, (id, data))| SafetyFacts::of(id, Some(WallTime(age)), data))
            .collect()
    }
}

impl ExistingRules for Stored {
    fn existing(&self, id: &RuleId) -> Option<(WallTime, Bytes)> {
        let (age, (_, data)) = (0..).zip(&self.0).find(|(_, (known, _))| known == id)?;
        Some((WallTime(age), data.clone()))
    }

    fn sharing_hosts(&self, sort: Sort, hosts: &Hosts<'_>) -> BTreeSet<RuleId> {
        let mut index = HostIndex::default();
        for rule in self.facts() {
            let is_wanted = match sort {
                Sort::All => true,
                Sort::Sites => rule.purpose == Purpose::Site,
                Sort::With(role) => rule.has(role),
            };
            for pattern in rule.patterns().filter(|_| is_wanted) {
                index.insert(pattern, rule.id.clone());
            }
        }
        hosts.iter().flat_map(|host| index.overlapping(*host)).collect()
    }
}

/// The warnings about a write, or its refusal. `null` deletes a rule.
fn write(stored: Rules<'_>, written: Rules<'_>) -> Result<Vec<String>, String> {
    let ids = Vec::from_iter(written.iter().map(|(id, _)| RuleId::parse(id).unwrap()));
    let data = BTreeMap::from_iter(Stored::of(written).0);
    let written = ids.iter().map(|id| (id, data.get(id))).collect();

    let warnings = check_write(&written, &Stored::of(stored)).map_err(|why| why.to_string())?;
    Ok(warnings.into_iter().map(|(_, text)| text).collect())
}

/// Whether the second of two rules is refused, which must not depend on their order.
fn conflict(one: &Value, other: &Value) -> bool {
    let one = [("one", one.clone())];
    let other = [("other", other.clone())];
    let is_refused = write(&one, &other).is_err();
    assert_eq!(write(&other, &one).is_err(), is_refused, "{one:?} {other:?}");
    is_refused
}

fn rule(host: &str, path: &str, filters: &[Value]) -> Value {
    let mut data = json!({ "targets": [{ "url": "http://app" }], "filters": filters });
    if !host.is_empty() {
        data["match"]["hosts"] = json!([host]);
    }
    if !path.is_empty() {
        data["match"]["any"] = json!([{ "path": { "prefix": path } }]);
    }
    data
}

fn site(host: &str, filters: &[Value]) -> Value {
    json!({ "site": {}, "match": { "hosts": [host] }, "filters": filters })
}

fn with(mut data: Value, pointer: &str, value: Value) -> Value {
    *pointer.split('/').fold(&mut data, |data, key| &mut data[key]) = value;
    data
}

fn password() -> Value {
    json!({ "basicAuth": { "usersFile": "staff", "userHeader": "x-user" } })
}

fn under(path: &str, filter: Value) -> Value {
    with(filter, "when", json!([{ "path": { "prefix": path } }]))
}

fn cache(ttl: &str) -> Value {
    json!({ "cache": { "ttl": ttl } })
}

#[test]
fn condition_on_authenticated_header_is_refused_in_either_order() {
    let login = rule("*.example", "/app", &[password()]);
    let on_api = |filter: Value| rule("a.example", "/api", &[filter]);

    for name in ["x-user", "x_user"] {
        let condition = json!([{ "headers": { name: "anna" } }]);
        let negated = json!([{ "not": [{ "headerText": [{ "name": name, "exact": "a" }] }] }]);
        let template = format!("{{host}}{{header.{name}}}");
        for reader in [
            with(rule("a.example", "", &[]), "match/any", condition.clone()),
            on_api(json!({ "compression": {}, "when": condition })),
            on_api(json!({ "access": { "deny": negated } })),
            on_api(json!({ "rateLimit": { "rate": "1/s", "key": { "header": name } } })),
            on_api(json!({ "rateLimit": { "rate": "1/s", "key": { "template": template } } })),
            on_api(json!({ "dispatch": { "by": { "header": name }, "rules": { "a": "cell" } } })),
        ] {
            let login = with(login.clone(), "match/hosts", json!(["a.example"]));
            assert!(conflict(&login, &reader), "{reader}");
        }
    }
    let limit = json!({ "rateLimit": { "rate": "1/s", "key": { "header": "x-user" } } });
    assert!(conflict(&login, &on_api(limit.clone())), "a wildcard rule sets it");
    assert!(write(&[], &[("own", rule("a", "", &[password(), limit]))]).is_err());
}

#[test]
fn header_may_be_read_where_no_authentication_sets_it() {
    let login = rule("a.example", "/app", &[password()]);
    let reads = |host: &str, name: &str| {
        rule(host, "/api", &[json!({ "access": { "allow": [{ "headers": { name: "a" } }] } })])
    };
    let by_user = json!({ "dispatch": { "by": { "header": "x-user" }, "rules": { "a": "cell" } } });
    let of_corp = json!([{ "hostRegex": r".*\.corp" }]);

    assert!(!conflict(&login, &reads("b.example", "x-user")));
    assert!(!conflict(&login, &reads("a.example", "x-other")));
    assert!(!conflict(&login, &with(reads("a.example", "x-user"), "match/ports", json!(["ops"]))));
    assert!(!conflict(&site("a", &[password()]), &rule("a", "", &[by_user])));
    let corp_login = with(rule("", "", &[password()]), "match/any", of_corp);
    assert!(!conflict(&corp_login, &reads("a.example", "x-user")));
    assert!(conflict(&corp_login, &reads("a.corp", "x-user")));

    let of_tenants = |rule| with(rule, "match/any", json!([{ "hostRegex": r"t[0-9]+\.example" }]));
    let tenant_login = of_tenants(rule("*.example", "", &[password()]));
    assert!(conflict(&tenant_login, &reads("*.example", "x-user")));
    assert!(conflict(&tenant_login, &of_tenants(reads("*.example", "x-user"))));
}

#[test]
fn stored_hazard_blocks_only_changes_of_rule_that_must_be_fixed() {
    let login = rule("a", "/app", &[password()]);
    let reader = with(rule("a", "", &[]), "match/any", json!([{ "headers": { "x-user": "a" } }]));
    let stored = [("login", login.clone()), ("reader", reader.clone())];
    let moved = |data: &Value| with(data.clone(), "targets", json!([{ "url": "http://new" }]));

    assert_eq!(write(&stored, &stored), Ok(vec![]));
    assert_eq!(write(&stored, &[("login", moved(&login))]), Ok(vec![]));
    assert_eq!(write(&stored, &[("reader", Value::Null)]), Ok(vec![]));
    let refusal = write(&stored, &[("reader", moved(&reader))]).unwrap_err();
    assert!(refusal.contains("`match` of rule reader reads the header x-user"), "{refusal}");
}

#[test]
fn site_is_refused_if_older_site_hides_its_setting() {
    let header =
        |value: &str| json!({ "responseHeaders": { "set": [{ "name": "x-a", "value": value }] } });
    let timeout = |limit: &str| with(site("a", &[]), "timeouts/request", json!(limit));
    let page =
        |html: &str| json!({ "errors": { "pages": [{ "statuses": ["404"], "html": html }] } });

    for (older, newer, setting) in [
        (timeout("5s"), timeout("9s"), "`timeouts.request`"),
        (site("a", &[cache("5m")]), site("a", &[under("/a", cache("1m"))]), "`cache`"),
        (site("a", &[under("/a", cache("5m"))]), site("a", &[under("/a", cache("1m"))]), "`cache`"),
        (site("a", &[header("1")]), site("a", &[header("2")]), "header x-a"),
        (site("a", &[page("1")]), site("a", &[page("2")]), "status 404"),
        (timeout("5s"), with(timeout("9s"), "nodes/regions", json!(["fra"])), "`timeouts.request`"),
    ] {
        let refusal = write(&[("z-older", older)], &[("newer", newer)]).unwrap_err();
        assert!(refusal.contains(setting), "{refusal}");
        assert!(refusal.contains("older site z-older"), "{refusal}");
    }
}

#[test]
fn sites_with_complementary_settings_are_accepted() {
    let caching = |ttl| site("a", &[cache(ttl)]);
    let hostless = |filter: Value| json!({ "site": {}, "filters": [filter] });

    for (older, newer) in [
        (caching("5m"), site("a", &[password()])),
        (caching("5m"), caching("5m")),
        (site("a", &[under("/a", cache("1m"))]), caching("5m")),
        (site("*.example", &[cache("5m")]), site("a.example", &[cache("1m")])),
        (caching("5m"), with(caching("1m"), "match/ports", json!(["ops"]))),
        (with(caching("5m"), "nodes/regions", json!(["fra"])), caching("1m")),
        (with(caching("5m"), "home", json!("fra")), with(caching("1m"), "home", json!("iad"))),
        (site("a.owner.invalid", &[cache("5m")]), site("a.owner.invalid", &[cache("1m")])),
        (hostless(cache("5m")), hostless(json!({ "compression": {} }))),
    ] {
        let result = write(&[("older", older)], &[("newer", newer.clone())]);
        assert_eq!(result, Ok(vec![]), "{newer}");
    }
}

#[test]
fn sites_of_unknown_age_conflict_only_if_both_orders_hide_setting() {
    let kinds = |one: Value, other: Value| {
        let stored = Stored::of(&[("a", site("a", &[one])), ("b", site("a", &[other]))]).0;
        let facts =
            Vec::from_iter(stored.iter().filter_map(|it| SafetyFacts::of(&it.0, None, &it.1)));
        Vec::from_iter(hazards(&Vec::from_iter(&facts)).iter().map(|hazard| hazard.kind))
    };

    assert_eq!(kinds(cache("5m"), cache("1m")), [HazardKind::HiddenSetting]);
    assert_eq!(kinds(cache("5m"), under("/a", cache("1m"))), [HazardKind::PossiblyHiddenSetting]);
}

#[test]
fn rule_for_specific_host_must_not_open_protected_path() {
    let deny = json!({ "access": { "deny": [{ "path": { "regex": r"/\.git.*" } }] } });
    let limit = json!({ "rateLimit": { "rate": "1/s" } });
    let tenant = rule("acme.example", "", &[]);

    for (protected, opener) in [
        (rule("*.example", "/admin", &[password()]), tenant.clone()),
        (rule("", "/admin", &[password()]), rule("*.example", "", &[])),
        (rule("*.example", "/api/admin", &[password()]), rule("acme.example", "/api", &[])),
        (rule("*.example", "", &[under("/admin", password())]), tenant.clone()),
        (rule("*.example", "", &[deny]), tenant.clone()),
        (
            rule("*.example", "/admin", &[password()]),
            with(tenant.clone(), "match/any", json!([{ "path": { "regex": r".*\.php" } }])),
        ),
        (rule("*.example", "/admin", &[password()]), rule("acme.example", "", &[limit])),
        (
            rule("*.example", "/admin", &[password()]),
            rule("acme.example", "", &[under("/other", password())]),
        ),
    ] {
        assert!(conflict(&protected, &opener), "{protected} {opener}");
    }
}

#[test]
fn rule_may_open_paths_that_it_names() {
    let admin = rule("*.example", "/admin", &[password()]);
    let both = json!([{ "path": { "prefix": "/" } }, { "path": { "prefix": "/admin" } }]);

    for other in [
        rule("acme.example", "/admin", &[]),
        rule("acme.example", "/admin/help", &[]),
        rule("acme.example", "/shop", &[]),
        rule("acme.example", "", &[password()]),
        rule("acme.other", "", &[]),
        rule("*.example", "", &[]),
        with(rule("acme.example", "", &[]), "match/any", both),
        with(rule("acme.example", "", &[]), "match/ports", json!(["ops"])),
        json!({ "match": { "hosts": ["acme.example"] }, "redirect": { "host": "example" } }),
    ] {
        assert!(!conflict(&admin, &other), "{other}");
    }
    assert!(!conflict(&rule("*.example", "", &[password()]), &rule("acme.example", "", &[])));
}

#[test]
fn auth_service_does_not_open_paths_that_it_protects() {
    let wiki = rule("", "/wiki", &[json!({ "forwardAuth": { "rule": "sso", "path": "/" } })]);

    assert_eq!(write(&[("wiki", wiki)], &[("sso", rule("sso.example", "", &[]))]), Ok(vec![]));
}

#[test]
fn site_or_rule_of_same_host_keeps_path_protected() {
    let admin = ("admin", rule("*.example", "/admin", &[password()]));
    let tenant = ("acme", rule("acme.example", "", &[]));

    for keeper in [
        site("*.example", &[under("/admin", password())]),
        rule("acme.example", "/admin", &[password()]),
    ] {
        let stored = [admin.clone(), ("keeper", keeper), tenant.clone()];
        assert_eq!(write(&stored[..2], &stored[2..]), Ok(vec![]));

        let warnings = write(&stored, &[("keeper", Value::Null)]).unwrap();
        assert!(warnings[0].contains("rule acme serves /admin of acme.example"), "{warnings:?}");
    }
}

#[test]
fn change_of_protection_alone_is_never_refused() {
    let admin = |filters: &[Value]| ("admin", rule("*.example", "/admin", filters));
    let tenant = |filters: &[Value]| ("acme", rule("acme.example", "", filters));

    let removed = write(&[admin(&[password()]), tenant(&[password()])], &[tenant(&[])]);
    let added = write(&[admin(&[]), tenant(&[])], &[admin(&[password()])]);

    assert_eq!(removed.unwrap().len(), 1);
    assert_eq!(added.unwrap().len(), 1);
}

#[test]
fn rules_of_sync_are_not_refused() {
    let admin = ("admin", rule("*.example", "/admin", &[password()]));
    let mark = ("k8s-sync.owner", site("a.owner.invalid", &[]));
    let tenant = |id| (id, rule("acme.example", "", &[]));

    let stored = [admin, mark];

    assert!(write(&stored[..1], &[stored[1].clone(), tenant("k8s-acme")]).is_ok());
    assert!(write(&stored, &[tenant("k8s-acme")]).is_ok());
    assert!(write(&stored, &[tenant("acme")]).is_err());

    let namesake = [stored[0].clone(), ("k8s-sync.owner", rule("other.test", "", &[]))];
    assert!(write(&namesake, &[tenant("k8s-acme")]).is_err());
}

#[test]
fn upgrade_names_each_rule_that_behaves_differently() {
    let token = json!({ "jwt": { "keysFile": "k", "copyClaims": { "scope": "x-plan" } } });
    let limit = json!({ "rateLimit": {
        "rate": "1/s", "key": { "identity": "x-plan" }, "onlyFor": { "x-plan": "free" },
    } });
    let removal = json!({ "requestHeaders": { "remove": ["x-plan"] } });
    let by_plan = json!({ "dispatch": { "by": { "header": "x-plan" }, "rules": { "a": "cell" } } });
    let facts = Stored::of(&[
        ("api", rule("a", "/api", &[token, limit, by_plan])),
        ("open", rule("a", "", &[])),
        ("careful", rule("a", "/hooks", &[removal])),
        ("older", site("b", &[cache("5m")])),
        ("newer", site("b", &[json!({ "compression": {} })])),
        ("copy", site("b", &[json!({ "access": { "deny": [{ "methods": ["PUT"] }] } })])),
    ])
    .facts();

    let changes = upgrade_changes(&Vec::from_iter(&facts));

    let named = Vec::from_iter(changes.iter().map(|change| (change.kind, change.rule.as_str())));
    let expected = [
        (ChangeKind::Audience, "api"),
        (ChangeKind::RemovedHeader, "open"),
        (ChangeKind::DispatchKey, "api"),
        (ChangeKind::ClaimItems, "api"),
        (ChangeKind::DormantSetting, "newer"),
    ];
    assert_eq!(named, expected);
}

fn any_rule() -> impl Strategy<Value = Value> {
    let hosts =
        prop::sample::select(vec!["", "*.example", "*.a.example", "a.example", "b.a.example"]);
    let paths = prop::sample::select(vec!["", "/api", "/api/admin"]);
    let limit = json!({ "rateLimit": { "rate": "1/s", "key": { "header": "x-user" } } });
    let filters = vec![password(), under("/api", password()), limit, cache("1m"), cache("5m")];
    let filter = prop::option::of(prop::sample::select(filters));

    (hosts, paths, filter, any::<bool>()).prop_map(|(host, path, filter, is_site)| {
        let filters = filter.as_slice();
        if is_site && !host.is_empty() { site(host, filters) } else { rule(host, path, filters) }
    })
}

proptest! {
    /// A write reads only some rules, but must decide as if it had read all of them.
    #[test]
    fn new_rule_is_refused_exactly_if_it_adds_hazard(rules in prop::collection::vec(any_rule(), 1..16)) {
        let ids = Vec::from_iter((0..rules.len()).map(|number| format!("r{number}")));
        let mut stored: Vec<(&str, Value)> = Vec::new();

        for (id, data) in ids.iter().zip(rules) {
            let written = [(id.as_str(), data)];
            let is_refused = write(&stored, &written).is_err();

            stored.extend(written);
            let facts = Stored::of(&stored).facts();
            prop_assert_eq!(is_refused, !hazards(&Vec::from_iter(&facts)).is_empty(), "{:?}", stored);
            if is_refused {
                stored.pop();
            }
        }
    }
}
