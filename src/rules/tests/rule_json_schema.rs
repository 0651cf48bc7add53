//! The JSON Schema under a real validator: it accepts the examples of all pages and whatever the
//! reader accepts, and it rejects what the reader rejects for its keys and types.

use std::sync::LazyLock;

use proptest::prelude::*;
use tradewind_test_support::{repository_path, sized};

use super::*;
use crate::documents::document::read_file;
use crate::documents::text::parse_text;
use crate::syntax::problems::{ProblemCode, Problems};
use crate::syntax::read_state::ReadState;
use crate::tests::any_rule::{any_rule, for_each_pointer};
use crate::tests::manual_examples::EXAMPLES;

static COMPILED: LazyLock<(boon::Schemas, boon::SchemaIndex)> = LazyLock::new(|| {
    let (mut schemas, mut compiler) = (boon::Schemas::new(), boon::Compiler::new());
    compiler.add_resource("urn:tradewind:rules", json_schema()).unwrap();
    let index = compiler.compile("urn:tradewind:rules", &mut schemas);
    (schemas, index.unwrap_or_else(|error| panic!("{error:#}")))
});

fn by_schema(document: &Value) -> Result<(), String> {
    COMPILED.0.validate(document, COMPILED.1).map_err(|error| format!("{error:#}"))
}

fn by_reader(text: &str) -> Result<(), Problems> {
    read_file(text, &|_| Ok("<p>A page".to_owned()), &mut ReadState::of_new_rules()).map(|_| ())
}

fn documents(text: &str) -> Vec<Value> {
    parse_text(text).unwrap().into_iter().map(Value::from).collect()
}

fn assert_both_accept(text: &str, source: &str) {
    by_reader(text).unwrap_or_else(|problems| panic!("{source}: {problems}"));
    for document in documents(text) {
        by_schema(&document).unwrap_or_else(|error| panic!("{source}: {error}"));
    }
}

#[test]
fn json_schema_conforms_to_meta_schema() {
    let schema = json_schema();
    let mut schemas = boon::Schemas::new();
    let meta = boon::Compiler::new().compile(schema["$schema"].as_str().unwrap(), &mut schemas);
    let meta = meta.unwrap();
    schemas.validate(&schema, meta).unwrap_or_else(|error| panic!("{error:#}"));
    assert!(schemas.validate(&json!({ "type": "text" }), meta).is_err());
}

#[test]
fn every_json_schema_property_has_description() {
    let schema = json_schema();
    for (name, definition) in schema["definitions"].as_object().unwrap() {
        for (key, property) in definition["properties"].as_object().unwrap() {
            let description = property["description"].as_str().unwrap_or_default();
            assert!(description.ends_with('.'), "{name}.{key} in rule.proto: {description:?}");
            for foreign in ["Default:", "Example:"] {
                assert!(!description.contains(foreign), "{name}.{key}: {description}");
            }
        }
    }
}

#[test]
fn json_schema_accepts_all_documented_examples() {
    for example in EXAMPLES.iter() {
        assert_both_accept(&example.text, &example.source);
    }
}

#[test]
fn json_schema_accepts_every_file_layout() {
    let data = "data: { respond: {} }";
    for text in [
        "[]".to_owned(),
        format!("[{{ id: a, {data} }}, {{ id: b, {data} }}]"),
        format!("id: a\n{data}\n---\n- id: b\n  {data}\n"),
        format!("{{ id: a, version: 7, revision: 9, changedMs: 1, author: anna, {data} }}"),
        format!(
            "{{ a: {{ version: 7, origin: ledger, {data} }}, b: {{ overlay: {{ {data} }} }} }}"
        ),
        format!("{{ id: {{ {data} }}, data: {{ {data} }} }}"),
    ] {
        assert_both_accept(&text, &text);
    }

    for name in ["shop-api", "moved", "closed", "prefix-rewrite", "cart"] {
        for ending in ["yaml", "json", "shown.yaml"] {
            let path = repository_path(format!("tests/data/rules/{name}.{ending}"));
            assert_both_accept(
                &std::fs::read_to_string(&path).unwrap(),
                &path.display().to_string(),
            );
        }
    }
}

fn with_targets(more: &str) -> String {
    format!("{{ id: a, data: {{ targets: [{{ url: 'http://a' }}], {more} }} }}")
}

#[test]
fn json_schema_accepts_alternative_value_formats() {
    for more in [
        "timeouts: { connect: 0s, request: 30s1h, idle: 1h0m5s7ms, total: 99999ms }",
        "limits: { maxRequestBody: 0B }, buffering: { request: 0064KiB }",
        "retry: { on: [503, '504', refused_stream], budget: { percent: 020.50% } }",
        "match: { any: [{ scheme: HTTPS }, { scheme: Http }, {}] }",
        "filters: [{ rateLimit: { rate: ' +10 / min ' } }, { compression: { codings: [br] } }]",
        "filters: [{ errors: { pages: [{ statuses: [404, '410', 5xx], file: a.html }] } }]",
        "filters: [{ basicAuth: { users: [], usersFile: a } }]",
    ] {
        assert_both_accept(&with_targets(more), more);
    }
    let targets =
        "[{ url: 'HTTPS://[::1]:81/', protocol: HTTP/1.1 }, { url: 'H2C://a', region: '' }]";
    assert_both_accept(&format!("{{ id: a, data: {{ targets: {targets} }} }}"), targets);
}

#[test]
fn json_schema_rejects_common_mistakes() {
    let in_data = [
        "timeout: { request: 1s }",
        "timeouts: { per_try: 1s }",
        "timeouts: { request: 30 }",
        "timeouts: { request: 1.5s }",
        "limits: { maxRequestBody: 10MB }",
        "balance: { policy: least_conn }",
        "retry: { on: [200] }",
        "respond: {}",
        "rateLimit: { rate: 10/s }",
        "match: { hosts: a.example }",
        "match: { any: [{ path: { prefix: api } }] }",
        "match: { any: [{ not: [{ not: [] }] }] }",
        "filters: [{ compression: true }]",
        "filters: [{ compression: {}, cors: { origins: ['*'] } }]",
        "filters: [{ compression: { when: [{ scheme: http }] } }]",
        "filters: [{ rateLimit: { rate: 10r/s } }]",
        "filters: [{ access: { allow: [10.0.0.0/8] } }]",
    ];

    let whole = [
        "{}",
        "just text",
        "{ data: { respond: {} } }",
        "{ id: Shop, data: { respond: {} } }",
        "{ id: a, respond: {} }",
        "{ id: a, version: 0, data: { respond: {} } }",
        "[{ id: a, data: {} }]",
        "{ a: { data: { respond: { status: 99 } } } }",
        "{ id: a, data: { site: { hosts: [a] } } }",
        "{ id: a, data: { targets: [{ url: '10.0.0.1:80' }] } }",
        "{ id: a, data: { targets: [{ url: 'http://a', via: sin }] } }",
        "{ id: a, data: { respond: { headers: [{ name: a, template: '{host}' }] } } }",
    ];

    for text in in_data.map(with_targets).into_iter().chain(whole.map(str::to_owned)) {
        assert!(by_reader(&text).is_err(), "{text}");
        assert!(by_schema(&documents(&text)[0]).is_err(), "{text}");
    }
}

/// Changes each field of arbitrary rules in many ways. The schema has to accept what the reader
/// accepts, and to reject what the reader rejects for a key, a type or a range.
#[test]
#[ignore = "slow"]
fn json_schema_agrees_with_parser_on_mutated_rules() {
    for_each_pointer(|rule, pointer| {
        changed(rule, pointer).iter().for_each(|changed| assert_agreement(changed, pointer));
    });
}

/// The rule without what stands at this pointer, and with other values there.
fn changed(rule: &Value, pointer: &str) -> Vec<Value> {
    let mut values = vec![json!(null), json!(true), json!("x"), json!([]), json!({})];
    match rule.pointer(pointer).unwrap() {
        Value::Number(_) => {
            let limits = [0, 1, 10, 200, 301, 308, 400, 599, 1_000, 65_535, 1_000_000, 1i64 << 32];
            values.extend(limits.iter().flat_map(|it| [it - 1, *it, it + 1]).map(Value::from));
        }
        Value::Object(entries) => {
            let mut entries = entries.clone();
            entries.insert("unheardOf".to_owned(), json!(7));
            values.push(Value::Object(entries));
        }
        _ => values.push(json!(7)),
    }
    let mut rules = vec![rule.clone(); values.len()];
    for (rule, value) in rules.iter_mut().zip(values) {
        *rule.pointer_mut(pointer).unwrap() = value;
    }
    let mut without = rule.clone();
    let (parent, key) = pointer.rsplit_once('/').unwrap();
    if let Some(Value::Object(entries)) = without.pointer_mut(parent) {
        entries.remove(key);
        rules.push(without);
    }
    rules
}

fn assert_agreement(rule: &Value, pointer: &str) {
    let Err(problems) = by_reader(&rule.to_string()) else {
        return by_schema(rule).unwrap_or_else(|error| panic!("{pointer}: {error}: {rule}"));
    };
    let is_structural = problems.list().iter().any(|problem| match problem.code {
        ProblemCode::UnknownKey | ProblemCode::WrongType => true,
        // Whether `hash` is required depends on the policy, and a list that is there may be empty.
        ProblemCode::Missing => {
            !problem.pointer.ends_with("/hash") && !problem.detail.contains(" or ")
        }
        _ => problem.detail.contains("is not a whole number"),
    });
    assert!(
        !is_structural || by_schema(rule).is_err(),
        "{pointer}: only the reader says {problems}"
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(sized(25, 100)))]

    #[test]
    fn json_schema_accepts_arbitrary_valid_rules(data in any_rule()) {
        prop_assert_eq!(by_schema(&json!({ "id": "a", "data": data })), Ok(()));
    }
}
