//! Creates rules for the auth services that `forwardAuth` calls.
//!
//! Other proxies name an auth service by its URL, while `forwardAuth` names a rule. Drafts hold the
//! URL until this step replaces it. With `--pools`, all rules for the same URL share a pool, even
//! if they come from different sources. A region that has lost its auth service then uses another
//! region's.

use std::collections::BTreeMap;

use serde_json::json;

use super::choices::NodePort;
use super::draft::Draft;
use super::ids::at_port;
use super::placement::AllowedRegions;
use super::weights::TargetSet;

/// Replaces each auth service URL in `drafts` by the id of a new rule, and returns these rules with
/// their ids. The new rules match a host that no client requests.
pub(super) fn extract_rules(
    drafts: &mut [Draft],
    mut new_id: impl FnMut(&str) -> String,
) -> Vec<(String, Draft)> {
    let mut rules: BTreeMap<(String, AllowedRegions, NodePort), (String, Draft)> = BTreeMap::new();
    for draft in drafts {
        let settings = draft.filters.0.iter_mut().filter_map(|one| one.get_mut("forwardAuth"));
        for rule in settings.filter_map(|settings| settings.get_mut("rule")) {
            let url = rule.as_str().unwrap_or_default().to_owned();
            let key = (url.clone(), draft.regions, draft.port.clone());
            let (id, service) = rules.entry(key).or_insert_with(|| {
                let service =
                    Draft { port: draft.port.clone(), ..service_draft(&url, draft.regions) };
                (new_id(&at_port(&service.name, service.port.as_deref())), service)
            });

            *rule = json!(id);
            service.source.extend([" ", &draft.source]);
        }
    }

    rules.into_values().collect()
}

/// Builds the draft for an auth service. The service receives the client's headers, so it is
/// restricted to the same `regions` as the route.
fn service_draft(url: &str, regions: AllowedRegions) -> Draft {
    let host = url.rsplit("://").next().unwrap_or_default();
    let hash = blake3::hash(url.as_bytes()).to_hex();
    let suffix = match regions {
        AllowedRegions::Any => "",
        AllowedRegions::OwnFirst => "-own-first",
        AllowedRegions::Own => "-own",
    };

    let mut service = Draft {
        name: format!("login-{}{suffix}", host.replace([':', '[', ']'], "-")),
        source: format!("auth service {url} of"),
        hosts: vec![format!("{}{suffix}.login.invalid", &hash[..8])],
        regions,
        ..Draft::default()
    };

    service.set_services(vec![TargetSet {
        // The hash is long enough to prevent an attacker from crafting another URL that maps to the
        // same pool.
        service: format!("auth/{}", &hash[..32]),
        weight: 1,
        targets: vec![json!({ "url": url })],
        ..TargetSet::default()
    }]);

    service
}
