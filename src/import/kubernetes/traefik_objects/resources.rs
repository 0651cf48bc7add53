//! IngressRoute, Middleware, TraefikService, TLSOption and ServersTransport objects.

use serde_json::{Value, json};

use super::dynamic::{
    Dynamic, LOWEST_PRIORITY, name_of, reference, references, unread, with_unread,
};
use super::ingresses;
use super::services::Services;
use crate::kubernetes::api::object::{
    IngressRoute, Middleware, ServersTransport, TLSOption, TraefikService,
};
use crate::kubernetes::api::traefik::{Referring, RouteTls};
use crate::kubernetes::cluster::{Cluster, TRAEFIK_KINDS};
use crate::kubernetes::ingress::classes::{ClassAdmission, IngressClasses};
use crate::kubernetes::secrets;
use crate::missing::Note;
use crate::syntax::fields::UnreadFields;
use crate::traefik::Configuration;
use crate::translation::Translation;

/// Adds the objects that Traefik would read to its configuration.
pub(crate) fn add_traefik_objects(
    cluster: &Cluster,
    configuration: &mut Configuration,
    all: &mut Translation,
) {
    let classes = IngressClasses::read(cluster, &all.choices);
    for object in
        TRAEFIK_KINDS.into_iter().chain(["Ingress"]).flat_map(|kind| cluster.of_kind(kind))
    {
        let namespace = object.namespace();
        let mut services = Services { cluster, namespace, dynamic: Dynamic::default() };
        let name = name_of(object);

        // Convert the object according to its kind.
        let mut provider = "kubernetescrd";
        if let Some(routes) = object.typed::<IngressRoute>() {
            add_routes(routes, classes.admit(routes), &mut services, all);
        } else if let Some(object) = object.typed() {
            services.dynamic.add("middlewares", &name, middleware(object, cluster, all));
        } else if let Some(service) = object.typed::<TraefikService>() {
            services.add_traefik_service(&name, &service.spec);
        } else if let Some(object) = object.typed() {
            services.dynamic.add("serversTransports", &name, transport(object));
        } else if let Some(object) = object.typed::<TLSOption>() {
            // The TLSOption named `default` applies to all routers, whatever its namespace is.
            let name = if object.name() == "default" { "default" } else { name.as_str() };
            services.dynamic.0["tls"]["options"][name] = tls_option(object, cluster);
        } else if let Some(ingress) = object.typed().filter(|it| classes.is_for_traefik(it)) {
            provider = "kubernetes";
            ingresses::add_routers(ingress, &mut services, all);
        }

        // The TCP kinds were converted like their HTTP counterparts, so move the result to `tcp`.
        if object.key.0.ends_with("TCP") {
            services.dynamic.0 = json!({ "tcp": services.dynamic.0["http"] });
        }
        configuration.add_from(
            provider,
            &mut UnreadFields::of(services.dynamic.0),
            &object.source(),
            all,
        );
    }
}

/// Adds a router for each route of an IngressRoute.
fn add_routes(
    object: &IngressRoute,
    admission: ClassAdmission,
    services: &mut Services<'_>,
    all: &mut Translation,
) {
    let spec = &object.spec;
    let namespace = object.namespace();

    // Collect the untranslated settings, which close all routers of the object.
    let others = UnreadFields::of(json!(spec.rest)).rest().into_iter();
    let mut unknown: Vec<String> =
        others.map(|(key, _)| format!("spec.{key}")).chain(unread(spec)).collect();

    // Close the routes of a child IngressRoute, and give them the lowest priority. In Traefik, they
    // match only the requests that its parent passes on.
    let mut is_last = !spec.parent_refs.is_empty();
    if is_last {
        unknown.push("spec.parentRefs".to_owned());
    }

    // Do the same if the ingress class may be private.
    match admission {
        ClassAdmission::Served => {}
        ClassAdmission::LeftOut => return,
        ClassAdmission::Doubtful(note) => {
            all.note(&object.source(), note);
            unknown.push("its ingress class".to_owned());
            is_last = true;
        }
    }

    if spec.routes.is_empty() {
        all.note(&object.source(), Note::new("spec.routes is empty", "check the object"));
    }

    // Build a router for each route.
    for (index, route) in spec.routes.iter().enumerate() {
        let name = format!("{}.route.{:02}", object.id(), index + 1);
        let mut router = json!(route.rest);
        router["rule"] = route.r#match.clone();
        router["ruleSyntax"] = route.syntax.clone();
        router["entryPoints"] = spec.entry_points.clone();
        router["middlewares"] = references(&route.middlewares, namespace);

        if is_last {
            router["priority"] = json!(LOWEST_PRIORITY);
        }
        if let Some(tls) = &spec.tls {
            router["tls"] = router_tls(tls, namespace);
        }

        // Combine several services into a weighted one.
        router["service"] = json!(if let [only] = &route.services[..] {
            services.add(&name, only)
        } else {
            let children = services.add_weighted(&name, &route.services);
            services.dynamic.add(
                "services",
                &name,
                json!({ "weighted": { "services": children } }),
            );
            name.clone()
        });

        let unknown: Vec<String> = unknown.iter().cloned().chain(unread(route)).collect();
        services.dynamic.add_router(&name, router, &unknown);
    }
}

fn router_tls(tls: &RouteTls, namespace: &str) -> Value {
    let mut settings = json!(tls.rest);
    if tls.options != Default::default() && tls.options.name != "default" {
        settings["options"] = json!(reference(&tls.options, namespace));
    }
    settings
}

fn middleware(object: &Middleware, cluster: &Cluster, all: &mut Translation) -> Value {
    let spec = &object.spec;
    let namespace = object.namespace();
    let mut settings = with_unread(json!(spec.rest), spec);

    for (kind, own) in
        [("chain", &spec.chain), ("errors", &spec.errors), ("basicAuth", &spec.basic_auth)]
    {
        let Some(Referring { middlewares, service, secret, rest }) = own else { continue };
        settings[kind] = json!(rest);
        settings[kind]["middlewares"] =
            json!(middlewares.as_ref().map(|it| references(it, namespace)));
        settings[kind]["service"] = json!(service.as_ref().map(|it| reference(it, namespace)));

        let Some(secret) = secret else { continue };
        // Accept only a Secret with one key, which is an htpasswd file. One with two keys holds a
        // user name and a password in clear text.
        let files: Vec<String> = secrets::data(cluster, namespace, secret).into_values().collect();
        if let [file] = &files[..] {
            settings[kind]["users"] = json!(secrets::lines(file));
        } else {
            let what = format!("{kind}: htpasswd Secret {secret} not found in the input");
            all.note(&object.source(), Note::new(what, "import that Secret too"));
        }
    }

    if settings == json!({}) { json!({ "a spec without settings": true }) } else { settings }
}

fn tls_option(object: &TLSOption, cluster: &Cluster) -> Value {
    let spec = &object.spec;
    let mut settings = with_unread(json!(spec.rest), spec);
    if let Some(client_auth) = &spec.client_auth {
        settings["clientAuth"] = json!(client_auth.rest);
        let ca = |name: &String| {
            let mut data = secrets::data(cluster, object.namespace(), name);
            data.remove("tls.ca")
                .or_else(|| data.remove("ca.crt"))
                .unwrap_or(format!("Secret {name}"))
        };
        settings["clientAuth"]["caFiles"] = client_auth.secret_names.iter().map(ca).collect();
    }

    settings
}

fn transport(ServersTransport { spec, .. }: &ServersTransport) -> Value {
    let mut settings = with_unread(json!(spec.rest), spec);
    for (key, secrets) in
        [("rootCAs", &spec.root_cas), ("certificates", &spec.certificates_secrets)]
    {
        if !secrets.is_null() {
            settings[key] = secrets.clone();
        }
    }
    settings
}
