//! Arbitrary rules, made from the descriptors and the manual: a new field needs nothing here.
//!
//! Each document has any of the declared fields, with values from the schema and the manual's
//! examples, values of other fields, and arbitrary ones. What the schema refuses is taken away
//! again, so that the rest is a valid rule.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use proptest::collection::vec;
use proptest::option::weighted;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use serde_json::{Map, Value, json};
use tradewind_test_support::repository_path;

use crate::documents::sections::read_data;
use crate::documents::text::parse_text;
use crate::syntax::descriptor::{FieldDescriptor, FieldKind, MESSAGES, MessageType, rule_data};
use crate::syntax::problems::{Findings, Problem};
use crate::syntax::read_state::ReadState;
use crate::syntax::section::pointer_to;
use crate::syntax::tree::Tree;
use crate::tests::manual_examples::EXAMPLES;
use crate::tests::schema_fields::SchemaField;

/// The data of any valid rule.
pub(crate) fn any_rule() -> impl Strategy<Value = Value> {
    let any = (any_message(rule_data(), "", 0.5), any::<Index>());
    any.prop_filter_map("nothing is left of it", |(data, choice)| made_valid(data, choice))
}

/// Calls `check` with arbitrary valid rules and pointers into them, once for each kind of pointer.
pub(crate) fn for_each_pointer(mut check: impl FnMut(&Value, &str)) {
    let (any_rule, mut runner) = (any_rule(), TestRunner::deterministic());
    let mut seen = BTreeSet::new();
    for _ in 0..300 {
        let rule = json!({ "id": "a", "data": any_rule.new_tree(&mut runner).unwrap().current() });
        for pointer in pointers(&rule) {
            let keys =
                pointer.rsplit('/').map(|key| key.trim_matches(|c: char| c.is_ascii_digit()));
            if seen.insert(keys.take(3).collect::<Vec<&str>>().join("/")) {
                check(&rule, &pointer);
            }
        }
    }
    assert!(seen.len() > 200, "only {} places were checked", seen.len());
}

/// The JSON pointers to all keys of a document.
pub(crate) fn pointers(document: &Value) -> Vec<String> {
    let mut pointers = Vec::new();
    collect_pointers(document, "", &mut pointers);
    pointers
}

fn collect_pointers(value: &Value, at: &str, pointers: &mut Vec<String>) {
    match value {
        Value::Object(entries) => {
            for (key, value) in entries {
                let at = pointer_to(at, key);
                pointers.push(at.clone());
                collect_pointers(value, &at, pointers);
            }
        }
        Value::Array(items) => {
            let items = items.iter().enumerate();
            items.for_each(|(index, item)| {
                collect_pointers(item, &format!("{at}/{index}"), pointers)
            });
        }
        _ => {}
    }
}

/// Values of each field by its path, such as `targets[].url`.
static SAMPLES: LazyLock<BTreeMap<String, Vec<Value>>> = LazyLock::new(|| {
    let mut samples: BTreeMap<String, Vec<Value>> = BTreeMap::new();
    let golden = ["shop-api", "moved", "closed", "prefix-rewrite", "cart"].map(|name| {
        let path = repository_path(format!("tests/data/rules/{name}.yaml"));
        std::fs::read_to_string(path).unwrap()
    });
    let examples = EXAMPLES.iter().map(|example| example.text.clone());
    for document in examples.chain(golden).flat_map(|text| parse_text(&text).unwrap()) {
        let Value::Object(rule) = Value::from(document) else { continue };
        collect(&rule["data"], "", &mut samples);
    }
    samples
});

/// Adds all values of a document under their paths.
fn collect(value: &Value, path: &str, samples: &mut BTreeMap<String, Vec<Value>>) {
    samples.entry(path.to_owned()).or_default().push(value.clone());
    match value {
        Value::Object(entries) => {
            for (key, value) in entries {
                let dot = if path.is_empty() { "" } else { "." };
                collect(value, &format!("{path}{dot}{key}"), samples);
            }
        }
        Value::Array(items) => {
            items.iter().for_each(|it| collect(it, &format!("{path}[]"), samples))
        }
        _ => {}
    }
}

fn any_message(message: &'static MessageType, above: &str, share: f64) -> BoxedStrategy<Value> {
    let fields = message.declared().map(|field| {
        let value = any_field(message, field, &format!("{above}{}", field.name));
        let name = field.name.clone();
        weighted(share, value).prop_map(move |value| Some((name.clone(), value?))).boxed()
    });
    let fields = fields.collect::<Vec<_>>();
    fields.prop_map(|given| Value::Object(given.into_iter().flatten().collect())).boxed()
}

fn any_field(message: &MessageType, field: &FieldDescriptor, path: &str) -> BoxedStrategy<Value> {
    let suggested = SchemaField::of(&message.name, &field.name).suggested_strings();
    let below = format!("{path}{}", if field.repeated { "[]" } else { "" });
    let one = match field.kind {
        FieldKind::Message(inner) => {
            let inner = MESSAGES.at(inner);
            let above = shared_path(inner).map_or(format!("{below}."), str::to_owned);
            // There are conditions in many places: few of them in each keep rules small.
            let share = if above == "match.any[]." { 0.3 } else { 0.7 };
            any_message(inner, &above, share)
        }
        FieldKind::Flag => any::<bool>().prop_map(Value::from).boxed(),
        FieldKind::Number => {
            let any = prop_oneof![0..10u32, select(vec![204, 302, 308, 503]), any::<u32>()];
            any.prop_map(Value::from).boxed()
        }
        FieldKind::Map(_) => {
            // The keys of `copyFields` are words of the schema.
            let name = "[a-z][a-z0-9-]{0,8}|subject";
            let any = proptest::collection::btree_map(name, any_text(path, suggested), 0..3);
            return any.prop_map(|entries| json!(entries)).boxed();
        }
        FieldKind::Text | FieldKind::Other => any_text(&below, suggested),
    };
    if field.repeated { vec(one, 0..4).prop_map(Value::from).boxed() } else { one }
}

/// The path under which the samples of a message are found, if it is used in several places.
fn shared_path(message: &MessageType) -> Option<&'static str> {
    match message.name.as_str() {
        "Alternative" | "Condition" => Some("match.any[]."),
        "Redirect" => Some("redirect."),
        _ => None,
    }
}

/// A string for the field at this path, or for its values if it is a map.
fn any_text(path: &str, suggested: Vec<Value>) -> BoxedStrategy<Value> {
    let is_text = |value: &&Value| value.is_string();
    let is_own = |known: &str| known == path || known.starts_with(&format!("{path}."));
    let found = SAMPLES.iter().filter(|(known, _)| is_own(known)).flat_map(|(_, it)| it);
    let own = found.filter(is_text).cloned().chain(suggested);
    let own: Vec<Value> = own.collect();
    let all: Vec<Value> = SAMPLES.values().flatten().filter(is_text).cloned().collect();
    let any = "([!-~]([ -~]{0,10}[!-~])?)?".prop_map(Value::from);
    let other = prop_oneof![select(all), any];
    if own.is_empty() { other.boxed() } else { prop_oneof![8 => select(own), 2 => other].boxed() }
}

/// The same without what the schema refuses; `choice` decides between things that exclude each other.
fn made_valid(mut data: Value, choice: Index) -> Option<Value> {
    // A drain is valid under one id only.
    data.as_object_mut()?.remove("drain");
    // Pools and internal rules allow few other fields, so most rules must be neither.
    for (number, field) in ["pool", "internal"].into_iter().enumerate() {
        if choice.index(16) != number {
            data.as_object_mut()?.remove(field);
        }
    }
    for _ in 0..50 {
        let (mut findings, mut state) = (Findings::default(), ReadState::of_new_rules());
        read_data(&mut Tree::from(&data), String::new(), &mut state, &mut findings);
        let Err(problems) = findings.finish(Some(())) else { return Some(data) };
        // From the end, so that the pointers of the others stay as they are.
        for problem in problems.list().iter().rev() {
            take_away(&mut data, problem, choice);
        }
    }
    None
}

fn take_away(data: &mut Value, problem: &Problem, choice: Index) {
    let Problem { pointer, detail, .. } = problem;
    let choices = detail.strip_circumfix("only one of ", " may be set");
    if let (Some(choices), Some(Value::Object(entries))) = (choices, data.pointer_mut(pointer)) {
        let choices: Vec<&str> = choices.split(", ").collect();
        // Only rules with targets have most of the fields.
        let has_targets = choices.contains(&"targets") && choice.index(3) > 0;
        let kept = if has_targets { "targets" } else { choices[choice.index(choices.len())] };
        entries.retain(|key, _| key == kept || !choices.contains(&key.as_str()));
        return;
    }
    if detail.contains("requires a path prefix") && choice.index(2) == 0 {
        data["match"] = json!({ "any": [{ "path": { "prefix": "/old" } }] });
        return;
    }
    if pointer.is_empty() {
        // It needs something that responds.
        data["respond"] = json!({});
        return;
    }
    let found = match data.pointer(above(pointer).0) {
        // What is missing cannot be taken away: what lacks it can.
        Some(Value::Object(entries)) if !entries.contains_key(&above(pointer).1) => {
            above(pointer).0
        }
        _ => pointer,
    };
    let (parent, key) = above(found);
    match data.pointer_mut(parent) {
        Some(Value::Object(entries)) => _ = Map::remove(entries, &key),
        // It may be gone for another problem.
        Some(Value::Array(items)) => {
            let index = key.parse().unwrap_or(usize::MAX);
            if index < items.len() {
                items.remove(index);
            }
        }
        _ => {}
    }
}

/// The pointer to what holds a value, and its key there.
fn above(pointer: &str) -> (&str, String) {
    let (parent, key) = pointer.rsplit_once('/').unwrap_or(("", pointer));
    (parent, key.replace("~1", "/").replace("~0", "~"))
}
