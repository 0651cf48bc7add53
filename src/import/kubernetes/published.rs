//! What an earlier `sync` has published, as far as the fleet's rules show it.
//!
//! A new process keeps serving those routes where it would not begin to: beside a second Gateway,
//! at another port, or without the right to read what admits them. It also keeps their HSTS while
//! the ConfigMap of ingress-nginx has never been read.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::draft::Draft;
use crate::ids::id;
use crate::input_state::StoredInput;

/// The rules of a prefix, without those that are closed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Published {
    pub prefix: String,
    /// The hosts of each rule at the ordinary ports by its id; none for all hosts.
    pub rules: BTreeMap<String, Vec<String>>,
    /// The same for each named port. These rules never justify one at another port.
    pub at_ports: BTreeMap<String, BTreeMap<String, Vec<String>>>,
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
        self.hosts_of(name, None).next().is_some()
    }

    pub(super) fn has_any(&self, names: &[String]) -> bool {
        names.iter().any(|name| self.has(name))
    }

    /// Whether one of these drafts has a rule for this host; `None` stands for all hosts.
    pub(super) fn has_host(
        &self,
        names: &[String],
        host: Option<&String>,
        port: Option<&str>,
    ) -> bool {
        let fits =
            |hosts: &Vec<String>| hosts.is_empty() || host.is_some_and(|it| hosts.contains(it));
        names.iter().any(|name| self.hosts_of(name, port).any(fits))
    }

    /// What follows this name and a dot in the ids of rules.
    pub(super) fn suffixes(&self, name: &str) -> impl Iterator<Item = &str> {
        let start = format!("{}{name}.", self.prefix);
        self.rules.range(start.clone()..).map_while(move |(id, _)| id.strip_prefix(&start))
    }

    /// A draft may have become several rules, whose ids have suffixes.
    fn hosts_of(&self, name: &str, port: Option<&str>) -> impl Iterator<Item = &Vec<String>> {
        let first = id(&self.prefix, name, &mut BTreeSet::new());
        // A suffix begins with `-` or `.`, and `/` is the next character after these.
        let end = format!("{first}/");
        let rules = port.map_or(Some(&self.rules), |port| self.at_ports.get(port));
        rules.map(|it| it.range(first..end)).unwrap_or_default().map(|(_, hosts)| hosts)
    }
}
