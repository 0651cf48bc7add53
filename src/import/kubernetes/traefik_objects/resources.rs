//! IngressRoute, Middleware, TraefikService, TLSOption and ServersTransport objects.

use serde_json::{Value, json};

use super::dynamic::{Dynamic, LOWEST_PRIORITY, name_of, reference, references, without};
use super::ingresses;
use super::services::Services;
use crate::fields::Fields;
use crate::kubernetes::ingress::classes::{Admission, Classes};
use crate::kubernetes::objects::{Cluster, Object, TRAEFIK_KINDS, list};
use crate::kubernetes::secrets;
use crate::missing::Note;
use crate::traefik::Configuration;
use crate::translation::Translation;

/// Adds the objects that Traefik would read to its configuration.
pub(crate) fn add_traefik_objects(
    cluster: &Cluster,
    configuration: &mut Configuration,
    all: &mut Translation,
) {
    let classes = Classes::read(cluster, &all.choices);
    for object in
        TRAEFIK_KINDS.into_iter().chain(["Ingress"]).flat_map(|kind| cluster.of_kind(kind))
    {
        let namespace = object.namespace();
        let mut services = Services { cluster, namespace, dynamic: Dynamic::default() };
        let name = name_of(object);
        let mut provider = "kubernetescrd";
        match object.key.0.as_str() {
            "IngressRoute" => add_routes(object, classes.admit(object), &mut services, all),
            "Middleware" => {
                services.dynamic.add("middlewares", &name, middleware(object, cluster, all))
            }
            "TraefikService" => services.add_traefik_service(&name, object.spec()),
            "ServersTransport" => {
                services.dynamic.add("serversTransports", &name, transport(object))
            }
            "TLSOption" => {
                // The option of this name applies to all routers, whatever its namespace is.
                let name = if object.name() == "default" { "default" } else { name.as_str() };
                services.dynamic.0["tls"]["options"][name] = tls_option(object);
            }
            _ if classes.is_for_traefik(object) => {
                provider = "kubernetes";
                ingresses::add_routers(object, &mut services, all);
            }
            _ => continue,
        }
        configuration.add_from(
            provider,
            &mut Fields::of(services.dynamic.0),
            &object.source(),
            all,
        );
    }
}

/// Adds a router for each route of an IngressRoute.
fn add_routes(
    object: &Object,
    admission: Admission,
    services: &mut Services<'_>,
    all: &mut Translation,
) {
    let spec = object.spec();
    let namespace = object.namespace();
    let others = without(spec, &["routes", "entryPoints", "tls", "ingressClassName"]);
    let others = Fields::of(others).rest().into_iter();
    let mut unknown: Vec<String> = others.map(|(key, _)| format!("spec.{key}")).collect();
    // The routes of a child match only what its parent passes on.
    let mut is_last = !list(&spec["parentRefs"]).is_empty();
    match admission {
        Admission::Served => {}
        Admission::LeftOut => return,
        Admission::Doubtful(note) => {
            all.note(&object.source(), note);
            unknown.push("its ingress class".to_owned());
            is_last = true;
        }
    }
    if list(&spec["routes"]).is_empty() {
        all.note(&object.source(), Note::new("spec.routes: it lists no route", "check the object"));
    }
    for (index, route) in list(&spec["routes"]).iter().enumerate() {
        let name = format!("{}.route.{:02}", object.id(), index + 1);
        let mut router = without(route, &["kind", "match", "syntax", "services"]);
        router["rule"] = route["match"].clone();
        router["middlewares"] = references(&route["middlewares"], namespace);
        for (key, value) in
            [("ruleSyntax", &route["syntax"]), ("entryPoints", &spec["entryPoints"])]
        {
            if !value.is_null() {
                router[key] = value.clone();
            }
        }
        if is_last {
            router["priority"] = json!(LOWEST_PRIORITY);
        }
        if !spec["tls"].is_null() {
            router["tls"] = router_tls(&spec["tls"], namespace);
        }
        router["service"] = json!(if let [only] = list(&route["services"]) {
            services.add(&name, only)
        } else {
            let children = services.add_weighted(&name, &route["services"]);
            services.dynamic.add(
                "services",
                &name,
                json!({ "weighted": { "services": children } }),
            );
            name.clone()
        });
        services.dynamic.add_router(&name, router, &unknown);
    }
}

fn router_tls(tls: &Value, namespace: &str) -> Value {
    let mut settings = without(tls, &["secretName", "store", "options"]);
    match tls["options"]["name"].as_str() {
        Some("default") => {}
        None if tls["options"].is_null() || tls["options"] == json!({}) => {}
        _ => settings["options"] = json!(reference(&tls["options"], namespace)),
    }
    settings
}

fn middleware(object: &Object, cluster: &Cluster, all: &mut Translation) -> Value {
    let spec = object.spec();
    let namespace = object.namespace();
    let mut settings = without(spec, &[]);
    if settings == json!({}) {
        return json!({ "a spec without settings": true });
    }
    if spec["chain"].is_object() {
        settings["chain"]["middlewares"] = references(&spec["chain"]["middlewares"], namespace);
    }
    if spec["errors"].is_object() {
        settings["errors"]["service"] = json!(reference(&spec["errors"]["service"], namespace));
    }
    if let Some(secret) = spec["basicAuth"]["secret"].as_str() {
        // Traefik expects one key. A Secret with two holds a name and a password in clear text.
        let files: Vec<String> = secrets::data(cluster, namespace, secret).into_values().collect();
        settings["basicAuth"] = without(&spec["basicAuth"], &["secret"]);
        if let [file] = &files[..] {
            settings["basicAuth"]["users"] = json!(secrets::lines(file));
        } else {
            let what = format!("basicAuth: the input has no Secret {secret} with an htpasswd file");
            all.note(&object.source(), Note::new(what, "import that Secret too"));
        }
    }
    settings
}

fn tls_option(object: &Object) -> Value {
    let mut settings = without(object.spec(), &[]);
    rename(&mut settings["clientAuth"], "secretNames", "caFiles");
    if settings["clientAuth"].is_null() { without(&settings, &["clientAuth"]) } else { settings }
}

fn transport(object: &Object) -> Value {
    let mut settings = without(object.spec(), &[]);
    rename(&mut settings, "rootCAsSecrets", "rootCAs");
    rename(&mut settings, "certificatesSecrets", "certificates");
    settings
}

/// Gives a key the name that it has in Traefik's files.
fn rename(settings: &mut Value, old: &str, new: &str) {
    if let Some(value) = settings.as_object_mut().and_then(|entries| entries.remove(old)) {
        settings[new] = value;
    }
}
