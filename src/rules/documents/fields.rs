//! The properties of each rule field: its inheritance from sites, its effect with `passthrough`,
//! and the rule format that it needs.
//!
//! A filter declares the first two in its `FilterKind`. A field without a row in `NEW_FIELDS` has
//! the format of its parent field, or else `LOWEST_RULE_FORMAT`. A new field needs a newer format,
//! so a test fails until it has a row.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use crate::filters::Inheritance::{self, All, MostSpecific, Never};
use crate::filters::WithPassthrough::{self, Applies, Refused};
use crate::syntax::descriptor::{MessageType, rule_data};

/// The properties of fields outside lists, in the order in which settings are shown.
///
/// Each row has the path to the fields' message, their names, their inheritance and their effect
/// with passthrough. A message type that occurs at several paths is listed under only one of them.
const TABLE: &[(&str, &str, Inheritance, WithPassthrough)] = &[
    ("match.", "any", Never, Refused),
    ("match.", "ports", Never, Applies),
    ("balance.", "regions spillBelow", Never, Applies),
    ("balance.", "sticky", Never, Refused),
    ("balance.", "boundedLoad", Never, Applies),
    ("balance.hash.", "header cookie", Never, Refused),
    ("timeouts.", "connect", MostSpecific, Applies),
    ("timeouts.", "perTry", MostSpecific, Refused),
    ("timeouts.", "request idle total", MostSpecific, Applies),
    ("retry.", "attempts", MostSpecific, Applies),
    ("retry.", "on hedge methods grpcStatuses", MostSpecific, Refused),
    ("retry.budget.", "percent minPerSecond window", MostSpecific, Applies),
    ("limits.", "maxRequestBody", MostSpecific, Refused),
    ("limits.", "maxInFlight", All, Applies),
    ("limits.", "queue", Never, Refused),
    ("", "buffering site ready drain", Never, Refused),
    ("", "pool home", Never, Applies),
    ("connections.", "reuse", Never, Refused),
    ("", "notify waitForTarget connections", Never, Applies),
    ("", "hostHeader internal", Never, Refused),
    ("health.", "standby", Never, Applies),
    ("health.active.", "headers send expect selectsRole", Never, Applies),
    ("health.active.", "exclusive fall rise expectBody exclusiveBy", Never, Applies),
    ("health.active.", "port scheme statuses", Never, Applies),
    ("redirect.", "hostTemplate pathTemplate keepPort", Never, Refused),
];

/// The fields that need a format above `LOWEST_RULE_FORMAT`: that format, the path to their message
/// and their names. A kind of filter is a field at the path `filters[].`.
const NEW_FIELDS: &[(u32, &str, &str)] = &[
    (21, "filters[].jwt.", "anyIssuer"),
    (21, "health.active.", "exclusiveBy"),
    (21, "filters[].", "tenant"),
    (21, "filters[].rateLimit.", "inFlight"),
    (21, "limits.", "queue"),
];

/// A field, or a combination of fields, that needs a rule format above `LOWEST_RULE_FORMAT`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Feature {
    pub format: u32,
    /// Breaks ties between features of the same format: error messages name the highest rank.
    pub(super) rank: usize,
    /// The path to the message that has the field, such as `retry.`.
    pub(super) parent: &'static str,
    pub(super) name: &'static str,
}

/// The `Feature` of each field in `NEW_FIELDS`, by message name and field name.
pub static FEATURES: LazyLock<BTreeMap<(&str, &str), Feature>> = LazyLock::new(|| {
    let mut features = BTreeMap::new();
    for &(format, parent, names) in NEW_FIELDS {
        let message = message_at(parent);
        for name in names.split(' ') {
            let rank = usize::MAX - features.len();
            features.insert((message.name.as_str(), name), Feature { format, rank, parent, name });
        }
    }

    features
});

/// A field outside lists.
pub(super) struct RuleField {
    /// The field's dotted path, such as `retry.hedge`.
    pub(super) path: String,
    pub(super) inheritance: Inheritance,
    pub(super) with_passthrough: WithPassthrough,
}

/// The fields of `TABLE`.
pub(super) fn rule_fields() -> impl Iterator<Item = RuleField> {
    TABLE.iter().flat_map(|&(parent, names, inheritance, with_passthrough)| {
        let paths = names.split(' ').map(move |name| format!("{parent}{name}"));
        paths.map(move |path| RuleField { path, inheritance, with_passthrough })
    })
}

impl Feature {
    /// The feature's name in error messages, such as `health.active.exclusiveBy` or
    /// `jwt.anyIssuer`.
    pub fn text(&self) -> String {
        format!("{}{}", self.parent.trim_start_matches("filters[]."), self.name)
    }
}

fn message_at(path: &str) -> &'static MessageType {
    let mut keys = path.split_terminator('.').map(|key| key.trim_end_matches("[]"));
    let message = keys.try_fold(rule_data(), |message, key| message.field(key)?.message());
    message.expect("the tables above name fields of rule.proto")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_lists_only_existing_fields() {
        for (parent, names, ..) in TABLE {
            for name in names.split(' ') {
                assert!(message_at(parent).field(name).is_some(), "{parent}{name} does not exist");
            }
        }
    }

    #[test]
    fn new_field_outside_lists_declares_its_properties() {
        for feature in FEATURES.values().filter(|it| !it.parent.contains("[]")) {
            let path = feature.text();
            assert!(rule_fields().any(|field| field.path == path), "give {path} a row in TABLE");
        }
    }
}
