//! Natural mistakes in rules: each one is one problem, and what its hint proposes is valid.

use serde_json::{Value, json};

use super::any_rule::for_each_pointer;
use crate::documents::document::rules_from_yaml_or_json;
use crate::syntax::descriptor::MessageType;
use crate::syntax::problems::{Problem, ProblemCode};
use crate::syntax::{comments, descriptor};

/// Rules in which `@` stands for the part with the mistake.
const DATA: &str = "{ id: a, data: { @ } }";
const RULE: &str = "{ id: a, data: { targets: [{ url: 'http://a' }], @ } }";
const FILTER: &str = "{ id: a, data: { targets: [{ url: 'http://a' }], filters: [{ @ }] } }";

fn problems(text: &str) -> Vec<Problem> {
    rules_from_yaml_or_json(text).err().map(|it| it.list().to_vec()).unwrap_or_default()
}

fn only_hint(text: &str) -> String {
    let found = problems(text);
    let [problem] = &found[..] else { panic!("{text} has not one problem: {found:#?}") };
    problem.hint.clone().unwrap_or_else(|| panic!("{text} gets no hint: {problem}"))
}

/// Checks a table with a line `WRONG => RIGHT` for each mistake. In RIGHT, which has to be valid,
/// `«` and `»` enclose what the hint has to show; without them it has to show all of it.
fn assert_corrections(rule: &str, table: &str) {
    for line in table.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (wrong, right) = line.split_once(" => ").unwrap();
        let hint = only_hint(&rule.replace('@', wrong));
        let shown = right.split(['«', '»']).nth(1).unwrap_or(right);
        let unquoted = |text: &str| text.replace(['"', '\''], "");
        assert!(unquoted(&hint).contains(&unquoted(shown)), "{wrong}: {hint}");
        assert_eq!(problems(&rule.replace('@', &right.replace(['«', '»'], ""))), [], "{right}");
    }
}

#[test]
fn hint_expands_bare_value_into_mapping() {
    assert_corrections(
        FILTER,
        "compression: true => compression: {}
        compression: null => compression: {}
        compression: [gzip, brotli] => compression: { codings: [gzip, br] }
        rateLimit: 10/s => rateLimit: { rate: 10/s }
        rateLimit: 5r/m => rateLimit: { rate: 5/min }
        rateLimit: [{ rate: 1/s }] => rateLimit: { rate: 1/s }
        rateLimit: { rate: 1/s, key: X-Key } => rateLimit: { rate: 1/s, «key: { header: X-Key }» }
        redirect: https => redirect: { scheme: https }
        rewrite: /new => rewrite: { path: /new }
        cors: shop.example => cors: { origins: ['https://shop.example'] }
        cors: true => cors: { origins: ['https://shop.example.com'] }
        basicAuth: ['anna:$2y$10$a'] => basicAuth: { users: ['anna:$2y$10$a'] }
        jwt: 'https://a.example/keys' => \
            jwt: { keysUrl: 'https://id.example.com/keys', issuer: 'https://id.example.com' }
        errors: [{ statuses: [404], html: a }] => \
            errors: { pages: [{ statuses: [404], html: a }] }",
    );

    assert_corrections(
        DATA,
        "site: true => site: {}
        respond: 404 => respond: { status: 404 }
        maintenance: true => maintenance: { status: 503, body: Back soon }
        redirect: b.example => redirect: { host: b.example }
        redirect: 'https://b.example/c' => redirect: { scheme: https, host: b.example, path: /c }
        redirect: '301 https://$host$request_uri' => redirect: { scheme: https, status: 301 }
        redirect: 'https://{host}{uri} permanent' => redirect: { scheme: https, status: 301 }
        targets: [a:81, b:82] => targets: [{ url: 'http://a:81' }, { url: 'http://b:82' }]",
    );

    assert_corrections(
        RULE,
        "match: a.example => match: { hosts: [a.example] }
        timeouts: 30s => timeouts: { request: 30s }
        health: /healthz => health: { active: { path: /healthz } }
        balance: least_conn => balance: { policy: least_requests }
        filters: [gzip] => filters: [«{ compression: {} }»]",
    );
}

#[test]
fn hint_corrects_malformed_lists_and_conditions() {
    assert_corrections(
        &FILTER.replace('@', "access: { @ }"),
        "allow: [10.0.0.0/8] => allow: [«{ clientAddress: [10.0.0.0/8] }»]
        allow: [10.0.0.0/8, 192.0.2.7] => allow: [{ clientAddress: [10.0.0.0/8, 192.0.2.7] }]
        allow: [192.0.2.7, /a] => allow: [{ clientAddress: [192.0.2.7] }, { path: { prefix: /a } }]
        deny: 192.0.2.7 192.0.2.8 => deny: [{ clientAddress: [192.0.2.7, 192.0.2.8] }]
        deny: { ip: 192.0.2.7 } => deny: [{ clientAddress: [192.0.2.7] }]
        deny: [/admin/*] => deny: [«{ path: { prefix: /admin } }»]
        deny: [POST, PUT] => deny: [{ methods: [POST, PUT] }]
        deny: [{ headers: [{ name: a, value: b }] }] => deny: [{ «headers: { a: b }» }]",
    );

    assert_corrections(
        &FILTER.replace('@', "responseHeaders: { @ }"),
        "set: { X-A: 1 } => set: [{ name: X-A, value: '1' }]
        set: ['X-A: b'] => set: [«{ name: X-A, value: b }»]
        set: [{ X-A: b }] => set: [{ «name: X-A, value: b» }]
        X-A: b => set: [{ name: X-A, value: b }]
        set: [{ name: a, template: { host } }] => set: [{ name: a, «template: '{host}'» }]
        remove: server => remove: [server]
        security: on => security: true",
    );

    assert_corrections(
        RULE,
        "filters: { compression: {}, rewrite: /a } => \
            filters: [{ compression: {} }, { rewrite: { path: /a } }]",
    );
}

#[test]
fn hint_shows_where_misplaced_key_belongs() {
    assert_corrections(
        RULE,
        "rateLimit: { rate: 10/s } => filters: [{ rateLimit: { rate: 10/s } }]
        rateLimit: { rate: fast } => filters: [{ rateLimit: { rate: 10/s } }]
        filters: [{ retry: { attempts: 3 } }] => retry: { attempts: 3 }
        filters: [{ compression: {} }, { when: [{}] }] => \
            filters: [{ compression: {}, «when»: [{}] }]
        gzip: on => filters: [{ compression: {} }]
        hosts: [a.example] => match: { hosts: [a.example] }
        match: { path: /a, methods: [PUT] } => \
            match: { «any: [{ path: { prefix: /a }, methods: [PUT] }]» }
        match: { any: [{ scheme: http }], methods: [PUT] } => \
            match: { any: [{ scheme: http, «methods: [PUT]» }] }
        health: { path: /a, interval: 5s } => health: { «active: { path: /a, interval: 5s }» }",
    );

    assert_corrections(
        FILTER,
        "compression: { when: [{ scheme: http }] } => compression: {}, «when: [{ scheme: http }]»
        compression: { path: /a } => compression: {}, «when: [{ path: { prefix: /a } }]»
        rateLimit: null, rate: 1/s, burst: 5 => rateLimit: { rate: 1/s, burst: 5 }
        errors: { statuses: [4xx], html: a } => \
            errors: { «pages: [{ statuses: [4xx], html: a }]» }",
    );

    assert_corrections(DATA, "site: { hosts: [a] } => site: {}, «match: { hosts: [a] }»");
    assert_corrections(DATA, "site: { name: a } => site: «{}»");
    assert_corrections("{ id: a, @ }", "match: {}, site: {} => data: { match: {}, site: {} }");

    for (rule, wrong, pointer) in [
        (FILTER, "compression: { when: [{ scheme: http }] }", " next to compression"),
        (DATA, "site: { hosts: [a] }", " next to site"),
        (RULE, "weight: 5", "in the entries of targets"),
    ] {
        let hint = only_hint(&rule.replace('@', wrong));
        assert!(hint.contains(pointer), "{hint}");
    }
}

#[test]
fn hint_translates_settings_of_other_proxies() {
    assert_corrections(
        FILTER,
        "limit_req: { rate: 10r/s } => rateLimit: { rate: 10/s }
        ipAllowList: { sourceRange: ['::1'] } => access: { allow: [{ clientAddress: ['::1'] }] }
        compress: { encodings: [gzip] } => compression: { codings: [gzip] }
        cors: { allowOrigins: '*' } => cors: { «origins: ['*']» }
        cors: { origins: ['*'], maxAge: 604800 } => cors: { origins: ['*'], maxAge: «168h» }
        rateLimit: { average: 100 } => rateLimit: { «rate: 100/min» }
        rateLimit: { rate: 1/s, scope: global } => rateLimit: { rate: 1/s, scope: «fleet» }
        rateLimit: { rate: 1/s, key: $a } => rateLimit: { rate: 1/s, «key: { header: x-api-key }» }
        forwardAuth: { address: 'http://a' } => forwardAuth: { «rule: login, path: /oauth2/auth» }
        forwardAuth: 'http://a' => forwardAuth: { rule: login, path: /oauth2/auth }
        jwt: { secret: a } => jwt: { «keysUrl: 'https://id.example.com/keys'», issuer: a }
        errors: { service: a } => errors: { «pages: [{ statuses: [5xx], html: Sorry }]» }
        addPrefix: { prefix: /api } => rewrite: { pathTemplate: '/api{path}' }
        headers: { a: b } => responseHeaders: { set: [{ name: x-edge, value: eu }] }
        access: { methods: [PUT] } => access: { «allow: [{ clientAddress: [10.0.0.0/8] }]» }
        access: { deny: all } => access: { «deny: [{ clientAddress: [192.0.2.0/24] }]» }
        access: { deny: [{ host: a }] } => access: { deny: [{ «hostRegex: 'www[.].+'» }] }
        redirect: { to: 'https://b' } => redirect: { «scheme: https, host: b» }
        redirect: { permanent: true } => redirect: { «status: 308» }
        redirect: { hostTemplate: www.$host } => redirect: { hostTemplate: «'www.{host}'» }
        redirect: { pathTemplate: $request_uri } => redirect: { pathTemplate: «'{path}'» }
        redirect: { pathTemplate: '/a{uri}' } => redirect: { pathTemplate: '/a«{path}»' }",
    );

    assert_corrections(
        RULE,
        "retry: false => retry: { attempts: 1 }
        rule: Host(`a`) => match: { hosts: [shop.example.com] }
        filters: [{ inFlightReq: { amount: 3 } }] => limits: { maxInFlight: 1000 }
        limits: { rate: 1/s } => filters: [{ rateLimit: { rate: 10/s } }]
        balance: { policy: ip_hash } => balance: { «policy: hash, hash: { clientIp: true }» }
        balance: { policy: hash, hash: ip } => \
            balance: { policy: hash, «hash: { clientIp: true }» }",
    );

    assert_corrections(
        &RULE.replace('@', "match: { any: [{ path: { prefix: /a } }] }, filters: [{ @ }]"),
        "stripPrefix: { prefixes: [/a] } => rewrite: { prefix: / }
        rewrite: { stripPrefix: /a } => rewrite: { «prefix: /» }",
    );

    assert_corrections(
        &DATA.replace('@', "targets: [{ url: 'http://a', @ }]"),
        "via: sin => region: sin, via: region
        region: sin, via: true => region: sin, «via: region»",
    );

    assert_corrections(
        DATA,
        "targets: [{ host: a }] => targets: [{ «url: 'http://10.1.0.10:8080'» }]",
    );
}

#[test]
fn hint_does_not_suggest_unrelated_field_with_same_name() {
    for wrong in ["rateLimit: { rate: 1/s, interval: 1m }", "jwt: { keysFile: a, weight: 1 }"] {
        let hint = only_hint(&FILTER.replace('@', wrong));
        assert!(hint.starts_with("valid keys: "), "{wrong}: {hint}");
    }
}

#[test]
fn two_mistakes_produce_two_errors() {
    for (rule, wrong) in [
        (FILTER, "rateLimit: { brust: 5 }"),
        (FILTER, "cors: { origins: '*', maxAge: soon }"),
        (FILTER, "compression: true, when: []"),
        (RULE, "rateLimit: 1/s, cors: '*'"),
        (RULE, "match: { any: [{ path: { exact: a } }] }, filters: [{ rewrite: { prefix: / } }]"),
    ] {
        assert_eq!(problems(&rule.replace('@', wrong)).len(), 2, "{wrong}");
    }
}

#[test]
fn missing_required_value_is_reported() {
    for wrong in [
        "basicAuth: { users: [] }",
        "access: { allow: [] }",
        "cors: { origins: [] }",
        "rateLimit: {}",
        "forwardAuth: { rule: a }",
        "errors: { pages: [{ statuses: [], html: a }] }",
    ] {
        only_hint(&FILTER.replace('@', wrong));
    }
}

#[test]
fn long_invalid_list_gets_one_abbreviated_hint() {
    let addresses: Vec<String> =
        (0..1_000).map(|n| format!("10.0.{}.{}", n / 256, n % 256)).collect();
    let access = format!("access: {{ allow: [{}] }}", addresses.join(", "));
    let hint = only_hint(&FILTER.replace('@', &access));
    assert_eq!(hint, r#"use allow: [{ clientAddress: ["10.0.0.0", "10.0.0.1", …] }]"#);
}

#[test]
#[ignore = "slow"]
fn hints_fall_back_to_examples_in_huge_documents() {
    let headers = vec![json!({ "name": "a", "value": "a".repeat(4_000) }); 30];
    let data =
        json!({ "respond": { "body": "a".repeat(60_000), "headers": headers }, "nodes": "sin" });
    let rules: Vec<Value> =
        (0..100).map(|n| json!({ "id": n.to_string(), "data": data })).collect();
    let found = problems(&json!(rules).to_string());
    let hints: Vec<&str> = found.iter().map(|it| it.hint.as_deref().unwrap()).collect();
    assert_eq!(hints.len(), 100);
    assert_eq!(hints[0], r#"use nodes: { regions: ["sin"] }"#);
    assert_eq!(hints[99], r#"for example nodes: { regions: ["fra"] }"#);
}

fn with_value(rule: &Value, pointer: &str, value: Value) -> String {
    let mut rule = rule.clone();
    *rule.pointer_mut(pointer).unwrap() = value;
    rule.to_string()
}

#[test]
#[ignore = "slow"]
fn one_wrong_value_produces_at_most_one_error() {
    for_each_pointer(|rule, pointer| {
        for wrong in [json!(null), json!(true), json!(0.5), json!("\u{1}"), json!([["\u{1}"]])] {
            let found = problems(&with_value(rule, pointer, wrong.clone()));
            assert!(found.len() <= 1, "{wrong} at {pointer}: {found:#?}");
            let is_dead_end =
                |it: &Problem| it.detail.starts_with("expected ") && it.hint.is_none();
            // The values of a map of names have no example.
            let has_field = field_at(pointer).is_some();
            assert!(
                !has_field || !found.iter().any(is_dead_end),
                "{wrong} at {pointer}: {found:?}"
            );
        }
    });
}

#[test]
#[ignore = "slow"]
fn one_misspelt_key_produces_one_error() {
    for_each_pointer(|rule, pointer| {
        let Some((_, key)) = field_at(pointer) else { return };
        let mut rule = rule.clone();
        let parent = rule.pointer_mut(pointer.rsplit_once('/').unwrap().0).unwrap();
        let entries = parent.as_object_mut().unwrap();
        let value = entries.remove(key).unwrap();
        entries.insert(key.to_uppercase(), value);
        let hint = only_hint(&rule.to_string());
        assert!(hint.contains(key), "{pointer}: {hint}");
    });
}

#[test]
#[ignore = "slow"]
fn every_field_example_is_valid() {
    for_each_pointer(|rule, pointer| {
        let Some((message, key)) = field_at(pointer) else { return };
        let Some(example) = comments::field_example(message, message.field(key).unwrap()) else {
            return assert_eq!(key, "users", "{pointer} has no example in rule.proto");
        };
        let found = problems(&with_value(rule, pointer, Value::from(example)));
        // It may not go with the rest of an arbitrary rule.
        let is_wrong = |it: &&Problem| {
            it.pointer.starts_with(pointer)
                && !matches!(it.code, ProblemCode::Conflict | ProblemCode::Duplicate)
                && !(key == "selectsRole" && it.code == ProblemCode::Unsafe)
        };
        assert_eq!(found.iter().find(is_wrong), None, "{pointer}");
    });
}

/// The message and the key of the field at a pointer; nothing for a name in a map.
fn field_at(pointer: &str) -> Option<(&'static MessageType, &str)> {
    let (parent, key) = pointer.rsplit_once('/')?;
    let mut keys = parent.split('/').skip(1).filter(|key| key.parse::<usize>().is_err());
    let message =
        keys.try_fold(descriptor::rule(), |message, key| message.field(key)?.message())?;
    Some((message, key))
}
