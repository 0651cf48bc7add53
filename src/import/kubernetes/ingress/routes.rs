//! Combines the paths, annotations, hosts and canaries of all Ingresses into drafts.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, json};
use tradewind_model::rule::passthrough::Carried;

use super::classes::{ClassAdmission, IngressClasses};
use super::hosts::{IngressHosts, add_https_redirect, keep_older_websites, specificity};
use super::spec::{PathEntry, entries, is_solver};
use super::{canaries, paths, solvers};
use crate::draft::Draft;
use crate::kubernetes::api::ingress::PathKind;
use crate::kubernetes::api::object::{self, Object, Service};
use crate::kubernetes::backends::{Backends, ServiceReference};
use crate::kubernetes::cluster::Cluster;
use crate::kubernetes::nginx::{Annotations, ConfigMaps, check_clients};
use crate::kubernetes::other_controllers::protection_of_service;
use crate::missing::Note;
use crate::order::Order;
use crate::translation::Translation;

pub(super) const PROXY: &str = "ingress";

/// An Ingress with its parsed paths and annotations.
pub(super) struct Ingress<'a> {
    pub(super) object: &'a object::Ingress,
    /// The paths of the Ingress, except for ACME solvers.
    pub(super) entries: Vec<PathEntry>,
    pub(super) solvers: Vec<PathEntry>,
    pub(super) annotations: Annotations,
    /// The digits of the creation time, as a number. A manifest without a creation time ranks as
    /// the newest.
    pub(super) created: i64,
    /// The index among all Ingresses, sorted by namespace and name.
    position: usize,
}

/// The host, path and path type by which a canary finds its main Ingress.
type HostPath<'a> = (&'a str, &'a str, PathKind);

/// The information about all Ingresses that is needed to translate one of them.
struct IngressContext<'a> {
    cluster: &'a Cluster,
    hosts: IngressHosts<'a>,
    /// Whether an Ingress asks for client certificates, so that pods may trust `ssl-client-*`.
    has_client_checks: bool,
    canaries: BTreeMap<HostPath<'a>, (&'a Ingress<'a>, &'a PathEntry)>,
}

/// Adds the rules of all Ingresses, except those that become routers of Traefik.
pub(crate) fn translate(cluster: &Cluster, all: &mut Translation) {
    let classes = IngressClasses::read(cluster, &all.choices);
    classes.report(cluster, all);

    let mut served = read_served(cluster, &classes, all);
    keep_older_websites(&mut served, all);

    // Merge the settings of each host. Canaries do not contribute to them.
    let (canaries, mains): (Vec<&Ingress<'_>>, Vec<&Ingress<'_>>) =
        served.iter().partition(|ingress| ingress.annotations.canary.is_some());
    let hosts = IngressHosts::gather(mains.iter().copied());
    let has_client_checks = mains.iter().any(|it| it.annotations.client_check.is_some());
    let mut context =
        IngressContext { cluster, hosts, has_client_checks, canaries: BTreeMap::new() };

    // Attach each canary to the paths of its main Ingress.
    let main_entries = mains.iter().flat_map(|ingress| &ingress.entries);
    let taken: BTreeSet<HostPath<'_>> = main_entries.flat_map(host_paths).collect();
    for canary in canaries {
        context.add_canary(canary, &taken, all);
    }

    // Add the rules of each main Ingress.
    for ingress in mains {
        all.drafts.extend(context.redirect_rules(ingress));
        for entry in &ingress.entries {
            all.drafts.extend(context.drafts(ingress, entry));
        }
        all.drafts
            .extend(ingress.solvers.iter().map(|entry| solvers::draft(ingress, entry, cluster)));
    }

    // Add the rules that belong to whole hosts.
    all.drafts.extend(context.hosts.not_found_rules());
    all.input.has_nginx_class = served.iter().any(|ingress| ingress.annotations.has_nginx_class);
    all.drafts.extend(context.hosts.redirect_sites());
}

/// Parses the Ingresses that this fleet serves. An Ingress whose class may be private is not
/// returned, and gets closed drafts instead.
fn read_served<'a>(
    cluster: &'a Cluster,
    classes: &IngressClasses<'a>,
    all: &mut Translation,
) -> Vec<Ingress<'a>> {
    let mut config_maps = ConfigMaps::find(cluster, &all.choices);
    all.input.stored.config_maps =
        config_maps.to_store(classes.names().map(|it| (it, classes.object(it))));

    let mut served = Vec::new();
    for (position, object) in cluster.all::<object::Ingress>().enumerate() {
        let doubt = match classes.admit(object) {
            ClassAdmission::Served if !classes.is_for_traefik(object) => None,
            ClassAdmission::Doubtful(note) => Some(note),
            ClassAdmission::Served | ClassAdmission::LeftOut => continue,
        };

        // Read the annotations, with the defaults from the ConfigMap of the class.
        let class = classes.of(object);
        let global = config_maps.of_class(class, classes.object(class), all);
        let mut annotations = Annotations::read(object, global, cluster);
        annotations.passes_tls &= !all.choices.ignores_ssl_passthrough;
        if annotations.template.filters.reads_client_address() {
            all.input.balancer.add(global.balancer);
        }
        if annotations.note_for_new_routes.is_none() {
            annotations.note_for_new_routes = classes.settings_note(class, global.is_for_nginx());
        }
        all.input.closes_new_routes |= annotations.note_for_new_routes.is_some();

        // Serve the Ingress, or close its paths.
        let ingress = Ingress::new(object, annotations, position, cluster);
        match doubt {
            None => served.push(ingress),
            Some(note) => {
                let closed = |entry| ingress.closed(entry, &note);
                all.drafts.extend(ingress.entries.iter().map(closed));
            }
        }
    }

    served
}

/// Resolves the backend of a path. Without `annotations`, the targets use plain HTTP.
pub(super) fn backends(
    ingress: &Object,
    entry: &PathEntry,
    annotations: Option<&Annotations>,
    cluster: &Cluster,
) -> Backends {
    let mut backends = Backends::default();
    if let Some(service) = &entry.service {
        let scheme = annotations.map_or("http", |it| it.scheme);
        let mut reference =
            ServiceReference::new(ingress.namespace(), &service.name, &service.port, scheme);
        reference.server_name = annotations.and_then(|it| it.server_name.as_deref());
        backends.add(&reference, cluster);
    }
    backends
}

impl<'a> Ingress<'a> {
    fn new(
        object: &'a object::Ingress,
        annotations: Annotations,
        position: usize,
        cluster: &Cluster,
    ) -> Ingress<'a> {
        let mut entries = entries(object);
        let rules = &object.spec.rules;
        for entry in &mut entries {
            // ingress-nginx limits the default backend to the hosts of the rules, if there are any.
            if entry.kind == PathKind::DefaultBackend && !rules.is_empty() {
                let hosts: BTreeSet<String> = rules.iter().map(|rule| rule.host()).collect();
                entry.hosts = hosts.into_iter().collect();
            }

            if let Some(backend) = &entry.service
                && !annotations.is_for_nginx
                && let Some(service) = cluster.get("Service", object.namespace(), &backend.name)
            {
                entry.notes.extend(protection_of_service(service));
            }
        }

        let time = object.metadata.creation_timestamp.as_deref().unwrap_or_default();
        let digits: String = time.chars().filter(char::is_ascii_digit).collect();
        let created = digits.parse().unwrap_or(i64::MAX);

        let solvers = entries.extract_if(.., |entry| is_solver(entry)).collect();
        Ingress { object, entries, solvers, annotations, created, position }
    }

    pub(super) fn source(&self, entry: &PathEntry) -> String {
        format!("{}, path {}", self.object.source(), entry.path)
    }

    /// Returns a draft that refuses the requests for a path, unless any other rule matches them.
    fn closed(&self, entry: &PathEntry, note: &Note) -> Draft {
        let mut draft = Draft {
            name: entry.name.clone(),
            source: self.source(entry),
            notes: vec![note.clone()],
            order: Some(Order { proxy: PROXY, priority: vec![i64::MIN] }),
            ..Draft::default()
        };
        if entry.hosts.iter().all(|host| !host.is_empty()) {
            draft.hosts.clone_from(&entry.hosts);
        }

        let has_expressions = paths::uses_expressions(entry, &self.annotations);
        paths::apply(entry, &self.annotations, has_expressions, &mut draft);

        draft.data.clear();
        draft.set("respond", json!({ "status": 403 }));
        draft
    }

    /// Computes the priority of a path, following nginx.
    ///
    /// The most specific host wins. Within a host without regular expressions, an exact path comes
    /// first. Then come the longest path, the last path in alphabetical order, and the oldest
    /// Ingress. If the ages are not known, a protected path wins.
    fn order(&self, entry: &PathEntry, host: &str, has_expressions: bool, draft: &Draft) -> Order {
        let number = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        let path = if entry.kind == PathKind::DefaultBackend { "" } else { entry.path.as_str() };
        let is_exact = entry.kind == PathKind::Exact;

        let mut priority = vec![
            number(specificity(host)),
            i64::from(is_exact && !has_expressions),
            number(path.len()),
        ];
        priority.extend(path.bytes().map(i64::from));
        priority.extend([
            i64::from(is_exact),
            -self.created,
            i64::from(draft.is_protected()),
            -number(self.position),
        ]);

        Order { proxy: PROXY, priority }
    }
}

impl<'a> IngressContext<'a> {
    /// Registers the paths of a canary, and closes those that have no main Ingress.
    fn add_canary(
        &mut self,
        canary: &'a Ingress<'a>,
        taken: &BTreeSet<HostPath<'a>>,
        all: &mut Translation,
    ) {
        for entry in &canary.entries {
            let mut alone = PathEntry { hosts: Vec::new(), ..entry.clone() };
            for host_path in host_paths(entry) {
                if !taken.contains(&host_path) {
                    alone.hosts.push(host_path.0.to_owned());
                    continue;
                }

                let (first, _) = self.canaries.entry(host_path).or_insert((canary, entry));
                if first.position != canary.position {
                    let what = "canary: another canary for this path takes precedence";
                    all.note(&canary.source(entry), Note::new(what, "remove one of the canaries"));
                }
            }

            if !alone.hosts.is_empty() {
                let what = "canary: the main Ingress was not found, so its access restrictions cannot \
                     be inherited";
                all.drafts.push(canary.closed(
                    &alone,
                    &Note::closing(what, "import the canary together with its main Ingress"),
                ));
            }
        }
    }

    /// The drafts of one path. Its hosts share a draft unless they are treated differently.
    fn drafts(&self, ingress: &'a Ingress<'a>, entry: &'a PathEntry) -> Vec<Draft> {
        let mut groups: Vec<(Draft, Option<(&Ingress<'_>, &PathEntry)>)> = Vec::new();
        let mut drafts = Vec::new();

        for host_path in host_paths(entry) {
            // Add a draft for TLS passthrough. It suffices if a site redirects all plain HTTP.
            let host = self.hosts.get(host_path.0);
            if let Some(host) = host.filter(|host| host.passes_to(entry) && !host_path.0.is_empty())
            {
                drafts.push(self.passing_draft(ingress, entry, host_path.0));
                if host.has_redirect_site && host.aliases.is_empty() {
                    continue;
                }
            }

            // Group the host and its aliases with the other hosts that get the same rule.
            let canary = self.canaries.get(&host_path).copied();
            let canary_name = canary.map(|(_, entry)| &entry.name);
            let aliases = host.into_iter().flat_map(|host| &host.aliases);
            for name in [host_path.0].into_iter().chain(aliases.copied()) {
                let draft = self.draft(ingress, entry, host_path.0, name);
                let same = groups.iter_mut().find(|(known, other)| {
                    known.order == draft.order
                        && known.alternatives == draft.alternatives
                        && known.filters == draft.filters
                        && known.notes == draft.notes
                        && other.map(|(_, entry)| &entry.name) == canary_name
                });
                match same {
                    Some((known, _)) => known.hosts.extend(draft.hosts),
                    None => groups.push((draft, canary)),
                }
            }
        }

        // Each group gets a unique name and its targets.
        for (index, (mut draft, canary)) in groups.into_iter().enumerate() {
            draft.hosts.sort();
            draft.hosts.dedup();
            if index > 0 {
                draft.name = format!("{}.{}", draft.name, index + 1);
            }

            let settings = canary.and_then(|(canary, _)| canary.annotations.canary.as_ref());
            if draft.data.contains_key("redirect") {
                drafts.push(draft);
            } else if let (Some(canary), Some(settings)) = (canary, settings) {
                drafts.extend(canaries::split(
                    draft,
                    (ingress, entry),
                    canary,
                    settings,
                    self.cluster,
                ));
            } else {
                backends(ingress.object, entry, Some(&ingress.annotations), self.cluster)
                    .write(&mut draft);
                drafts.push(draft);
            }
        }

        drafts
    }

    /// Returns the draft for the TLS connections of a host with `ssl-passthrough`. ingress-nginx
    /// ignores all other annotations for these connections, but this draft keeps those that
    /// restrict access.
    fn passing_draft(&self, ingress: &Ingress<'_>, entry: &PathEntry, host: &str) -> Draft {
        let mut draft = self.draft(ingress, entry, host, host);
        draft.name = format!("{}.{host}.tls", ingress.object.id());
        draft.alternatives.clear();
        draft.data.clear();
        draft.notes.retain(|note| note.closes);
        draft.notes.extend(ingress.annotations.plain_pods_note());
        draft.carry(Carried::Tls);
        draft.claim = Some(ingress.object.claim());

        let mut backends = Backends::default();
        if let Some(service) = &entry.service {
            let namespace = ingress.object.namespace();
            backends.add(
                &ServiceReference::new(namespace, &service.name, &service.port, "https"),
                self.cluster,
            );
        }

        backends.write(&mut draft);
        draft
    }

    /// The draft of a path, without targets. `name` is the host itself or one of its aliases.
    fn draft(&self, ingress: &Ingress<'_>, entry: &PathEntry, host: &str, name: &str) -> Draft {
        let annotations = &ingress.annotations;
        let mut draft = annotations.template.clone();
        draft.name.clone_from(&entry.name);
        draft.source = ingress.source(entry);
        if !name.is_empty() {
            draft.hosts.push(name.to_owned());
        }

        // Collect the notes of the path, and those caused by other Ingresses of the host.
        let shared = self.hosts.get(host);
        let host_notes = shared.into_iter().flat_map(|host| &host.notes).copied();
        for note in entry.notes.iter().chain(host_notes) {
            draft.note(note.clone());
        }
        draft.notes.extend(shared.and_then(|host| host.bypass_note(ingress)));
        for owner in shared.into_iter().flat_map(|host| &host.snippet_owners) {
            let snippet = format!("server-snippet of the Ingress {owner}");
            draft.notes.extend(annotations.own_filters.snippet_note(&snippet, "this Ingress"));
        }

        // Add the redirect to HTTPS and the authentication, and then the path, which depends on the
        // latter.
        if shared
            .is_some_and(|host| !host.has_redirect_site && host.redirects_to_https(ingress, entry))
        {
            add_https_redirect(&mut draft);
        }
        if self.has_client_checks
            && let Some(host) = shared
        {
            check_clients(&host.client_checks, &mut draft);
        }
        if let Some(auth) = &annotations.external_auth {
            auth.apply(host, &|host, path| self.service_url(host, path), &mut draft);
        }

        let has_expressions = shared.is_some_and(|host| host.has_expressions);
        paths::apply(entry, annotations, has_expressions, &mut draft);

        // Leave HTTPS to the host's passthrough rule, if there is one.
        if let Some(shared) = shared.filter(|it| it.passes_tls) {
            let note = shared.passthrough_note(host, ingress);
            // If the passthrough rule is closed, nodes terminate TLS, so this rule must match HTTPS
            // too.
            if note.is_none() {
                for alternative in &mut draft.alternatives {
                    alternative.insert("scheme".to_owned(), json!("http"));
                }
            }
            draft.notes.extend(note);
        } else {
            draft.claim = Some(ingress.object.claim());
        }

        // Report what affects only unpublished routes, and a backend that cannot be translated.
        if !self.cluster.published.has_host_path(name, &draft) {
            draft.notes.extend(annotations.note_for_new_routes.clone());
        }
        if entry.service.is_none() && !draft.data.contains_key("redirect") {
            let what = "backend: only Service backends are supported";
            draft.note(Note::new(what, "add a rule with the backend's URL as its target"));
        }

        draft.order = Some(ingress.order(entry, name, has_expressions, &draft));
        draft
    }

    /// The URL of the Service to which an Ingress sends requests for this host and path.
    fn service_url(&self, host: &str, path: &str) -> Option<String> {
        let (ingress, entry) = self.hosts.find(host, path)?;
        let service = entry.service.as_ref()?;

        let namespace = ingress.object.namespace();
        let named = || {
            self.cluster.find::<Service>(namespace, &service.name)?.spec.port(&service.port)?.port
        };
        let port = service.port.number().or_else(named)?;

        let scheme = ingress.annotations.scheme;
        Some(format!("{scheme}://{}.{namespace}.svc.cluster.local:{port}", service.name))
    }

    /// The rules for `app-root` and `from-to-www-redirect`.
    fn redirect_rules(&self, ingress: &Ingress<'_>) -> Vec<Draft> {
        let annotations = &ingress.annotations;
        let id = ingress.object.id();
        let hosts = ingress.entries.iter().flat_map(|entry| &entry.hosts);
        let hosts: BTreeSet<&String> = hosts.filter(|host| !host.is_empty()).collect();

        // Redirect `/` to the `app-root`.
        let mut rules = Vec::new();
        if let Some(root) = &annotations.app_root
            && !ingress.entries.is_empty()
        {
            let mut draft = Draft {
                name: format!("{id}.app-root"),
                source: format!("{}, app-root", ingress.object.source()),
                hosts: hosts.iter().copied().chain(&annotations.aliases).cloned().collect(),
                alternatives: vec![Map::from_iter([("path".to_owned(), json!({ "exact": "/" }))])],
                ..Draft::default()
            };
            draft.hosts.sort();
            draft.hosts.dedup();
            draft.set("redirect", json!({ "path": root, "status": 302 }));
            rules.push(draft);
        }

        // Redirect from each host's name with or without `www.`, unless an Ingress serves that
        // name.
        for host in hosts.iter().filter(|host| annotations.www_redirect && !host.starts_with('*')) {
            let other =
                host.strip_prefix("www.").map_or_else(|| format!("www.{host}"), str::to_owned);
            if self.hosts.get(&other).is_some() {
                continue;
            }

            let mut draft = Draft {
                name: format!("{id}.{other}"),
                source: format!("{}, from-to-www-redirect", ingress.object.source()),
                hosts: vec![other],
                claim: Some(ingress.object.claim()),
                ..Draft::default()
            };
            draft.set("redirect", json!({ "host": host, "status": 308 }));
            rules.push(draft);
        }

        rules
    }
}

fn host_paths(entry: &PathEntry) -> impl Iterator<Item = HostPath<'_>> {
    entry.hosts.iter().map(|host| (host.as_str(), entry.path.as_str(), entry.kind))
}
