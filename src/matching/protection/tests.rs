//! Unit tests for path interpretations and individual conditions. `proxy/tests/access/spellings.rs`
//! compares whole configurations with models of targets.

use http::{HeaderMap, HeaderValue};
use tradewind_model::rule::condition::FurtherConditions;
use tradewind_model::rule::{Alternative, PathMatch};

use super::conditions::{ProtectingConditions, RegexMode, Sense};
use super::interpretations::{PathInterpretations, climbs};
use crate::matcher::MatchInput;

fn path(condition: &str) -> Alternative {
    let path = match condition.split_once(' ').unwrap() {
        ("exact", text) => PathMatch::Exact(text.to_owned()),
        ("prefix", text) => PathMatch::Prefix(text.to_owned()),
        (_, text) => PathMatch::Regex(text.to_owned()),
    };
    Alternative { path: Some(path), ..Alternative::default() }
}

fn get(path: &str) -> MatchInput<'_> {
    MatchInput { method: "GET", path, ..MatchInput::default() }
}

/// Whether an alternative possibly holds, and whether it certainly does.
fn senses(alternative: &Alternative, request: &MatchInput<'_>, with: RegexMode) -> [bool; 2] {
    let alternatives = std::slice::from_ref(alternative);
    [Sense::Possibly, Sense::Certainly]
        .map(|sense| ProtectingConditions::new(alternatives, sense, with).hold(request))
}

const NEVER: [bool; 2] = [false, false];
const POSSIBLY: [bool; 2] = [true, false];
const CERTAINLY: [bool; 2] = [true, true];

#[test]
fn ambiguous_path_expands_to_all_interpretations() {
    for (sent, expected) in [
        ("/a/B.c/", &["/a/B.c/"][..]),
        ("//a", &["//a", "/a"]),
        ("/a;x/b;y", &["/a;x/b;y", "/a/b"]),
        ("/a/..;/b", &["/a/..;/b", "/b"]),
        ("/%2Fa", &["/%2Fa", "//a", "/a"]),
        ("/a%3A%C3%A9%25%0A%FF", &["/a%3A%C3%A9%25%0A%FF", "/a:é%25%0A%FF"]),
    ] {
        let interpretations = PathInterpretations::of(sent).unwrap();
        assert_eq!(interpretations.iter().map(|it| it.path).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn detects_obfuscated_path_traversal() {
    for sent in ["/a/..;/b", "/a/..;x=1", "/a/..%3B/b", "/a%5C..%5Cb", "/a;x%5C..%5Cb"] {
        assert!(climbs(sent), "{sent}");
    }
    for sent in ["/a/...;/b", "/a;../b", "/a..;/b", "/a/.;/b"] {
        assert!(!climbs(sent), "{sent}");
    }
}

#[test]
fn access_rule_matches_obfuscated_paths() {
    let cases = [
        ("prefix /admin", "/admin/a%2Fb;c//d%20e", CERTAINLY),
        ("prefix /admin", "//admin", POSSIBLY),
        ("prefix /admin", "/ADMIN;x/users", POSSIBLY),
        ("prefix /admin", "/admin%5Cusers", POSSIBLY),
        ("prefix /admin", "/admin%3Bx", POSSIBLY),
        ("prefix /admin", "/admin/..;/public", POSSIBLY),
        ("prefix /admin", "/public/..;/admin", POSSIBLY),
        ("prefix /admin", "/administrator", NEVER),
        ("prefix /admin", "/files/a%2Fadmin", NEVER),
        ("prefix /Admin", "/admin", POSSIBLY),
        ("prefix /", "/a/..;/b", CERTAINLY),
        ("prefix /caf%C3%A9", "/caf%C3%A9/a;b", CERTAINLY),
        ("prefix /caf%C3%A9", "/CAFÉ", POSSIBLY),
        ("prefix /a;b", "/a;b/c", CERTAINLY),
        ("prefix /a;b", "/a;b/..;/c", POSSIBLY),
        ("exact /metrics", "/metrics/", POSSIBLY),
        ("exact /metrics/", "/metrics", POSSIBLY),
        ("exact /metrics", "/metrics/a", NEVER),
        ("exact /", "//", POSSIBLY),
        ("exact /a:b", "/a%3Ab", POSSIBLY),
        ("exact /a%3Ab", "/a:b", POSSIBLY),
        (r"regex .*\.css", "/a%20b/c.css", CERTAINLY),
        (r"regex .*\.css", "/admin;.css", POSSIBLY),
        ("regex /admin/.*", "/admin", POSSIBLY),
        ("regex /admin/.*", "//Admin/%0A", POSSIBLY),
        ("regex /Admin/[A-Z]+", "/ADMIN/AB", POSSIBLY),
        ("regex /a%3Ab@c", "/a:b%40c", POSSIBLY),
        ("regex /café", "/caf%C3%A9", POSSIBLY),
        ("regex /files/[^/]+", "/files/a%2Fb", POSSIBLY),
        ("regex /files/[a-z]+%2F[a-z]+", "/files/a%2Fb", CERTAINLY),
        // These tell paths apart by just what some targets ignore, and must not match everything.
        ("regex .*[A-Z].*", "/index", NEVER),
        ("regex .*/", "/index", NEVER),
        ("regex /uploads/(.*/)?", "/uploads/a.png", NEVER),
    ];

    for (condition, sent, expected) in cases {
        let found = senses(&path(condition), &get(sent), RegexMode::Compiled);
        assert_eq!(found, expected, "{condition}: {sent}");
    }
}

#[test]
fn path_exemption_must_match_every_interpretation() {
    let not = FurtherConditions { not: vec![path("prefix /public")], ..Default::default() };
    let others = Alternative { further: Some(Box::new(not)), ..Alternative::default() };
    for (sent, expected) in [
        ("/public/a", NEVER),
        ("/public/..;/a", POSSIBLY),
        ("/PUBLIC", POSSIBLY),
        ("/a", CERTAINLY),
    ] {
        assert_eq!(senses(&others, &get(sent), RegexMode::Compiled), expected, "{sent}");
    }
}

#[test]
fn access_rule_for_get_also_covers_head_and_lowercase() {
    let methods = Alternative { methods: vec!["GET".to_owned()], ..Alternative::default() };

    for (method, expected) in
        [("GET", CERTAINLY), ("get", POSSIBLY), ("HEAD", POSSIBLY), ("POST", NEVER)]
    {
        let request = MatchInput { method, ..get("/") };
        assert_eq!(senses(&methods, &request, RegexMode::Compiled), expected, "{method}");
    }
}

#[test]
fn access_rule_checks_every_value_of_repeated_query_parameter() {
    let pair = vec![("a".to_owned(), "1".to_owned())];
    let parameter = Alternative { query: pair, ..Alternative::default() };

    for (query, expected) in [
        ("a=1&b=2", CERTAINLY),
        ("a=0&a=1", POSSIBLY),
        ("a=1&%61=0", POSSIBLY),
        ("%61=%31", POSSIBLY),
        ("a=2", NEVER),
    ] {
        let request = MatchInput { query: Some(query), ..get("/") };
        assert_eq!(senses(&parameter, &request, RegexMode::Compiled), expected, "{query}");
    }
}

#[test]
fn access_rule_checks_every_value_of_repeated_header() {
    let pair = vec![("a".to_owned(), "1".to_owned())];
    let header = Alternative { headers: pair, ..Alternative::default() };

    for (values, expected) in [(&["1"][..], CERTAINLY), (&["0", "1"], POSSIBLY), (&[], NEVER)] {
        let mut headers = HeaderMap::new();
        for value in values {
            headers.append("a", HeaderValue::from_static(value));
        }
        let request = MatchInput { headers: Some(&headers), ..get("/") };
        assert_eq!(senses(&header, &request, RegexMode::Compiled), expected, "{values:?}");
    }
}

#[test]
fn undecidable_path_condition_fails_closed() {
    let expression = path("regex /admin/[0-9]+");
    for (sent, expected) in [("/admin/1", POSSIBLY), ("//ADMIN/a", POSSIBLY), ("/shop", NEVER)] {
        assert_eq!(senses(&expression, &get(sent), RegexMode::Omitted), expected, "{sent}");
    }
    let [usual, excessive] = [100, 1_000].map(|times| "/a;%2F%5C".repeat(times));
    assert_eq!(senses(&path("prefix /b"), &get(&usual), RegexMode::Compiled), NEVER);
    assert_eq!(senses(&path("prefix /b"), &get(&excessive), RegexMode::Compiled), POSSIBLY);
    let without_path = Alternative::default();
    assert_eq!(senses(&without_path, &get(&excessive), RegexMode::Compiled), CERTAINLY);
}
