//! `explain` agrees with the pipeline, and says in words what decides about a request.

use std::collections::BTreeSet;
use std::sync::Arc;

use http::{Request, Version};
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use tradewind_model::ids::RuleId;
use tradewind_model::moment::WallTime;
use tradewind_model::network::Network;
use tradewind_rules::documents::document::rule_data_from_json;
use tradewind_rules::documents::explanation::StepResult;

use crate::phases::explain::explanation::Explanation;
use crate::phases::explain::request::ClientAddress;
use crate::phases::explain::{ExplainingNode, explain};
use crate::phases::rate_limit::limiter::RateLimiter;
use crate::routes::auth_sources::NewSource;
use crate::routes::table::RouteChange;
use crate::tests::access::auth_proxy::{ANNA, basic_auth, forward_auth};
use crate::tests::test_proxy::{Origin, Setup, TestProxy, field, forward, ok, status};

/// A proxy whose rules can be replaced, with a target and an auth service that approves everything.
struct ExplainHarness {
    proxy: TestProxy,
    limiter: Arc<RateLimiter>,
    target: Origin,
    service: Origin,
    ids: Vec<RuleId>,
}

/// A request: its method and URL, its header lines, and its client.
#[derive(Clone, Copy, Debug)]
struct TestRequest<'a> {
    method: &'a str,
    host: &'a str,
    path: &'a str,
    headers: &'a str,
    client: &'a str,
}

const PLAIN: TestRequest<'static> =
    TestRequest { method: "GET", host: "a.shop", path: "/", headers: "", client: "192.0.2.1" };

impl ExplainHarness {
    fn start() -> ExplainHarness {
        let (target, service) = (Origin::start(ok), Origin::start(ok));
        let limiter = Arc::<RateLimiter>::default();
        let trusted_proxies = vec![Network::parse("127.0.0.0/8").unwrap()];
        let setup = Setup { trusted_proxies, limiter: limiter.clone(), ..Setup::default() };
        let proxy = TestProxy::set_up(forward(&[target.address]), setup);
        ExplainHarness { proxy, limiter, target, service, ids: vec![RuleId::parse("one").unwrap()] }
    }

    /// Replaces all rules. One without an action gets the target.
    fn set_rules(&mut self, rules: &[(&str, Value)]) {
        let removal = |id| RouteChange { id, version: None, rule: None, created: WallTime(1) };
        self.proxy.state.apply(self.ids.drain(..).map(removal).collect());
        let service = json!([{ "url": format!("http://{}", self.service.address) }]);
        let login = ("login", json!({ "match": { "hosts": ["login"] }, "targets": service }));
        for (id, mut data) in rules.iter().cloned().chain([login]) {
            let actions = ["site", "respond", "redirect", "maintenance", "targets"];
            if actions.iter().all(|action| data.get(action).is_none()) {
                data["targets"] = json!([{ "url": format!("http://{}", self.target.address) }]);
            }
            let parsed =
                rule_data_from_json(id, &data).unwrap_or_else(|why| panic!("{data}: {why}"));
            assert!(self.proxy.put(id, parsed.rule).is_empty());
            self.ids.push(parsed.id);
        }
    }

    fn explain(&self, input: TestRequest<'_>, https_port: Option<u16>) -> Explanation {
        let url = format!("http://{}{}", input.host, input.path);
        let mut request =
            Request::builder().method(input.method).uri(url).version(Version::HTTP_10);
        for (name, value) in input.headers.lines().filter_map(|line| line.split_once(": ")) {
            request = request.header(name, value);
        }
        if let Ok(address) = input.client.parse() {
            request = request.extension(ClientAddress(address));
        }
        let cache = &Default::default();
        let parents = &Default::default();
        let node = ExplainingNode {
            parents,
            region: "",
            is_provisional: false,
            limiter: &self.limiter,
            cache,
            clock: self.proxy.clock,
            https_port,
            certificates: None,
        };
        explain(&self.proxy.state.published().load(), &request.body(()).unwrap(), Some(node))
    }

    fn send(&self, input: TestRequest<'_>) -> String {
        let TestRequest { method, host, path, headers, client } = input;
        self.proxy.raw(&format!(
            "{method} {path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\
             x-forwarded-for: {client}\r\n{headers}\r\n"
        ))
    }

    /// Explains a request, sends it, and compares the two. Returns the action of the verdict.
    fn compare(&self, input: TestRequest<'_>, context: &str) -> &'static str {
        let explained = self.explain(input, None);
        let (verdict, response) = (&explained.verdict, self.send(input));
        let context = format!("{context}\n{input:?}\n{}\n{response}", explained.summary());
        assert_eq!(status(&response), verdict.status_code().unwrap_or(200), "{context}");
        assert_eq!(field(&response, "location"), verdict.location.as_deref(), "{context}");
        let received = self.target.soon().ok().map(|(_, head)| head);
        assert_eq!(received.is_some(), verdict.status.is_none(), "{context}");
        if let Some(head) = received {
            let mut steps = explained.trace.steps.iter();
            let rewritten = steps.find_map(|step| step.text.strip_prefix("the target receives "));
            let path = rewritten.map_or(input.path, |text| text.split(' ').next().unwrap());
            assert_eq!(head.split(' ').nth(1), Some(path), "{context}");
        }
        verdict.action
    }

    fn summary(&self, path: &str) -> String {
        self.explain(TestRequest { path, ..PLAIN }, None).summary()
    }
}

fn below(prefix: &str) -> Value {
    json!([{ "path": { "prefix": prefix } }])
}

fn site(hosts: &[&str], filters: &[Value]) -> Value {
    let mut site = json!({ "site": {}, "filters": filters });
    if !hosts.is_empty() {
        site["match"] = json!({ "hosts": hosts });
    }
    site
}

/// Up to three filters of different kinds, each with or without `when`.
fn random_filters(rng: &mut ChaCha8Rng, has_targets: bool) -> Vec<Value> {
    let office = json!([{ "clientAddress": ["10.0.0.0/8"] }]);
    let mut kinds = vec![
        vec![
            json!({ "access": { "deny": below("/admin") } }),
            json!({ "access": { "allow": office, "status": 404 } }),
            json!({ "access": { "allow": below("/public"), "close": true } }),
        ],
        vec![
            json!({ "redirect": { "path": "/public" } }),
            json!({ "redirect": { "host": "b.shop" } }),
        ],
        vec![json!({ "cors": { "origins": ["*"] } })],
        vec![
            json!({ "rateLimit": { "rate": "3/day" } }),
            json!({ "rateLimit": { "rate": "2/day", "key": { "header": "x-key" }, "scope": "fleet" } }),
            json!({ "rateLimit": { "rate": "1/day", "dryRun": true } }),
        ],
        vec![basic_auth(json!({})), json!({ "basicAuth": { "usersFile": "absent" } })],
        vec![forward_auth(json!({})), json!({ "forwardAuth": { "rule": "absent", "path": "/" } })],
        vec![json!({ "jwt": { "keysFile": "absent" } })],
        vec![json!({ "responseHeaders": { "security": true } })],
    ];
    if has_targets {
        let templated = json!({ "rewrite": { "pathTemplate": "/{query.page}" } });
        kinds.extend([vec![json!({ "rewrite": { "path": "/new" } }), templated]]);
    }
    let mut filters = Vec::new();
    for _ in 0..rng.random_range(0..=3) {
        let kind = kinds.swap_remove(rng.random_range(0..kinds.len()));
        let mut filter = kind.choose(rng).unwrap().clone();
        let conditions = [below("/admin"), below("/api"), json!([{ "methods": ["POST"] }])];
        if rng.random_bool(0.5) {
            filter["when"] = conditions.choose(rng).unwrap().clone();
        }
        filters.push(filter);
    }
    filters
}

fn random_rules(rng: &mut ChaCha8Rng) -> Vec<(&'static str, Value)> {
    let mut rules = Vec::new();
    let sites: [(&str, &[&str]); 4] =
        [("exact", &["a.shop"]), ("second", &["a.shop"]), ("wide", &["*.shop"]), ("all", &[])];
    for (id, hosts) in sites {
        if rng.random_bool(0.3) {
            rules.push((id, site(hosts, &random_filters(rng, false))));
        }
    }
    for (id, prefix) in [("shop", "/"), ("admin", "/admin"), ("api", "/api")] {
        let mut rule = match rng.random_range(0..12) {
            0 | 1 => continue,
            2 => json!({ "respond": { "status": 418 } }),
            3 => json!({ "redirect": { "prefix": "/public" } }),
            4 => json!({ "maintenance": {} }),
            _ => json!({}),
        };
        if rule.get("maintenance").is_none() {
            rule["filters"] = random_filters(rng, rule == json!({})).into();
        }
        rule["match"] = json!({ "hosts": ["a.shop"], "any": below(prefix) });
        rules.push((id, rule));
    }
    rules
}

fn random_request(rng: &mut ChaCha8Rng) -> TestRequest<'static> {
    let paths = [
        "/",
        "/public",
        "/admin",
        "//admin",
        "/admin;x",
        "/ADMIN/",
        "/public/..;/admin",
        "/api/a",
        "/?page=admin",
        "/api?page=b",
        "/a/%2e%2e/b",
    ];
    let preflight = "origin: http://c\r\naccess-control-request-method: POST\r\n";
    let headers = ["", ANNA, ANNA, "authorization: Basic !\r\n", "x-key: 1\r\n", preflight];
    TestRequest {
        method: ["GET", "GET", "GET", "POST", "POST", "OPTIONS", "OPTIONS", "TRACE"]
            .choose(rng)
            .unwrap(),
        host: ["a.shop", "a.shop", "a.shop", "A.shop:80", "b.shop", "other"].choose(rng).unwrap(),
        path: paths.choose(rng).unwrap(),
        headers: headers.choose(rng).unwrap(),
        client: ["10.0.0.1", "192.0.2.1"].choose(rng).unwrap(),
    }
}

#[test]
#[ignore = "slow"]
fn explain_predicts_response_for_random_rules() {
    let mut harness = ExplainHarness::start();
    // Each load finishes immediately and without content, as if the file did not exist.
    let mut sources = harness.proxy.state.auth_sources().subscribe();
    let mut seen = BTreeSet::new();

    for seed in 0..120 {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let rules = random_rules(rng);
        harness.set_rules(&rules);
        while let Ok(source) = sources.try_recv() {
            match source {
                NewSource::Users(_, publisher) => publisher.confirm(),
                NewSource::Keys(_, publisher) => publisher.confirm(),
            }
        }

        let context = format!("seed {seed}: {}", json!(rules));
        for _ in 0..25 {
            seen.insert(harness.compare(random_request(rng), &context));
        }
    }

    let all = "access authentication close invalid maintenance none preflight rateLimit redirect \
               respond rewrite targets";
    assert_eq!(seen, all.split(' ').collect());
}

#[test]
fn explain_covers_all_pipeline_phases_in_order() {
    let pipeline = include_str!("../../pipeline.rs");
    let body = pipeline.split("async fn before_target").nth(1).unwrap();
    let calls = body.lines().skip(1).take_while(|line| *line != "    }").map(str::trim);
    let calls = calls.filter(|line| !line.starts_with("//") && line.contains("exchange"));
    // A line that begins with a dot continues the call above it.
    let calls = calls.filter(|line| !line.starts_with('.'));
    let phases: Vec<&str> = calls.filter_map(|line| Some(line.split_once('(')?.0)).collect();
    let walk = include_str!("../../phases/explain/walk.rs").lines();
    let explained: Vec<&str> =
        walk.filter_map(|line| line.trim().strip_prefix("// Phase: ")).collect();
    assert!(phases.len() > 10, "{phases:?}");
    assert_eq!(explained, phases, "explain each phase of the pipeline in phases/explain/walk.rs");
}

#[test]
fn explain_attributes_each_step_to_rule_or_site() {
    let mut harness = ExplainHarness::start();
    let header =
        |value: &str| json!({ "responseHeaders": { "set": [{ "name": "x-a", "value": value }] } });
    let deny = json!({ "access": { "deny": below("/.git") } });
    let mut password = basic_auth(json!({ "userHeader": "x-user" }));
    password["when"] = below("/admin");
    let rewrite =
        json!({ "rewrite": { "pathTemplate": "/{header.x-user}" }, "when": below("/admin") });
    harness.set_rules(&[
        // These two share their compiled filters.
        ("all", site(&[], std::slice::from_ref(&deny))),
        ("wide", site(&["*.shop"], &[deny])),
        ("office", site(&["a.shop"], &[header("secret"), password])),
        ("shop", json!({ "filters": [rewrite, header("secret")], "limits": { "maxInFlight": 5 } })),
    ]);

    let steps = |input| -> Vec<String> {
        let steps = harness.explain(input, None).trace.steps.into_iter();
        let applying = steps.filter(|step| step.result != StepResult::Skipped);
        applying
            .map(|step| format!("{} {}: {}", step.phase, step.from.unwrap().id, step.text))
            .collect()
    };

    let expected = [
        "match shop: version 1 handles the request",
        "access wide: allows the request: it does not match any `deny` condition",
        "access all: allows the request: it does not match any `deny` condition",
        "basicAuth office: requires a valid password, which `explain` does not verify",
        "rewrite shop: the target receives /X-USER",
        "limits shop: limits concurrency to 5 requests per node",
        &format!("targets shop: sends the request to http://{}", harness.target.address),
        "responseHeaders office: sets x-a (a more specific rule or site overrides x-a)",
        "responseHeaders shop: sets x-a",
    ];
    let with_password = TestRequest { path: "/admin", headers: ANNA, ..PLAIN };
    assert_eq!(steps(with_password), expected);
    assert!(steps(PLAIN).iter().all(|step| !step.contains("basicAuth")));

    let summary = harness.explain(with_password, None).summary();
    assert_eq!(summary, "if the password is correct: the request is forwarded to a target");
    let refused = "401 Unauthorized: needs a password: `basicAuth` of the site `office`";
    assert_eq!(harness.summary("/admin"), refused);
}

#[test]
fn explain_mentions_path_interpretation_only_when_relevant() {
    let mut harness = ExplainHarness::start();
    let admin = json!({ "match": { "any": below("/admin") }, "filters": [basic_auth(json!({}))] });
    let mut conditional = basic_auth(json!({}));
    conditional["when"] = below("/admin");
    let rules = [
        vec![("shop", json!({ "filters": [{ "access": { "deny": below("/admin") } }] }))],
        vec![("shop", json!({ "filters": [conditional] }))],
        vec![("shop", json!({})), ("admin", admin)],
    ];

    for rules in rules {
        harness.set_rules(&rules);
        for path in ["/admin", "//admin", "/admin;x", "/ADMIN", "/a/..;/admin"] {
            let explained = harness.explain(TestRequest { path, ..PLAIN }, None);
            assert!(explained.verdict.status.is_some_and(|it| it.is_client_error()), "{path}");
            let named = explained.trace.steps.iter().any(|step| step.text.contains(" as `/admin`"));
            assert_eq!(named, path != "/admin", "{path}: {:?}", explained.trace.steps);
        }
    }

    harness.set_rules(&[(
        "shop",
        json!({ "filters": [{ "access": { "allow": below("/public") } }] }),
    )]);
    assert!(harness.summary("/public/..;/admin").contains("interpret the path as `/admin`"));
    assert!(
        harness.summary("/admin").contains("not match any `allow` condition (/public): `access`")
    );
}

#[test]
fn explain_has_no_side_effects() {
    let mut harness = ExplainHarness::start();
    let filters = [json!({ "rateLimit": { "rate": "1/day" } }), forward_auth(json!({}))];
    harness.set_rules(&[("shop", json!({ "filters": filters }))]);
    for _ in 0..3 {
        assert!(harness.summary("/").starts_with("if the auth service `login` allows"));
    }
    assert!(harness.service.is_left_alone());
    assert_eq!(status(&harness.send(PLAIN)), 200);
    assert!(
        harness
            .summary("/")
            .starts_with("429 Too Many Requests: the client has reached the rate limit of 1/day")
    );
    assert!(harness.limiter.refused().is_empty());
    let notes = |client| harness.explain(TestRequest { client, ..PLAIN }, None).trace.notes.len();
    assert_eq!((notes("unknown"), notes("10.0.0.1")), (1, 0));
}

#[test]
fn explain_adds_note_about_forwarding_headers() {
    let harness = ExplainHarness::start();
    for (headers, is_noted) in
        [("x-forwarded-for: 10.1.1.1", true), ("forwarded: for=10.1.1.1", true), ("x-a: 1", false)]
    {
        let notes = harness.explain(TestRequest { headers, ..PLAIN }, None).trace.notes;
        assert_eq!(
            notes.iter().any(|note| note.contains("trusted proxies")),
            is_noted,
            "{headers}"
        );
    }
}

#[test]
fn explain_reports_request_body_limit() {
    let mut harness = ExplainHarness::start();
    harness.set_rules(&[("shop", json!({ "limits": { "maxRequestBody": "4B" } }))]);
    let post = |headers| TestRequest { method: "POST", headers, ..PLAIN };

    assert_eq!(harness.compare(post("content-length: 5\r\n"), "too large"), "limits");
    assert!(harness.explain(post("content-length: 4\r\n"), None).verdict.status.is_none());
}

#[test]
fn explain_predicts_local_response_at_zero_max_forwards() {
    let mut harness = ExplainHarness::start();
    harness.set_rules(&[("shop", json!({}))]);
    let last_hop = TestRequest { method: "OPTIONS", headers: "max-forwards: 0\r\n", ..PLAIN };

    assert_eq!(harness.compare(last_hop, "the last hop"), "respond");
}

#[test]
fn explain_predicts_https_redirect() {
    let mut harness = ExplainHarness::start();
    harness.set_rules(&[("shop", json!({}))]);

    let redirected = harness.explain(PLAIN, Some(8443));

    assert_eq!(redirected.verdict.location.as_deref(), Some("https://a.shop:8443/"));
    assert_eq!(redirected.rule.unwrap().as_str(), "shop");
}

#[test]
fn error_bodies_differ_for_401_and_403() {
    let mut harness = ExplainHarness::start();
    let filters = [json!({ "access": { "deny": below("/admin") } }), basic_auth(json!({}))];
    harness.set_rules(&[("shop", json!({ "filters": filters }))]);
    assert!(harness.send(PLAIN).ends_with("valid credentials are required\n"));
    let denied = harness.send(TestRequest { path: "/admin", ..PLAIN });
    assert!(denied.ends_with("the request is not allowed\n"), "{denied}");
}
