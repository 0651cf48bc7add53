//! Classifies the annotations of other ingress controllers, which are not translated. Such an
//! annotation closes a route only if it protects the route. Annotations of tools that handle no
//! requests, such as Helm, are ignored.

use serde_json::Value;

use super::api::object::Object;
use crate::missing::Note;
use crate::syntax::fields::text_of;

/// Substrings that identify the annotation prefix of an ingress controller.
const CONTROLLERS: &str = "ingress nginx.org nginx.com haproxy konghq.com projectcontour.io \
    contour.heptio.com networking.gke.io apisix.apache.org zalando.org getambassador.io \
    f5.com route.openshift.io ngrok.com higress.io kubernetes.azure.com tailscale.com traefik";

/// Substrings of the names of annotations that restrict access, directly or through another object.
const PROTECTING: &str = "auth allow white deny black block waf firewall secur protect shield \
    snippet plugin polic middleware filter predicate cidr source-range prefix-list private \
    client-ca client-cert client-crt verify-client mtls jwt oidc oauth acl condition actions. \
    config override passthrough methods headers. snis access-control satisfy csrf \
    internal frontend-ip regional-static-ip routes tls.options rule-set";

/// Exceptions to `PROTECTING`: substrings of the names of annotations that restrict nothing.
const NOT_PROTECTING: &str = "cors ssl-policy retry-policy lb-policy websocket-routes \
    frontendconfig secure-backends ssl-negotiation";

/// Annotations that only record a controller's state, or select certificates and addresses.
const WITHOUT_EFFECT: &str = "ingress.class ingress.global-static-ip-name backends \
    forwarding-rule https-forwarding-rule target-proxy https-target-proxy url-map ssl-cert \
    static-ip managed-certificates pre-shared-cert certificate-arn target-type tags \
    load-balancer-name group.name subnets";

/// Annotations that keep a route from being served over plain HTTP.
const HTTPS_ONLY: &str = "ssl-redirect force-ssl-redirect redirect-to-https force-https \
    http-to-https router.tls";

/// What an annotation does to a route.
pub(crate) enum AnnotationEffect {
    Nothing,
    RequiresHttps,
    /// The annotation is not translated. If it protects the route, the note closes the route.
    Untranslated(Note),
}

/// Classifies an annotation of an Ingress.
pub(crate) fn effect(key: &str, value: &Value) -> AnnotationEffect {
    let lower = key.to_ascii_lowercase();
    let (prefix, name) = lower.split_once('/').unwrap_or(("", lower.as_str()));
    let text = text_of(value).unwrap_or_else(|| value.to_string()).to_ascii_lowercase();
    let is_listed = |list: &str| list.split_whitespace().any(|word| word == name);

    // Ignore empty annotations, those of other tools, and those that do not affect requests.
    let is_controller = contains_any(prefix, CONTROLLERS)
        || prefix == "kubernetes.io" && name.starts_with("ingress.");
    if !is_controller || is_listed(WITHOUT_EFFECT) || value.is_null() || text.is_empty() {
        return AnnotationEffect::Nothing;
    }

    // Decide whether the annotation restricts access: special cases first, then by its name.
    let values: Vec<&str> = text.split(',').map(str::trim).collect();
    let protects = match name {
        "ingress.allow-http" if text == "false" => return AnnotationEffect::RequiresHttps,
        "ingress.allow-http" => return AnnotationEffect::Nothing,
        "router.entrypoints" if values.contains(&"web") => return AnnotationEffect::Nothing,
        "router.entrypoints" if values.contains(&"websecure") => {
            return AnnotationEffect::RequiresHttps;
        }
        "router.entrypoints" => true,
        "protocols" if !values.contains(&"http") => return AnnotationEffect::RequiresHttps,
        "listen-ports" if !text.contains("\"http\"") => return AnnotationEffect::RequiresHttps,
        "scheme" if text == "internet-facing" => return AnnotationEffect::Nothing,
        "scheme" => true,
        // Every annotation of Pomerium protects, because it refuses what none of them allows.
        _ if prefix.ends_with("pomerium.io") => true,
        _ if text == "false" && contains_any(name, "public external") => true,
        _ if text == "false" => return AnnotationEffect::Nothing,
        _ if is_listed(HTTPS_ONLY) => return AnnotationEffect::RequiresHttps,
        "auth-type" if text == "none" => return AnnotationEffect::Nothing,
        "inbound-cidrs" if values.contains(&"0.0.0.0/0") => return AnnotationEffect::Nothing,
        "actions.ssl-redirect" => return AnnotationEffect::RequiresHttps,
        _ => contains_any(name, PROTECTING) && !contains_any(name, NOT_PROTECTING),
    };

    let instead =
        "configure equivalent filters (see docs/guides/migrating.md#terms-of-other-proxies)";
    AnnotationEffect::Untranslated(if protects {
        let what =
            format!("{key}: this annotation restricts access to the route but is not translated");
        Note::closing(what, format!("{instead}, or remove the annotation"))
    } else {
        Note::new(format!("{key}: this annotation is not translated"), instead)
    })
}

/// Closing notes for the annotations with which some controllers protect a Service.
pub(crate) fn protection_of_service(service: &Object) -> Vec<Note> {
    service.annotations().filter_map(|(key, value)| service_protection_note(key, value)).collect()
}

fn service_protection_note(key: &str, value: &Value) -> Option<Note> {
    if key.ends_with("cloud.google.com/backend-config") {
        let what =
            format!("{key} on the backend Service: a BackendConfig may require authentication");
        return Some(Note::closing(
            what,
            "configure an equivalent authentication filter, or remove the annotation",
        ));
    }

    match effect(key, value) {
        AnnotationEffect::Untranslated(note)
            if note.closes && !key.starts_with("nginx.ingress.") =>
        {
            Some(note)
        }
        _ => None,
    }
}

fn contains_any(text: &str, words: &str) -> bool {
    words.split_whitespace().any(|word| text.contains(word))
}
