//! Properties of rules over arbitrary documents: what is read comes back as it was, in every
//! form, and what is not a rule never breaks the reader.
//!
//! proptest prints the seed of a failure and the smallest document that shows it.

use std::collections::BTreeSet;

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use serde_json::json;

use super::*;
use crate::syntax::descriptor::{FieldKind, MESSAGES, MessageType};
use crate::tests::any_rule::{any_rule, pointers};

/// The fields of a message and of those inside it, as far as the document has them.
fn given_fields(message: &MessageType, tree: &Tree, found: &mut BTreeSet<String>) {
    found.extend(message.plain_list().map(|field| format!("{}.{}", message.name, field.name)));
    let Tree::Map(entries) = tree else { return };
    for (key, value) in entries {
        let Some(field) = message.declared().find(|field| field.name == *key) else { continue };
        found.insert(format!("{}.{key}", message.name));
        let FieldKind::Message(inner) = field.kind else { continue };
        match value {
            Tree::List(items) => {
                items.iter().for_each(|item| given_fields(MESSAGES.at(inner), item, found));
            }
            one => given_fields(MESSAGES.at(inner), one, found),
        }
    }
}

fn declared_fields(message: &MessageType, all: &mut BTreeSet<String>) {
    for field in message.declared() {
        all.insert(format!("{}.{}", message.name, field.name));
        if let FieldKind::Message(inner) = field.kind {
            declared_fields(MESSAGES.at(inner), all);
        }
    }
}

#[test]
#[ignore = "slow"]
fn every_rule_field_is_validated_and_stored() {
    let (mut found, mut all) = (BTreeSet::new(), BTreeSet::new());
    declared_fields(rule_data(), &mut all);

    // `any_rule` makes no drains, because each is valid under one id only.
    let drain = serde_json::json!({ "drain": { "region": "sin", "message": "power work" } });
    let drain = rule_data_from_json("tradewind.drain.sin", &drain).unwrap();
    given_fields(rule_data(), &stored_tree(&drain.data).unwrap(), &mut found);

    // It rarely generates a `ready` rule that refers to other rules.
    let path = serde_json::json!({ "any": [{ "path": { "exact": "/ready" } }] });
    let ready = read(&serde_json::json!({ "match": path, "ready": { "rules": ["shop"] } }));
    given_fields(rule_data(), &stored_tree(&ready.data).unwrap(), &mut found);

    // The same holds for a TCP rule that terminates TLS.
    let tcp = serde_json::json!({
        "match": { "ports": ["db"], "hosts": ["db.example"] },
        "filters": [{ "tcp": {
            "terminateTls": true, "alpn": ["postgresql"], "startTls": "postgres", "proxyProtocol": true,
        } }],
        "targets": [{ "url": "tcp://10.0.0.1:5432" }],
    });
    given_fields(rule_data(), &stored_tree(&read(&tcp).data).unwrap(), &mut found);
    assert_eq!(unvalidated_fields(&tcp), [""; 0]);

    // An identity must be a header that another filter of the rule sets.
    let tenants = serde_json::json!({
        "filters": [
            { "jwt": { "keysFile": "keys", "copyClaims": { "org": "x-org", "plan": "x-plan" } } },
            { "rateLimit": { "rate": "1/s", "key": { "identity": "x-org" }, "onlyFor": { "x-plan": "free" } } },
            { "tenant": { "identity": "x-org" } },
            { "dispatch": { "by": { "identity": "x-org" }, "rules": { "acme": "cell" } } },
        ],
        "targets": [{ "url": "http://10.0.0.1" }],
    });
    given_fields(rule_data(), &stored_tree(&read(&tenants).data).unwrap(), &mut found);
    assert_eq!(unvalidated_fields(&tenants), [""; 0]);

    // A valid `dispatch` by header is rare too.
    let cells = serde_json::json!({
        "filters": [{ "dispatch": { "by": { "header": "x-org" }, "rules": { "acme": "cell" } } }],
        "targets": [{ "url": "http://10.0.0.1" }],
    });
    given_fields(rule_data(), &stored_tree(&read(&cells).data).unwrap(), &mut found);
    assert_eq!(unvalidated_fields(&cells), [""; 0]);

    // A queue needs targets with a capacity.
    let queued = serde_json::json!({
        "filters": [{ "rateLimit": { "inFlight": 4 } }],
        "limits": { "queue": "10s" },
        "targets": [{ "url": "http://10.0.0.1", "capacity": 8 }],
    });
    given_fields(rule_data(), &stored_tree(&read(&queued).data).unwrap(), &mut found);
    assert_eq!(unvalidated_fields(&queued), [""; 0]);

    for tenant in [serde_json::json!({ "header": "x-org" }), serde_json::json!({ "host": true })] {
        let site = serde_json::json!({ "site": {}, "filters": [{ "tenant": tenant }] });
        given_fields(rule_data(), &stored_tree(&read(&site).data).unwrap(), &mut found);
        assert_eq!(unvalidated_fields(&site), [""; 0]);
    }

    let (any_rule, mut runner) = (any_rule(), TestRunner::deterministic());
    for _ in 0..10_000 {
        if found.len() == all.len() {
            break;
        }
        let document = any_rule.new_tree(&mut runner).unwrap().current();
        let rule = read(&document);
        let known = found.len();
        given_fields(rule_data(), &stored_tree(&rule.data).unwrap(), &mut found);
        if found.len() > known {
            let unread = unvalidated_fields(&document);
            assert!(unread.is_empty(), "no code looks at {unread:?} of {document}");
        }
    }

    let missing: Vec<&String> = all.difference(&found).collect();
    assert!(missing.is_empty(), "no valid rule has {missing:?}: does the manual show a value?");
}

/// Pointers where a value of no valid type is not noticed.
fn unvalidated_fields(document: &Value) -> Vec<String> {
    let mut pointers = pointers(document);
    pointers.retain(|pointer| {
        let mut wrong = document.clone();
        *wrong.pointer_mut(pointer).unwrap() = Value::Null;
        match rule_data_from_json("a", &wrong) {
            Err(problems) => {
                let pointer = format!("/data{pointer}");
                !problems.list().iter().any(|it| it.pointer.starts_with(&pointer))
            }
            Ok(_) => true,
        }
    });
    pointers
}

/// Reads data that is valid.
fn read(data: &Value) -> ParsedRule {
    let rule = read_rule("a", Tree::from(data), &mut ReadState::of_new_rules());
    rule.unwrap_or_else(|problems| panic!("{problems}: {data}"))
}

fn any_json() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        any::<f64>().prop_map(Value::from),
        "\\PC{0,12}".prop_map(Value::from),
        "(5m|64KiB|20%|http://a|/a|GET|x-a|\\*\\.a)".prop_map(Value::from),
    ];
    let key = prop_oneof![
        "(id|data|match|hosts|any|path|prefix|regex|methods|headers|query|filters|set|name)",
        "(requestHeaders|rewrite|targets|url|weight|redirect|status|respond|body|balance|hash)",
        "(timeouts|connect|retry|on|budget|health|active|outlier|limits|nodes|regions|labels)",
        "\\PC{0,6}",
    ];
    leaf.prop_recursive(6, 64, 6, move |inner| {
        prop_oneof![
            vec(inner.clone(), 0..5).prop_map(Value::from),
            btree_map(key.clone(), inner, 0..6).prop_map(|entries| json!(entries)),
        ]
    })
}

proptest! {
    #[test]
    fn rule_round_trips_through_protobuf_json_and_yaml(data in any_rule()) {
        let rule = read(&data);
        // The way of the bytes, which are those of every protobuf library: what a node reads.
        let message = proto::RuleData::decode(&rule.data[..]).unwrap();
        prop_assert_eq!(&message.encode_to_vec()[..], &rule.data[..]);
        prop_assert_eq!(&decode_rule_data(&rule.data).unwrap(), &rule.rule);
        // The way of the texts.
        let shown = stored_tree(&rule.data).unwrap();
        let json = serde_json::to_string(&shown).unwrap();
        prop_assert_eq!(parse_text(&json).unwrap(), vec![shown.clone()]);
        let yaml = serde_saphyr::to_string(&shown).unwrap();
        prop_assert_eq!(parse_text(&yaml).unwrap(), vec![shown.clone()], "{}", yaml);
        // The way of a value in the peer API, which forgets the order of keys.
        prop_assert_eq!(read(&Value::from(shown)), rule);
    }

    /// Protobuf leaves out what is empty, 0 or false.
    #[test]
    fn empty_and_zero_values_survive_round_trip(document in any_rule()) {
        for pointer in pointers(&document) {
            let mut changed = document.clone();
            let value = changed.pointer_mut(&pointer).unwrap();
            *value = match value {
                Value::String(_) => json!(""),
                Value::Number(_) => json!(0),
                Value::Bool(_) => json!(false),
                _ => continue,
            };
            if let Ok(rule) = rule_data_from_json("a", &changed) {
                let stored = decode_rule_data(&rule.data);
                prop_assert_eq!(stored.as_ref(), Ok(&rule.rule), "{}: {}", pointer, changed);
            }
        }
    }

    #[test]
    fn rule_parser_never_panics_on_arbitrary_json(document in any_json()) {
        let tree = Tree::from(&document);
        prop_assert_eq!(Value::from(tree), document.clone());
        let _ = rule_data_from_json("a", &document);
        if let Ok(rules) = rules_from_yaml_or_json(&document.to_string()) {
            for rule in rules {
                prop_assert_eq!(decode_rule_data(&rule.data).unwrap(), rule.rule);
            }
        }
    }

    #[test]
    fn rule_parser_never_panics_on_arbitrary_text(
        text in "[\\PC\n]{0,60}",
        yaml in "[-a-c:{}\\[\\],&*!|>%'\"# \n]{0,40}",
    ) {
        let _ = rules_from_yaml_or_json(&text);
        let _ = rules_from_yaml_or_json(&yaml);
    }

    #[test]
    fn rule_decoder_never_panics_on_arbitrary_bytes(bytes in vec(any::<u8>(), 0..200)) {
        let _ = decode_rule_data(&bytes);
        let _ = rule_data_to_json(&bytes);
    }

    #[test]
    fn rule_decoder_agrees_with_prost_on_corrupt_bytes(
        data in any_rule(),
        damage in vec((any::<prop::sample::Index>(), any::<u8>()), 0..4),
    ) {
        let mut bytes = read(&data).data.to_vec();
        for (at, byte) in damage.into_iter().filter(|_| !bytes.is_empty()).collect::<Vec<_>>() {
            let at = at.index(bytes.len());
            bytes[at] = byte;
        }
        assert_read_as_protobuf_reads(&bytes);
    }
}

/// Returns whether both readers accept the bytes.
fn assert_read_as_protobuf_reads(bytes: &[u8]) -> bool {
    let (Ok(tree), Ok(message)) = (data_tree(bytes), proto::RuleData::decode(bytes)) else {
        return false;
    };
    assert_eq!(tree, data_tree(&message.encode_to_vec()).unwrap());
    true
}

#[test]
fn rule_decoder_agrees_with_prost_on_stray_field_tag() {
    let condition = json!({
        "headerText": [{ "contains": "bot", "name": "user-agent" }],
        "path": { "prefix": "/api" },
    });
    let data = json!({
        "match": { "any": [condition] },
        "nodes": { "labels": { "a---aa": "edge" } },
        "targets": [{
            "group": "0s", "latencyHint": "4ms", "region": "fra", "url": "http://10.1.0.10:8080",
            "weight": 0,
        }],
        "timeouts": { "perTry": "10s", "request": "90s", "total": "0s" },
    });

    // Field 9, with a length.
    let key = 9 << 3 | 2;
    let whole = read(&data).data;

    let compared = (0..whole.len()).filter(|at| {
        let mut bytes = whole.to_vec();
        bytes[*at] = key;
        assert_read_as_protobuf_reads(&bytes)
    });

    assert!(compared.count() > 0);
}
