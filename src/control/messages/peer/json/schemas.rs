//! Checks that the schemas at the end of `src/control/openapi.yaml` match the Rust types and
//! `rule.proto`. The test is in this module because the types of the peer port are private.
//!
//! `UPDATE_EXPECT=1 cargo test -p tradewind-control schemas` rewrites them.

use std::collections::BTreeMap;

use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::Value;
use tradewind_rules::documents::explanation::ExplanationDocument;
use tradewind_rules::documents::json_schema::json_schema;
use tradewind_test_support::repository_path;

use super::digest::{DigestJson, MessageJson, ShortReplyJson};
use super::latency_info::TableJson;
use super::neighbour_list::NeighbourJson;
use super::relay_list::RelayJson;
use super::status::StatusDocument;
use crate::messages::fleet::document::FleetDocument;
use crate::messages::fleet::document::changes::Commit;
use crate::messages::fleet::selection::FleetList;
use crate::messages::problem_document::ProblemDocument;
use crate::messages::purges::request::PurgeFields;

const MARKER: &str =
    "    # The remaining schemas are generated: see src/control/messages/peer/json/schemas.rs.\n";
const REFERENCE: &str = "#/components/schemas/";

type Schemas = BTreeMap<String, Value>;

fn add<T: JsonSchema>(name: &str, mut generator: SchemaGenerator, all: &mut Schemas) {
    all.insert(name.to_owned(), T::json_schema(&mut generator).to_value());
    all.extend(generator.take_definitions(true));
}

fn generated() -> Schemas {
    let settings = SchemaSettings::draft2020_12().with(|it| it.definitions_path = REFERENCE.into());
    let read = || settings.clone().for_deserialize().into_generator();
    let written = || settings.clone().for_serialize().into_generator();

    let mut all = Schemas::new();
    add::<MessageJson<ShortReplyJson>>("DigestReply", written(), &mut all);
    add::<MessageJson<DigestJson>>("Digest", read(), &mut all);
    add::<PurgeFields>("PurgeRequest", read(), &mut all);
    add::<TableJson>("LatencyInfo", written(), &mut all);
    add::<NeighbourJson>("Neighbour", written(), &mut all);
    add::<StatusDocument>("NodeStatus", written(), &mut all);
    add::<RelayJson>("Relay", written(), &mut all);
    add::<ProblemDocument>("Problem", written(), &mut all);
    add::<ExplanationDocument>("Explanation", written(), &mut all);
    add::<FleetDocument>("Fleet", written(), &mut all);
    add::<FleetList>("FleetList", written(), &mut all);
    add::<Commit>("Commit", written(), &mut all);
    let types = all.len();

    let rules = json_schema()["definitions"].to_string();
    let rules = rules.replace("#/definitions/", &format!("{REFERENCE}Rule"));
    let mut rules: Schemas = serde_json::from_str(&rules).unwrap();
    // Leave out the two schemas that describe rule files, whose keys are meant for editors.
    rules.retain(|name, _| !matches!(&**name, "Rule" | "RuleUnderItsId"));
    let count = rules.len();
    all.extend(rules.into_iter().map(|(name, schema)| (format!("Rule{name}"), schema)));
    assert_eq!(all.len(), types + count, "duplicate schema name");
    all
}

/// Removes keywords that are of no use to clients: Rust's number formats, defaults and examples.
fn simplify(schema: &mut Value) {
    match schema {
        Value::Object(keywords) => {
            if keywords.contains_key("$ref")
                || keywords.get("type").is_some_and(|it| !it.is_object())
            {
                keywords.retain(|key, _| !matches!(&**key, "format" | "default" | "examples"));
            }

            for value in keywords.values_mut() {
                simplify(value);
            }
        }
        Value::Array(items) => {
            for item in items {
                simplify(item);
            }
        }
        _ => {}
    }
}

#[test]
fn openapi_schemas_match_rust_types() {
    let mut schemas = generated();
    for schema in schemas.values_mut() {
        simplify(schema);
    }

    let yaml = serde_saphyr::to_string(&schemas).unwrap();
    let yaml = yaml.replace("RuleRuleData", "RuleData").replace("Json", "");
    let indented = yaml.lines().map(|line| format!("    {line}").trim_end().to_owned() + "\n");

    let path = repository_path("src/control/openapi.yaml");
    let file = std::fs::read_to_string(&path).unwrap();
    let expected =
        [file.split_once(MARKER).unwrap().0, MARKER, &indented.collect::<String>()].concat();
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        std::fs::write(path, expected).unwrap();
    } else {
        assert!(file == expected, "run `UPDATE_EXPECT=1 cargo test -p tradewind-control schemas`");
    }
}
