//! Drafts for TLS passthrough. Each source makes them like drafts for requests, and this module reduces
//! them to what applies to connections.
//!
//! Invariant: no protecting filter is dropped. One that needs a request makes the rule invalid, which
//! closes it.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use tradewind_rules::filters::{Kind, named};

use super::alternative::Alternative;
use super::draft::Draft;
use super::missing::Note;

/// A route's claim to the TLS connections of its hosts. At nodes, passthrough takes a host at every port,
/// whereas other proxies can serve a website for the same host at another one.
#[derive(Clone, Debug, Default)]
pub(super) struct HostClaim {
    /// When its Ingress or its route of the Gateway API was created, as a text that sorts by time.
    pub(super) created: Option<String>,
}

impl HostClaim {
    /// False unless both ages are known.
    fn is_older_than(&self, other: &HostClaim) -> bool {
        self.created.is_some() && self.created < other.created
    }
}

impl Draft {
    /// Makes it pass TLS through.
    pub(super) fn pass_through(&mut self) {
        self.filters.set("passthrough", json!({}));
    }

    pub(super) fn passes(&self) -> bool {
        self.filters.0.iter().any(|filter| filter.contains_key("passthrough"))
    }

    fn serves_https(&self) -> bool {
        self.all_alternatives().iter().any(|it| it.get("scheme").is_none_or(|it| it == "https"))
    }
}

/// Reduces the drafts that pass TLS through. A host stays with a route that serves it over HTTPS, unless
/// that is known to be newer. Otherwise the first draft in the order of its proxy gets it. Returns the
/// drafts that are left without a host.
pub(super) fn settle(drafts: &mut Vec<Draft>) -> Vec<Draft> {
    let mut passing: Vec<Draft> = drafts.extract_if(.., |draft| draft.passes()).collect();
    if passing.is_empty() {
        return Vec::new();
    }
    passing.sort_by_cached_key(|it| std::cmp::Reverse(it.order.clone().map(|it| it.priority)));
    let websites = websites(drafts);
    let (mut taken, mut kept, mut shadowed) = (BTreeSet::new(), Vec::new(), Vec::new());
    for mut draft in passing {
        let had_hosts = !draft.hosts.is_empty();
        let claim = draft.claim.clone().unwrap_or_default();
        draft.hosts.retain(|host| match websites.get(host.as_str()) {
            Some((other, website)) if !claim.is_older_than(other) => {
                draft.notes.push(left_out_note(host, website));
                false
            }
            _ => taken.insert(host.clone()),
        });
        reduce(&mut draft);
        if had_hosts && draft.hosts.is_empty() { &mut shadowed } else { &mut kept }.push(draft);
    }
    drafts.extend(kept);
    shadowed
}

/// The note of a route for passthrough whose host stays with the route from the source `website`.
pub(super) fn left_out_note(host: &str, website: &str) -> Note {
    Note::new(
        format!(
            "TLS passthrough for {host} is left out, because {website} serves that host over HTTPS"
        ),
        "give one of the two routes another host",
    )
}

/// The oldest claim to each host that is served over HTTPS, and the source of its route.
fn websites(drafts: &[Draft]) -> BTreeMap<&str, (&HostClaim, &str)> {
    let mut websites = BTreeMap::new();
    for draft in drafts.iter().filter(|draft| draft.serves_https()) {
        let Some(claim) = &draft.claim else { continue };
        for host in &draft.hosts {
            let own = (claim, draft.source.as_str());
            let oldest = websites.entry(host.as_str()).or_insert(own);
            // A claim of unknown age sorts first, because no other one displaces it.
            if claim.created < oldest.0.created {
                *oldest = own;
            }
        }
    }
    websites
}

fn reduce(draft: &mut Draft) {
    draft.order = None;
    let is_kept = |key: &String| {
        key == "passthrough" || key == "accessLog" || named(key).is_some_and(Kind::protects)
    };
    draft.filters.0.retain(|filter| filter.keys().any(is_kept));
    // The other timeouts of the source are for requests, and would end connections.
    let connect = draft.data.get("timeouts").and_then(|it| it.get("connect")).cloned();
    draft.data.retain(|key, _| ["targets", "respond", "home", "health"].contains(&key.as_str()));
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
