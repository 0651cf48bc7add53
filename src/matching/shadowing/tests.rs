//! Claims about rules that can never match.

use tradewind_model::rule::Action;
use tradewind_model::samples;

use super::*;
use crate::matcher::MatchInput;
use crate::table::{Route, Table};

fn id(text: &str) -> RuleId {
    RuleId::parse(text).unwrap()
}

fn asks(path: Option<PathMatch>) -> Alternative {
    Alternative { path, ..Alternative::default() }
}

fn prefix(path: &str) -> Alternative {
    asks(Some(PathMatch::Prefix(path.to_owned())))
}

fn exact(path: &str) -> Alternative {
    asks(Some(PathMatch::Exact(path.to_owned())))
}

fn regex(pattern: &str) -> Alternative {
    asks(Some(PathMatch::Regex(pattern.to_owned())))
}

fn get(alternative: Alternative) -> Alternative {
    Alternative { methods: vec!["GET".to_owned()], ..alternative }
}

fn rule(hosts: &[&str], alternatives: Vec<Alternative>) -> Rule {
    let hosts = hosts.iter().map(|host| HostPattern::Exact((*host).to_owned())).collect();
    Rule { hosts, alternatives, action: Action::Forward(Vec::new()), ..samples::forwarding(&[]) }
}

/// Which rules can never match, in the order of their creation.
fn found(rules: &[(&str, Rule)]) -> Vec<(String, String)> {
    let mut shadowing = Shadowing::default();
    for (created, (name, rule)) in rules.iter().enumerate() {
        shadowing.insert(&id(name), rule, WallTime(created as u64));
    }
    let all = shadowing.all();
    for (name, _) in rules {
        let by = all.iter().find(|(rule, _)| rule.as_str() == *name).map(|(_, by)| by);
        assert_eq!(shadowing.shadowed_by(&id(name)), by, "{name}");
    }
    all.into_iter().map(|(rule, by)| (rule.to_string(), by.to_string())).collect()
}

#[test]
fn older_rule_shadows_duplicate_match() {
    let pair = |one, other| found(&[("old", one), ("new", other)]);
    let yes = [("new".to_owned(), "old".to_owned())];
    let api = || rule(&["a"], vec![prefix("/api")]);

    assert_eq!(pair(api(), api()), yes);
    assert_eq!(pair(rule(&["a", "b"], vec![prefix("/x"), prefix("/api")]), api()), yes);
    assert_eq!(pair(rule(&[], vec![asks(None)]), rule(&[], vec![prefix("/")])), yes);
    let get_api = || rule(&["a"], vec![get(prefix("/api"))]);
    assert_eq!(pair(get_api(), get_api()), yes);

    assert_eq!(pair(api(), get_api()), [], "a method makes it more specific");
    assert_eq!(pair(get_api(), api()), [], "other methods are left");
    assert_eq!(pair(api(), rule(&["a", "b"], vec![prefix("/api")])), [], "a host is left");
    assert_eq!(
        pair(api(), rule(&["a"], vec![prefix("/api"), prefix("/v2")])),
        [],
        "a path is left"
    );
    assert_eq!(pair(api(), rule(&[], vec![prefix("/api")])), [], "all other hosts are left");

    let here = NodeSelector { regions: vec!["fra".to_owned()], ..NodeSelector::default() };
    assert_eq!(pair(Rule { nodes: here.clone(), ..api() }, api()), [], "elsewhere it matches");
    assert_eq!(pair(api(), Rule { nodes: here, ..api() }), yes);
}

#[test]
fn prefix_or_exact_path_shadows_narrower_regex() {
    let hidden = |path: Alternative, pattern: &str| {
        let (path, regex) = (rule(&["a"], vec![path]), rule(&["a"], vec![regex(pattern)]));
        // The order of their creation does not matter.
        let both = [
            found(&[("p", path.clone()), ("r", regex.clone())]),
            found(&[("r", regex), ("p", path)]),
        ];
        assert_eq!(both[0], both[1]);
        both[0] == [("r".to_owned(), "p".to_owned())]
    };

    for pattern in ["/api/v[0-9]+", "^/api/.*$", "/api/a\\.b/c?", "/api", "/api/x"] {
        assert!(hidden(prefix("/api"), pattern), "{pattern}");
    }
    for pattern in ["/api.*", "/ap[i]/x", "/apis/.*", "/api/x|/other", "(?i)/api/x", "/api?/x", "/"]
    {
        assert!(!hidden(prefix("/api"), pattern), "{pattern}");
    }

    assert!(hidden(exact("/a.b"), "/a\\.b") && !hidden(exact("/a.b"), "/a.b"));
    assert!(!hidden(get(prefix("/api")), "/api/.*"), "other methods are left");
}

#[test]
fn rule_is_unshadowed_when_older_rule_changes() {
    let (mut shadowing, one) = (Shadowing::default(), rule(&["a"], vec![prefix("/api")]));
    shadowing.insert(&id("old"), &one, WallTime(1));
    shadowing.insert(&id("new"), &one, WallTime(2));
    assert_eq!(shadowing.shadowed_by(&id("new")), Some(&id("old")));
    shadowing.insert(&id("old"), &rule(&["b"], vec![prefix("/api")]), WallTime(1));
    assert_eq!(shadowing.all(), []);
    shadowing.remove(&id("old"));
    shadowing.remove(&id("new"));
    assert!(shadowing.same.is_empty() && shadowing.with_expressions.is_empty());
}

/// What is found agrees with the table that serves requests.
#[test]
fn shadowed_rule_never_matches_any_request() {
    let paths = ["/", "/api", "/api/v1", "/api/v1/x", "/other"];
    let alternatives = || {
        let all = paths.iter().flat_map(|path| [prefix(path), exact(path), regex(path)]);
        all.chain([asks(None), regex("/api/.*"), regex("/api/v[0-9]")])
    };
    let each = alternatives().flat_map(|one| [get(one.clone()), one]);
    let rules: Vec<Rule> =
        each.flat_map(|one| [rule(&["a"], vec![one.clone()]), rule(&[], vec![one])]).collect();

    let (mut table, mut shadowing) = (Table::new(1), Shadowing::default());
    for (at, rule) in rules.iter().chain(&rules).enumerate() {
        let (id, created) = (id(&format!("r{at}")), WallTime(at as u64));
        shadowing.insert(&id, rule, created);
        let route = Route::compile(id, std::sync::Arc::new(rule.clone()), created, |_| ()).unwrap();
        table.insert(std::sync::Arc::new(route));
    }

    let hidden: BTreeSet<RuleId> = shadowing.all().into_iter().map(|(id, _)| id).collect();
    assert!(hidden.len() >= rules.len(), "at least each second one");

    for host in ["a", "b"] {
        for method in ["GET", "POST"] {
            for path in paths {
                let asked = MatchInput {
                    scheme: "http",
                    host,
                    method,
                    path,
                    query: None,
                    ..MatchInput::default()
                };
                let found = table.first_match(&asked);
                let found = found.map(|matched| matched.route.id.clone());
                assert!(found.is_none_or(|id| !hidden.contains(&id)), "{asked:?}");
            }
        }
    }
}
