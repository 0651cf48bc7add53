//! Rules for the auth services that `forwardAuth` asks.
//!
//! Other proxies name an auth service by its URL, while `forwardAuth` names a rule. Drafts hold the
//! URL until this step replaces it.

use std::collections::BTreeMap;

use serde_json::json;

use super::draft::Draft;

/// Replaces the URLs by ids of new rules, which match a host that no client requests.
pub(super) fn extract_rules(
    drafts: &mut [Draft],
    mut new_id: impl FnMut(&str) -> String,
) -> Vec<(String, Draft)> {
    let mut rules: BTreeMap<String, (String, Draft)> = BTreeMap::new();
    for draft in drafts {
        let settings = draft.filters.0.iter_mut().filter_map(|one| one.get_mut("forwardAuth"));
        for rule in settings.filter_map(|settings| settings.get_mut("rule")) {
            let url = rule.as_str().unwrap_or_default().to_owned();
            let (id, service) = rules.entry(url.clone()).or_insert_with(|| {
                let host = url.rsplit("://").next().unwrap_or_default();
                let name = format!("login-{}", host.replace([':', '[', ']'], "-"));
                let id = new_id(&name);
                let mut service =
                    Draft { name, source: format!("auth service {url} of"), ..Draft::default() };
                service.hosts = vec![format!(
                    "{}.login.invalid",
                    blake3::hash(url.as_bytes()).to_hex()[..8].to_owned()
                )];
                service.set("targets", json!([{ "url": url }]));
                (id, service)
            });
            *rule = json!(id);
            service.source.extend([" ", &draft.source]);
        }
    }
    rules.into_values().collect()
}
