//! The rules that put hosts in maintenance, as the command and the dashboard write them.

use bytes::Bytes;
use serde_json::{Value, json};
use tradewind_rules::documents::document::{ParsedRule, rule_data_from_json};
use tradewind_rules::documents::version::RuleVersion;
use tradewind_rules::syntax::problems::Problems;

pub const EVERY_HOST: &str = "*";
pub const DEFAULT_BODY: &str = "Down for maintenance.\n";
const ID_PREFIX: &str = "maintenance-";
/// The maximum length of a rule id.
const ID_BYTES: usize = 128;

/// The rule that answers all requests for a host with this response.
pub fn rule(host: &str, response: &Value) -> Result<ParsedRule, Problems> {
    let mut data = json!({ "maintenance": response });
    if host != EVERY_HOST {
        data["match"] = json!({ "hosts": [host] });
    }
    rule_data_from_json(&rule_id(host), &data)
}

/// The data of a maintenance rule without some of its hosts; none if no host is left.
pub fn without_hosts(id: &str, data: &Value, hosts: &[String]) -> Result<Option<Bytes>, Problems> {
    let all = data["match"]["hosts"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let rest: Vec<&str> =
        all.filter(|host| !hosts.iter().any(|off| same_host(off, host))).collect();
    if rest.is_empty() {
        return Ok(None);
    }

    let mut data = data.clone();
    data["match"]["hosts"] = json!(rest);
    rule_data_from_json(id, &data).map(|rule| Some(rule.data))
}

/// Whether `rule` has created this rule. A maintenance rule with another id comes from a rule file.
pub fn is_of_command(id: &str, data: &Bytes) -> bool {
    let hosts = || RuleVersion::oldest(data).maintenance_hosts();
    id.starts_with(ID_PREFIX) && matches!(hosts().as_deref(), Some([host]) if rule_id(host) == id)
}

/// Whether a host that a user has typed equals a rule's host, ignoring case and a trailing dot.
pub fn same_host(typed: &str, host: &str) -> bool {
    typed.trim_end_matches('.').eq_ignore_ascii_case(host)
}

/// Derives the id of a host's maintenance rule. The id contains the host, so that it is
/// recognisable in a list.
fn rule_id(host: &str) -> String {
    let host = if host == EVERY_HOST { "every-host" } else { host };
    let host = host.trim_end_matches('.').to_ascii_lowercase().replace("*.", "any.");
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || ".-_".contains(c);
    let host: String = host.chars().map(|c| if is_allowed(c) { c } else { '-' }).collect();

    let id = format!("{ID_PREFIX}{}", host.trim_matches('-'));
    if id.len() <= ID_BYTES {
        return id;
    }

    let hash = blake3::hash(host.as_bytes()).to_hex();
    format!("{}-{}", &id[..ID_BYTES - 17], &hash[..16])
}

#[cfg(test)]
mod tests {
    use tradewind_model::ids::RuleId;

    use super::*;

    #[test]
    fn rule_of_the_command_is_told_apart_from_one_in_a_file() {
        for host in ["Shop.Example.com.", "*.example.com", "*"] {
            let rule = rule(host, &json!({})).unwrap();
            assert!(is_of_command(rule.id.as_str(), &rule.data), "{host}");
            assert!(!is_of_command("maintenance-window", &rule.data), "{host}");
        }
    }

    #[test]
    fn each_host_gets_distinct_maintenance_rule_id() {
        let long = format!("{}.example.com", "x".repeat(200));
        let other = format!("{}.example.org", "x".repeat(200));
        for (host, id) in [
            ("Shop.Example.com.", "maintenance-shop.example.com"),
            ("*.example.com", "maintenance-any.example.com"),
            ("[2001:db8::1]", "maintenance-2001-db8--1"),
            ("*", "maintenance-every-host"),
        ] {
            assert_eq!(rule_id(host), id);
            assert!(RuleId::parse(id).is_some(), "{id}");
        }
        assert!(RuleId::parse(&rule_id(&long)).is_some());
        assert_ne!(rule_id(&long), rule_id(&other));
    }
}
