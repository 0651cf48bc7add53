//! The routes that `sync` has already published, reconstructed from the fleet's rules.
//!
//! A restarted `sync` keeps serving these routes even where it would refuse new ones. This happens
//! beside a second Gateway, at another port, or without permission to read the objects that admit
//! or protect them.
//!
//! The routes also keep their HSTS header as long as the ConfigMap of ingress-nginx has never been
//! read.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};
use tradewind_model::rule::Alternative;
use tradewind_rules::documents::document::rule_data_from_json;

use super::api::object::Route;
use crate::draft::{Draft, NodePort};
use crate::ids::{id, start_of_ids};
use crate::input_state::StoredInput;

/// The hosts of each rule, keyed by the rule's id. An empty list matches all hosts.
type HostsById = BTreeMap<String, Vec<String>>;

/// A summary of the fleet's rules whose ids begin with `prefix`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PublishedRules {
    pub prefix: String,
    /// The open rules at the ordinary ports.
    pub rules: HostsById,
    /// The open rules at each named port. A rule is considered published only at its own port.
    pub at_ports: BTreeMap<String, HostsById>,
    /// The closed rules at each port.
    pub closed: BTreeMap<NodePort, HostsById>,
    /// The `Strict-Transport-Security` of each host that has an open or closed rule. Rules without
    /// hosts are listed under the empty name.
    pub hsts: BTreeMap<String, Option<String>>,
    /// The host and the path of each route, in the format of `host_path`.
    pub host_paths: BTreeSet<(String, String)>,
    /// The `match.any` of each open rule, keyed by the rule's id.
    pub alternatives: BTreeMap<String, Vec<Value>>,
    pub input: StoredInput,
}

/// Normalises a host and the path of an alternative, so that drafts can be compared with rules.
pub fn host_path(host: &str, path: Option<&Value>) -> (String, String) {
    let text = path.and_then(|it| it.as_object()?.values().next()?.as_str()).unwrap_or_default();
    (host.to_owned(), text.trim_end_matches('/').to_owned())
}

impl PublishedRules {
    /// Whether a published route has this host and one of the draft's paths.
    pub(super) fn has_host_path(&self, host: &str, draft: &Draft) -> bool {
        draft
            .alternatives
            .iter()
            .any(|it| self.host_paths.contains(&host_path(host, it.get("path"))))
    }

    /// Whether any rule of a route serves an alternative at this port and host. The rule's own id
    /// is not compared, because it contains a position that an edit can shift.
    pub(super) fn has_match(
        &self,
        route: &Route,
        port: &NodePort,
        host: Option<&String>,
        alternative: &Map<String, Value>,
    ) -> bool {
        let rules = port.as_ref().map_or(Some(&self.rules), |port| self.at_ports.get(port));
        let Some((rules, wanted)) = rules.zip(own_conditions(alternative)) else { return false };

        let start = start_of_ids(&self.prefix, &route.id());
        let of_route = rules.range(start.clone()..).take_while(|(id, _)| id.starts_with(&start));
        let mut of_host = of_route.filter(|(_, hosts)| serves(hosts, host));
        of_host.any(|(id, _)| match self.alternatives.get(id).map(Vec::as_slice) {
            None | Some([]) => wanted == Alternative::default(),
            Some(all) => {
                all.iter().filter_map(|it| own_conditions(it.as_object()?)).any(|it| it == wanted)
            }
        })
    }

    /// Whether there is a rule for a draft of this name.
    pub(super) fn has(&self, name: &str) -> bool {
        self.hosts_of(name, &self.rules).next().is_some()
    }

    pub(super) fn has_any(&self, names: &[String]) -> bool {
        names.iter().any(|name| self.has(name))
    }

    /// Whether one of the drafts in `names` has an open rule for `host`. A `host` of `None` means
    /// all hosts.
    pub(super) fn has_host(
        &self,
        names: &[String],
        host: Option<&String>,
        port: Option<&str>,
    ) -> bool {
        let rules = port.map_or(Some(&self.rules), |port| self.at_ports.get(port));
        rules.is_some_and(|rules| self.is_among(rules, names, host))
    }

    /// Whether one of the drafts in `names` has a closed rule for `host`.
    pub(super) fn has_closed_host(
        &self,
        names: &[String],
        host: Option<&String>,
        port: &NodePort,
    ) -> bool {
        self.closed.get(port).is_some_and(|rules| self.is_among(rules, names, host))
    }

    fn is_among(&self, rules: &HostsById, names: &[String], host: Option<&String>) -> bool {
        names.iter().any(|name| self.hosts_of(name, rules).any(|hosts| serves(hosts, host)))
    }

    /// Returns `SUFFIX` for each rule in `rules` whose id is `{prefix}{name}.SUFFIX`.
    pub(super) fn suffixes(&self, name: &str) -> impl Iterator<Item = &str> {
        let start = format!("{}{name}.", self.prefix);
        self.rules.range(start.clone()..).map_while(move |(id, _)| id.strip_prefix(&start))
    }

    /// Returns the hosts of each rule that was made from the draft `name`. A draft may have become
    /// several rules, whose ids have suffixes.
    fn hosts_of<'a>(
        &self,
        name: &str,
        rules: &'a HostsById,
    ) -> impl Iterator<Item = &'a Vec<String>> {
        let first = id(&self.prefix, name, &mut BTreeSet::new());
        // Ending the range at `/` includes every id with a suffix. A suffix begins with `-` or `.`,
        // which sort just before `/`.
        let end = format!("{first}/");
        rules.range(first..end).map(|(_, hosts)| hosts)
    }
}

fn serves(hosts: &[String], host: Option<&String>) -> bool {
    hosts.is_empty() || host.is_some_and(|it| hosts.contains(it))
}

/// Parses an alternative without `scheme` and `not`, which change with the other routes and
/// listeners of its host. Returns `None` if it is invalid.
fn own_conditions(alternative: &Map<String, Value>) -> Option<Alternative> {
    let mut own = alternative.clone();
    own.retain(|key, _| key != "scheme" && key != "not");
    if own.is_empty() {
        return Some(Alternative::default());
    }

    let parsed = rule_data_from_json("match", &json!({ "match": { "any": [own] }, "respond": {} }));
    Some(parsed.ok()?.rule.alternatives.first().cloned().unwrap_or_default())
}
