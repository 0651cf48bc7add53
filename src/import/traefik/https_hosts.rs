//! The hosts that have routers for HTTPS, and their TLS options.
//!
//! Traefik chooses TLS options by the server name, before it knows the router. The options of one
//! router therefore affect other routers of its host.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, json};

use super::configuration::Configuration;
use super::rules::order;
use super::tls::{TlsSection, read_options};
use crate::draft::Draft;
use crate::host_patterns::{covering, is_exact};

/// The TLS options of each host pattern, as `name@provider`. `None` means the default options.
#[derive(Default)]
pub(super) struct HttpsHosts(BTreeMap<String, BTreeSet<Option<String>>>);

impl HttpsHosts {
    pub(super) fn add<'a>(
        &mut self,
        hosts: impl Iterator<Item = &'a str>,
        tls: &TlsSection,
        provider: &str,
    ) {
        let options = tls.options.as_ref().map(|name| {
            if name.contains('@') { name.clone() } else { format!("{name}@{provider}") }
        });
        for host in hosts {
            self.0.entry(host.to_owned()).or_default().insert(options.clone());
        }
    }

    /// Whether a router for HTTPS may take requests for this host pattern.
    pub(super) fn overlaps(&self, host: &str) -> bool {
        if !is_exact(host) {
            return !self.0.is_empty();
        }
        covering(host).iter().any(|pattern| self.0.contains_key(pattern))
    }

    /// Whether Traefik uses the default TLS options for a host pattern. It does if the pattern is
    /// not an exact host, or if the host's routers have different options.
    pub(super) fn falls_back_to_default(&self, host: &str) -> bool {
        !is_exact(host) || self.0.get(host).is_some_and(|options| options.len() > 1)
    }

    /// Builds drafts that enforce a host's TLS options on wildcard and catch-all routers, which
    /// would otherwise serve clients that the options refuse. Each draft is a site, or a closed
    /// rule if the options cannot be translated.
    pub(super) fn protected_hosts(&self, configuration: &Configuration) -> Vec<Draft> {
        let mut drafts = Vec::new();
        for (host, options) in &self.0 {
            // Consider only hosts with their own options that a wider router also serves.
            let Some(Some(name)) = options.first() else { continue };
            let is_covered = covering(host).iter().skip(1).any(|other| self.0.contains_key(other));
            if !is_covered || self.falls_back_to_default(host) {
                continue;
            }

            let mut notes = Vec::new();
            let check = read_options(Some(name), "", configuration, &mut notes);
            notes.retain(|note| note.closes);
            let mut draft = Draft {
                name: format!("{host}-tls"),
                source: format!("TLS options {name} of the host {host}"),
                hosts: vec![host.clone()],
                ..Draft::default()
            };

            // Close HTTPS for the host if the options cannot be translated, or else enforce them.
            if !notes.is_empty() {
                let alternatives = vec![Map::from_iter([("scheme".to_owned(), json!("https"))])];
                drafts.push(Draft {
                    alternatives,
                    notes,
                    order: Some(order(vec![i64::MAX])),
                    ..draft
                });
            } else if let Some(check) = check {
                draft.set("site", json!({}));
                check.apply(&mut draft, true);
                drafts.push(draft);
            }
        }

        drafts
    }
}
