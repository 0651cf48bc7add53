//! Claims about rules in all their forms: the forms agree, all faults are reported at once, and
//! nothing that is sent breaks the reader. Golden files are rewritten with `UPDATE_EXPECT=1`.

use std::path::PathBuf;

use data_encoding::HEXLOWER;
use serde_json::json;
use tradewind_test_support::repository_path;

use super::*;

const WELL_FORMED: [&str; 5] = ["shop-api", "moved", "closed", "prefix-rewrite", "cart"];

fn file(name: &str) -> PathBuf {
    repository_path("tests/data/rules").join(name)
}

fn text(name: &str) -> String {
    std::fs::read_to_string(file(name)).unwrap()
}

fn assert_golden(name: &str, found: &str) {
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        std::fs::write(file(name), found).unwrap();
    }
    assert_eq!(found, text(name), "{name}; UPDATE_EXPECT=1 rewrites it");
}

/// Sixteen bytes to a line.
fn hexadecimal(bytes: &[u8]) -> String {
    bytes.chunks(16).map(|line| HEXLOWER.encode(line) + "\n").collect()
}

fn from_hexadecimal(text: &str) -> Vec<u8> {
    let digits: String = text.split_whitespace().collect();
    HEXLOWER.decode(digits.as_bytes()).unwrap()
}

fn one(text: &str) -> ParsedRule {
    let rules = rules_from_yaml_or_json(text).unwrap_or_else(|problems| panic!("{problems}"));
    let [rule] = &rules[..] else { panic!("{} rules", rules.len()) };
    rule.clone()
}

fn problems(text: &str) -> String {
    rules_from_yaml_or_json(text).unwrap_err().to_string()
}

#[test]
fn yaml_json_and_protobuf_parse_to_same_rule() {
    for name in WELL_FORMED {
        let yaml = one(&text(&format!("{name}.yaml")));
        assert_golden(&format!("{name}.hex"), &hexadecimal(&yaml.data));
        assert_eq!(yaml, one(&text(&format!("{name}.json"))), "{name}");

        let bytes = from_hexadecimal(&text(&format!("{name}.hex")));
        let data = proto::RuleData::decode(&bytes[..]).unwrap();
        let message = proto::Rule { id: name.to_owned(), data: Some(data) };
        assert_eq!(rule_from_proto(message).unwrap(), yaml, "{name}");
        assert_eq!(decode_rule_data(&bytes).unwrap(), yaml.rule, "{name}");
    }
}

#[test]
fn exported_rule_can_be_reapplied_unchanged() {
    for name in WELL_FORMED {
        let rule = one(&text(&format!("{name}.yaml")));
        let shown = rule_to_yaml(&rule.id, &rule.data).unwrap();
        assert_golden(&format!("{name}.shown.yaml"), &shown);
        assert_eq!(one(&shown), rule);
        let shown = rule_data_to_json(&rule.data).unwrap();
        assert_eq!(rule_data_from_json(name, &shown).unwrap(), rule);
        let shown = rule_to_proto(&rule.id, &rule.data).unwrap();
        assert_eq!(rule_from_proto(shown).unwrap(), rule);
    }
}

#[test]
fn all_validation_errors_are_reported_together() {
    assert_golden("bad.problems", &(problems(&text("bad.yaml")) + "\n"));
}

#[test]
fn features_of_newer_release_are_rejected_as_unsupported() {
    let problems = rules_from_yaml_or_json(&text("later.yaml")).unwrap_err();
    assert!(problems.list().iter().all(|problem| problem.code == ProblemCode::Unsupported));
    assert_golden("later.problems", &(problems.to_string() + "\n"));
}

#[test]
fn file_can_contain_multiple_rules() {
    let many: String = WELL_FORMED.map(|name| text(&format!("{name}.yaml"))).join("---\n");
    let ids = |rules: Vec<ParsedRule>| rules.into_iter().map(|rule| rule.id.to_string()).collect();
    let read: Vec<String> = ids(rules_from_yaml_or_json(&many).unwrap());
    assert_eq!(read, WELL_FORMED);
    let list = WELL_FORMED.map(|name| text(&format!("{name}.json"))).join(",");
    let read: Vec<String> = ids(rules_from_yaml_or_json(&format!("[{list}]")).unwrap());
    assert_eq!(read, WELL_FORMED);
    assert_eq!(rules_from_yaml_or_json("[]").unwrap(), []);
}

#[test]
fn errors_in_multi_rule_file_include_rule_index() {
    let good = "{ id: a, data: { respond: {} } }";
    let bad = "{ id: b, data: { respond: { body: 1 } } }";
    let wanted = "/1/data/respond/body: wrong_type: expected a string, found the number 1 (quote \
                  the value)";
    assert_eq!(problems(&format!("- {good}\n- {bad}\n")), wanted);
    assert_eq!(problems(&format!("{good}\n---\n{bad}\n")), wanted);
    let wanted = "/1/id: duplicate: rule a is defined more than once";
    assert_eq!(problems(&format!("- {good}\n- {good}\n")), wanted);
}

#[test]
fn saved_config_allows_rules_named_id_or_data() {
    let rule = json!({ "version": 1, "origin": "ledger", "data": { "respond": {} } });
    for names in [&["data"][..], &["id"], &["data", "id", "other"]] {
        let saved: serde_json::Map<_, _> =
            names.iter().map(|name| ((*name).to_string(), rule.clone())).collect();
        let text = serde_json::Value::Object(saved).to_string();
        let read = rules_from_yaml_or_json(&text).unwrap();
        let ids: Vec<String> = read.iter().map(|rule| rule.id.to_string()).collect();
        assert_eq!(ids, names);
    }
    let lone = "{ data: { respond: {} } }";
    assert_eq!(problems(lone), "/id: missing: is required");
}

#[test]
fn static_response_rejects_forwarding_settings() {
    let needless = [
        "timeouts: { request: 1s }",
        "limits: { maxInFlight: 1 }",
        "filters: [{ requestHeaders: { remove: [x-a] } }]",
    ];
    for text in needless {
        let found = problems(&format!("{{ id: a, data: {{ respond: {{}}, {text} }} }}"));
        let detail = "has no effect in a rule with respond; it only applies to rules with targets";
        assert!(found.contains(&format!("conflict: {detail}")), "{text}: {found}");
    }
}

#[test]
fn parser_validates_ids_and_versions_in_saved_config() {
    let data = json!({ "respond": { "status": 204 } });
    let saved = json!({
        "shop/api": { "data": data },
        "blog": { "version": 7, "origin": "ledger", "data": data, "overlay": { "ttl": "5m" } },
        "wiki": { "version": 0, "data": data },
    });
    let wanted = "/shop~1api: invalid: \"shop/api\" is not a valid rule id (use 1 to 128 characters \
                  from a-z, 0-9 and \"-._\", starting and ending with a letter or digit)\n\
                  /wiki/version: invalid: expected a version number (1, 2, 3 …), found the number 0";
    assert_eq!(problems(&saved.to_string()), wanted);
    let saved = json!({ "blog": { "version": 7, "origin": "ledger", "data": data } });
    let rule = one(&saved.to_string());
    assert_eq!(rule.version, Version::new(7));
    assert_eq!(rule.id.as_str(), "blog");
}

#[test]
fn cli_output_can_be_reapplied() {
    let data = json!({ "respond": { "status": 204 } });
    let shown = json!({
        "id": "blog", "version": 7, "revision": 9, "changedMs": 1, "kind": "override",
        "node": "fra1", "origin": "ledger", "overlay": { "ttl": "5m" }, "data": data,
    });
    let yaml = serde_saphyr::to_string(&shown).unwrap();
    for text in [shown.to_string(), json!([shown]).to_string(), format!("# v7, revision 9\n{yaml}")]
    {
        let rule = one(&text);
        assert_eq!((rule.id.as_str(), rule.version), ("blog", Version::new(7)), "{text}");
    }
    let temporary = json!({ "ttl": "5m", "data": data });
    let saved = json!({ "test": { "overlay": temporary }, "blog": { "version": 7, "data": data } });
    assert_eq!(one(&saved.to_string()).id.as_str(), "blog", "a node's temporary rule stays there");
}

#[test]
fn malformed_document_error_includes_location() {
    let cases = [
        ("", "document: missing: no rules found in the input"),
        ("# nothing\n", "document: missing: no rules found in the input"),
        ("id: [a", "document: syntax: invalid YAML: line 1, column 5: unclosed bracket '['"),
        (
            "{\"id\": \"a\",\n \"data\" {}}",
            "document: syntax: invalid JSON: line 2, column 9: expected `:`",
        ),
        (
            "a:\n- [*.example.com, b]",
            "document: syntax: invalid YAML: line 2, column 4: alias references unknown anchor \
             (quote the value: \"*.example.com\")",
        ),
        (
            "id:\u{a0}a\ndata: {}\n",
            "document: syntax: line 1 contains a non-breaking space; replace it with a regular space",
        ),
        ("just text", "document: wrong_type: expected a mapping, found the string \"just text\""),
        (
            "id: a\ndata:\n  match: { any: [{ path: /api }] }\n  targets: [a:80]\n",
            "/data/match/any/0/path: wrong_type: expected a mapping, found the string \"/api\" \
             (use path: { prefix: \"/api\" })\n\
             /data/targets/0: wrong_type: expected a mapping, found the string \"a:80\" \
             (use { url: \"http://a:80\" })",
        ),
        ("{}", "/id: missing: is required\n/data: missing: is required"),
    ];

    for (text, wanted) in cases {
        assert_eq!(problems(text), wanted, "{text}");
    }
}

#[test]
fn parser_rejects_deep_nesting_and_yaml_bombs() {
    let deep = "[".repeat(100_000);
    let deep_keys = "{\"a\":".repeat(100_000);
    let mut laughs = String::from("a: &a0 [x, x, x, x, x, x, x, x, x, x]\n");
    for level in 1..12 {
        let copies = vec![format!("*a{}", level - 1); 10].join(", ");
        laughs.push_str(&format!("b{level}: &a{level} [{copies}]\n"));
    }
    for (text, limit) in [(deep, "24 levels"), (deep_keys, "24 levels"), (laughs, "100000 values")]
    {
        let refusal = problems(&text);
        assert!(refusal.contains(limit), "{refusal}");
    }
    let keys: String = (0..100_000).map(|key| format!("\"k{key}\": 1,")).collect();
    let wide = format!("{{{keys} \"id\": \"a\"}}");
    assert_eq!(
        problems(&wide),
        "document: too_large: found 100001 entries, but at most 64 are allowed"
    );
}

#[test]
fn oversized_rule_is_rejected() {
    let target = |index| json!({ "url": format!("http://{}.{index}.x", "a".repeat(63)) });
    let targets = |count| (0..count).map(target).collect::<Vec<Value>>();
    assert!(rule_data_from_json("a", &json!({ "targets": targets(4096) })).is_ok());
    let too_many = rule_data_from_json("a", &json!({ "targets": targets(4097) })).unwrap_err();
    let wanted = "/data/targets: too_large: found 4097 entries, but at most 4096 are allowed";
    assert!(too_many.to_string().starts_with(wanted));

    let header = |index| json!({ "name": format!("x-{index}"), "value": "v".repeat(4096) });
    let headers: Vec<Value> = (0..64).map(header).collect();
    let path = |index| json!({ "path": { "exact": format!("/{index}{}", "p".repeat(4000)) } });
    let any: Vec<Value> = (0..200).map(path).collect();
    let filters = json!([{ "requestHeaders": { "set": headers, "add": headers } }]);
    let data = json!({ "match": { "any": any }, "filters": filters, "targets": targets(1) });
    let problems = rule_data_from_json("a", &data).unwrap_err();
    assert_eq!(problems.list()[0].code, ProblemCode::TooLarge);
    assert_eq!(problems.list().len(), 1);
}

#[test]
fn rule_decoder_rejects_invalid_or_unsupported_protobuf() {
    assert!(decode_rule_data(b"\xff\xff\xff").is_err());
    assert!(decode_rule_data(b"").is_err());

    let mut bytes = one("{ id: a, data: { respond: {} } }").data.to_vec();
    // Field 2000, a varint, which a later release might add.
    bytes.extend([0x80, 0x7d, 0x01]);
    let problems = decode_rule_data(&bytes).unwrap_err();
    assert_eq!(problems.to_string(), "/data: unsupported: field 2000 belongs to a later release");
    assert!(rule_data_to_json(&bytes).is_ok(), "it can still be shown");

    let connect = proto::Alternative { methods: vec!["CONNECT".into()], ..Default::default() };
    let later = proto::RuleData {
        r#match: Some(proto::Match { any: vec![connect], ..Default::default() }),
        respond: Some(proto::Respond::default()),
        ..Default::default()
    };
    let problems = decode_rule_data(&later.encode_to_vec()).unwrap_err();
    assert_eq!(
        problems.to_string(),
        "/data/match/any/0/methods/0: unsupported: \
         CONNECT and TRACE cannot be matched, because the proxy handles them itself"
    );

    let problems = rule_from_proto(proto::Rule::default()).unwrap_err();
    assert_eq!(problems.list().len(), 2);
}

#[test]
fn static_response_rejects_balance_and_rewrite() {
    let data = json!({
        "filters": [{ "rewrite": { "host": "a" } }],
        "respond": {},
        "balance": { "policy": "latency" },
    });
    let problems = rule_data_from_json("a", &data).unwrap_err().under("/a").to_string();
    let why =
        "conflict: has no effect in a rule with respond; it only applies to rules with targets";
    assert_eq!(problems, format!("/a/data/balance: {why}\n/a/data/filters/0/rewrite: {why}"));
}

#[test]
fn did_you_mean_suggestions_are_valid() {
    let mut proposed = 0;

    for (data, wrong) in [
        ("targets: [{ url: '@' }]", "10.0.0.1:8080"),
        ("targets: [{ url: '@' }]", "unix:/run/app.sock"),
        ("targets: [{ url: '@' }]", "/run/app.sock"),
        ("targets: [{ url: '@' }]", "app"),
        ("targets: [{ url: '@' }]", "a b"),
        ("match: { hosts: ['@'] }, respond: {}", "https://a.example:8443/x"),
        ("match: { hosts: ['@'] }, respond: {}", "a.example/x"),
        ("match: { hosts: ['@'] }, respond: {}", "*.a.example:80"),
        ("match: { hosts: ['@'] }, respond: {}", "*.10.0.0.1:80"),
        ("match: { any: [{ path: { prefix: '@' } }] }, respond: {}", "api"),
        ("match: { any: [{ path: { prefix: '@' } }] }, respond: {}", "../api"),
        ("match: { any: [{ path: { prefix: '@' } }] }, respond: {}", "a?b"),
        ("match: { any: [{ methods: ['@'] }] }, respond: {}", "post"),
        ("redirect: { host: '@' }", "https://b.example:8443/"),
        ("redirect: { path: '@' }", "new"),
        ("redirect: { path: '@' }", "{uri}"),
        ("redirect: { path: '@' }", "https://b.example/new"),
        ("filters: [{ rewrite: { path: '@' } }], targets: [{ url: 'http://a' }]", "$1"),
    ] {
        let rule = |value: &str| format!("id: a\ndata: {{ {} }}\n", data.replace('@', value));
        let why = problems(&rule(wrong));
        let Some((_, meant)) = why.split_once("did you mean \"") else { continue };
        let (meant, _) = meant.split_once('"').unwrap();
        one(&rule(meant));
        proposed += 1;
    }

    assert!(proposed >= 8, "{proposed}");
}

#[test]
fn bare_url_is_shorthand_for_target() {
    let data = |targets| rules_from_yaml_or_json(&format!("id: a\ndata: {{ {targets} }}"));
    for pool in ["", "pool: { name: shop }, "] {
        let short =
            data(format!("{pool}targets: ['http://a:3000', {{ url: 'http://b', weight: 2 }}]"));
        let long = format!(
            "{pool}targets: [{{ url: 'http://a:3000' }}, {{ url: 'http://b', weight: 2 }}]"
        );
        assert_eq!(short.unwrap(), data(long).unwrap());
    }
    assert!(data("targets: ['ftp://a']".to_owned()).is_err());
}
