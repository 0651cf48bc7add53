//! The settings of a Gateway and of a listener that apply to every route at that listener.

use super::api::checked::Checked;
use super::api::gateway::{FrontendValidation, GatewaySpec, Listener, TlsMode};
use super::api::object::{Gateway, Key};
use super::api::references::ObjectReference;
use super::backends::is_granted;
use super::cluster::Cluster;
use super::gateways::ParentGateway;
use super::hosts::ServedHost;
use super::policies::{Policies, PolicyTarget};
use super::secrets;
use crate::client_check::ClientCheck;
use crate::condition::RouteCondition;
use crate::missing::{Missing, Note};

/// Kinds of `parametersRef` that describe how the proxy is deployed, and not who has access.
const DEPLOYMENT_PARAMETERS: [&str; 4] =
    ["ConfigMap", "EnvoyProxy", "GatewayParameters", "NginxProxy"];

/// The notes about the settings of a Gateway and of one of its listeners.
pub(super) fn notes(gateway: &Gateway, listener: &Checked<Listener>) -> Vec<Note> {
    let spec = &gateway.spec;
    let location = format!("Gateway {}, spec", gateway.full_name());
    let mut notes = spec.notes(&location);
    notes.extend(listener.notes(&format!("{location}.listeners")));

    if listener.tls.mode == Some(TlsMode::Passthrough) && listener.is_https() {
        let what = format!("{location}.listeners: Passthrough mode requires protocol TLS");
        notes.push(Note::closing(what, "set `protocol: TLS` and attach a TLSRoute"));
    }
    if spec.backend_tls.is_some() || spec.tls.backend.is_some() {
        let what =
            format!("{location}: the Gateway's client certificate is not presented to targets");
        notes.push(Note::new(
            what,
            "configure the targets to accept connections from nodes without this certificate",
        ));
    }

    let setting = format!("{location}.infrastructure.parametersRef");
    if has_unknown_parameters(gateway) {
        notes.push(Note::unknown(&setting));
    } else if spec.infrastructure.parameters_ref.is_some() {
        let what = format!("{setting} is ignored because it is specific to another proxy");
        notes.push(Note::advice(what, "configure the nodes with flags; see docs/reference/cli.md"));
    }

    notes
}

/// The notes about the class of a Gateway.
pub(super) fn class_notes(gateway: &Gateway, cluster: &Cluster) -> Vec<Note> {
    let Some(class) = cluster.class_of(gateway) else { return Vec::new() };
    let location = format!("GatewayClass {}, spec", class.name());
    let mut notes = class.spec.notes(&location);

    // `sync` refuses such a class instead, and keeps its published routes.
    if !cluster.is_live() && class.spec.parameters_ref.as_ref().is_some_and(may_decide_access) {
        notes.push(Note::unknown(&format!("{location}.parametersRef")));
    }
    notes
}

/// The note that closes the routes of a Gateway which may ask for a private address.
pub(super) fn address_note(gateway: &Gateway) -> Option<Note> {
    let what = format!("Gateway {}, {}", gateway.full_name(), gateway.spec.unsupported_address()?);
    let instead = "remove the setting if the routes may be public, or map the listener to a \
                   private port with --map-listener";
    Some(Note::closing(what, instead))
}

/// Whether the `parametersRef` of a Gateway may decide who has access.
pub(super) fn has_unknown_parameters(gateway: &Gateway) -> bool {
    gateway.spec.infrastructure.parameters_ref.as_ref().is_some_and(may_decide_access)
}

/// Whether the object that a `parametersRef` names may decide who has access.
pub fn may_decide_access(parameters: &ObjectReference) -> bool {
    !DEPLOYMENT_PARAMETERS.iter().any(|kind| parameters.has_kind(kind))
}

/// The notes about the policies of a Gateway, of its ListenerSet, its class and its namespace.
pub(super) fn policy_notes(
    gateway: &ParentGateway<'_>,
    listener: Option<&str>,
    policies: &Policies<'_>,
) -> Vec<Note> {
    let namespace = gateway.object.map_or(gateway.namespace, |it| it.namespace());
    let target = PolicyTarget { kind: "Gateway", namespace, name: gateway.name, section: listener };
    let mut notes = policies.notes(target);
    notes.extend(policies.notes(PolicyTarget { kind: "Namespace", name: namespace, ..target }));

    if let Some(set) = gateway.set {
        let namespace = set.namespace();
        let name = set.name();
        notes.extend(policies.notes(PolicyTarget {
            kind: "ListenerSet",
            namespace,
            name,
            ..target
        }));
        notes.extend(set.spec.notes(&format!("{}, spec", set.source())));
    }
    if let Some(name) = gateway.object.map(|one| &one.spec.gateway_class_name) {
        notes.extend(policies.notes(PolicyTarget { kind: "GatewayClass", name, ..target }));
    }
    notes
}

/// Adds the listener's check of client certificates to `host`, or a closing note if the check
/// cannot be applied.
pub(super) fn check_clients(
    gateway: &Gateway,
    listener: &Listener,
    cluster: &Cluster,
    host: &mut ServedHost,
) {
    let Some(validation) = validation(&gateway.spec, listener) else { return };
    let location = format!("frontend validation of the Gateway {}", gateway.full_name());

    if let Some(mode) = validation.mode.as_ref().filter(|mode| *mode != "AllowValidOnly") {
        return host
            .notes
            .push(Missing::ClientCertificate.note(&format!("{location}, mode {mode}")));
    }

    let texts = client_authorities(gateway, listener, cluster).unwrap_or_default();
    host.client_check = ClientCheck::trusting(&texts);
    if host.client_check.is_none() {
        let what =
            format!("{location}: an object in caCertificateRefs is missing or has no ca.crt");
        let instead =
            "provide the referenced object, and a ReferenceGrant if it is in another namespace";
        host.notes.push(Note::closing(what, instead));

        // Set `lacks_ca` only if the CA is certainly missing, because it splits the rule by scheme.
        // If the CA may merely be unreadable, the rule is not closed, so that `sync` can keep its
        // previous CA.
        let kinds = ["ConfigMap", "Secret", "ReferenceGrant"];
        host.lacks_ca = !kinds.iter().any(|kind| cluster.unreadable.contains(kind));
    }
}

/// Returns the CAs that a listener trusts for client certificates, as PEM. The error is the
/// listener's `ResolvedRefs` condition.
pub fn client_authorities(
    gateway: &Gateway,
    listener: &Listener,
    cluster: &Cluster,
) -> Result<Vec<String>, RouteCondition> {
    let read = |key: Key| {
        let (kind, namespace, name) = &key;
        if !is_granted(kind, namespace, name, gateway, cluster) {
            let message = format!(
                "reference to {kind} {namespace}/{name} is not permitted by any ReferenceGrant"
            );
            return Err(RouteCondition::fails("RefNotPermitted", message));
        }
        secrets::referenced_ca(cluster, &key, gateway, "InvalidCACertificateKind")
    };

    ca_references(gateway, listener).map(read).collect()
}

/// The objects that hold the CAs for the clients of a listener.
pub(super) fn ca_references<'a>(
    gateway: &'a Gateway,
    listener: &'a Listener,
) -> impl Iterator<Item = Key> {
    let validations = validation(&gateway.spec, listener).into_iter();
    validations.flat_map(|validation| authorities(gateway, validation))
}

fn authorities(gateway: &Gateway, validation: &FrontendValidation) -> impl Iterator<Item = Key> {
    validation.ca_certificate_refs.iter().map(|it| {
        let namespace = it.namespace.as_deref().unwrap_or(gateway.namespace());
        (it.kind.clone().unwrap_or_default(), namespace.to_owned(), it.name().to_owned())
    })
}

fn validation<'a>(spec: &'a GatewaySpec, listener: &'a Listener) -> Option<&'a FrontendValidation> {
    let of_listener = listener.tls.frontend_validation.as_ref();
    if of_listener.is_some() || !listener.terminates_tls() {
        return of_listener;
    }

    let frontend = &spec.tls.frontend;
    let of_port = frontend.per_port.iter().find(|one| one.port == listener.port);
    of_port.map_or(&frontend.default, |one| &one.tls).validation.as_ref()
}
