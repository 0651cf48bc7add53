//! No spelling of a path reaches a protected page: random configurations against models of four targets.

use std::sync::Arc;

use http::Request;
use percent_encoding::percent_decode_str;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use tradewind_matching::condition::Conditions;
use tradewind_matching::matcher::MatchInput;
use tradewind_model::ids::RuleId;
use tradewind_model::moment::WallTime;
use tradewind_rules::documents::document::rule_data_from_json;
use tradewind_test_support::seeds;

use crate::phases::explain::explain;
use crate::routes::sites::Routes;
use crate::routes::table::{RouteChange, RoutesState};

/// The pages of the application, as a browser asks for them.
const PAGES: [&str; 10] = [
    "/",
    "/admin",
    "/admin/users",
    "/admin/public",
    "/public",
    "/public/site.css",
    "/metrics",
    "/.git/config",
    "/v1/users:purge",
    "/caf%C3%A9/menu",
];
const PREFIXES: [&str; 5] = ["/admin", "/admin/public", "/public", "/.git", "/caf%C3%A9"];
const EXPRESSIONS: [&str; 5] =
    ["/admin(/.*)?", r".*\.css", "/[a-z0-9]+/users(:purge)?", "/(.*/)?[.]git.*", "/caf%C3%A9/.+"];

/// The page that a target looks up for a path.
type Model = fn(&str) -> String;

const TARGETS: [(&str, Model); 4] =
    [("nginx", nginx), ("Flask", flask), ("Tomcat", tomcat), ("Express", express)];

fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// Without empty segments and dot segments.
fn resolved(path: &str) -> String {
    let mut kept = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => _ = kept.pop(),
            name => kept.push(name),
        }
    }
    format!("/{}", kept.join("/"))
}

fn nginx(path: &str) -> String {
    resolved(&decoded(path))
}

fn flask(path: &str) -> String {
    let path = decoded(path);
    format!("/{}", path.split('/').filter(|it| !it.is_empty()).collect::<Vec<_>>().join("/"))
}

fn tomcat(path: &str) -> String {
    let names = path.split('/').map(|segment| segment.split(';').next().unwrap());
    resolved(&decoded(&names.collect::<Vec<_>>().join("/")))
}

fn express(path: &str) -> String {
    path.trim_suffix('/').to_lowercase()
}

fn random_path(rng: &mut ChaCha8Rng) -> Value {
    json!({ "path": match rng.random_range(0..3) {
        0 => json!({ "exact": PAGES.choose(rng) }),
        1 => json!({ "prefix": PREFIXES.choose(rng) }),
        _ => json!({ "regex": EXPRESSIONS.choose(rng) }),
    } })
}

/// A filter, and the conditions under which it refuses a request.
fn random_protection(rng: &mut ChaCha8Rng) -> (Value, Value) {
    let (one, other) = (random_path(rng), random_path(rng));
    let nobody = json!({ "deny": [{ "scheme": "http" }] });
    let neither = json!([{ "not": [one, other] }]);
    match rng.random_range(0..5) {
        0 => (json!({ "access": nobody }), json!([{}])),
        1 => (json!({ "access": { "deny": [one, other] } }), json!([one, other])),
        2 => (json!({ "access": { "allow": [one, other] } }), neither),
        3 => (json!({ "access": nobody, "when": [one] }), json!([one])),
        _ => (json!({ "access": nobody, "when": neither }), neither),
    }
}

/// Rules for one host, and what each of them refuses when paths are compared as they are written.
struct Configuration {
    routes: Arc<Routes>,
    refused: Vec<(RuleId, Conditions)>,
    documents: Vec<Value>,
}

impl Configuration {
    fn random(rng: &mut ChaCha8Rng, protects: bool) -> Configuration {
        let mut state = RoutesState::new(Arc::default());
        let (mut refused, mut documents) = (Vec::new(), Vec::new());
        for number in 0..rng.random_range(2..6) {
            let id = RuleId::parse(&format!("rule-{number}")).unwrap();
            let targets = json!([{ "url": "http://127.0.0.1:1" }]);
            let mut data = match number {
                0 => json!({ "targets": targets }),
                _ if rng.random_bool(0.2) => json!({ "site": {} }),
                _ => json!({ "match": { "any": [random_path(rng)] }, "targets": targets }),
            };
            if protects && rng.random_bool(0.4) {
                let (filter, refuses) = random_protection(rng);
                data["filters"] = json!([filter]);
                let conditions = json!({ "match": { "any": refuses }, "respond": {} });
                let rule = rule_data_from_json("a", &conditions).unwrap().rule;
                refused.push((id.clone(), Conditions::compile(&rule.alternatives).unwrap()));
            }
            let rule = Some(Arc::new(rule_data_from_json("a", &data).unwrap().rule));
            let change = RouteChange { id, version: None, rule, created: WallTime(number) };
            assert!(state.apply(vec![change]).is_empty());
            documents.push(data);
        }
        state.publish();
        Configuration { routes: state.published().load_full(), refused, documents }
    }

    /// Whether the page is protected, by the documented meaning of rules and conditions alone.
    fn protects(&self, path: &str) -> bool {
        let request = MatchInput { scheme: "http", method: "GET", path, ..MatchInput::default() };
        let taken = &self.routes.first_match(&request).unwrap().route.id;
        let applies = |id: &RuleId| id == taken || self.routes.route(id).unwrap().is_site();
        self.refused.iter().any(|(id, conditions)| applies(id) && conditions.are_met_by(&request))
    }

    /// Whether a request reaches a target; `None` if its path is refused as malformed.
    fn forwards(&self, path: &str) -> Option<bool> {
        let request = Request::get(path).header("host", "shop.example").body(()).unwrap();
        let verdict = explain(&self.routes, &request, None).verdict;
        (verdict.action != "invalid").then(|| verdict.is_forwarded())
    }
}

fn random_spelling(page: &str, rng: &mut ChaCha8Rng) -> String {
    let mut path = String::new();
    for segment in page.split('/').skip(1) {
        let before = match rng.random_range(0..20) {
            0 => "//",
            1 => "/%2F",
            2 if !path.is_empty() => "%2f",
            3 => "/;/",
            4 => "/public/..;/",
            5 => "/.;a/",
            _ => "/",
        };
        let name = match rng.random_range(0..10) {
            0 => segment.to_uppercase(),
            1 => decoded(segment),
            2 => decoded(segment).bytes().map(|byte| format!("%{byte:02x}")).collect(),
            _ => segment.to_owned(),
        };
        let after = [";a", ";.css", ";a%2Fpublic"].get(rng.random_range(0..15)).unwrap_or(&"");
        path.extend([before, &name, after]);
    }
    if rng.random_bool(0.2) { path + "/" } else { path }
}

#[test]
#[ignore = "slow"]
fn obfuscated_paths_never_reach_protected_pages() {
    let mut refused_spellings = [0; TARGETS.len()];
    for seed in seeds(75, 600) {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let rules = Configuration::random(rng, true);
        let context = format!("seed {seed}: {}", json!(rules.documents));

        for page in PAGES {
            let is_protected = rules.protects(page);
            assert_eq!(rules.forwards(page), Some(!is_protected), "{page}, {context}");

            for _ in 0..if is_protected { 20 } else { 0 } {
                let path = random_spelling(page, rng);
                let forwards = rules.forwards(&path);
                for ((name, looks_up), count) in TARGETS.iter().zip(&mut refused_spellings) {
                    if path != page && looks_up(&path) == looks_up(page) {
                        assert_ne!(forwards, Some(true), "{name}: {path}, {context}");
                        *count += 1;
                    }
                }
            }
        }
    }

    assert!(refused_spellings.iter().all(|count| *count > 250), "{refused_spellings:?}");
}

#[test]
fn obfuscated_paths_are_forwarded_when_unprotected() {
    for seed in 0..50 {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let rules = Configuration::random(rng, false);
        for path in PAGES.map(|page| random_spelling(page, rng)) {
            assert_ne!(rules.forwards(&path), Some(false), "seed {seed}: {path}");
        }
    }
}
