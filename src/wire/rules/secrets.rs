//! Hides the passwords in rules from those who may not write the rule.
//!
//! What stands in their place is refused in a write, so that a printed rule cannot replace a password.

use bytes::Bytes;
use prost::Message;
use serde_json::Value;

use crate::filters::kinds::passwords::HIDDEN;
use crate::wire::proto;

/// Replaces each hash of a password in a rule by `…`.
pub(crate) fn hide(rule: &mut proto::StoredRule) {
    if let Some(data) = rule.rule.as_mut().and_then(|rule| rule.data.as_mut()) {
        hide_in(data);
    }
    if let Some(rollout) = &mut rule.rollout {
        rollout.next = hidden(&rollout.next);
    }
}

/// Replaces the hashes of passwords in a rule as JSON, or in a value that contains rules.
pub(crate) fn hide_json(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(hide_json),
        Value::Object(entries) => {
            let users = entries.get_mut("basicAuth").and_then(|basic| basic.get_mut("users"));
            for user in users.and_then(Value::as_array_mut).into_iter().flatten() {
                *user = name_only(user.as_str().unwrap_or_default()).into();
            }
            entries.values_mut().for_each(hide_json);
        }
        _ => {}
    }
}

/// Whether there is anything to hide in the data of a rule.
pub(crate) fn has_secrets(data: &Bytes) -> bool {
    proto::RuleData::decode(&data[..]).is_ok_and(|mut data| hide_in(&mut data))
}

fn hidden(data: &Bytes) -> Bytes {
    let Ok(mut read) = proto::RuleData::decode(&data[..]) else { return data.clone() };
    if hide_in(&mut read) { read.encode_to_vec().into() } else { data.clone() }
}

fn hide_in(data: &mut proto::RuleData) -> bool {
    let basic_auths = data.filters.iter_mut().filter_map(|filter| filter.basic_auth.as_mut());
    let mut found = false;
    for user in basic_auths.flat_map(|basic| &mut basic.users) {
        (*user, found) = (name_only(user), true);
    }
    found
}

fn name_only(user: &str) -> String {
    format!("{}:{HIDDEN}", user.split(':').next().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::rules::document::{rule_data_from_json, rule_data_to_json};

    #[test]
    fn a_rule_without_its_passwords_is_refused() {
        let login =
            serde_json::json!({ "basicAuth": { "users": ["anna:$apr1$a$b", "bob:$5$c$d"] } });
        let data = serde_json::json!({ "respond": {}, "filters": [login] });
        let parsed = rule_data_from_json("a", &data).unwrap();
        assert!(has_secrets(&parsed.data));
        let mut shown = rule_data_to_json(&parsed.data).unwrap();
        hide_json(&mut shown);
        assert_eq!(
            shown["filters"][0]["basicAuth"]["users"],
            serde_json::json!(["anna:…", "bob:…"])
        );
        assert_eq!(rule_data_to_json(&hidden(&parsed.data)).unwrap(), shown);
        let refused = rule_data_from_json("a", &shown).unwrap_err().to_string();
        assert!(refused.contains("not shown here"), "{refused}");
    }
}
