//! Joins each router with its entry points, its middlewares and its service.
//!
//! Invariant: if a router receives requests, a rule matches them, even if nothing else about the
//! router can be translated.

use serde_json::{Map, Value, json};
use tradewind_model::rule::passthrough::Carried;
use tradewind_model::text::suggested_command::SuggestedCommand;

use super::conditions::{RouterConditions, conditions};
use super::configuration::{Configuration, Definition, FILE_PROVIDER, conflict};
use super::entry_points::{EntryPoints, ListenerScheme, RouterListener, RouterPlacement};
use super::https_hosts::HttpsHosts;
use super::postgres::{self, Evidence};
use super::rules::{self, RouteBuilder};
use super::settings::TraefikSettings;
use super::tls::{TlsSection, alpn_protocols, read_options};
use super::{middlewares, services, tcp};
use crate::draft::Draft;
use crate::missing::{Missing, Note};
use crate::passthrough::TlsHostClaim;
use crate::translation::Translation;

/// Traefik's placeholder service for routers whose middlewares send the response.
const NO_SERVICE: &str = "noop@internal";

#[derive(Clone)]
struct Router {
    name: String,
    source: String,
    provider: String,
    groups: Vec<RouterConditions>,
    /// The router's priority, or `None` if it takes only the requests that no other router takes.
    priority: Option<i64>,
    entry_points: Vec<String>,
    middlewares: Vec<String>,
    service: Option<String>,
    tls: Option<TlsSection>,
    /// The kind of connections that a TCP router forwards, or `None` for an HTTP router.
    carried: Option<Carried>,
    /// Whether requests are logged, or `None` to use the setting of the entry points.
    access_logs: Option<bool>,
    notes: Vec<Note>,
}

/// Adds the rules of all routers.
pub(crate) fn translate(configuration: &Configuration, all: &mut Translation) {
    let routers = read_all(configuration, all);
    let named = routers.iter().flat_map(|router| &router.entry_points).map(String::as_str);
    let entry_points = EntryPoints::new(&configuration.static_settings, named.collect(), all);

    for router in &routers {
        if router.is_tcp() && entry_points.mapped_ports(&router.entry_points).is_empty() {
            all.note(&router.source, Missing::Tcp.note("entryPoints"));
        }
    }

    for entry_points in entry_points.by_port() {
        let first = all.drafts.len();
        add_port(&routers, &entry_points, configuration, all);
        for draft in &mut all.drafts[first..] {
            draft.port.clone_from(&entry_points.port);
        }
    }

    note_missing_routers(configuration, all);
}

/// Adds the rules for the entry points at one port of the nodes.
fn add_port(
    routers: &[Router],
    entry_points: &EntryPoints,
    configuration: &Configuration,
    all: &mut Translation,
) {
    // Find the listeners of each router, and collect the hosts that are served over HTTPS.
    let mut https_hosts = HttpsHosts::default();
    let mut placed = Vec::new();
    for mut router in routers.iter().filter(|it| entry_points.includes(&it.entry_points)).cloned() {
        if router.is_tcp() {
            if entry_points.mapped_ports(&router.entry_points).contains(&&entry_points.port) {
                let tls = Vec::from_iter(router.tls.clone());
                placed.push((router, vec![RouterListener { tls, ..RouterListener::default() }]));
            }
            continue;
        }

        let listeners = match entry_points.assign(&router.entry_points, router.tls.as_ref(), all) {
            // The HTTP settings of an entry point do not apply to forwarded connections.
            RouterPlacement::Served(_) if router.forwards_connections() => {
                vec![RouterListener::default()]
            }
            RouterPlacement::Served(listeners) => listeners,
            RouterPlacement::Closed(note) | RouterPlacement::LeftOut(note)
                if router.forwards_connections() =>
            {
                all.note(&router.source, Note { closes: false, ..note });
                continue;
            }
            RouterPlacement::Closed(note) => {
                router.priority = None;
                router.notes.push(note);
                let scheme = router.tls.as_ref().map(|_| ListenerScheme::Https);
                vec![RouterListener { scheme, ..RouterListener::default() }]
            }
            RouterPlacement::LeftOut(note) => {
                all.note(&router.source, note);
                continue;
            }
        };

        for tls in listeners.iter().flat_map(|listener| &listener.tls) {
            https_hosts.add(router.hosts(), tls, &router.provider);
        }
        placed.push((router, listeners));
    }

    // Drafts are built in a second pass, because they depend on the HTTPS hosts of all routers.
    for (router, listeners) in placed {
        router.add_drafts(listeners, &https_hosts, entry_points, configuration, all);
    }

    all.drafts.extend(https_hosts.protected_hosts(configuration));
    entry_points.add_redirections(all);
}

/// Changes `clientAddress` conditions to `peerAddress`. Traefik's `ClientIP` and `ipAllowList`
/// check the peer of the connection, which differs from the client if nodes trust a proxy in front.
fn match_by_connection(draft: &mut Draft) {
    fn rename(conditions: &mut Map<String, Value>) {
        if let Some(networks) = conditions.remove("clientAddress") {
            conditions.insert("peerAddress".to_owned(), networks);
        }

        for (key, value) in conditions {
            match (key.as_str(), value) {
                ("access", Value::Object(inner)) => rename(inner),
                ("allow" | "when" | "not", Value::Array(list)) => {
                    for inner in list.iter_mut().filter_map(Value::as_object_mut) {
                        rename(inner);
                    }
                }
                _ => {}
            }
        }
    }

    for conditions in draft.alternatives.iter_mut().chain(&mut draft.filters.0) {
        rename(conditions);
    }
}

fn read_all(configuration: &Configuration, all: &mut Translation) -> Vec<Router> {
    let common_notes = configuration.static_settings.closing_notes();
    let mut routers = Vec::new();
    for ((name, provider), parts) in &configuration.routers.0 {
        for part in parts {
            let mut router = Router::read(name, part);
            if provider != FILE_PROVIDER && configuration.routers.has(name, FILE_PROVIDER) {
                router.name = format!("{name}-{provider}");
            }

            if let [one, other, ..] = &parts[..] {
                router.notes.push(conflict(&format!("router {name}"), one, other));
            }
            router
                .notes
                .extend(configuration.unknown.get(&part.source).cloned().unwrap_or_default());
            router.notes.extend(common_notes.clone());

            if router.groups.is_empty() {
                let what = "skipped the router because its rule can never match";
                all.note(&router.source, Note::new(what, "correct the router's rule"));
                continue;
            }
            routers.push(router);
        }
    }

    routers
}

impl Router {
    fn read(name: &str, part: &Definition) -> Router {
        let mut settings = TraefikSettings::of(part.settings.clone());
        let rule = settings.text("rule").unwrap_or_default();
        let (groups, problems) = conditions(&rule);
        let instead = "add this condition manually; see docs/reference/rules.md#match";
        let mut notes: Vec<Note> =
            problems.iter().map(|why| Note::closing(format!("rule: {why}"), instead)).collect();

        // As in Traefik, the default priority is the length of the rule.
        let length = i64::try_from(rule.len()).unwrap_or(i64::MAX);
        let given = settings.parsed("priority").filter(|priority: &i64| *priority != 0);
        let mut priority = Some(given.unwrap_or(length));

        // Put a router last if none of its conditions could be translated. Its closed rule would
        // otherwise refuse the requests of every host.
        if !problems.is_empty() && groups.iter().any(RouterConditions::is_unconditional) {
            priority = None;
        }

        // Close a child router, and put it last. Its requests go to the rule of its parent, which
        // is closed because a parent has no service.
        if settings.is_set("parentRefs") {
            let what =
                "parentRefs is not supported because rules cannot pass requests to other rules";
            notes.push(Note::closing(what, "combine the conditions of both routers in one rule"));
            priority = None;
        }

        let mut router = Router {
            name: name.to_owned(),
            source: format!("router {name} of {}", part.source),
            provider: part.provider.clone(),
            groups,
            priority,
            entry_points: settings.texts("entryPoints"),
            middlewares: settings.texts("middlewares"),
            service: settings.text("service"),
            access_logs: settings.access_logs(),
            tls: settings.section("tls").map(|tls| TlsSection::read(tls, "tls", &mut notes)),
            carried: None,
            notes,
        };

        // Determine what a TCP router forwards.
        if name.starts_with(tcp::PREFIX) {
            // Remove the path, which in a TCP router is only a placeholder for `HostSNI(*)`.
            for alternative in router.groups.iter_mut().flat_map(|it| &mut it.alternatives) {
                alternative.remove("path");
            }
            router.carried = Some(match router.tls {
                _ if settings.flag(tcp::PASSES_BY_NAME) => Carried::Tls,
                Some(_) => Carried::TerminatedTls,
                None => Carried::Tcp,
            });
        }

        for entry_point in &mut router.entry_points {
            entry_point.make_ascii_lowercase();
        }

        // Warn about the syntax of Traefik 2, unless the router asks for it.
        let is_older = settings.text("ruleSyntax").is_some_and(|syntax| syntax == "v2");
        if !is_older && !rule.contains("${") && super::conditions::has_placeholders(&rule) {
            let what = "placeholders such as {name} are imported with Traefik 2 semantics; Traefik \
                        3 does not expand them";
            router.notes.push(Note::new(
                what,
                "if you run Traefik 3, check that this route should be served",
            ));
        }

        router.notes.extend(settings.unknown("router"));
        router
    }

    fn forwards_connections(&self) -> bool {
        self.carried.is_some()
    }

    fn is_tcp(&self) -> bool {
        self.carried.is_some_and(Carried::is_tcp)
    }

    /// The router's host patterns. Conditions without hosts yield an empty pattern.
    fn hosts(&self) -> impl Iterator<Item = &str> {
        self.groups.iter().flat_map(|group| {
            group.hosts.iter().map(String::as_str).chain(group.hosts.is_empty().then_some(""))
        })
    }

    /// Adds the drafts of the router for each of its listeners.
    fn add_drafts(
        &self,
        listeners: Vec<RouterListener>,
        https_hosts: &HttpsHosts,
        entry_points: &EntryPoints,
        configuration: &Configuration,
        all: &mut Translation,
    ) {
        let has_tls = listeners.iter().any(|it| it.scheme == Some(ListenerScheme::Https));
        let listeners = self.complete_listeners(listeners, https_hosts, configuration);

        for listener in &listeners {
            let mut route = self.route(listener, configuration);
            if self.carried.is_some_and(|it| it != Carried::Tcp) {
                let evidence = self.postgres_evidence(entry_points, configuration);
                postgres::apply(evidence, &mut route.draft);
            }
            if !self.access_logs.unwrap_or_else(|| entry_points.logs_by_default(&self.entry_points))
            {
                route.draft.disable_access_log();
            }

            // Traefik prefers an HTTPS router to a TCP router, regardless of which is older. The
            // claim therefore has no creation time, so that it always wins.
            route.draft.claim = has_tls.then(TlsHostClaim::default);
            if listeners.len() > 1 && listener.scheme == Some(ListenerScheme::Http) {
                route.draft.name.push_str("-http");
            }

            let mut drafts = rules::drafts(route, self.groups.clone(), self.priority);
            if entry_points.trust_proxies() {
                for draft in &mut drafts {
                    match_by_connection(draft);
                }
            }
            all.drafts.extend(drafts);
        }
    }

    /// How strongly the router's entry points and TLS options suggest PostgreSQL clients.
    fn postgres_evidence(
        &self,
        entry_points: &EntryPoints,
        configuration: &Configuration,
    ) -> Evidence {
        let of_entry_points = Evidence::of_entry_points(&self.entry_points, entry_points);
        // Traefik ignores the TLS options of a router that passes TLS through.
        if self.carried != Some(Carried::TerminatedTls) {
            return of_entry_points;
        }

        let options = self.tls.as_ref().and_then(|tls| tls.options.as_deref());
        let protocols = alpn_protocols(options, &self.provider, configuration);
        of_entry_points.max(Evidence::of_alpn(&protocols, options.is_none()))
    }

    /// Adds the TLS options to the listeners, and merges the HTTP and HTTPS listeners if they
    /// behave alike.
    fn complete_listeners(
        &self,
        mut listeners: Vec<RouterListener>,
        https_hosts: &HttpsHosts,
        configuration: &Configuration,
    ) -> Vec<RouterListener> {
        // Serve an HTTP router over HTTPS too, if TLS may end in front and no HTTPS router
        // competes.
        let has_service = self.service.as_deref() != Some(NO_SERVICE);
        if let [listener] = &listeners[..]
            && listener.may_get_https
            && has_service
            && !self.hosts().any(|host| https_hosts.overlaps(host))
        {
            let tls = vec![TlsSection::default()];
            listeners.push(RouterListener {
                scheme: Some(ListenerScheme::Https),
                tls,
                ..listener.clone()
            });
        }

        for listener in &mut listeners {
            self.add_tls_options(listener, https_hosts, configuration);
        }

        // Merge the two listeners if their rules would be the same.
        let closes = |listener: &RouterListener| listener.notes.iter().any(|note| note.closes);
        if let [one, other] = &listeners[..]
            && one.middlewares == other.middlewares
            && closes(one) == closes(other)
            && one.client_checks == other.client_checks
            && has_service
        {
            let notes = [one.notes.clone(), other.notes.clone()].concat();
            return vec![RouterListener { scheme: None, notes, ..one.clone() }];
        }
        listeners
    }

    fn add_tls_options(
        &self,
        listener: &mut RouterListener,
        https_hosts: &HttpsHosts,
        configuration: &Configuration,
    ) {
        let RouterListener { tls, client_checks, notes, .. } = listener;
        let falls_back = self.hosts().any(|host| https_hosts.falls_back_to_default(host));

        for tls in tls {
            // Check clients by the router's options, and by the defaults if Traefik uses those.
            let mut read = |name| read_options(name, &self.provider, configuration, notes);
            let own = read(tls.options.as_deref());
            let applied = if falls_back { read(None) } else { own.clone() };
            if own.is_some() && own != applied {
                let what = "tls.options: nodes enforce these client certificate options, but \
                            Traefik ignores them (no exact host in the rule, or conflicting \
                            options for the host)";
                notes.push(Note::new(
                    what,
                    "remove tls.options if these clients do not have certificates",
                ));
            }

            client_checks.extend(own);
            if falls_back {
                client_checks.extend(applied);
            }

            if tls.has_resolver {
                let add = SuggestedCommand::new("certificate add");
                let instead =
                    format!("run `{}`", self.hosts().fold(add, SuggestedCommand::operand));
                let what =
                    "tls.certResolver: certificates are obtained by the orchestrator through ACME";
                notes.push(Note::advice(what, instead));
            }
        }
    }

    fn route(&self, listener: &RouterListener, configuration: &Configuration) -> RouteBuilder {
        let mut route = RouteBuilder::new(&self.name, &self.source, listener.scheme);
        if let Some(carried) = self.carried {
            route.draft.carry(carried);
        }

        // Apply the client checks and the middlewares, beginning with those of the entry points.
        route.add_notes(self.notes.iter().chain(&listener.notes).cloned());
        for check in &listener.client_checks {
            check.apply(&mut route.draft, false);
        }
        for middleware in listener.middlewares.iter().chain(&self.middlewares) {
            middlewares::apply(middleware, &self.provider, configuration, &mut route, 0);
        }
        if route.always_redirects() {
            return route;
        }

        // Add the service.
        match self.service.as_deref() {
            None => {
                let note = Note::closing(
                    "the router does not specify a service",
                    "set the router's service",
                );
                route.draft.note(note);
            }
            Some(NO_SERVICE) => route.draft.set("respond", json!({ "status": 418 })),
            Some(service) if service.ends_with("@internal") => {
                let what = format!("service {service} is internal to Traefik");
                let instead =
                    "remove the router; the dashboard is served on the orchestrator's HTTP port";
                route.draft.note(Note::closing(what, instead));
            }
            Some(service) => services::answer(service, &self.provider, configuration, &mut route),
        }

        route
    }
}

fn note_missing_routers(configuration: &Configuration, all: &mut Translation) {
    if !configuration.routers.0.is_empty() {
        return;
    }

    let parts = configuration.services.0.iter().chain(&configuration.middlewares.0);
    let of_http = parts.filter(|((name, _), _)| !name.starts_with(tcp::PREFIX));
    for Definition { source, .. } in of_http.flat_map(|(_, parts)| parts) {
        let what = "found services or middlewares, but no routers that use them";
        all.note(source, Note::new(what, "import the file that defines the routers too"));
    }
}
