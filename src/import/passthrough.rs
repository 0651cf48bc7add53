//! Drafts for TLS passthrough and TCP. Sources build them like HTTP drafts, and this module removes
//! the settings that do not apply to connections.
//!
//! Invariant: no protecting filter is dropped. A protecting filter that needs an HTTP request makes
//! the rule invalid, which closes the route.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use tradewind_model::rule::passthrough::Carried;
use tradewind_rules::filters::{FilterKind, named};

use super::alternative::Alternative;
use super::draft::Draft;
use super::missing::Note;

/// A route's claim to the TLS connections of its hosts.
///
/// Other proxies can pass a host's TLS through at one port, and serve it over HTTPS at another.
/// Nodes pass a host through at all ordinary ports, so only one of the two routes can have it.
#[derive(Clone, Debug, Default)]
pub(super) struct TlsHostClaim {
    /// The creation time of the Ingress or Gateway API route, as a text that sorts chronologically.
    pub(super) created: Option<String>,
}

impl TlsHostClaim {
    /// Whether this claim was created before `other`. Returns false if either time is unknown.
    fn is_older_than(&self, other: &TlsHostClaim) -> bool {
        self.created.is_some() && self.created < other.created
    }
}

impl Draft {
    /// Makes the rule forward whole connections instead of requests.
    pub(super) fn carry(&mut self, carried: Carried) {
        let terminates = carried == Carried::TerminatedTls;
        let settings = if terminates { json!({ "terminateTls": true }) } else { json!({}) };
        self.filters.set(carried.filter(), settings);
        self.carried = Some(carried);
    }

    /// Sets a field of the filter `passthrough` or `tcp`.
    pub(super) fn set_for_connections(&mut self, key: &str, value: Value) {
        let Some(name) = self.carried.map(Carried::filter) else { return };
        if let Some(settings) = self.filters.0.iter_mut().find_map(|it| it.get_mut(name)) {
            settings[key] = value;
        }
    }

    pub(super) fn forwards_connections(&self) -> bool {
        self.carried.is_some()
    }

    pub(super) fn is_tcp(&self) -> bool {
        self.carried.is_some_and(Carried::is_tcp)
    }

    fn takes_whole_port(&self) -> bool {
        self.is_tcp() && self.hosts.is_empty()
    }

    fn serves_https(&self) -> bool {
        self.all_alternatives().iter().any(|it| it.get("scheme").is_none_or(|it| it == "https"))
    }
}

/// Resolves conflicts with a TCP draft that takes all connections of a port. Either that draft is
/// removed, or all other drafts are. Returns the removed drafts and the reason.
pub(super) fn settle_whole_port(drafts: &mut Vec<Draft>) -> Option<(Vec<Draft>, Note)> {
    let claimants = drafts.iter().enumerate().filter(|(_, it)| it.takes_whole_port());
    let (index, first) =
        claimants.min_by_key(|(_, it)| Reverse(it.order.as_ref().map(|it| &it.priority)))?;

    // A catch-all that terminates TLS gives way to routes with server names. In the other proxy, it
    // got only the remaining names, which a rule cannot express.
    let has_name = |it: &Draft| {
        !it.hosts.is_empty()
            && (it.forwards_connections() || it.claim.is_some() && it.serves_https())
    };
    let gives_way = first.carried == Some(Carried::TerminatedTls) && drafts.iter().any(has_name);

    let instead = "move the route to its own named port; see \
         docs/guides/ports.md#from-traefik-and-kubernetes";
    if let Some(port) = &first.port
        && !gives_way
    {
        let what =
            format!("skipped the route because {} uses port {port} exclusively", first.source);
        let owner = drafts.remove(index);
        return Some((std::mem::replace(drafts, vec![owner]), Note::fault(what, instead)));
    }

    let what = "skipped the route because a TCP route without a server name cannot share a port";
    Some((drafts.extract_if(.., |it| it.takes_whole_port()).collect(), Note::fault(what, instead)))
}

/// Assigns hosts to the drafts that pass TLS through, and strips their HTTP settings. Removes and
/// returns the drafts that are left without a host.
///
/// A route that serves a host over HTTPS keeps the host, unless that route is known to be newer.
/// Otherwise the passthrough draft with the highest priority gets the host.
pub(super) fn settle(drafts: &mut Vec<Draft>) -> Vec<Draft> {
    let mut passing: Vec<Draft> =
        drafts.extract_if(.., |draft| draft.forwards_connections()).collect();
    if passing.is_empty() {
        return Vec::new();
    }

    passing.sort_by_cached_key(|it| Reverse(it.order.clone().map(|it| it.priority)));
    let websites = websites(drafts);

    // In order of priority, let each draft keep the hosts that no other route has won.
    let mut taken = BTreeSet::new();
    let mut kept = Vec::new();
    let mut shadowed = Vec::new();
    for mut draft in passing {
        let had_hosts = !draft.hosts.is_empty();
        let claim = draft.claim.clone().unwrap_or_default();
        draft.hosts.retain(|host| match websites.get(host.as_str()) {
            Some((other, website)) if !claim.is_older_than(other) => {
                draft.notes.push(omission_note(host, website));
                false
            }
            _ => taken.insert(host.clone()),
        });

        strip_http_settings(&mut draft);
        if had_hosts && draft.hosts.is_empty() {
            shadowed.push(draft);
        } else {
            kept.push(draft);
        }
    }

    drafts.extend(kept);
    shadowed
}

/// The note for a passthrough route that loses `host` to an HTTPS route. `website` is the source of
/// the HTTPS route.
pub(super) fn omission_note(host: &str, website: &str) -> Note {
    Note::new(
        format!("skipped TLS passthrough for {host} because {website} serves that host over HTTPS"),
        "use a different host for one of the two routes",
    )
}

/// The oldest claim to each host that is served over HTTPS, and the source of its route.
fn websites(drafts: &[Draft]) -> BTreeMap<&str, (&TlsHostClaim, &str)> {
    let mut websites = BTreeMap::new();
    for draft in drafts.iter().filter(|draft| draft.serves_https()) {
        let Some(claim) = &draft.claim else { continue };
        for host in &draft.hosts {
            let own = (claim, draft.source.as_str());
            let oldest = websites.entry(host.as_str()).or_insert(own);
            // A claim of unknown age sorts first, because no other claim can displace it.
            if claim.created < oldest.0.created {
                *oldest = own;
            }
        }
    }
    websites
}

fn strip_http_settings(draft: &mut Draft) {
    draft.order = None;

    let is_kept = |key: &String| {
        ["passthrough", "tcp", "abort", "accessLog"].contains(&key.as_str())
            || named(key).is_some_and(FilterKind::protects)
    };
    draft.filters.0.retain(|filter| filter.keys().any(is_kept));

    // Keep only the connect timeout. The others are meant for requests, and would cut off
    // connections.
    let connect = draft.data.get("timeouts").and_then(|it| it.get("connect")).cloned();
    draft.data.retain(|key, _| ["targets", "respond", "home", "health"].contains(&key.as_str()));
    if let Some(time) = connect {
        draft.set_in("timeouts", "connect", time);
    }

    // The conditions of the route become `access` filters.
    for alternative in &mut draft.alternatives {
        alternative.remove("scheme");
    }
    if !draft.all_alternatives().iter().any(Alternative::is_empty) {
        draft.filters.add("access", json!({ "allow": draft.alternatives }));
    }
    if !draft.exclusions.is_empty() {
        draft.filters.add("access", json!({ "deny": draft.exclusions }));
    }

    // Match HTTPS, in case the rule is closed and has to answer requests. A rule that forwards
    // connections ignores its alternatives.
    draft.alternatives = vec![Alternative::from_iter([("scheme".to_owned(), json!("https"))])];
}
