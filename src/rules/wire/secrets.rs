//! Hides a rule's secrets from clients that may not write the rule. The secrets are password
//! hashes, and the header values and `send` texts of health checks.
//!
//! A write refuses the placeholder `…`, so that a redacted rule cannot overwrite a password.

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message;
use serde_json::Value;
use tradewind_proto::v1 as proto;

use super::version::{RuleVersion, RuleVersions};
use crate::filters::kinds::passwords::HIDDEN;

/// Replaces each secret in a rule with `…`. `sees` receives the rule's id and the data of one
/// version, and returns whether the client may see that version's secrets.
pub fn hide(stored: &mut proto::StoredRule, sees: impl Fn(&str, &Bytes) -> bool) {
    let Some(proto::Rule { id, data }) = &mut stored.rule else { return };
    if let Some(data) = data
        && has_secret(data)
        && !sees(id, &data.encode_to_vec().into())
    {
        hide_in(data);
    }

    if let Some(rollout) = &mut stored.rollout
        && !sees(id, &rollout.next)
    {
        rollout.next = hidden(&rollout.next);
    }
}

/// Replaces the secrets with `…` in all rules that a JSON value contains.
pub fn hide_json(value: &mut Value) {
    match value {
        Value::Array(items) => {
            for item in items {
                hide_json(item);
            }
        }
        Value::Object(entries) => {
            let users = entries.get_mut("basicAuth").and_then(|basic| basic.get_mut("users"));
            if let Some(Value::Array(users)) = users {
                let lines = users.iter().map(|user| user.as_str().unwrap_or_default());
                *users = names_only(lines).into_iter().map(Value::from).collect();
            }

            if let Some(Value::Object(health)) = entries.get_mut("health") {
                for check in health.values_mut() {
                    hide_in_check(check);
                }
            }

            for nested in entries.values_mut() {
                hide_json(nested);
            }
        }
        _ => {}
    }
}

/// Whether there is anything to hide in the data of a rule, in either version of a rollout.
pub fn has_secrets(data: &Bytes) -> bool {
    RuleVersions::of(data).iter().filter_map(RuleVersion::message).any(has_secret)
}

/// Whether the data of a rule has `…` in place of its secrets.
pub fn is_hidden(data: &Bytes) -> bool {
    let is_name_only = |user: &String| user.split_once(':').is_some_and(|(_, hash)| hash == HIDDEN);
    proto::RuleData::decode(&data[..]).is_ok_and(|data| {
        users(&data).any(is_name_only) || texts_of_checks(&data).any(|text| text == HIDDEN)
    })
}

fn hidden(data: &Bytes) -> Bytes {
    match proto::RuleData::decode(&data[..]) {
        Ok(mut read) if has_secret(&read) => {
            hide_in(&mut read);
            read.encode_to_vec().into()
        }
        _ => data.clone(),
    }
}

fn users(data: &proto::RuleData) -> impl Iterator<Item = &String> {
    let basic_auths = data.filters.iter().filter_map(|filter| filter.basic_auth.as_ref());
    basic_auths.flat_map(|basic| &basic.users)
}

fn has_secret(data: &proto::RuleData) -> bool {
    users(data).chain(texts_of_checks(data)).next().is_some()
}

/// The non-empty header values and `send` texts of a rule's health checks.
fn texts_of_checks(data: &proto::RuleData) -> impl Iterator<Item = &String> {
    let checks = data.health.iter().flat_map(|health| health.active.iter().chain(&health.standby));
    checks
        .flat_map(|check| check.headers.values().chain([&check.send]))
        .filter(|text| !text.is_empty())
}

fn hide_in_check(check: &mut Value) {
    if let Some(Value::Object(headers)) = check.get_mut("headers") {
        for value in headers.values_mut().filter(|value| *value != "") {
            *value = HIDDEN.into();
        }
    }
    if let Some(text) = check.get_mut("send") {
        *text = HIDDEN.into();
    }
}

fn hide_in(data: &mut proto::RuleData) {
    for basic in data.filters.iter_mut().filter_map(|filter| filter.basic_auth.as_mut()) {
        basic.users = names_only(basic.users.iter().map(String::as_str));
    }

    let Some(health) = &mut data.health else { return };
    for check in health.active.iter_mut().chain(&mut health.standby) {
        for text in check.headers.values_mut().chain([&mut check.send]) {
            if !text.is_empty() {
                *text = HIDDEN.to_owned();
            }
        }
    }
}

/// Returns `NAME:…` once for each user. A user may have two passwords, but duplicate lines would
/// make the list invalid.
fn names_only<'u>(users: impl Iterator<Item = &'u str>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let names = users.map(|user| user.split(':').next().unwrap_or_default());
    names.filter(|name| seen.insert(*name)).map(|name| format!("{name}:{HIDDEN}")).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::schema::read_state::ReadState;
    use crate::wire::document::{
        decode_rule_data, read_file, rule_data_from_json, rule_data_to_json,
        rules_from_yaml_or_json,
    };

    fn protected() -> Bytes {
        let users = ["anna:$apr1$a$b", "bob:$5$c$d", "anna:$5$e$f"];
        let data = json!({ "respond": {}, "filters": [{ "basicAuth": { "users": users } }] });
        rule_data_from_json("a", &data).unwrap().data
    }

    #[test]
    fn rule_with_redacted_passwords_cannot_be_applied() {
        let mut shown = rule_data_to_json(&protected()).unwrap();
        hide_json(&mut shown);
        assert_eq!(shown["filters"][0]["basicAuth"]["users"], json!(["anna:…", "bob:…"]));
        let data = hidden(&protected());
        assert_eq!(rule_data_to_json(&data).unwrap(), shown);
        assert!(is_hidden(&data) && !is_hidden(&protected()));
        assert!(decode_rule_data(&data).is_ok() && rule_data_from_json("a", &shown).is_ok());

        let text = json!({ "id": "a", "data": shown }).to_string();
        let no_files = |_: &str| Err(String::new());
        let accepted = read_file(&text, &no_files, &mut ReadState::of_accepted_file());
        for read in [rules_from_yaml_or_json(&text), accepted] {
            let refused = read.unwrap_err().to_string();
            assert!(refused.contains("redacted"), "{refused}");
        }
    }

    #[test]
    fn detects_passwords_in_either_version_of_rollout() {
        let open = rule_data_from_json("a", &json!({ "respond": {} })).unwrap().data;
        let staged = |old: &[u8], next: &Bytes| {
            let rollout = proto::Rollout { next: next.clone(), ..proto::Rollout::default() };
            let mut bytes = old.to_vec();
            prost::encoding::message::encode(13, &rollout, &mut bytes);
            Bytes::from(bytes)
        };
        assert!(has_secrets(&protected()) && !has_secrets(&open));
        assert!(has_secrets(&staged(&open, &protected())));
        assert!(has_secrets(&staged(&[], &protected())));
        assert!(has_secrets(&staged(&protected(), &open)));
        assert!(!has_secrets(&staged(&open, &open)));
    }

    #[test]
    fn health_check_secrets_are_redacted() {
        use crate::wire::document::{
            decode_rule_data, rule_data_from_json, rules_from_yaml_or_json,
        };

        let mut json = serde_json::json!({
            "targets": ["http://a"],
            "health": {
                "active": { "path": "/", "headers": { "authorization": "s3cret" } },
                "standby": { "tcp": true, "send": "AUTH s3cret\r\n", "expect": "+OK" },
            },
        });
        let data = rule_data_from_json("a", &json).unwrap().data;
        assert!(has_secrets(&data) && !is_hidden(&data));

        let shown = hidden(&data);
        assert!(is_hidden(&shown) && decode_rule_data(&shown).is_ok());
        assert!(!String::from_utf8_lossy(&shown).contains("s3cret"));

        hide_json(&mut json);
        assert!(!json.to_string().contains("s3cret"));
        let problems =
            rules_from_yaml_or_json(&format!("{{ id: a, data: {json} }}")).unwrap_err().to_string();
        assert_eq!(problems.matches("is redacted").count(), 2, "{problems}");
    }
}
