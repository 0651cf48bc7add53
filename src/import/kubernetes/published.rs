//! What an earlier `sync` has published, as far as the fleet's rules show it.
//!
//! A new process keeps serving those routes where it would not begin to: beside a second Gateway,
//! at another port, or without the right to read what admits them. It also keeps their HSTS while
//! the ConfigMap of ingress-nginx is not known.

use std::collections::{BTreeMap, BTreeSet};

use crate::translation::id;

/// The rules of a prefix, without those that are closed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Published {
    pub prefix: String,
    /// The hosts of each rule by its id; none for all hosts.
    pub rules: BTreeMap<String, Vec<String>>,
    /// The `Strict-Transport-Security` of each host that has a rule, even a closed one. The empty
    /// name stands for rules without hosts.
    pub hsts: BTreeMap<String, Option<String>>,
}

impl Published {
    /// Whether there is a rule for a draft of this name.
    pub(super) fn has(&self, name: &str) -> bool {
        self.hosts_of(name).next().is_some()
    }

    pub(super) fn has_any(&self, names: &[String]) -> bool {
        names.iter().any(|name| self.has(name))
    }

    /// Whether one of these drafts has a rule for this host; `None` stands for all hosts.
    pub(super) fn has_host(&self, names: &[String], host: Option<&String>) -> bool {
        let fits =
            |hosts: &Vec<String>| hosts.is_empty() || host.is_some_and(|it| hosts.contains(it));
        names.iter().any(|name| self.hosts_of(name).any(fits))
    }

    /// What follows this name and a dot in the ids of rules.
    pub(super) fn suffixes(&self, name: &str) -> impl Iterator<Item = &str> {
        let start = format!("{}{name}.", self.prefix);
        self.rules.range(start.clone()..).map_while(move |(id, _)| id.strip_prefix(&start))
    }

    /// A draft may have become several rules, whose ids have suffixes.
    fn hosts_of(&self, name: &str) -> impl Iterator<Item = &Vec<String>> {
        let first = id(&self.prefix, name, &mut BTreeSet::new());
        // A suffix begins with `-` or `.`, and `/` is the next character after these.
        let end = format!("{first}/");
        self.rules.range(first..end).map(|(_, hosts)| hosts)
    }
}
