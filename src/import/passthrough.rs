//! Drafts for TLS passthrough. Each source makes them like drafts for requests, and this module reduces
//! them to what applies to connections.
//!
//! Invariant: no protecting filter is dropped. One that needs a request makes the rule invalid, which
//! closes it.

use std::collections::BTreeSet;

use serde_json::json;

use super::alternative::Alternative;
use super::draft::Draft;

const KEPT_FILTERS: [&str; 7] =
    ["passthrough", "access", "rateLimit", "clientCertificate", "basicAuth", "forwardAuth", "jwt"];

impl Draft {
    /// Makes it pass TLS through.
    pub(super) fn pass_through(&mut self) {
        self.filters.set("passthrough", json!({}));
    }

    pub(super) fn passes(&self) -> bool {
        self.filters.0.iter().any(|filter| filter.contains_key("passthrough"))
    }
}

/// Reduces the drafts that pass TLS through, and gives each host to the first one in the order of its
/// proxy. Returns those that are left without a host.
pub(super) fn settle(drafts: &mut Vec<Draft>) -> Vec<Draft> {
    let mut passing: Vec<Draft> = drafts.extract_if(.., |draft| draft.passes()).collect();
    passing.sort_by_cached_key(|it| std::cmp::Reverse(it.order.clone().map(|it| it.priority)));
    let (mut taken, mut shadowed) = (BTreeSet::new(), Vec::new());
    for mut draft in passing {
        let had_hosts = !draft.hosts.is_empty();
        draft.hosts.retain(|host| taken.insert(host.clone()));
        reduce(&mut draft);
        if had_hosts && draft.hosts.is_empty() { &mut shadowed } else { &mut *drafts }.push(draft);
    }
    shadowed
}

fn reduce(draft: &mut Draft) {
    draft.order = None;
    draft.filters.0.retain(|filter| KEPT_FILTERS.iter().any(|key| filter.contains_key(*key)));
    // The other timeouts of the source are for requests, and would end connections.
    let connect = draft.data.get("timeouts").and_then(|it| it.get("connect")).cloned();
    draft.data.retain(|key, _| ["targets", "respond", "home"].contains(&key.as_str()));
    if let Some(time) = connect {
        draft.set_in("timeouts", "connect", time);
    }
    draft.alternatives.iter_mut().for_each(|it| _ = it.remove("scheme"));
    if !draft.all_alternatives().iter().any(Alternative::is_empty) {
        draft.filters.add("access", json!({ "allow": draft.alternatives }));
    }
    // It counts only if the rule is closed, and so has to answer requests after all.
    draft.alternatives = vec![Alternative::from_iter([("scheme".to_owned(), json!("https"))])];
}
