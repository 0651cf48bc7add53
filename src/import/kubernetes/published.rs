//! What an earlier `sync` has published, as far as the fleet's rules show it.
//!
//! A new process keeps serving those routes where it would not begin to: beside a second Gateway,
//! at another port, or without the right to read what admits them. It also keeps their HSTS while
//! the ConfigMap of ingress-nginx has never been read.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::draft::{Draft, NodePort};
use crate::ids::id;
use crate::input_state::StoredInput;

/// The hosts of rules by their ids; none for all hosts.
type HostsById = BTreeMap<String, Vec<String>>;

/// The rules of a prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Published {
    pub prefix: String,
    /// The open rules at the ordinary ports.
    pub rules: HostsById,
    /// The open rules at each named port. They never justify one at another port.
    pub at_ports: BTreeMap<String, HostsById>,
    /// The closed rules at each port.
    pub closed: BTreeMap<NodePort, HostsById>,
    /// The `Strict-Transport-Security` of each host that has a rule, even a closed one. The empty
    /// name stands for rules without hosts.
    pub hsts: BTreeMap<String, Option<String>>,
    /// The host and the path of each route, as `host_path` gives them.
    pub host_paths: BTreeSet<(String, String)>,
    pub input: StoredInput,
}

/// A host and the path of an alternative, in a form that drafts and rules have in common.
pub fn host_path(host: &str, path: Option<&Value>) -> (String, String) {
    let text = path.and_then(|it| it.as_object()?.values().next()?.as_str()).unwrap_or_default();
    (host.to_owned(), text.trim_end_matches('/').to_owned())
}

impl Published {
    /// Whether a route has this host, and a path of this draft.
    pub(super) fn has_host_path(&self, host: &str, draft: &Draft) -> bool {
        draft
            .alternatives
            .iter()
            .any(|it| self.host_paths.contains(&host_path(host, it.get("path"))))
    }

    /// Whether there is a rule for a draft of this name.
    pub(super) fn has(&self, name: &str) -> bool {
        self.hosts_of(name, &self.rules).next().is_some()
    }

    pub(super) fn has_any(&self, names: &[String]) -> bool {
        names.iter().any(|name| self.has(name))
    }

    /// Whether one of these drafts has an open rule for this host; `None` stands for all hosts.
    pub(super) fn has_host(
        &self,
        names: &[String],
        host: Option<&String>,
        port: Option<&str>,
    ) -> bool {
        let rules = port.map_or(Some(&self.rules), |port| self.at_ports.get(port));
        rules.is_some_and(|rules| self.is_among(rules, names, host))
    }

    /// Whether one of these drafts has a closed rule for this host.
    pub(super) fn has_closed_host(
        &self,
        names: &[String],
        host: Option<&String>,
        port: &NodePort,
    ) -> bool {
        self.closed.get(port).is_some_and(|rules| self.is_among(rules, names, host))
    }

    fn is_among(&self, rules: &HostsById, names: &[String], host: Option<&String>) -> bool {
        let fits =
            |hosts: &Vec<String>| hosts.is_empty() || host.is_some_and(|it| hosts.contains(it));
        names.iter().any(|name| self.hosts_of(name, rules).any(fits))
    }

    /// What follows this name and a dot in the ids of rules.
    pub(super) fn suffixes(&self, name: &str) -> impl Iterator<Item = &str> {
        let start = format!("{}{name}.", self.prefix);
        self.rules.range(start.clone()..).map_while(move |(id, _)| id.strip_prefix(&start))
    }

    /// A draft may have become several rules, whose ids have suffixes.
    fn hosts_of<'a>(
        &self,
        name: &str,
        rules: &'a HostsById,
    ) -> impl Iterator<Item = &'a Vec<String>> {
        let first = id(&self.prefix, name, &mut BTreeSet::new());
        // A suffix begins with `-` or `.`, and `/` is the next character after these.
        let end = format!("{first}/");
        rules.range(first..end).map(|(_, hosts)| hosts)
    }
}
