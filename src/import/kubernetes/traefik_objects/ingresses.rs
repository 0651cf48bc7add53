//! An Ingress that Traefik serves: a router for each host and path.

use serde_json::{Value, json};

use super::dynamic::LOWEST_PRIORITY;
use super::services::Services;
use crate::kubernetes::api::ingress::PathKind;
use crate::kubernetes::api::object::{Ingress, Object};
use crate::kubernetes::api::traefik::Backend;
use crate::kubernetes::ingress::spec::{PathEntry, entries};
use crate::kubernetes::other_controllers::{AnnotationEffect, effect};
use crate::missing::Note;
use crate::syntax::expression::literal;
use crate::syntax::fields::{boolean, text_of};
use crate::translation::Translation;

const PREFIX: &str = "traefik.ingress.kubernetes.io/";

/// The settings from the annotations of an Ingress, which apply to all its routers.
struct RouterAnnotations {
    router: Value,
    path_matcher: String,
    /// The settings that are not translated and may protect the routers.
    unknown: Vec<String>,
}

pub(super) fn add_routers(ingress: &Ingress, services: &mut Services<'_>, all: &mut Translation) {
    let shared = read_annotations(ingress, all);
    for entry in entries(ingress) {
        let mut unknown = shared.unknown.clone();
        let fields = entry.notes.iter().filter_map(|note| note.what.split(':').next());
        unknown.extend(fields.map(|field| format!("the field {field}")));

        let target = target(&entry, services, &mut unknown);
        let service = services.add(&entry.name, &target);

        for (index, host) in entry.hosts.iter().enumerate() {
            let mut router = shared.router.clone();
            router["rule"] = json!(rule(host, &entry, &shared.path_matcher));
            router["service"] = json!(service);
            if entry.kind == PathKind::DefaultBackend {
                router["priority"] = json!(LOWEST_PRIORITY);
            }

            let suffix = if index == 0 { String::new() } else { format!(".{}", index + 1) };
            services.dynamic.add_router(&format!("{}{suffix}", entry.name), router, &unknown);
        }
    }
}

fn read_annotations(ingress: &Object, all: &mut Translation) -> RouterAnnotations {
    let mut router = json!({});
    let mut path_matcher = "PathPrefix".to_owned();
    let mut unknown = Vec::new();

    for (key, value) in ingress.annotations() {
        // Report the annotations of other controllers.
        let Some(name) = key.strip_prefix(PREFIX) else {
            match effect(key, value) {
                AnnotationEffect::Untranslated(note) if note.closes => unknown.push(key.clone()),
                AnnotationEffect::Untranslated(note) => all.note(&ingress.source(), note),
                AnnotationEffect::RequiresHttps => {
                    let what = format!("{key} is ignored (Traefik also ignores it)");
                    all.note(&ingress.source(), Note::advice(what, "add a redirect to HTTPS"));
                }
                AnnotationEffect::Nothing => {}
            }
            continue;
        };

        let Some(text) = text_of(value) else {
            unknown.push(key.clone());
            continue;
        };

        // Copy Traefik's annotation into the router's settings.
        match (name.to_ascii_lowercase().as_str(), text.as_str()) {
            (_, "") | ("router.tls", "false") => {}
            ("router.entrypoints", _) => router["entryPoints"] = names(&text),
            ("router.middlewares", _) => router["middlewares"] = names(&text),
            ("router.priority", _) => router["priority"] = json!(text),
            ("router.rulesyntax", _) => router["ruleSyntax"] = json!(text),
            ("router.pathmatcher", "Path" | "PathPrefix" | "PathRegexp") => {
                path_matcher.clone_from(&text);
            }
            ("router.tls.certresolver", _) => router["tls"]["certResolver"] = json!(text),
            ("router.observability.accesslogs", _) => {
                router["observability"]["accessLogs"] = json!(text)
            }
            ("router.tls.options", _) => router["tls"]["options"] = json!(text),
            (name, text)
                if name.starts_with("router.tls.domains")
                    || (name, text) == ("router.tls", "true") =>
            {
                if router["tls"].is_null() {
                    router["tls"] = json!({});
                }
            }
            // Ignore telemetry, and `service.…`, which Traefik reads only from a Service.
            (name, _)
                if name.starts_with("router.observability.") || name.starts_with("service.") => {}
            _ => unknown.push(key.clone()),
        }
    }

    RouterAnnotations { router, path_matcher, unknown }
}

/// Converts an Ingress backend into the form that an IngressRoute uses, and applies the annotations
/// of its Service.
fn target(entry: &PathEntry, services: &Services<'_>, unknown: &mut Vec<String>) -> Backend {
    let Some(service) = entry.service.clone() else { return Backend::default() };
    let mut target = Backend { name: service.name, port: service.port, ..Backend::default() };
    let object = services.cluster.get("Service", services.namespace, &target.name);

    let mut is_sticky = None;
    let mut cookie = json!({});
    for (key, value) in object.into_iter().flat_map(|it| it.annotations()) {
        let Some(name) = key.strip_prefix(PREFIX) else { continue };
        match name.to_ascii_lowercase().as_str() {
            "service.serversscheme" => target.scheme = text_of(value),
            "service.serverstransport" => target.servers_transport = text_of(value),
            "service.passhostheader" => {
                _ = target.rest.insert("passHostHeader".into(), value.clone())
            }
            "service.nativelb" | "service.nodeportlb" => {}
            "service.sticky.cookie" => is_sticky = text_of(value).and_then(|it| boolean(&it)),
            name if name.starts_with("service.sticky.") => {
                cookie[name.trim_start_matches("service.sticky.cookie.")] = value.clone();
            }
            // Ignore `router.…`, which Traefik reads only from an Ingress.
            name if name.starts_with("router.") => {}
            _ => unknown.push(key.clone()),
        }
    }

    if is_sticky.unwrap_or(cookie != json!({})) {
        target.rest.insert("sticky".to_owned(), json!({ "cookie": cookie }));
    }
    target
}

fn rule(host: &str, entry: &PathEntry, path_matcher: &str) -> String {
    let matcher = match entry.kind {
        PathKind::Exact => "Path",
        PathKind::Prefix | PathKind::DefaultBackend => "PathPrefix",
        PathKind::ImplementationSpecific => path_matcher,
    };
    let path = format!("{matcher}(`{}`)", entry.path);

    match host.strip_prefix('*') {
        Some(parent) => format!("HostRegexp(`^[a-zA-Z0-9-]+{}$`) && {path}", literal(parent)),
        None if host.is_empty() => path,
        None => format!("Host(`{host}`) && {path}"),
    }
}

fn names(text: &str) -> Value {
    text.split(',').map(str::trim).filter(|name| !name.is_empty()).collect()
}
