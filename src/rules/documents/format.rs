//! Determines the rule format that a node must support to understand a rule.
//!
//! Nodes report the format of their release (`RULE_FORMAT`). The module `fields` lists the format
//! of each new field. A new combination of fields, or a new kind of value in an existing field,
//! needs a check in `of_combination`, because a node with a lower format rejects that too.

use prost::Message;
use tradewind_model::limits::DOCUMENT_DEPTH;
use tradewind_model::release::LOWEST_RULE_FORMAT;
use tradewind_model::rule::RULE_FORMAT;
use tradewind_proto::v1 as proto;

use super::fields::{FEATURES, Feature};
use crate::syntax::descriptor::{MessageType, WireValue, rule_data};

/// The lowest rule format that supports one version of a rule.
pub(super) fn required_format(data: &[u8]) -> u32 {
    newest_feature(data).map_or(LOWEST_RULE_FORMAT, |feature| feature.format)
}

/// The feature with the highest format in one version of a rule. Returns `None` if
/// `LOWEST_RULE_FORMAT` supports the rule.
pub fn newest_feature(data: &[u8]) -> Option<Feature> {
    let mut newest = None;
    let mut may_have_combination = false;
    visit_fields(rule_data(), data, DOCUMENT_DEPTH, &mut |message, field| {
        may_have_combination |= matches!(field, Some("dispatch" | "internal"));
        newest = newest.max(match field {
            Some(field) => FEATURES.get(&(message, field)).copied(),
            None => Some(feature(RULE_FORMAT + 1, "an unknown field")),
        });
    });

    // Most rules need not be decoded.
    if may_have_combination && let Ok(rule) = proto::RuleData::decode(data) {
        newest = newest.max(of_combination(&rule));
    }
    newest
}

/// Returns the feature that a rule needs, if its combination of fields is newer than those fields.
fn of_combination(rule: &proto::RuleData) -> Option<Feature> {
    let has_filter = |is_wanted: fn(&proto::Filter) -> bool| rule.filters.iter().any(is_wanted);
    if rule.targets.is_empty() && has_filter(|filter| filter.dispatch.is_some()) {
        return Some(feature(21, "dispatch without targets"));
    }

    // A node with a lower format would keep the rule's previous version, and still pass on a header
    // that the new version removes.
    if rule.internal.is_some() && has_filter(|filter| filter.request_headers.is_some()) {
        return Some(feature(21, "requestHeaders in an internal rule"));
    }
    None
}

/// Calls `visit` with the message name and the field name of each field, including nested ones. An
/// unknown field has no name.
fn visit_fields(
    message: &'static MessageType,
    bytes: &[u8],
    levels: usize,
    visit: &mut impl FnMut(&'static str, Option<&'static str>),
) {
    for (field, content) in message.fields(bytes) {
        let Ok(field) = field else {
            visit(&message.name, None);
            continue;
        };
        visit(&message.name, Some(&field.name));

        if let WireValue::Bytes(bytes) = content
            && let Some(inner) = field.message()
            && levels > 0
        {
            visit_fields(inner, bytes, levels - 1, visit);
        }
    }
}

fn feature(format: u32, name: &'static str) -> Feature {
    Feature { format, name, ..Feature::default() }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bytes::Bytes;

    use super::*;
    use crate::documents::document::rules_from_yaml_or_json;

    /// How many fields each published format has. These numbers never change.
    const FIELD_COUNTS: [(u32, usize); 1] = [(20, 279)];

    /// Finds the lowest format in which a rule can have each field.
    fn collect(message: &'static MessageType, above: u32, found: &mut BTreeMap<(&str, &str), u32>) {
        for field in message.declared() {
            let key = (message.name.as_str(), field.name.as_str());
            let format = FEATURES.get(&key).map_or(0, |it| it.format).max(above);
            found.entry(key).and_modify(|known| *known = format.min(*known)).or_insert(format);
            if let Some(inner) = field.message() {
                collect(inner, format, found);
            }
        }
    }

    #[test]
    fn published_rule_formats_gain_no_new_fields() {
        let mut formats = BTreeMap::new();
        collect(rule_data(), LOWEST_RULE_FORMAT, &mut formats);
        for (key, feature) in &*FEATURES {
            assert!(formats.contains_key(key), "{key:?} does not exist");
            assert!(feature.format > LOWEST_RULE_FORMAT, "{key:?} needs no row in NEW_FIELDS");
            assert!(feature.format <= RULE_FORMAT, "raise RULE_FORMAT to {}", feature.format);
        }
        for (format, expected) in FIELD_COUNTS {
            let count = formats.values().filter(|it| **it <= format).count();
            assert_eq!(count, expected, "format {format}: give a new field a row in NEW_FIELDS");
        }
    }

    fn data(fields: &str) -> Bytes {
        let text = format!("{{ id: a, data: {{ {fields} }} }}");
        rules_from_yaml_or_json(&text).unwrap().remove(0).data
    }

    #[test]
    fn rule_requires_format_version_of_its_newest_feature() {
        let dispatch = "filters: [{ dispatch: { by: { header: a }, rules: { a: b } } }]";
        let internal = "targets: ['http://a'], internal: { from: [b] }";
        let cases = [
            ("respond: {}, match: { any: [{ scheme: https, headers: { a: b } }] }", 20),
            ("site: {}, filters: [{ basicAuth: { usersFile: staff } }]", 20),
            ("site: {}, filters: [{ jwt: { keysUrl: 'https://a', anyIssuer: true } }]", 21),
            (&format!("targets: ['http://a'], {dispatch}"), 20),
            (dispatch, 21),
            (internal, 20),
            (&format!("{internal}, filters: [{{ requestHeaders: {{ remove: [a] }} }}]"), 21),
        ];

        for (text, format) in cases {
            assert_eq!(required_format(&data(text)), format, "{text}");
        }
    }

    #[test]
    fn unknown_field_requires_later_format() {
        let later = [&data("respond: {}")[..], &[0xa0, 0x38, 0x01]].concat();

        assert_eq!(required_format(&later), RULE_FORMAT + 1);
    }
}
