//! Keeps the rules and the protection that may come from a part of the source that cannot be read.
//!
//! Invariant: a rule is inherited until the readable part has explained it once. From then on it is
//! changed and deleted as usual, so a role that lacks a permission does not freeze the other routes.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde_json::{Value, json};
use tradewind_import::deny_all;
use tradewind_import::kubernetes::{Published, hsts_of_rule, list};
use tradewind_import::translation::Import;
use tradewind_model::ids::RuleId;
use tradewind_rules::wire::document::rule_data_to_json;
use tradewind_rules::wire::pools::is_pool;

use super::fallbacks::{edited, without_addresses};
use super::node_writer::Documents;
use crate::console::client::{Stored, Write};

/// The filters that the settings of a whole controller can add to a route.
const PROTECTING: [&str; 4] = ["access", "basicAuth", "forwardAuth", "targetTls"];

/// The inherited rules as they were when the source became incomplete; none while it is complete.
#[derive(Default)]
pub(super) struct Inherited(Option<BTreeMap<RuleId, Bytes>>);

impl Inherited {
    /// Changes the `writes` that would make the `held` rules equal to the import.
    pub(super) fn preserve(&mut self, import: &Import, held: &[Stored], writes: &mut [Write]) {
        if !import.is_incomplete {
            self.0 = None;
            return;
        }
        let entry = |rule: &Stored| Some((RuleId::parse(&rule.id)?, rule.data.clone()?));
        let inherited = self.0.get_or_insert_with(|| held.iter().filter_map(entry).collect());
        let mut unexplained = BTreeSet::new();
        for write in writes {
            let Some(former) = inherited.get(&write.id) else { continue };
            let kept = match &write.data {
                Some(new) => with_protection(&write.id, new, former),
                None if is_pool(former) => without_addresses(&write.id, former).map(|it| it.data),
                None => Some(former.clone()),
            };
            if kept.is_some() {
                write.data = kept;
                unexplained.insert(write.id.clone());
            }
        }
        inherited.retain(|id, _| unexplained.contains(id));
    }
}

/// The new version with the protection that only the former one has; none if there is no such
/// protection. If both do not fit into one rule, or the new one has lost TLS to its targets, the
/// former version stays.
fn with_protection(id: &RuleId, new: &Bytes, former: &Bytes) -> Option<Bytes> {
    let (after, before) = (rule_data_to_json(new).ok()?, rule_data_to_json(former).ok()?);
    if uses_tls(&before) && !uses_tls(&after) {
        return Some(former.clone());
    }
    let mut filters = list(&after["filters"]).to_vec();
    // The route was closed for lack of the passwords, which the former version has.
    if has_passwords(&before) && !has_passwords(&after) {
        filters.retain(|filter| filter["access"] != deny_all());
    }
    let count = filters.len();
    for mut filter in list(&before["filters"]).iter().cloned() {
        let Some(kind) = PROTECTING.iter().find(|kind| !filter[**kind].is_null()) else { continue };
        // An `access` filter of the route does not replace that of the controller.
        let is_access = *kind == "access";
        let replaces =
            |own: &Value| own[kind] == filter[kind] || !is_access && !own[kind].is_null();
        if !filters.iter().any(replaces) {
            if is_access && filter["when"].is_null() {
                filter["when"] = json!([{ "path": { "prefix": "/" } }]);
            }
            filters.push(filter);
        }
    }
    (filters.len() > count).then(|| {
        edited(id, new, |data| data["filters"] = json!(filters))
            .map_or(former.clone(), |it| it.data)
    })
}

fn has_passwords(data: &Value) -> bool {
    list(&data["filters"]).iter().any(|filter| filter["basicAuth"].is_object())
}

/// Whether a route reaches a Service over TLS. The name of such a pool has the scheme as a segment.
fn uses_tls(data: &Value) -> bool {
    let has_tls = |target: &Value| {
        target["url"].as_str().is_some_and(|url| url.starts_with("https:"))
            || target["pool"].as_str().is_some_and(|pool| pool.split('/').any(|it| it == "https"))
    };
    data["pool"].is_null() && list(&data["targets"]).iter().any(has_tls)
}

/// What the rules of a prefix serve.
pub(super) fn published(prefix: &str, documents: Documents) -> Published {
    let mut published = Published { prefix: prefix.to_owned(), ..Published::default() };
    for (id, data) in documents {
        let hosts = list(&data["match"]["hosts"]).iter().filter_map(Value::as_str);
        let hosts: Vec<String> = hosts.map(str::to_owned).collect();
        let is_for_all_hosts = hosts.is_empty() && data["pool"].is_null();
        for host in hosts.iter().cloned().chain(is_for_all_hosts.then(String::new)) {
            let hsts = published.hsts.entry(host).or_default();
            if hsts.is_none() {
                *hsts = hsts_of_rule(&data).map(str::to_owned);
            }
        }
        let is_closed = list(&data["filters"]).iter().any(|filter| filter["access"] == deny_all());
        if !is_closed {
            published.rules.insert(id, hosts);
        }
    }
    published
}
