//! Converts rules from YAML, JSON and protobuf to typed rules with canonical bytes, and back.
//!
//! All formats go through the same validation (`documents::sections`), so that they agree.
//!
//! Invariants:
//! - `ParsedRule::data` is canonical: equal rules have equal bytes, whatever their input format.
//! - `decode_rule_data` of these bytes returns `ParsedRule::rule` again.
//! - No input makes this code panic.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use serde_json::Value;
use tradewind_model::ids::{RuleId, Version};
use tradewind_model::limits::{PROBLEMS, RULE_BYTES};
use tradewind_model::rule::rollout::{Rollout, Stage};
use tradewind_model::rule::{HostPattern, Rule};
use tradewind_proto::v1 as proto;

use super::version::RuleVersion;
use super::yaml::document_to_yaml;
use crate::documents::included_files::{FileReader, include};
use crate::documents::port_claims::{PortClaim, PortConflict};
use crate::documents::rollout_proto;
use crate::documents::rollout_proto::shown;
use crate::documents::sections::{check_drain_id, internal, read_data};
use crate::documents::text::parse_text;
use crate::documents::unknown_fields::refuse_later_fields;
use crate::syntax::descriptor::rule_data;
use crate::syntax::problems::{Findings, InvalidValue, Problem, ProblemCode, Problems};
use crate::syntax::read_state::ReadState;
use crate::syntax::section::{Section, pointer_to};
use crate::syntax::tree::Tree;
use crate::syntax::{descriptor, hints, message, text};

/// A valid rule.
#[derive(Clone, Debug, PartialEq)]
pub struct ParsedRule {
    pub id: RuleId,
    pub rule: Rule,
    /// The canonical encoding of `proto::RuleData`.
    pub data: Bytes,
    /// The rule's version, if the input states one, as `GET /v1/configuration` does.
    pub version: Option<Version>,
    /// The version that the rule must have for a write to succeed, if the input states one, as the
    /// output of `get` does.
    pub expected_version: Option<Version>,
}

/// Reads all rules of a text. It may have one or more documents, or a list. It may also be the
/// output of `GET /v1/configuration`, or of a command that shows rules.
pub fn rules_from_yaml_or_json(text: &str) -> Result<Vec<ParsedRule>, Problems> {
    read_text(text, &mut ReadState::of_new_rules())
}

/// Reads all rules of a YAML or JSON text, with the validation mode and the budgets in `state`.
pub(crate) fn read_text(text: &str, state: &mut ReadState) -> Result<Vec<ParsedRule>, Problems> {
    read_entries(entries_of(&mut parse_text(text)?), state)
}

/// Reads all rules of a file, and loads the files that they include through `files`.
pub fn read_file(
    text: &str,
    files: FileReader<'_>,
    state: &mut ReadState,
) -> Result<Vec<ParsedRule>, Problems> {
    let mut documents = parse_text(text)?;
    let mut entries = entries_of(&mut documents);

    let mut findings = Findings::default();
    for RawRule { at, tree, .. } in &mut entries {
        let Tree::Map(keys) = &mut **tree else { continue };
        for (_, data) in keys.iter_mut().filter(|(key, _)| key == "data") {
            include(data, &pointer_to(at, "data"), files, &mut findings);
        }
    }
    findings.finish(Some(()))?;

    read_entries(entries, state)
}

/// Returns the ids of the rules in a text, without validating those rules. Returns `None` if the
/// text is neither YAML nor JSON.
pub fn defined_ids(text: &str) -> Option<Vec<String>> {
    let mut documents = parse_text(text).ok()?;
    Some(entries_of(&mut documents).iter().filter_map(RawRule::stated_id).collect())
}

/// Reads one rule in the form that `GET /v1/configuration` has under the rule's id.
pub(crate) fn rules_under(
    id: &str,
    text: &str,
    state: &mut ReadState,
) -> Result<Vec<ParsedRule>, Problems> {
    let mut documents = parse_text(text)?;
    read_entries(documents.iter_mut().map(|tree| RawRule::under(id, tree)).collect(), state)
}

fn read_entries(
    entries: Vec<RawRule<'_>>,
    state: &mut ReadState,
) -> Result<Vec<ParsedRule>, Problems> {
    let mut findings = Findings::default();
    let mut rules = Vec::new();
    let mut pointers = BTreeMap::new();

    // Read each rule, adding hints to its problems, and report duplicate ids.
    for mut entry in entries {
        let at = entry.id_pointer();
        let mut found = Findings::default();
        let parsed = read_entry(&mut entry, state, &mut found);
        if let Err(problems) = found.finish(Some(())) {
            let is_listed = findings.count() < PROBLEMS;
            findings.absorb(if is_listed { explained(&entry, problems, state) } else { problems });
        }

        let Some(parsed) = parsed else { continue };
        if pointers.insert(parsed.id.clone(), at.clone()).is_some() {
            let detail = format!("rule {} is defined more than once", parsed.id);
            findings.note(&at, ProblemCode::Duplicate, detail);
        }
        rules.push(parsed);
    }

    // Report rules that cannot share their port.
    let claims: Vec<_> = rules
        .iter()
        .filter_map(|it| PortClaim::of(&it.id, &RuleVersion::oldest(&it.data)))
        .collect();
    for conflict in PortConflict::among(claims.iter()) {
        let detail = format!("{conflict}; {}", PortConflict::REMEDY);
        findings.note(&pointers[&conflict.other], ProblemCode::Conflict, detail);
    }

    findings.finish(Some(rules))
}

/// Adds hints to a rule's problems, and drops the problems that only follow from others.
fn explained(entry: &RawRule<'_>, problems: Problems, state: &mut ReadState) -> Problems {
    // Give no hints for a rule that is too large or has too many problems. Checking a hint means
    // reading the rule again, which could be slow, and comparing complete lists of problems.
    let is_excessive = |problems: &Problems| {
        problems.more() > 0 || problems.list().iter().any(|it| it.code == ProblemCode::TooLarge)
    };
    if is_excessive(&problems) || state.is_exceeded() || entry.tree.size() > RULE_BYTES {
        return problems;
    }

    let mut read = |mut tree: Tree| {
        let found = state.trial(tree.size(), |state| {
            let mut findings = Findings::default();
            let mut entry = RawRule { at: entry.at.clone(), id: entry.id, tree: &mut tree };
            read_entry(&mut entry, state, &mut findings);
            findings.finish(Some(())).err()
        })?;

        if found.as_ref().is_some_and(is_excessive) {
            state.end_trials();
        }
        Some(found.map_or(Vec::new(), |problems| problems.list().to_vec()))
    };

    let tree = entry.tree.clone();
    let message = descriptor::rule();
    hints::InvalidDocument { tree, at: &entry.at, message, read: &mut read }.explain(problems)
}

/// Reads the `data` of an already accepted rule, as a node or an orchestrator shows it. The
/// pointers of problems begin with `/data`.
pub fn rule_data_from_json(id: &str, data: &Value) -> Result<ParsedRule, Problems> {
    read_rule(id, Tree::from(data), &mut ReadState::of_accepted_rule())
}

/// Reads a rule that was accepted before, from the message in which an orchestrator shows it.
pub fn accepted_rule_from_proto(rule: proto::Rule) -> Result<ParsedRule, Problems> {
    next_rule_from_proto(rule, &mut ReadState::of_accepted_rule())
}

/// Reads a new rule from its protobuf message. The pointers of problems refer to the JSON form.
pub fn rule_from_proto(rule: proto::Rule) -> Result<ParsedRule, Problems> {
    next_rule_from_proto(rule, &mut ReadState::of_new_rules())
}

/// Reads one rule of a batch. All rules of the batch share the memory limit for expressions in
/// `state`.
pub fn next_rule_from_proto(
    rule: proto::Rule,
    state: &mut ReadState,
) -> Result<ParsedRule, Problems> {
    let Some(data) = rule.data else {
        let mut findings = Findings::default();
        findings.take("/id", text::rule_id(&rule.id));
        findings.note("/data", ProblemCode::Missing, "is required");
        return findings.finish(None);
    };

    read_rule(&rule.id, data_tree(&data.encode_to_vec())?, state)
}

/// Decodes and validates a rule from the ledger. For a rule in a rollout, returns the old version.
///
/// Anything that this release does not support is a problem, including fields of later releases.
pub fn decode_rule_data(bytes: &[u8]) -> Result<Rule, Problems> {
    let mut tree = stored_tree(bytes)?;
    let mut findings = Findings::default();
    refuse_later_fields(&shown(bytes), &mut findings);

    let mut state = ReadState::of_accepted_rule();
    let read = read_data(&mut tree, String::from("/data"), &mut state, &mut findings);
    findings.finish(read)
}

/// The unsafe settings of a stored rule, for which it would be refused as a new rule.
pub fn unsafe_settings(bytes: &[u8]) -> Vec<Problem> {
    let Ok(mut tree) = stored_tree(bytes) else { return Vec::new() };
    let mut findings = Findings::default();
    read_data(&mut tree, String::from("/data"), &mut ReadState::of_new_rules(), &mut findings);

    let problems = findings.finish(Some(())).err();
    let problems = problems.iter().flat_map(Problems::list);
    problems.filter(|problem| problem.code == ProblemCode::Unsafe).cloned().collect()
}

/// The hosts of a rule from the ledger, including both versions during a rollout. The rest of the
/// rule is not validated.
pub fn hosts_of(bytes: &Bytes) -> Vec<HostPattern> {
    let next = rollout_proto::decode(bytes).ok().flatten().map(|staged| staged.rollout.next);
    let versions = [Some(bytes), next.as_ref()].into_iter().flatten();
    let data = versions.filter_map(|bytes| decode(bytes).ok());
    let hosts = data.filter_map(|data| data.r#match).flat_map(|matching| matching.hosts);
    hosts.filter_map(|host| text::host_pattern(&host).ok()).collect()
}

/// Whether an encoded rule has regular expressions. Reading the rule compiles them, which takes
/// milliseconds even for a short one.
pub fn has_expressions(bytes: &Bytes) -> bool {
    let next = rollout_proto::decode(bytes).ok().flatten().map(|staged| staged.rollout.next);
    [Some(bytes), next.as_ref()]
        .into_iter()
        .flatten()
        .any(|bytes| message::has_text(rule_data(), bytes, &|field| REGEX_FIELDS.contains(&field)))
}

/// The JSON form of a rollout, which is shown beside the old version of its rule.
pub fn rollout_json(rollout: &Rollout) -> Value {
    serde_json::json!({
        "id": rollout.id,
        "stage": rollout.stage(),
        "stages": rollout.stages.iter().map(Stage::to_string).collect::<Vec<_>>(),
        "paused": rollout.paused,
        "beganMs": rollout.began.0,
        "author": rollout.author,
        "message": rollout.message,
        "data": rule_data_to_json(&rollout.next).unwrap_or(Value::Null),
    })
}

/// Whether an encoded rule may match this host. The check is cheap and has no false negatives.
pub fn may_be_for_host(bytes: &[u8], host: &str) -> bool {
    let Ok(data) = decode(bytes) else { return false };
    let hosts = data.r#match.map(|matching| matching.hosts).unwrap_or_default();
    hosts.is_empty() && data.internal.is_none()
        || hosts.iter().any(|pattern| {
            let pattern = pattern.to_ascii_lowercase();
            let pattern = pattern.trim_end_matches('.');
            pattern.strip_prefix('*').map_or(pattern == host, |suffix| host.ends_with(suffix))
        })
}

/// Converts an encoded rule to JSON, without adding defaults.
pub fn rule_data_to_json(bytes: &[u8]) -> Result<Value, Problems> {
    Ok(Value::from(stored_tree(bytes)?))
}

/// Decodes the bytes of a rule into its protobuf message.
///
/// An internal rule keeps its placeholder host. A client that does not know `internal` could otherwise
/// write it back as a rule for every host.
pub fn rule_to_proto(id: &RuleId, bytes: &[u8]) -> Result<proto::Rule, Problems> {
    let data = proto::RuleData::decode(&*shown(bytes)).map_err(no_rule)?;
    Ok(proto::Rule { id: id.to_string(), data: Some(data) })
}

/// Converts an encoded rule to a YAML document that can be applied again.
pub fn rule_to_yaml(id: &RuleId, bytes: &[u8]) -> Result<String, Problems> {
    let document = Tree::Map(vec![
        (String::from("id"), Tree::text(id.as_str())),
        (String::from("data"), stored_tree(bytes)?),
    ]);
    document_to_yaml(&document).map_err(|error| {
        Problems::whole(ProblemCode::Invalid, format!("failed to format as YAML: {error}"))
    })
}

/// An unvalidated rule in a text, with its JSON pointer.
struct RawRule<'a> {
    at: String,
    /// The rule's key, if the document maps ids to rules.
    id: Option<&'a str>,
    tree: &'a mut Tree,
}

impl<'a> RawRule<'a> {
    fn under(id: &'a str, tree: &'a mut Tree) -> RawRule<'a> {
        RawRule { at: pointer_to("", id), id: Some(id), tree }
    }

    /// The id as the text states it, if the entry looks like a rule.
    fn stated_id(&self) -> Option<String> {
        let Tree::Map(keys) = &*self.tree else { return None };
        let value = |name: &str| keys.iter().find(|(key, _)| key == name).map(|(_, tree)| tree);
        value("data")?;

        match (self.id, value("id")) {
            (Some(id), _) => Some(id.to_owned()),
            (None, Some(Tree::Text(id))) => Some(id.clone()),
            (None, other) => Some(Value::from(other?.clone()).to_string()),
        }
    }

    fn id_pointer(&self) -> String {
        if self.id.is_some() { self.at.clone() } else { pointer_to(&self.at, "id") }
    }
}

/// Splits documents into rules. A single rule gets the root as its pointer, and other rules get
/// their index or key.
fn entries_of(documents: &mut [Tree]) -> Vec<RawRule<'_>> {
    let mut entries = Vec::new();
    let mut index = 0;
    let is_lone = documents.len() == 1;

    for document in documents {
        let by_id = matches!(document, Tree::Map(rules) if is_configuration(rules));
        match document {
            Tree::List(items) => {
                for tree in items {
                    entries.push(RawRule { at: format!("/{index}"), id: None, tree });
                    index += 1;
                }
            }
            tree if !by_id => {
                let at = if is_lone { String::new() } else { format!("/{index}") };
                entries.push(RawRule { at, id: None, tree });
                index += 1;
            }
            Tree::Map(rules) => {
                entries.extend(rules.iter_mut().map(|(id, tree)| RawRule::under(id, tree)));
            }
            _ => {}
        }
    }

    entries
}

/// Whether these are rules under their ids, as `GET /v1/configuration` shows them.
fn is_configuration(entries: &[(String, Tree)]) -> bool {
    let has_data =
        |tree: &Tree| matches!(tree, Tree::Map(keys) if keys.iter().any(|(key, _)| key == "data"));
    // A single rule fails both tests: its `id` is a text, and its `data` has no key `data`.
    entries.iter().all(|(_, tree)| matches!(tree, Tree::Map(_)))
        && entries.iter().any(|(_, tree)| has_data(tree))
}

fn read_entry(
    entry: &mut RawRule<'_>,
    state: &mut ReadState,
    findings: &mut Findings,
) -> Option<ParsedRule> {
    // Check the keys, which depend on whether the rule is listed under its id.
    let keys: &[&str] = if entry.id.is_some() {
        &["version", "origin", "overlay", "data"]
    } else {
        &["id", "data"]
    };
    let at = entry.at.clone();
    let mut section = Section::open_beside(entry.tree, at, keys, &METADATA_KEYS, findings)?;
    if section.has("overlay") && !section.has("data") {
        // Skip a temporary rule in a node's output, because it must not be written elsewhere.
        return None;
    }

    // Read the id and the version, and then the data.
    let id = match entry.id {
        Some(id) => findings.take(&section.at, text::rule_id(id)),
        None => {
            section.require("id", findings);
            section.read("id", text::rule_id, findings)
        }
    };
    let mut version_under = |key: &'static str| {
        section
            .tree(key)
            .and_then(|tree| findings.take(&section.pointer_to(key), read_version(tree)))
    };
    let version = version_under("version");
    let expected_version = version_under(EXPECTED_VERSION);

    section.require("data", findings);
    let at = section.pointer_to("data");
    let data = section.tree_mut("data")?;
    let parsed = read_parts(id, data, at, state, findings)?;
    Some(ParsedRule { version, expected_version, ..parsed })
}

fn read_rule(id: &str, mut data: Tree, state: &mut ReadState) -> Result<ParsedRule, Problems> {
    let mut findings = Findings::default();
    let id = findings.take("/id", text::rule_id(id));
    let parsed = read_parts(id, &mut data, String::from("/data"), state, &mut findings);
    findings.finish(parsed)
}

/// Reads the data of a rule whose id was already parsed. A rule that equals the stored rule is
/// exempt from the checks for new rules.
fn read_parts(
    id: Option<RuleId>,
    data: &mut Tree,
    at: String,
    state: &mut ReadState,
    findings: &mut Findings,
) -> Option<ParsedRule> {
    let Some(is_stored) = state.is_stored.clone() else {
        return parse_parts(id, data, at, state, findings);
    };

    let mut found = Findings::default();
    let parsed = parse_parts(id.clone(), data, at.clone(), state, &mut found);
    let Err(problems) = found.finish(Some(())) else { return parsed };

    // The rule is invalid as a new rule, but may already be stored with the same data. Compare it
    // first, because the expressions of a stored rule are compiled even beyond the limits.
    let mut read_if_stored = |state: &mut ReadState| {
        let mut found = Findings::default();
        let parsed = parse_parts(id.clone(), data, at.clone(), state, &mut found);
        found.finish(parsed).ok().filter(|rule| is_stored(&rule.id, &rule.data))
    };
    let compared = read_if_stored(&mut ReadState::of_comparison());
    let unchanged = compared.and_then(|_| state.again_as_accepted(read_if_stored));

    match &unchanged {
        Some(rule) => state.tolerated.push((rule.id.clone(), problems)),
        None => findings.absorb(problems),
    }
    unchanged.or(parsed)
}

fn parse_parts(
    id: Option<RuleId>,
    data: &mut Tree,
    at: String,
    state: &mut ReadState,
    findings: &mut Findings,
) -> Option<ParsedRule> {
    internal::remove_placeholder(data);
    let rule = read_data(data, at.clone(), state, findings)?;
    let stored = internal::with_placeholder(data);
    let data = Bytes::from(message::encode(rule_data(), stored.as_ref().unwrap_or(data)));
    if data.len() > RULE_BYTES {
        let detail =
            format!("the rule exceeds the limit of {RULE_BYTES} bytes ({} bytes)", data.len());
        findings.note(&at, ProblemCode::TooLarge, detail);
    }

    let id = id?;
    check_drain_id(&id, &rule.action, &at, findings);
    Some(ParsedRule { id, rule, data, version: None, expected_version: None })
}

fn read_version(tree: &Tree) -> Result<Version, InvalidValue> {
    let number = match tree {
        Tree::Number(number) => number.as_u64(),
        _ => None,
    };
    number.and_then(Version::new).ok_or_else(|| {
        InvalidValue::new(format!(
            "expected a version number (1, 2, 3 …), found {}",
            tree.describe()
        ))
    })
}

/// Decodes the stored bytes of a rule into a document.
fn stored_tree(bytes: &[u8]) -> Result<Tree, Problems> {
    if bytes.len() > RULE_BYTES {
        let detail =
            format!("the rule exceeds the limit of {RULE_BYTES} bytes ({} bytes)", bytes.len());
        return Err(Problems::whole(ProblemCode::TooLarge, detail));
    }
    data_tree(&shown(bytes))
}

fn data_tree(bytes: &[u8]) -> Result<Tree, Problems> {
    let mut tree = message::decode(rule_data(), bytes).map_err(no_rule)?;
    internal::remove_placeholder(&mut tree);
    Ok(tree)
}

/// Decodes the stored data of a rule into its message.
fn decode(bytes: &[u8]) -> Result<proto::RuleData, Problems> {
    let mut data = proto::RuleData::decode(&*shown(bytes)).map_err(no_rule)?;
    if data.internal.is_some() {
        // The stored `match` is only a placeholder.
        data.r#match = None;
    }
    Ok(data)
}

fn no_rule(error: impl std::fmt::Display) -> Problems {
    Problems::whole(ProblemCode::Syntax, format!("failed to decode the rule: {error}"))
}

/// The fields that hold regular expressions.
const REGEX_FIELDS: [&str; 2] = ["regex", "hostRegex"];

/// The key that holds the precondition of a write.
pub const EXPECTED_VERSION: &str = "expectedVersion";

/// The metadata keys that commands and nodes print beside a rule's data.
pub(crate) const METADATA_KEYS: [&str; 12] = [
    "version",
    EXPECTED_VERSION,
    "revision",
    "changedMs",
    "retired",
    "kind",
    "node",
    "origin",
    "overlay",
    "rollout",
    "author",
    "message",
];

#[cfg(test)]
#[path = "../tests/rules.rs"]
mod tests;

#[cfg(test)]
#[path = "../tests/rule_properties.rs"]
mod properties;
