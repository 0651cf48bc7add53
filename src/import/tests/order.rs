//! Tests that rules match the same requests as the other proxy's routes did, even when closed.

use std::sync::Arc;

use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use tradewind_matching::matcher::MatchInput;
use tradewind_matching::table::{Route, Table};
use tradewind_model::moment::WallTime;

use crate::draft::Draft;
use crate::missing::Note;
use crate::order::Order;
use crate::summary::Summary;
use crate::translation::{Import, Translation};

fn draft(name: &str, priority: i64, hosts: &[&str], alternatives: &[Value]) -> Draft {
    let mut draft = Draft {
        name: name.to_owned(),
        source: name.to_owned(),
        hosts: hosts.iter().map(ToString::to_string).collect(),
        alternatives: alternatives.iter().map(|it| it.as_object().unwrap().clone()).collect(),
        order: Some(Order { proxy: "test", priority: vec![priority] }),
        ..Draft::default()
    };
    draft.set("targets", json!([{ "url": "http://app" }]));
    draft
}

fn finish(drafts: &[Draft]) -> Import {
    Translation { drafts: drafts.to_vec(), ..Translation::default() }.finish("")
}

fn table(import: Import) -> Table<()> {
    let mut table = Table::new(7);
    for one in import.rules {
        let route = Route::compile(one.rule.id, Arc::new(one.rule.rule), WallTime(0), |_| ());
        table.insert(Arc::new(route.unwrap()));
    }
    table
}

/// The id of the rule that takes a request such as `GET https://a.test/x`.
fn taken_by(table: &Table<()>, request: &str) -> Option<String> {
    let (method, url) = request.split_once(' ').unwrap();
    let (scheme, rest) = url.split_once("://").unwrap();
    let (host, path) = rest.split_at(rest.find('/').unwrap());
    let input = MatchInput { scheme, host, method, path, ..MatchInput::default() };
    table.first_match(&input).map(|found| found.route.id.to_string())
}

fn random_draft(priority: i64, rng: &mut ChaCha8Rng) -> Draft {
    let hosts: [&[&str]; 7] = [
        &[],
        &["*.test"],
        &["*.a.test"],
        &["a.test"],
        &["x.a.test"],
        &["a.test", "b.test"],
        &["*.a.test", "b.test"],
    ];
    let paths = [
        json!({ "prefix": "/" }),
        json!({ "prefix": "/a" }),
        json!({ "prefix": "/a/b" }),
        json!({ "exact": "/a/b" }),
        json!({ "regex": "/a.*" }),
        json!({ "regex": "(?i)/A/.*" }),
        json!({ "regex": ".*b" }),
    ];
    let hosts = hosts.choose(rng).unwrap();
    let alternatives: Vec<Value> = (0..rng.random_range(1..3))
        .map(|_| {
            let mut alternative = json!({ "path": paths.choose(rng) });
            match rng.random_range(0..8) {
                0 => alternative["methods"] = json!(["POST"]),
                1 => alternative["scheme"] = json!(["http", "https"].choose(rng)),
                2 if hosts.is_empty() => alternative["hostRegex"] = json!("[ax][.].*"),
                _ => {}
            }
            alternative
        })
        .collect();
    draft(&format!("r{}", rng.random::<u32>()), priority, hosts, &alternatives)
}

#[test]
#[ignore = "slow"]
fn imported_rules_preserve_first_match_order() {
    let seed = tradewind_test_support::seed_or(1);
    let rng = &mut ChaCha8Rng::seed_from_u64(seed);
    let mut requests = Vec::new();
    for start in ["GET http", "POST http", "GET https"] {
        for host in ["a.test", "b.test", "x.a.test", "y.a.test", "a.other"] {
            let paths = ["/", "/a", "/ab", "/a/b", "/a/c", "/a/b/c", "/b"];
            requests.extend(paths.map(|path| format!("{start}://{host}{path}")));
        }
    }

    for _ in 0..100 {
        let mut drafts: Vec<Draft> = (0..5).map(|position| random_draft(-position, rng)).collect();
        let alone: Vec<_> =
            drafts.iter().map(|it| table(finish(std::slice::from_ref(it)))).collect();
        drafts.shuffle(rng);

        let import = finish(&drafts);
        assert!(import.summary.is_whole(), "{:?}", import.all_notes().collect::<Vec<_>>());
        let rules = import.to_yaml().unwrap();
        let together = table(import);

        for request in &requests {
            let expected = alone.iter().find_map(|table| taken_by(table, request));
            assert_eq!(taken_by(&together, request), expected, "{request}\n{drafts:?}\n{rules}");
        }
    }
}

#[test]
fn correctly_ordered_routes_need_no_exclusions() {
    let drafts = [
        draft("api", 3, &["a.test"], &[json!({ "path": { "prefix": "/api" } })]),
        draft("rest", 2, &["a.test"], &[json!({ "not": [{ "path": { "prefix": "/old" } }] })]),
        draft("old", 1, &["a.test"], &[json!({ "path": { "prefix": "/old/x" } })]),
        draft("other", 0, &["b.test"], &[json!({ "path": { "prefix": "/api/v2" } })]),
    ];
    let import = finish(&drafts);
    assert_eq!(import.to_yaml().unwrap().matches("not:").count(), 1);
    assert_eq!(import.summary, Summary { whole: 4, ..Summary::default() });
}

#[test]
fn import_warns_when_route_order_needs_nested_negation() {
    let drafts = [
        draft("first", 1, &[], &[json!({ "not": [{ "path": { "prefix": "/public" } }] })]),
        draft("second", 0, &["a.test"], &[]),
    ];
    let import = finish(&drafts);
    assert_eq!(import.summary, Summary { whole: 1, changed: 1, ..Summary::default() });
    assert_eq!(taken_by(&table(import), "GET http://a.test/private").as_deref(), Some("first"));
}

/// A route that takes all but `/old`, before routes for `count` hosts, before a route for `hosts`.
fn behind_a_negation(count: usize, is_protected: bool, hosts: &[&str]) -> Table<()> {
    let not_old = json!({ "methods": ["GET"], "not": [{ "path": { "prefix": "/old" } }] });
    let mut drafts = vec![draft("first", 2, &[], &[not_old])];
    for number in 0..count {
        let host = format!("h{number}.test");
        let paths = [json!({ "path": { "regex": ".*/admin" } })];
        let mut admin = draft(&format!("admin{number}"), 1, &[&host], &paths);
        if is_protected {
            admin.filters.add("access", json!({ "allow": [{ "clientAddress": ["10.0.0.1"] }] }));
        }
        drafts.push(admin);
    }
    drafts.push(draft("rest", 0, hosts, &[]));

    let import = finish(&drafts);
    assert_eq!(import.summary.closed, 0);
    table(import)
}

#[test]
fn requests_for_protected_route_never_fall_through() {
    for (count, hosts) in [(1, &[][..]), (1, &["*.test"]), (1, &["h0.test"]), (300, &[])] {
        let table = behind_a_negation(count, true, hosts);
        assert_eq!(taken_by(&table, "GET http://h0.test/old/admin"), None, "{hosts:?}");
        assert_eq!(taken_by(&table, "POST http://h0.test/old/admin").as_deref(), Some("admin0"));
        assert_eq!(taken_by(&table, "POST http://h0.test/shop").as_deref(), Some("rest"));
        assert_eq!(taken_by(&table, "GET http://h0.test/shop").as_deref(), Some("first"));
    }
}

#[test]
fn unprotected_requests_fall_through_to_later_route() {
    let open = behind_a_negation(1, false, &[]);
    assert_eq!(taken_by(&open, "GET http://h0.test/old/admin").as_deref(), Some("rest"));

    let protected = behind_a_negation(300, true, &[]);
    for request in ["GET http://other.test/old/admin", "GET http://h0.test/old/shop"] {
        assert_eq!(taken_by(&protected, request).as_deref(), Some("rest"), "{request}");
    }
}

#[test]
#[ignore = "slow"]
fn catch_all_regex_yields_to_hundreds_of_specific_routes() {
    let regex = |text: String| [json!({ "path": { "regex": text } })];
    let mut drafts: Vec<Draft> = (1..=300)
        .map(|n| draft(&format!("r{n}"), n, &["a.test"], &regex(format!("(?i)/s{n}/(?<part1>.*)"))))
        .collect();
    drafts.push(draft("all", 0, &["a.test"], &regex("(?i)/.*".to_owned())));
    let import = finish(&drafts);
    assert!(import.summary.is_whole(), "{:?}", import.all_notes().next());
    let table = table(import);
    assert_eq!(taken_by(&table, "GET http://a.test/S299/x").as_deref(), Some("r299"));
    assert_eq!(taken_by(&table, "GET http://a.test/s301/x").as_deref(), Some("all"));
}

#[test]
fn invalid_route_denies_only_its_own_requests() {
    let admin =
        |path: Value| draft("admin", 1, &["a.test", "not a host"], &[json!({ "path": path })]);
    let mut bad_target =
        draft("admin", 1, &["a.test"], &[json!({ "path": { "prefix": "/admin" } })]);
    let mut no_target = bad_target.clone();
    bad_target.set("targets", json!([{ "url": "ftp://app" }]));
    no_target.data.clear();
    no_target.note(Note::unknown("plugin"));
    let look_ahead = admin(json!({ "regex": "/admin/(?!public).*" }));

    for closed in [bad_target, no_target, look_ahead, admin(json!({ "prefix": "/admin" }))] {
        let import = finish(&[closed, draft("site", 0, &["a.test"], &[])]);
        assert_eq!(import.summary, Summary { whole: 1, closed: 1, ..Summary::default() });
        let rules = import.to_yaml().unwrap();
        assert_eq!(rules.matches("deny:").count(), 1, "{rules}");

        let table = table(import);
        assert_eq!(taken_by(&table, "GET http://a.test/admin/x").as_deref(), Some("admin"));
        assert_eq!(taken_by(&table, "GET http://a.test/shop").as_deref(), Some("site"));
    }
}

#[test]
fn import_summary_counts_routes_by_warning_severity() {
    let with = |name: &str, note: Note| {
        let mut draft = draft(name, 0, &[&format!("{name}.test")], &[]);
        draft.note(note);
        draft
    };
    let advice = with("a", Note::advice("certificate", "add it"));
    assert!(finish(std::slice::from_ref(&advice)).summary.is_whole());
    let all = [advice, with("b", Note::new("mirror", "none")), with("c", Note::unknown("x"))];
    assert_eq!(finish(&all).summary.to_string(), "3 routes: 1 whole, 1 changed, 1 closed");
}

#[test]
fn invalid_route_does_not_shadow_unrelated_routes() {
    let look_ahead = json!({ "path": { "regex": "/admin/(?!public).*" } });
    for invalid in [draft("bad", 1, &[""], &[]), draft("bad", 1, &[], &[look_ahead])] {
        let import = finish(&[invalid, draft("site", 0, &["a.test"], &[])]);
        assert_eq!(import.summary, Summary { whole: 1, closed: 1, ..Summary::default() });
        assert_eq!(taken_by(&table(import), "GET http://a.test/shop").as_deref(), Some("site"));
    }
}
