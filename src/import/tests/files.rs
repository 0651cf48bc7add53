//! Whole files of other proxies, in the forms in which people save them.

use std::path::PathBuf;

use tradewind_model::text::file_text::decode;
use tradewind_rules::documents::document::rules_from_yaml_or_json;
use tradewind_rules::documents::format::newest_feature;
use tradewind_test_support::{repository_path, saved_forms};

use crate::documents::Documents;
use crate::translation::Import;

fn folder() -> PathBuf {
    repository_path("tests/data/import")
}

fn import(name: &str, bytes: Vec<u8>) -> Import {
    let mut documents = Documents::default();
    let text = decode(bytes).unwrap();
    documents.read(name, &text, &|_| None).unwrap_or_else(|problems| panic!("{name}: {problems}"));
    documents.translate().finish("")
}

const FILES: [&str; 5] =
    ["traefik.yaml", "traefik.toml", "compose.yaml", "gateway.yaml", "ingress.yaml"];

#[test]
fn imported_example_configs_match_golden_files() {
    for name in FILES {
        let text = import(name, std::fs::read(folder().join(name)).unwrap()).to_yaml().unwrap();
        let rules = rules_from_yaml_or_json(&text).unwrap_or_else(|problems| panic!("{problems}"));
        assert!(!rules.is_empty(), "{name}");
        let expected = folder().join(format!("{name}.rules"));
        if std::env::var_os("UPDATE_EXPECT").is_some() {
            std::fs::write(&expected, &text).unwrap();
        }
        let expected = std::fs::read_to_string(&expected).unwrap_or_default();
        assert_eq!(text, expected, "{name}: if this is right, run with UPDATE_EXPECT=1");
    }
}

/// `sync` writes rules without asking which formats the fleet supports. If an importer starts to
/// write a newer field by default, `sync` must hold it back until the fleet reports its format.
#[test]
fn imported_examples_need_only_lowest_supported_rule_format() {
    for name in FILES {
        for one in import(name, std::fs::read(folder().join(name)).unwrap()).rules {
            assert!(newest_feature(&one.rule.data).is_none(), "{}", one.source);
        }
    }
}

#[test]
fn import_is_independent_of_encoding_and_line_endings() {
    for name in FILES {
        let text = std::fs::read_to_string(folder().join(name)).unwrap();
        let expected = import(name, text.clone().into_bytes()).to_yaml().unwrap();

        let mut forms = saved_forms(&text);
        forms.push(text.trim_end().as_bytes().to_vec());

        for (form, bytes) in forms.into_iter().enumerate() {
            assert_eq!(import(name, bytes).to_yaml().unwrap(), expected, "{name}, form {form}");
        }
    }
}

#[test]
fn rule_ids_do_not_depend_on_file_order() {
    let ids = |names: &[&str]| {
        let mut documents = Documents::default();
        for name in names {
            let text = std::fs::read_to_string(folder().join(name)).unwrap();
            documents.read(name, &text, &|_| None).unwrap();
        }
        let import = documents.translate().finish("edge-");
        let mut ids: Vec<String> = import.rules.iter().map(|one| one.rule.id.to_string()).collect();
        assert!(ids.iter().all(|id| id.starts_with("edge-")), "{ids:?}");
        ids.sort();
        ids
    };

    let mut names = FILES;
    let expected = ids(&names);
    names.reverse();
    assert_eq!(ids(&names), expected);
}

#[test]
fn import_rejects_unrecognised_file_format() {
    for text in ["a: 1\n", "just text", "[1, 2]", "server { listen 80; }"] {
        let read = Documents::default().read("a.yaml", text, &|_| None);
        assert!(read.is_err(), "{text}");
    }
}

#[test]
fn unsupported_security_middleware_fails_closed() {
    let kinds = [
        ("basicAuth: { users: ['a:{SHA}abc'] }", true),
        ("basicAuth: { usersFile: /users }", true),
        ("digestAuth: { users: ['a:b:c'] }", true),
        ("forwardAuth: { adress: 'http://login' }", true),
        ("plugin: { some: { a: 1 } }", true),
        ("ipAllowList: { sourceRange: [] }", true),
        ("somethingNew: { a: 1 }", true),
        ("errors: { status: [500], service: a }", false),
        ("ipAllowList: { sourceRange: [10.0.0.0/8] }", false),
        ("forwardAuth: { address: 'http://login' }", false),
    ];

    for (middleware, is_closed) in kinds {
        let text = format!(
            "http:\n  routers: {{ a: {{ rule: 'Host(`a.b`)', service: a, middlewares: [m] }} }}\n  \
             services: {{ a: {{ loadBalancer: {{ servers: [{{ url: 'http://c' }}] }} }} }}\n  \
             middlewares: {{ m: {{ {middleware} }} }}\n"
        );

        let import = import("a.yaml", text.into_bytes());
        let shown = import.to_yaml().unwrap();

        assert_eq!(shown.contains("deny:"), is_closed, "{middleware}: {shown}");
        let has_notes =
            !middleware.contains("sourceRange: [10") && !middleware.contains("address:");
        assert_eq!(import.all_notes().count() > 0, has_notes, "{middleware}: {shown}");
    }
}

#[test]
fn forward_auth_settings_are_imported_or_reported() {
    for (settings, cookies, note) in [
        ("addAuthCookiesToResponse: [Session, b]", Some("- Session\n      - b"), None),
        ("preserveLocationHeader: true, preserveRequestMethod: false", None, None),
        (
            "addAuthCookiesToResponse: [a], addAuthCookiesToResponseRegex: b",
            None,
            Some("all cookies"),
        ),
        ("preserveRequestMethod: true", None, Some("X-Forwarded-Method")),
    ] {
        let text = format!(
            "http:\n  routers: {{ a: {{ rule: 'Host(`a.b`)', service: a, middlewares: [m] }} }}\n  \
             services: {{ a: {{ loadBalancer: {{ servers: [{{ url: 'http://c' }}] }} }} }}\n  \
             middlewares: {{ m: {{ forwardAuth: {{ address: 'http://login', {settings} }} }} }}\n"
        );

        let import = import("a.yaml", text.into_bytes());
        let shown = import.to_yaml().unwrap();

        assert_eq!(shown.contains("copyCookies:"), cookies.is_some(), "{shown}");
        assert_eq!(import.all_notes().count(), usize::from(note.is_some()), "{shown}");
        assert!(cookies.into_iter().chain(note).all(|text| shown.contains(text)), "{shown}");
    }
}
