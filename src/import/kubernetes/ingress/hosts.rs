//! The settings that the Ingresses of one host share. ingress-nginx merges these Ingresses into one
//! `server` block, so some annotations of one Ingress apply to the paths of all of them.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;

use super::paths::uses_expressions;
use super::routes::Ingress;
use super::spec::PathEntry;
use crate::client_check::ClientCheck;
use crate::draft::Draft;
use crate::host_patterns::covering;
use crate::kubernetes::api::ingress::{IngressTls, PathKind};
use crate::kubernetes::nginx::Annotations;
use crate::missing::Note;
use crate::passthrough::omission_note;
use crate::translation::Translation;

/// The hosts of the served Ingresses, without canaries. The empty name matches every host.
pub(super) struct IngressHosts<'a>(BTreeMap<&'a str, IngressHost<'a>>);

/// The merged settings and paths of all Ingresses of one host.
#[derive(Default)]
pub(super) struct IngressHost<'a> {
    pub(super) aliases: BTreeSet<&'a str>,
    /// Notes about settings that protect all paths of the host.
    pub(super) notes: BTreeSet<&'a Note>,
    pub(super) passes_tls: bool,
    pub(super) client_checks: BTreeSet<&'a ClientCheck>,
    /// The Ingresses that have a `server-snippet`.
    pub(super) snippet_owners: BTreeSet<String>,
    /// Whether nginx reads all paths of the host as regular expressions.
    pub(super) has_expressions: bool,
    /// Whether all paths of the host redirect to HTTPS, so that one site rule can do the redirect.
    pub(super) has_redirect_site: bool,
    has_certificate: bool,
    paths: Vec<(&'a Ingress<'a>, &'a PathEntry)>,
}

impl<'a> IngressHosts<'a> {
    pub(super) fn gather(ingresses: impl Iterator<Item = &'a Ingress<'a>>) -> IngressHosts<'a> {
        let mut hosts: BTreeMap<&str, IngressHost<'a>> = BTreeMap::new();
        // These host patterns serve some paths over plain HTTP, so no site may redirect them.
        let mut with_plain_http = BTreeSet::new();

        // Merge the settings of each Ingress into its hosts.
        for ingress in ingresses {
            let solved = ingress.solvers.iter().flat_map(|entry| &entry.hosts);
            with_plain_http.extend(solved.flat_map(|name| covering(name)));

            let annotations = &ingress.annotations;
            let certified = certified_hosts(&ingress.object.spec.tls);
            for entry in &ingress.entries {
                for name in &entry.hosts {
                    let host = hosts.entry(name.as_str()).or_default();
                    host.passes_tls |= annotations.passes_tls;
                    match &annotations.client_check {
                        Some(Ok(check)) => _ = host.client_checks.insert(check),
                        Some(Err(note)) => _ = host.notes.insert(note),
                        None => {}
                    }
                    if annotations.has_server_snippet {
                        host.snippet_owners.insert(ingress.object.full_name());
                    }

                    host.has_expressions |= uses_expressions(entry, annotations);
                    host.paths.push((ingress, entry));
                    if !name.is_empty() {
                        host.aliases.extend(annotations.aliases.iter().map(String::as_str));
                        host.has_certificate |= is_covered(name, &certified);
                    }
                }
            }
        }

        // Drop the aliases that are hosts of an Ingress, and find the hosts that serve plain HTTP.
        let names: BTreeSet<&str> = hosts.keys().copied().collect();
        for (name, host) in &mut hosts {
            host.aliases.retain(|alias| !names.contains(alias));
            if !host.paths.iter().all(|(ingress, entry)| host.redirects_to_https(ingress, entry)) {
                with_plain_http.extend(covering(name));
            }
        }

        // Let one site do the redirect to HTTPS for each of the other hosts.
        for (name, host) in &mut hosts {
            let mut names = host.aliases.iter().chain([name]);
            host.has_redirect_site =
                !name.is_empty() && !names.any(|it| with_plain_http.contains(*it));
        }

        IngressHosts(hosts)
    }

    pub(super) fn get(&self, name: &str) -> Option<&IngressHost<'a>> {
        self.0.get(name)
    }

    /// Finds the Ingress and the entry that forward requests for this host and path without
    /// rewriting the path.
    pub(super) fn find(&self, host: &str, path: &str) -> Option<(&'a Ingress<'a>, &'a PathEntry)> {
        let matching = self.get(host)?.paths.iter().filter(|(_, entry)| {
            let rest = path.strip_prefix(entry.path.trim_end_matches('/'));
            rest.is_some_and(|rest| {
                rest.is_empty() || rest.starts_with('/') && entry.kind != PathKind::Exact
            })
        });
        let (ingress, entry) = *matching.max_by_key(|(_, entry)| entry.path.len())?;

        // The caller looks for an auth service. The path `/` leads to the application instead,
        // which could answer every check with success.
        let is_usable = entry.path != "/" && !uses_expressions(entry, &ingress.annotations);
        is_usable.then_some((ingress, entry))
    }

    /// Returns rules that answer the unmatched paths of a host with 404, as nginx does. Otherwise
    /// these requests would reach an Ingress with a wildcard host, or without hosts.
    pub(super) fn not_found_rules(&self) -> Vec<Draft> {
        let mut drafts = Vec::new();
        for (name, host) in self.0.iter().filter(|(name, _)| !name.is_empty()) {
            let has_wider = covering(name).iter().skip(1).any(|wider| self.get(wider).is_some());
            let leaves_paths = host.paths.iter().all(|(ingress, entry)| {
                ingress.annotations.has_nginx_class
                    && (entry.path != "/" || entry.kind == PathKind::Exact)
            });

            if has_wider && leaves_paths {
                let mut draft = Draft {
                    name: format!("{name}-not-found"),
                    source: format!("other paths of {name}"),
                    hosts: vec![(*name).to_owned()],
                    ..Draft::default()
                };
                draft.set("respond", json!({ "status": 404 }));
                drafts.push(draft);
            }
        }
        drafts
    }

    /// Returns a site that redirects to HTTPS for each host that is served only over HTTPS.
    pub(super) fn redirect_sites(&self) -> Vec<Draft> {
        let redirected = self.0.iter().filter(|(_, host)| host.has_redirect_site);
        let names = redirected.flat_map(|(name, host)| host.aliases.iter().chain([name]));

        names.collect::<BTreeSet<_>>().into_iter().copied().map(redirect_site).collect()
    }
}

impl IngressHost<'_> {
    /// Whether TLS connections are passed through to the Service of this entry. As in
    /// ingress-nginx, they go to the Service of the path `/`.
    pub(super) fn passes_to(&self, entry: &PathEntry) -> bool {
        self.passes_tls && is_root(entry)
    }

    /// Returns a closing note if `ssl-passthrough` cannot be applied to the host: it has no Service
    /// for the connections, or they would bypass the protection of its other paths.
    pub(super) fn passthrough_note(&self, name: &str, ingress: &Ingress<'_>) -> Option<Note> {
        if name.is_empty() || !self.paths.iter().any(|(_, entry)| is_root(entry)) {
            let what = "ssl-passthrough requires a host with the path /";
            return Some(Note::closing(what, "add the path /, or remove the annotation"));
        }

        let (other, _) = self.paths.iter().find(|(other, _)| {
            let Annotations { template, external_auth, .. } = &other.annotations;
            !std::ptr::eq(*other, ingress) && (template.is_protected() || external_auth.is_some())
        })?;

        let what = format!(
            "ssl-passthrough would bypass the access restrictions of {}",
            other.object.source()
        );
        Some(Note::closing(what, "move the restricted Ingress to a separate host"))
    }

    /// Returns a closing note if the Ingress could rewrite a request to a path that another Ingress
    /// of its namespace protects. After the `rewrite` of a snippet, nginx applies the protection of
    /// the new path, but rules do not.
    pub(super) fn bypass_note(&self, ingress: &Ingress<'_>) -> Option<Note> {
        let (other, protected) = self.paths.iter().find(|(other, protected)| {
            ingress.annotations.own_filters.may_rewrite_to(&protected.path)
                && other.object.namespace() == ingress.object.namespace()
                && other.object.name() != ingress.object.name()
                && (other.annotations.template.is_protected()
                    || other.annotations.external_auth.is_some())
        })?;

        let what = format!(
            "rewrite: the rewritten path could reach {}, which is protected by {}",
            protected.path,
            other.object.source()
        );
        Some(Note::closing(
            what,
            "use rewrite-target in an Ingress that has the required access restrictions",
        ))
    }

    /// Whether a path redirects to HTTPS. ingress-nginx redirects the paths of a host with a
    /// certificate, unless their Ingress opts out. The paths of ACME challenges are exempt, because
    /// HTTPS needs their certificate first.
    pub(super) fn redirects_to_https(&self, ingress: &Ingress<'_>, entry: &PathEntry) -> bool {
        if entry.path.starts_with("/.well-known/acme-challenge") {
            return false;
        }
        let annotations = &ingress.annotations;
        annotations.force_ssl_redirect || annotations.ssl_redirect && self.has_certificate
    }
}

fn is_root(entry: &PathEntry) -> bool {
    entry.path == "/" || entry.kind == PathKind::DefaultBackend
}

fn redirect_site(host: &str) -> Draft {
    let mut draft = Draft {
        name: format!("{host}-https"),
        source: format!("ssl-redirect for {host}"),
        hosts: vec![host.to_owned()],
        ..Draft::default()
    };
    draft.set("site", json!({}));
    add_https_redirect(&mut draft);
    draft
}

pub(super) fn add_https_redirect(draft: &mut Draft) {
    let redirect = json!({ "scheme": "https", "status": 308 });
    draft.filters.add_when("redirect", redirect, json!([{ "scheme": "http" }]));
}

/// Ranks a host: an exact name is highest, followed by wildcards from long to short, and then by
/// the empty host.
pub(super) fn specificity(host: &str) -> usize {
    if host.is_empty() || host.starts_with('*') { host.len() } else { usize::MAX }
}

/// Returns the hosts in `spec.tls`. An entry without hosts applies to all hosts, and is returned as
/// the empty name.
fn certified_hosts(entries: &[IngressTls]) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for IngressTls { hosts, .. } in entries {
        names.extend(hosts.iter().map(|host| host.to_ascii_lowercase()));
        if hosts.is_empty() {
            names.insert(String::new());
        }
    }
    names
}

/// Whether a certificate covers `host`. The wildcard of a certificate matches exactly one label.
fn is_covered(host: &str, certified: &BTreeSet<String>) -> bool {
    certified.contains("")
        || certified.contains(host)
        || host
            .split_once('.')
            .is_some_and(|(_, parent)| certified.contains(&format!("*.{parent}")))
}

/// Removes a host from the Ingresses with `ssl-passthrough` if the oldest Ingress of that host does
/// not use passthrough.
pub(super) fn keep_older_websites(ingresses: &mut [Ingress<'_>], all: &mut Translation) {
    let mut by_age: Vec<_> =
        ingresses.iter_mut().filter(|it| it.annotations.canary.is_none()).collect();
    by_age.sort_by_key(|it| (it.created, it.annotations.passes_tls));

    // This maps each host to its oldest Ingress, or to `None` if that Ingress passes TLS through.
    let mut websites = BTreeMap::new();
    for Ingress { object, entries, annotations, .. } in by_age {
        let own = (!annotations.passes_tls).then_some(*object);
        entries.retain_mut(|entry| {
            entry.hosts.retain(|host| match websites.entry(host.clone()).or_insert(own) {
                Some(website) if annotations.passes_tls && !host.is_empty() => {
                    all.note(&object.source(), omission_note(host, &website.source()));
                    false
                }
                _ => true,
            });
            !entry.hosts.is_empty()
        });
    }
}
