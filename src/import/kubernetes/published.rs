//! The routes that `sync` has already published, reconstructed from the fleet's rules.
//!
//! A restarted `sync` keeps serving these routes even where it would refuse new ones. This happens
//! beside a second Gateway, at another port, or without permission to read the objects that admit
//! them.
//!
//! The routes also keep their HSTS header as long as the ConfigMap of ingress-nginx has never been
//! read.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::draft::{Draft, NodePort};
use crate::ids::id;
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
        let fits =
            |hosts: &Vec<String>| hosts.is_empty() || host.is_some_and(|it| hosts.contains(it));
        names.iter().any(|name| self.hosts_of(name, rules).any(fits))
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
